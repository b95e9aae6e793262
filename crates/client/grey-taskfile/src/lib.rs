//! Task files: jobs in TOML, YAML or JSON, with the files that they name.
//!
//! `grey-document` parses any format, `keys` checks the values against the keys of a task file, and `job` makes a request of
//! them. Every step collects all problems.

mod job;
mod keys;
mod project;

pub use grey_document::Format;
pub use job::{
    FlaggedTask, MAX_FILE_BYTES, PipedFile, Prepared, Rules, ScheduleSettings, check_line, map_by_item,
    map_lines, map_warning, of_other_system, read, read_by_rules, read_in_project, read_piped, translated,
};
pub use keys::flags::{TaskFlag, task_flags};
pub use keys::options::{
    ENVIRONMENT as ENVIRONMENT_SUBJECT, FILES as FILES_SUBJECT, JOB as JOB_SUBJECT,
    RESULTS as RESULTS_SUBJECT,
};
pub use keys::schema::schema;
pub use project::{DEFAULTS_FILE, EnvironmentChoice, ProjectDefaults, WantedEnvironment};
