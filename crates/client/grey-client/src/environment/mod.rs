//! The setting in which a project's tasks run: its defaults, and the environment of its lock file.

mod advice;
mod audit;
mod builder;
mod defaults;
mod layers;
mod local;
mod lock;
mod parts;
mod placement;
mod progress;
mod questions;
mod recipe;
mod set;
mod source;
mod versions;

pub use advice::{advise, advise_job};
pub use builder::SPARE_KEY_VARIABLE;
pub use defaults::{directory_of, find_defaults, is_shared};
pub use lock::write_lock;
pub(crate) use placement::sees_this_machine;
pub(crate) use questions::decide;
pub use questions::{decide_as_recorded, drop_needless, questions_of_project};
pub use recipe::{Built, file_name};
pub use set::{BuildSettings, Environments, is_version_of};
