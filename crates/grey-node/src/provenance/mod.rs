//! The inputs of tasks, rebuilt from their specifications and from history: for the result cache, for bundles and for
//! exports.

pub(crate) mod bundle;
pub(crate) mod export;
mod inputs;
pub(crate) mod producer;

pub(crate) use inputs::{GroupInputs, JobGroups, TaskInputs, on_thread};
