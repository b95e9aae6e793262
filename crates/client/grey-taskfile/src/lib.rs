//! Task files: jobs in TOML, YAML or JSON, with the files that they name.
//!
//! `grey-document` parses any format, `keys` checks the values against the keys of a task file, and `job` makes a request of
//! them. Every step collects all problems.

mod job;
mod keys;
mod project;
pub mod variables;

pub use grey_document::Format;
pub use job::{
    CallOptions, Context, DataInput, Description, EARLIER_JOB, FlaggedTask, GridParameter, Kind,
    MAX_FILE_BYTES, Overrides, PipedFile, Prepared, Rules, ScheduleSettings, TaskFacts, check_line,
    declared_output, map_by_item, map_command, map_lines, map_warning, of_other_system, read, read_in,
    read_piped, read_text, translated,
};
pub use keys::flags::{TaskFlag, task_flags};
pub use keys::options::{
    ENVIRONMENT as ENVIRONMENT_SUBJECT, FILES as FILES_SUBJECT, JOB as JOB_SUBJECT,
    RESULTS as RESULTS_SUBJECT,
};
pub use keys::schema::schema;
pub use project::{
    DEFAULTS_FILE, EnvironmentChoice, Personal, ProjectDefaults, WantedEnvironment, WantedSetup,
};
