//! The setting in which a project's tasks run: its defaults, and the environment of its lock file.

mod advice;
mod builder;
mod defaults;
mod local;
mod placement;
mod progress;
mod recipe;
mod set;
mod versions;

pub use advice::{advise, advise_job};
pub use builder::SPARE_KEY_VARIABLE;
pub use defaults::{directory_of, find_defaults, is_shared};
pub use recipe::{Built, file_name};
pub use set::{BuildSettings, Environments, is_version_of};
