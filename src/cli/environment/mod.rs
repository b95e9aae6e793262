//! The setting in which a project's tasks run: its defaults, and the environment of its lock file.

mod advice;
mod arguments;
mod builder;
mod init;
mod local;
mod placement;
mod progress;
mod recipe;
mod set;
mod versions;

pub use advice::{advise, advise_job};
pub use arguments::{DefaultsArgument, ProjectArguments, directory_of};
pub use init::{InitArguments, init};
pub use set::Environments;
