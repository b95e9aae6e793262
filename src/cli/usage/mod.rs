//! The command line as a whole: its commands, their short forms, and completions.

pub mod arguments;
pub mod command_line;
pub mod completions;
pub mod field_options;
pub mod short_forms;
