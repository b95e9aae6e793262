//! The OpenAPI description, made from the table of endpoints.

use serde_json::{Map, Value, json};

use super::endpoints::Endpoint;
use super::parameters;
use crate::rights::{Right, Role};

/// Media type of one JSON document per line.
const LINES: &str = "application/x-ndjson";
/// Media type of proofs.
const PROOF: &str = "application/vnd.grey.proof.v1+json";
/// Media type of proofs with a statement of version 2.
const PROOF_V2: &str = "application/vnd.grey.proof.v2+json";

/// Groups of endpoints, with the descriptions of the groups. Generators make a class of each.
const TAGS: [(&str, &str); 10] = [
    ("jobs", "Submit jobs, find them, wait for them, cancel them"),
    ("tasks", "Submit tasks, follow them, read their results, output and proofs"),
    ("blobs", "Upload input files"),
    ("events", "Follow all jobs"),
    ("tenants", "Tenants and their quotas"),
    ("tokens", "Tokens of clients, and join tokens of nodes"),
    ("nodes", "Servers and workers"),
    ("audit", "Changes of the cluster, and refused requests"),
    ("cluster", "The cluster as a whole"),
    ("node", "The server that answers"),
];

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Completes a document that has only schemas.
pub(crate) fn document(schemas: Value, endpoints: &[Endpoint]) -> Value {
    let mut paths: Map<String, Value> = Map::new();
    for endpoint in endpoints {
        let path = paths.entry(endpoint.path.to_owned()).or_insert_with(|| json!({}));
        if let Some(path) = path.as_object_mut() {
            path.insert(endpoint.method.to_owned(), operation(endpoint));
        }
    }
    let mut components = schemas.get("components").cloned().unwrap_or_default();
    if let Some(components) = components.as_object_mut() {
        if let Some(Value::Object(schemas)) = components.get_mut("schemas") {
            schemas.insert("ExecutionProof".to_owned(), execution_proof());
            schemas.insert("RootFile".to_owned(), root_file());
        }
        let token = json!({ "type": "http", "scheme": "bearer" });
        components.insert("securitySchemes".to_owned(), json!({ "token": token }));
        components.insert("headers".to_owned(), headers());
    }
    let tags = TAGS.map(|(name, description)| json!({ "name": name, "description": description }));
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Grey",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Submit tasks, follow them, fetch their results and their proofs.",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{
            "url": "http://127.0.0.1:7654",
            "description": "`grey dev`. For another cluster, use the URL in GREY_ADDR.",
        }],
        "tags": tags,
        "paths": paths,
        "components": components,
    })
}

fn tag(path: &str) -> &'static str {
    match path.split('/').nth(2) {
        Some("join-tokens") => "tokens",
        Some("results" | "verifications") => "tasks",
        Some("reputations") => "nodes",
        Some(part) => TAGS.iter().map(|(name, _)| *name).find(|name| *name == part).unwrap_or("node"),
        None => "node",
    }
}

/// Headers that responses share.
fn headers() -> Value {
    json!({
        "X-Request-Id": {
            "description": "The request's own id, or one that the server chose. Logs have it.",
            "schema": { "type": "string" },
        },
        "Grey-Pressure": {
            "description": "How full the server or the tenant's queue is; absent below `warning`",
            "schema": reference("PressureLevel"),
        },
        "Retry-After": {
            "description": "Seconds to wait before a retry",
            "schema": { "type": "integer", "minimum": 0 },
        },
        "Link": {
            "description": "The request for the next part, with `rel=\"next\"`; absent in the last part",
            "schema": { "type": "string" },
        },
        "grey-attempt": {
            "description": "The attempt that wrote the output",
            "schema": { "type": "integer", "minimum": 1 },
        },
    })
}

fn named_headers(names: &[&str]) -> Value {
    let header =
        |name: &&str| ((*name).to_owned(), json!({ "$ref": format!("#/components/headers/{name}") }));
    Value::Object(names.iter().map(header).collect())
}

/// Content of a schema's name, or of a media type.
fn content(endpoint: &Endpoint, named: &str) -> Value {
    let binary = json!({ "schema": { "type": "string", "format": "binary" } });
    let text = json!({ "schema": { "type": "string" } });
    match named {
        PROOF => {
            let schema = json!({ "schema": reference("ExecutionProof") });
            json!({ PROOF: schema, PROOF_V2: schema })
        }
        "application/octet-stream" | "application/x-tar" => json!({ named: binary }),
        "application/json" => json!({ named: { "schema": { "type": "object" } } }),
        _ if named.contains('/') => json!({ named: text }),
        "TaskRequest" if endpoint.path.ends_with("/stream") => {
            json!({ LINES: text, "application/json": { "schema": reference(named) } })
        }
        "TaskRequest" => {
            let several =
                json!({ "type": "array", "minItems": 1, "maxItems": 10_000, "items": reference(named) });
            json!({
                "application/json": { "schema": { "oneOf": [reference(named), several] } },
                LINES: text,
            })
        }
        _ => json!({ "application/json": { "schema": reference(named) } }),
    }
}

