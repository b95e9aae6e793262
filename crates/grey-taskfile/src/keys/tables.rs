//! The keys of a task file.

use grey_request::limits;
use serde_json::json;

use super::amounts::{CORES, GRACE, OUTPUT, SIZE, TIMEOUT};
use super::shape::{Field, Rule, Shape, Table};

/// The version that this program reads.
pub const VERSION: u64 = 1;
/// The most tasks that `each` may make; they are one array.
pub const MAX_ITEMS: u64 = limits::ARRAY_TASKS as u64;
/// The variables of a task that a file may set although they begin with `GREY_`.
const ARRAY_VARIABLES: [&str; 2] = ["GREY_INDEX", "GREY_ITEM"];
const MAX_PATH_BYTES: usize = 1_024;

/// Anything that a process can get as an argument or a variable.
static ANY: Rule = Rule {
    accepts: |text| !text.contains('\0'),
    must: "not contain a NUL character",
    schema: || json!({ "pattern": "^[^\\u0000]*$" }),
};
static NAME: Rule = Rule {
    accepts: |text| text.len() <= limits::NAME_BYTES,
    must: "have at most 128 bytes",
    schema: || json!({ "maxLength": limits::NAME_BYTES }),
};
static LABEL: Rule = Rule {
    accepts: |text| !text.is_empty() && text.len() <= limits::NAME_BYTES,
    must: "have 1 to 128 bytes",
    schema: || json!({ "minLength": 1, "maxLength": limits::NAME_BYTES }),
};
static VARIABLE: Rule = Rule {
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
static SECRET_VARIABLE: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        letters && (SECRET.accepts)(text) && !text.starts_with("GREY_")
    },
    must: "be the name of a secret with letters, digits and `_`, without the prefix GREY_; `secret_files` takes others",
    schema: || json!({ "pattern": "^[A-Za-z_][A-Za-z0-9_]{0,127}$", "not": { "pattern": "^GREY_" } }),
};
static SECRET: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        let begins_well = text.bytes().next().is_some_and(|byte| byte.is_ascii_alphabetic() || byte == b'_');
        letters && begins_well && text.len() <= limits::NAME_BYTES
    },
    must: "be the name of a secret: a letter or `_`, then letters, digits, `_`, `.` and `-`",
    schema: || json!({ "pattern": "^[A-Za-z_][A-Za-z0-9_.-]{0,127}$" }),
};
static WEBHOOK: Rule = Rule {
    accepts: |text| {
        let scheme = text.split_once("://").map(|(scheme, _)| scheme);
        let is_url = scheme.is_some_and(|scheme| ["https", "http"].contains(&scheme));
        is_url && text.len() <= limits::WEBHOOK_URL_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
    must: "be a URL that begins with https:// and has no spaces, such as https://ci.example/hook",
    schema: || json!({ "pattern": "^https?://[!-~]*$", "maxLength": limits::WEBHOOK_URL_BYTES }),
};
static DEVICE: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        letters && (1..=limits::DEVICE_NAME_BYTES).contains(&text.len())
    },
    must: "have 1 to 32 of the characters a-z, 0-9 and `_`",
    schema: || json!({ "pattern": "^[a-z0-9_]{1,32}$" }),
};
static RELATIVE: Rule = Rule {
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
static PLACE: Rule = Rule {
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
static MOUNT_NAME: Rule = Rule {
    accepts: |text| {
        let letters = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-'));
        letters && (1..=limits::MOUNT_NAME_BYTES).contains(&text.len())
    },
    must: "have 1 to 32 of the characters a-z, 0-9, `-` and `_`",
    schema: || json!({ "pattern": "^[a-z0-9_-]{1,32}$" }),
};
/// A path for the task outside of the directories that every task has.
static TASK_PATH: Rule = Rule {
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
static JOB_ID: Rule = Rule {
    accepts: |text| {
        let digits = text.strip_prefix('j').unwrap_or_default();
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number && (digits == "0" || !digits.starts_with('0')) && digits.len() < 20
    },
    must: "be an earlier job, such as j12; `after` of a task names tasks of the file",
    schema: || json!({ "pattern": "^j(0|[1-9][0-9]{0,18})$" }),
};
static CRON: Rule = Rule {
    accepts: |text| !text.is_empty() && text.len() <= limits::CRON_BYTES,
    must: "have 1 to 256 bytes",
    schema: || json!({ "minLength": 1, "maxLength": limits::CRON_BYTES }),
};
/// A range of numbers, both ends included.
static RANGE: Rule = Rule {
    accepts: |text| ends(text).is_some(),
    must: "be written FIRST..LAST, both included, such as 1..100",
    schema: || json!({ "pattern": "^[+-]?[0-9]+\\.\\.[+-]?[0-9]+$" }),
};

/// The ends of a range: `1..100`.
pub fn ends(range: &str) -> Option<(i64, i64)> {
    let (first, last) = range.split_once("..")?;
    Some((first.parse().ok()?, last.parse().ok()?))
}

/// A word of a command.
pub static WORD: Shape = Shape::Text(&ANY);
static TASK_NAME: Shape = Shape::Text(&NAME);
static LABEL_VALUE: Shape = Shape::Text(&NAME);
static DEVICE_COUNT: Shape = Shape::Whole(1, limits::DEVICES as u64);
static SECRET_VARIABLE_NAME: Shape = Shape::Text(&SECRET_VARIABLE);
static SECRET_NAME: Shape = Shape::Text(&SECRET);
static EARLIER_JOB: Shape = Shape::Text(&JOB_ID);
static RELATIVE_PATH: Shape = Shape::Text(&RELATIVE);
static INPUT_SHAPE: Shape = Shape::Table(&INPUT);
static TASK_SHAPE: Shape = Shape::Table(&TASK);
static MOUNT_SHAPE: Shape = Shape::Table(&MOUNT);

const fn field(name: &'static str, about: &'static str, shape: Shape) -> Field {
    Field { name, about, shape }
}

/// A job for `grey submit`.
pub static JOB: Table = Table {
    name: "Job",
    about: "A job for `grey submit`, in TOML, YAML or JSON.",
    fields: &[&[
        field("version", "Always 1.", Shape::Whole(VERSION, VERSION)),
        field("name", "The job's name.", Shape::Text(&NAME)),
        field(
            "tenant",
            "Tenant of the job. When left out, the context's tenant or `default`.",
            Shape::Text(&ANY),
        ),
        field("labels", "Labels.", Shape::Map(&LABEL, &LABEL_VALUE, limits::LABELS)),
        field(
            "parallel",
            "Maximum number of tasks that run at the same time.",
            Shape::Whole(1, u32::MAX as u64),
        ),
        field(
            "max_failures",
            "Maximum number of tasks that fail permanently. One more cancels the rest.",
            Shape::Whole(0, u32::MAX as u64),
        ),
        field(
            "after",
            "Earlier jobs that must succeed before this one starts, such as `j12`. If one fails, this job is cancelled.",
            Shape::List(&EARLIER_JOB, 0, limits::AFTER_JOBS),
        ),
        field(
            "after_any",
            "Earlier jobs that must end before this one starts, with any result.",
            Shape::List(&EARLIER_JOB, 0, limits::AFTER_JOBS),
        ),
        field("schedule", "Settings for `grey schedule create`.", Shape::Table(&SCHEDULE)),
        field(
            "notify",
            "URL that gets a signed request when the job has ended. The operator must allow its host.",
            Shape::Text(&WEBHOOK),
        ),
        field(
            "notify_secret",
            "Secret of the tenant that signs this request; `WEBHOOK_SECRET` when left out.",
            Shape::Text(&SECRET),
        ),
        field("defaults", "Defaults for all tasks.", Shape::Table(&DEFAULTS)),
        field("task", "The tasks.", Shape::List(&TASK_SHAPE, 1, limits::BATCH_TASKS)),
    ]],
    required: &["version", "task"],
    one_of: &[],
    exclusive: &[],
    short_for: None,
    may_be_null: false,
    is_useful_in_part: true,
    schema: Some(|| {
        let executor =
            |name: &str| json!({ "required": ["executor"], "properties": { "executor": { "const": name } } });
        let command = json!({ "required": ["command"], "properties": { "command": { "type": "array", "minItems": 1 } } });
        let tasks = |rule: serde_json::Value| json!({ "properties": { "task": { "items": rule, "if": { "type": "object" }, "then": rule } } });
        let defaults = |rule: serde_json::Value| {
            json!({
                "required": ["defaults"],
                "properties": { "defaults": { "type": "object", "allOf": [rule] } },
            })
        };
        // An image can name the program.
        let image =
            json!({ "required": ["image"], "properties": { "image": { "not": { "type": "null" } } } });
        let needs_none = json!({ "anyOf": [executor("noop"), image] });
        json!({
            "patternProperties": { "^x-": { "description": "Ignored: a place for YAML anchors." } },
            "if": defaults(executor("noop")),
            "then": tasks(json!({ "if": { "allOf": [executor("process"), { "not": image }] }, "then": command })),
            "else": {
                "if": defaults(image),
                "else": tasks(json!({ "if": needs_none, "else": command })),
            },
        })
    }),
};

static SCHEDULE: Table = Table {
    name: "Schedule",
    about: "Settings for `grey schedule create`. A cron expression stands for `cron`.",
    fields: &[&[
        field(
            "cron",
            "Cron expression with 5 fields, such as `0 3 * * mon-fri`, or `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly`.",
            Shape::Text(&CRON),
        ),
        field("zone", "Time zone, such as `Europe/Berlin`. When left out, `UTC`.", Shape::Text(&CRON)),
        field(
            "overlap",
            "If the previous run has not ended: `skip` the new one, `replace` the previous one, or `allow` both.",
            Shape::Word(&["skip", "replace", "allow"]),
        ),
        field(
            "missed",
            "If due times passed unused: `skip` them, run `once`, or run `all`, up to 100.",
            Shape::Word(&["skip", "once", "all"]),
        ),
    ]],
    required: &["cron"],
    one_of: &[],
    exclusive: &[],
    short_for: Some("cron"),
    may_be_null: true,
    is_useful_in_part: true,
    schema: None,
};

/// Keys of tasks that `defaults` has, too.
static COMMON: [Field; 21] = [
    field("executor", "`process`, or `noop`, which runs nothing.", Shape::Word(&["process", "noop"])),
    field("env", "Environment variables.", Shape::Map(&VARIABLE, &WORD, limits::ENVIRONMENT_VARIABLES)),
    field(
        "secrets",
        "Secrets of the tenant for environment variables of the same names. A task also gets those of `defaults`.",
        Shape::List(&SECRET_VARIABLE_NAME, 0, limits::TASK_SECRETS),
    ),
    field(
        "secret_files",
        "Secrets of the tenant for files of the same names in `$GREY_SECRETS`. A task also gets those of `defaults`.",
        Shape::List(&SECRET_NAME, 0, limits::TASK_SECRETS),
    ),
    field("cpu", "Processor share, such as `500m` or `2`.", Shape::Amount(&CORES)),
    field("memory", "Memory, such as `256MiB`.", Shape::Amount(&SIZE)),
    field("disk", "Scratch disk, such as `1GiB`.", Shape::Amount(&SIZE)),
    field(
        "processes",
        "Maximum number of processes and threads at the same time. It demands the sandbox level `limits`.",
        Shape::Whole(1, limits::PROCESSES),
    ),
    field(
        "open_files",
        "Maximum number of open files of each process. It demands the sandbox level `limits`.",
        Shape::Whole(limits::MIN_OPEN_FILES, limits::OPEN_FILES),
    ),
    field(
        "network",
        "The network: `none`, `internet` or `host`. `none` and `internet` demand the sandbox level `full`, where it is `none` when left out.",
        Shape::Word(&["none", "internet", "host"]),
    ),
    field("timeout", "Maximum run time of an attempt, such as `10m`.", Shape::Amount(&TIMEOUT)),
    field(
        "stop_grace",
        "The time between `SIGTERM` and `SIGKILL` when an attempt is stopped, such as `30s`; `2s` when left out.",
        Shape::Amount(&GRACE),
    ),
    field(
        "output_limit",
        "Maximum total size of stdout, stderr and output files, such as `1GiB`.",
        Shape::Amount(&OUTPUT),
    ),
    field("priority", "0–255, higher first; 100 by default.", Shape::Whole(0, u8::MAX as u64)),
    field("retries", "Maximum number of retries.", Shape::Table(&RETRIES)),
    field(
        "devices",
        "Devices for exclusive use: how many of each kind, such as `{ gpu = 1 }`.",
        Shape::Map(&DEVICE, &DEVICE_COUNT, limits::DEVICE_KINDS),
    ),
    field("constraints", "Requirements for the worker.", Shape::Table(&CONSTRAINTS)),
    field(
        "verify",
        "`always` runs the task again on another worker once it has ended, and compares the results.",
        Shape::Word(&["always"]),
    ),
    field(
        "mounts",
        "Directories of the worker that the task sees. They demand the sandbox level `full`.",
        Shape::List(&MOUNT_SHAPE, 0, limits::MOUNTS),
    ),
    field(
        "image",
        "File with a container image, as `docker save` writes it. The task sees its files instead of the worker's programs.",
        Shape::Text(&ANY),
    ),
    field(
        "trees",
        "Archives or directories that the task sees, by path: `{ \"/opt/env\" = \"env.tar.gz\" }`.",
        Shape::Map(&TASK_PATH, &WORD, limits::TREES - 1),
    ),
];

static DEFAULTS: Table = Table {
    name: "Defaults",
    about: "Settings of every task that does not set them itself.",
    fields: &[&COMMON],
    required: &[],
    one_of: &[],
    exclusive: &[],
    short_for: None,
    may_be_null: true,
    is_useful_in_part: true,
    schema: None,
};

pub static TASK: Table = Table {
    name: "Task",
    about: "A task, or several of a kind.",
    fields: &[
        &[
            field("name", "A name within the job.", Shape::Text(&NAME)),
            field("command", "Program and arguments.", Shape::Command),
            field("count", "Number of equal tasks, up to 1,000,000.", Shape::Whole(1, MAX_ITEMS)),
            field("each", "Items, each of which becomes a task.", Shape::Table(&EACH)),
            field(
                "after",
                "Names of tasks that must have succeeded before.",
                Shape::List(&TASK_NAME, 0, limits::STAGE_LINKS),
            ),
            field(
                "inputs",
                "Files for the working directory.",
                Shape::List(&INPUT_SHAPE, 0, limits::INPUT_FILES),
            ),
            field("stdin", "A file for standard input.", Shape::Text(&ANY)),
            field(
                "outputs",
                "Patterns of files below `$GREY_OUT` to keep.",
                Shape::List(&RELATIVE_PATH, 0, limits::OUTPUT_PATTERNS),
            ),
        ],
        &COMMON,
    ],
    required: &[],
    one_of: &[],
    exclusive: &["count", "each"],
    short_for: None,
    may_be_null: false,
    is_useful_in_part: true,
    schema: None,
};

static INPUT: Table = Table {
    name: "Input",
    about: "Files for the working directory: a path, or exactly one of `path` and `from`.",
    fields: &[&[
        field(
            "path",
            "A file or directory beside the task file, or objects: `s3://bucket/key`, `s3://bucket/prefix/`.",
            Shape::Text(&ANY),
        ),
        field(
            "from",
            "Name of tasks whose output files to take. The task waits for them.",
            Shape::Text(&NAME),
        ),
        field(
            "to",
            "Relative path in the working directory. When left out, the value of `path` or `from`.",
            Shape::Text(&PLACE),
        ),
    ]],
    required: &[],
    one_of: &["path", "from"],
    exclusive: &[],
    short_for: Some("path"),
    may_be_null: false,
    is_useful_in_part: false,
    schema: None,
};

static MOUNT: Table = Table {
    name: "Mount",
    about: "A directory of the worker. A name stands for `name`.",
    fields: &[&[
        field("name", "The name that the worker's operator gave the directory.", Shape::Text(&MOUNT_NAME)),
        field(
            "path",
            "Path at which the task sees it. When left out, its path on the worker.",
            Shape::Text(&TASK_PATH),
        ),
        field(
            "writable",
            "Whether the task may write to it. The operator has to allow it, too.",
            Shape::Flag,
        ),
    ]],
    required: &["name"],
    one_of: &[],
    exclusive: &[],
    short_for: Some("name"),
    may_be_null: false,
    is_useful_in_part: false,
    schema: None,
};

static EACH: Table = Table {
    name: "Each",
    about: "Items, each of which becomes a task: a list, or exactly one of `files`, `range`, `lines` and `items`.",
    fields: &[&[
        field("files", "Pattern of files. Each becomes an input of its task.", Shape::Text(&ANY)),
        field("range", "Numbers, both ends included: `1..100`.", Shape::Text(&RANGE)),
        field("lines", "Lines of a file.", Shape::Text(&ANY)),
        field("items", "Values as they are written; lists and tables as JSON.", Shape::Items),
        field("allow_empty", "Accept that there are no items, and so no tasks.", Shape::Flag),
    ]],
    required: &[],
    one_of: &["files", "range", "lines", "items"],
    exclusive: &[],
    short_for: Some("items"),
    may_be_null: true,
    is_useful_in_part: false,
    schema: Some(|| {
        let allowed =
            json!({ "properties": { "allow_empty": { "const": true } }, "required": ["allow_empty"] });
        let filled = json!({ "properties": { "items": { "minItems": 1 } } });
        json!({ "minItems": 1, "anyOf": [{ "type": "null" }, { "type": "array" }, allowed, filled] })
    }),
};

static RETRIES: Table = Table {
    name: "Retries",
    about: "Number of retries of a task, by cause of the failure. A number stands for `failure`.",
    fields: &[&[
        field(
            "failure",
            "Retries after a failure of the task itself; 0 when left out.",
            Shape::Whole(0, u16::MAX as u64),
        ),
        field(
            "infrastructure",
            "Retries after the loss of the worker; 5 when left out.",
            Shape::Whole(0, u16::MAX as u64),
        ),
    ]],
    required: &[],
    one_of: &[],
    exclusive: &[],
    short_for: Some("failure"),
    may_be_null: true,
    is_useful_in_part: false,
    schema: None,
};

static CONSTRAINTS: Table = Table {
    name: "Constraints",
    about: "Requirements on the worker of a task.",
    fields: &[&[
        field(
            "labels",
            "Labels that the worker must have.",
            Shape::Map(&LABEL, &LABEL_VALUE, limits::LABELS),
        ),
        field(
            "tier",
            "The lowest trust tier of the worker: `software` when left out.",
            Shape::Word(&["software", "measured-tpm", "hardware-degraded", "hardware"]),
        ),
        field(
            "sandbox",
            "The lowest sandbox level of the task: `none` when left out. At `limits` and `full`, the amounts that the task names are caps.",
            Shape::Word(&["none", "process-group", "pid-namespace", "limits", "full"]),
        ),
    ]],
    required: &[],
    one_of: &[],
    exclusive: &[],
    short_for: None,
    may_be_null: true,
    is_useful_in_part: false,
    schema: None,
};
