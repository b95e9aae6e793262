//! The inputs of tasks, rebuilt from their specifications and from history: for the result cache, for bundles and for
//! exports.

pub mod bundle;
pub mod export;
mod inputs;
pub mod producer;

pub use inputs::on_thread;
pub(crate) use inputs::{GroupInputs, JobGroups, TaskInputs};