fn operation(endpoint: &Endpoint) -> Value {
    let in_path = endpoint.path.split('{').skip(1).filter_map(|part| part.split('}').next());
    let in_path = in_path.map(|name| {
        let (description, schema) = parameters::in_path(endpoint.path, name);
        json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema })
    });
    let in_query = endpoint.query.iter().map(|(name, description)| {
        let schema = parameters::in_query(endpoint.path, name).unwrap_or_else(|| json!({ "type": "string" }));
        json!({ "name": name, "in": "query", "description": description, "schema": schema })
    });
    let mut parameters: Vec<Value> = in_path.chain(in_query).collect();
    if endpoint.is_keyed {
        parameters.push(json!({
            "name": "Idempotency-Key", "in": "header",
            "description": "1 to 128 printable ASCII characters; the same key and body give the same job",
            "schema": { "type": "string", "minLength": 1, "maxLength": 128 },
        }));
        parameters.push(json!({
            "name": "Idempotency-Fingerprint", "in": "header",
            "description": "a text that is compared instead of the body, if parts of that may differ between repetitions",
            "schema": { "type": "string" },
        }));
        parameters.push(json!({
            "name": "Grey-Unplaceable", "in": "header",
            "description": "whether to queue or refuse a task that neither a worker nor a pool of machines can run. By \
                default, a local cluster queues it, and a cluster with pools refuses it. Any other cluster queues it",
            "schema": { "type": "string", "enum": ["queue", "refuse"] },
        }));
    }
    let (is_log, is_stream) = (endpoint.path.ends_with("/logs"), endpoint.response == "text/event-stream");
    if is_stream {
        parameters.push(json!({
            "name": "Last-Event-ID", "in": "header",
            "description": "id of the last event that the client has; the stream continues after it",
            "schema": { "type": "string" },
        }));
    }
    let own = match endpoint.path {
        "/v1/usage/proofs" | "/v1/audit/export" => Some("Link"),
        _ => is_log.then_some("grey-attempt"),
    };
    let of_response: Vec<&str> = ["X-Request-Id", "Grey-Pressure"].into_iter().chain(own).collect();
    let mut responses = json!({
        "200": {
            "description": "Done",
            "headers": named_headers(&of_response),
            "content": content(endpoint, endpoint.response),
        },
        "default": {
            "description": "Refused",
            "headers": named_headers(&["X-Request-Id", "Retry-After"]),
            "content": { "application/problem+json": { "schema": reference("Problem") } },
        },
    });
    let none = match endpoint.path {
        "/v1/jobs/{id}/events" => Some("The job has finished, and the client has all of its events"),
        _ => is_log.then_some("No further attempt will come, see `after`"),
    };
    if let (Some(responses), Some(none)) = (responses.as_object_mut(), none) {
        responses.insert("204".to_owned(), json!({ "description": none }));
    }
    let mut operation = json!({
        "operationId": endpoint.name,
        "tags": [tag(endpoint.path)],
        "summary": endpoint.summary,
        "parameters": parameters,
        "responses": responses,
    });
    let Some(members) = operation.as_object_mut() else { return operation };
    if let Some(request) = endpoint.request {
        let body = json!({ "required": true, "content": content(endpoint, request) });
        members.insert("requestBody".to_owned(), body);
    }
    // Requests over a unix socket need no token. Over HTTPS and the loopback interface they need a token of one of
    // these roles.
    if endpoint.needs != Right::None {
        let roles: Vec<&str> =
            Role::ALL.into_iter().filter(|role| role.may(endpoint.needs)).map(Role::name).collect();
        members.insert("security".to_owned(), json!([{ "token": roles }]));
    }
    operation
}

/// The outer members of a proof. docs/reference/proof-format.md describes the others.
fn execution_proof() -> Value {
    let (object, text) =
        (json!({ "type": "object", "additionalProperties": true }), json!({ "type": "string" }));
    json!({
        "type": "object",
        "description": "A proof of an execution. `grey verify` checks it. Members of `statement` and the length of `leaf.salt` depend on `type`: `urn:grey:proof:v1` or `urn:grey:proof:v2`.",
        "required": ["type", "statement", "result", "leaf", "report", "signature", "certificate", "log"],
        "properties": {
            "type": text, "statement": object, "result": object, "leaf": object, "report": object,
            "signature": text, "certificate": object, "log": object,
        },
        "additionalProperties": true,
    })
}

fn root_file() -> Value {
    json!({
        "type": "object",
        "description": "The cluster's public keys, which proofs are checked against.",
        "required": ["type", "cluster", "class", "checkpoint_signatures", "keys"],
        "properties": {
            "type": { "type": "string" },
            "cluster": { "type": "string", "pattern": "^[0-9a-f]{64}$" },
            "class": reference("RootClassName"),
            "checkpoint_signatures": { "type": "integer", "minimum": 0 },
            "keys": { "type": "array", "items": { "type": "object", "additionalProperties": true } },
        },
        "additionalProperties": true,
    })
}
