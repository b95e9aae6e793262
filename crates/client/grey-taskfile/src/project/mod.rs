//! The defaults of a project, and the environments that tasks ask for.

mod defaults;
mod environment;
mod personal;

pub use defaults::{DEFAULTS_FILE, ProjectDefaults};
pub(crate) use environment::DefaultSource;
pub use environment::{EnvironmentChoice, WantedEnvironment, WantedSetup};
pub use personal::Personal;
