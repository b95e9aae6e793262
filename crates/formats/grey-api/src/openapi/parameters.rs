//! Schemas of the parameters in paths and queries.

use serde_json::{Value, json};

/// The largest number of lines and jobs before a resumed stream.
const MAX_BEFORE: u64 = 1 << 53;

fn text(pattern: &str) -> Value {
    json!({ "type": "string", "pattern": pattern })
}

fn number(minimum: u64, maximum: Option<u64>) -> Value {
    match maximum {
        Some(maximum) => {
            json!({ "type": "integer", "format": "int64", "minimum": minimum, "maximum": maximum })
        }
        None => json!({ "type": "integer", "format": "int64", "minimum": minimum }),
    }
}

fn one_of(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// The description and the schema of a path parameter. `path` is the endpoint's.
pub(crate) fn in_path(path: &str, name: &str) -> (&'static str, Value) {
    match (name, path.split('/').nth(2)) {
        ("id", Some("jobs")) => ("the job, such as j17", text("^j(0|[1-9][0-9]*)$")),
        ("id", Some("tasks")) => ("the task, such as t42", text("^t(0|[1-9][0-9]*)$")),
        ("id", Some("tokens")) => ("the token's identity, or its first digits", text("^[0-9a-f]{1,64}$")),
        ("id", Some("nodes")) => {
            ("the node's name, its identity, or the identity's first digits", json!({ "type": "string" }))
        }
        ("name", Some("tenants")) => ("the tenant", json!({ "type": "string" })),
        ("digest", _) => ("a SHA-256 digest", text("^[0-9a-f]{64}$")),
        ("schedule", _) => ("the schedule", text("^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$")),
        ("data", _) => (
            "the data set, such as mnist, or one of its versions, such as mnist@3",
            text("^[A-Za-z0-9][A-Za-z0-9_.-]{0,99}(@[1-9][0-9]*)?$"),
        ),
        ("partition", _) => ("the partition", text("^[A-Za-z0-9][A-Za-z0-9_.-]{0,127}$")),
        ("secret", _) => ("the secret", text("^[A-Za-z_][A-Za-z0-9_.-]{0,127}$")),
        ("number", _) => ("position of the file among the result's files, from 0", number(0, None)),
        _ => ("", json!({ "type": "string" })),
    }
}

/// The schema of a query parameter; `None` for one without an entry here. `path` is the endpoint's.
pub(crate) fn in_query(path: &str, name: &str) -> Option<Value> {
    let (of_jobs, of_audit) = (path == "/v1/jobs", path.starts_with("/v1/audit"));
    Some(match name {
        "limit" if path == "/v1/audit/export" => {
            json!({ "type": "integer", "minimum": 1, "maximum": 10_000, "default": 10_000 })
        }
        "before" | "from" if of_audit || path.starts_with("/v1/producers") => number(0, None),
        "from" if path == "/v1/queue" => text("^j(0|[1-9][0-9]*)$"),
        "since_ms" | "until_ms" | "from_ms" => number(0, None),
        "over_ms" => {
            json!({ "type": "integer", "format": "int64", "minimum": 1_000, "maximum": 2_678_400_000_u64, "default": 3_600_000 })
        }
        "by" => text("^(tenant|day|submitter|label|label:.+)$"),
        "outcome" => one_of("AuditOutcomeName"),
        "limit" => json!({ "type": "integer", "minimum": 1, "maximum": 1_000, "default": 100 }),
        // The server shortens a longer wait.
        "wait_ms" => number(0, None),
        "offset" | "size_bytes" => number(0, None),
        "digest" => text("^[0-9a-f]{64}$"),
        "numbers" => text("^[0-9]{1,4}(,[0-9]{1,4}){0,127}$"),
        "attempt" => number(1, Some(u32::MAX.into())),
        "after" if path == "/v1/usage/proofs" => text("^[0-9]+\\.[0-9]+$"),
        "after" => number(0, Some(u32::MAX.into())),
        "lines_before" | "jobs_before" => number(0, Some(MAX_BEFORE)),
        "follow" | "stale" | "commands" | "others" => json!({ "type": "boolean", "default": false }),
        "stream" => one_of("StreamName"),
        "state" if of_jobs => one_of("JobState"),
        "state" => one_of("TaskState"),
        "which" => one_of("RerunChoice"),
        "before" => text("^j(0|[1-9][0-9]*)$"),
        "from" | "last" => text("^t(0|[1-9][0-9]*)$"),
        "tasks" => text(r"^t[1-9][0-9]*(\.\.t[1-9][0-9]*)?(,t[1-9][0-9]*(\.\.t[1-9][0-9]*)?)*$"),
        "label" => {
            json!({ "type": "array", "maxItems": 32, "items": { "type": "string", "pattern": "^[^=]+(=.*)?$" } })
        }
        "search" => json!({ "type": "string", "minLength": 1, "maxLength": 128 }),
        "actor" | "action" if of_audit => json!({ "type": "string", "maxLength": 256 }),
        "cursor" => text("^[0-9]+\\.[0-9]+$"),
        "tenant" | "name" | "worker" => json!({ "type": "string", "maxLength": 128 }),
        _ => return None,
    })
}
