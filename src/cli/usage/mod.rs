//! The command line as a whole: its commands, their help and short forms, and completions.

pub mod arguments;
pub mod command_line;
pub mod completions;
pub mod field_options;
pub mod help;
mod page;
#[cfg(all(test, feature = "hosting"))]
mod reference;
pub mod short_forms;
