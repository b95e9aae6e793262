//! The use of resources by running attempts.

mod processes;
pub(crate) mod sampler;
