//! Watches the paths that a cached attempt uses outside of its own directory.
//!
//! A tracer beside the task notes each path with its state before the task uses it ([`tracer`], [`paths`]). After the
//! attempt, the worker makes a [`ReadList`] of these notes. Before a cache hit, a worker compares that list with its
//! machine ([`Inspector`]). This catches mistakes, and is no security boundary: a task can mislead it. For a mapped user,
//! all three look at paths with that user's rights.

mod calls;
mod inspector;
mod interpreter;
mod list;
mod notes;
mod paths;
mod reader;
pub(crate) mod sight;
mod sockets;
mod state;
pub(crate) mod tracer;
mod zones;

pub(crate) use inspector::Inspector;
pub use list::{MAX_LIST_BYTES, ReadList};
pub use reader::Reader;

/// The most paths of an attempt. One that uses more is not cached.
const MAX_PATHS: usize = 250_000;

/// A path in a message. The end of a long one says most.
fn shown(path: &[u8]) -> String {
    match path.split_at(path.len().saturating_sub(300)) {
        ([], whole) => format!("`{}`", String::from_utf8_lossy(whole)),
        (_, end) => format!("`…{}`", String::from_utf8_lossy(end)),
    }
}
