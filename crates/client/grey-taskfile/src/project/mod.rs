//! The defaults of a project, and the environments that tasks ask for.

mod defaults;
mod environment;

pub use defaults::{DEFAULTS_FILE, ProjectDefaults};
pub use environment::{EnvironmentChoice, WantedEnvironment};
