//! The rules for texts in task files.

use grey_request::limits;
use serde_json::json;

use super::shape::Rule;

/// The variables of a task that a file may set although they begin with `GREY_`.
const ARRAY_VARIABLES: [&str; 2] = [grey_variables::INDEX, grey_variables::ITEM];
const MAX_PATH_BYTES: usize = 1_024;

/// Anything that a process can get as an argument or a variable.
pub static ANY: Rule = Rule {
    accepts: |text| !text.contains('\0'),
    must: "not contain a NUL character",
    schema: || json!({ "pattern": "^[^\\u0000]*$" }),
};
pub static NAME: Rule = Rule {
    accepts: |text| text.len() <= limits::NAME_BYTES,
    must: "have at most 128 bytes",
    schema: || json!({ "maxLength": limits::NAME_BYTES }),
};
pub static LABEL: Rule = Rule {
    accepts: |text| !text.is_empty() && text.len() <= limits::NAME_BYTES,
    must: "have 1 to 128 bytes",
    schema: || json!({ "minLength": 1, "maxLength": limits::NAME_BYTES }),
};
pub static VARIABLE: Rule = Rule {
    accepts: |text| {
        let is_free = !text.starts_with("GREY_") || ARRAY_VARIABLES.contains(&text);
        is_free && !text.is_empty() && !text.contains(['=', '\0'])
    },
    must: "be a variable's name: not empty, without `=`, and without the prefix GREY_, which Grey's own variables have",
    schema: || {
        json!({
            "pattern": "^[^=\\u0000]+$",
            "not": { "pattern": "^GREY_", "not": { "enum": ARRAY_VARIABLES } },
        })
    },
};
/// A secret that can be a variable.
pub static SECRET_VARIABLE: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        letters && (SECRET.accepts)(text) && !text.starts_with("GREY_")
    },
    must: "be the name of a secret with letters, digits and `_`, without the prefix GREY_; `secret_files` takes others",
    schema: || json!({ "pattern": "^[A-Za-z_][A-Za-z0-9_]{0,127}$", "not": { "pattern": "^GREY_" } }),
};
pub static SECRET: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        let begins_well = text.bytes().next().is_some_and(|byte| byte.is_ascii_alphabetic() || byte == b'_');
        letters && begins_well && text.len() <= limits::NAME_BYTES
    },
    must: "be the name of a secret: a letter or `_`, then letters, digits, `_`, `.` and `-`",
    schema: || json!({ "pattern": "^[A-Za-z_][A-Za-z0-9_.-]{0,127}$" }),
};
pub static WEBHOOK: Rule = Rule {
    accepts: |text| {
        let scheme = text.split_once("://").map(|(scheme, _)| scheme);
        let is_url = scheme.is_some_and(|scheme| ["https", "http"].contains(&scheme));
        is_url && text.len() <= limits::WEBHOOK_URL_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
    must: "be a URL that begins with https:// and has no spaces, such as https://ci.example/hook",
    schema: || json!({ "pattern": "^https?://[!-~]*$", "maxLength": limits::WEBHOOK_URL_BYTES }),
};
pub static DEVICE: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        letters && (1..=limits::DEVICE_NAME_BYTES).contains(&text.len())
    },
    must: "have 1 to 32 of the characters a-z, 0-9 and `_`",
    schema: || json!({ "pattern": "^[a-z0-9_]{1,32}$" }),
};
pub static RELATIVE: Rule = Rule {
    accepts: |text| {
        let has_parts = text.split('/').all(|part| !["", ".", ".."].contains(&part));
        has_parts && text.len() <= MAX_PATH_BYTES && !text.contains('\0')
    },
    must: "be a relative path without empty, `.` or `..` parts",
    schema: || {
        json!({
            "pattern": "^[^\\u0000]*$",
            "maxLength": MAX_PATH_BYTES,
            "not": { "type": "string", "pattern": "(^|/)\\.{0,2}(/|$)" },
        })
    },
};
/// A place in the working directory. An empty one is the directory itself, for the content of another.
pub static PLACE: Rule = Rule {
    accepts: |text| {
        let leaves = text.starts_with('/') || text.split('/').any(|part| part == "..");
        !leaves && text.len() <= MAX_PATH_BYTES && !text.contains('\0')
    },
    must: "be a relative path without `..` parts",
    schema: || {
        json!({
            "pattern": "^[^\\u0000]*$",
            "maxLength": MAX_PATH_BYTES,
            "not": { "type": "string", "pattern": "^/|(^|/)\\.\\.(/|$)" },
        })
    },
};
/// The name of a worker's directory.
pub static MOUNT_NAME: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'));
        letters && (1..=limits::MOUNT_NAME_BYTES).contains(&text.len())
    },
    must: "have 1 to 32 of the characters a-z, 0-9, `-` and `_`",
    schema: || json!({ "pattern": "^[a-z0-9_-]{1,32}$" }),
};
/// A path for the task outside of the directories that every task has.
pub static TASK_PATH: Rule = Rule {
    accepts: grey_request::is_place,
    must: "be an absolute path outside of system directories, without empty, `.` or `..` parts, such as /data",
    schema: || {
        json!({
            "pattern": "^/[^\\u0000]+$",
            "maxLength": limits::PLACE_BYTES,
            "not": {
                "type": "string",
                "pattern": "^/(dev|proc|sys|tmp|etc|usr|bin|sbin|lib|lib32|lib64|libx32)(/|$)|/\\.{0,2}(/|$)",
            },
        })
    },
};
/// An earlier job.
pub static JOB_ID: Rule = Rule {
    accepts: |text| {
        let digits = text.strip_prefix('j').unwrap_or_default();
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number && (digits == "0" || !digits.starts_with('0')) && digits.len() < 20
    },
    must: "be an earlier job, such as j12; `after` of a task names tasks of the file",
    schema: || json!({ "pattern": "^j(0|[1-9][0-9]{0,18})$" }),
};
pub static CRON: Rule = Rule {
    accepts: |text| !text.is_empty() && text.len() <= limits::CRON_BYTES,
    must: "have 1 to 256 bytes",
    schema: || json!({ "minLength": 1, "maxLength": limits::CRON_BYTES }),
};
/// A range of numbers, both ends included.
pub static RANGE: Rule = Rule {
    accepts: |text| ends(text).is_some(),
    must: "be written FIRST..LAST, both included, such as 1..100",
    schema: || json!({ "pattern": "^[+-]?[0-9]+\\.\\.[+-]?[0-9]+$" }),
};

/// The ends of a range: `1..100`.
pub fn ends(range: &str) -> Option<(i64, i64)> {
    let (first, last) = range.split_once("..")?;
    Some((first.parse().ok()?, last.parse().ok()?))
}
