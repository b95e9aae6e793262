//! Watches the paths that a cached attempt uses outside of its own directory.
//!
//! A tracer beside the task notes each path with its state before the task uses it ([`tracer`], [`paths`]). After the
//! attempt, the worker makes a `ReadList` of these notes. Before a cache hit, a worker compares that list with its
//! machine ([`Inspector`]). This catches mistakes, and is no security boundary: a task can mislead it. For a mapped user,
//! all three look at paths with that user's rights.

mod calls;
pub(crate) mod input_use;
mod inspector;
mod interpreter;
mod notes;
mod paths;
pub(crate) mod sight;
mod sockets;
pub(crate) mod tracer;

pub(crate) use inspector::Inspector;
