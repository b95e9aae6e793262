//! The paths outside of its own directory that a cached attempt has used, with the state in which it found them.
//!
//! A worker makes a [`ReadList`] after an attempt, and compares it with its machine before a cache hit. Servers read
//! the list to explain a miss.

pub mod list;
mod reader;
pub mod state;
pub mod zones;

pub use list::{MAX_LIST_BYTES, ReadList};
pub use reader::Reader;

/// The most paths of an attempt. One that uses more is not cached.
pub const MAX_PATHS: usize = 250_000;

/// A path in a message. The end of a long one says most.
pub fn shown(path: &[u8]) -> String {
    match path.split_at(path.len().saturating_sub(300)) {
        ([], whole) => format!("`{}`", String::from_utf8_lossy(whole)),
        (_, end) => format!("`…{}`", String::from_utf8_lossy(end)),
    }
}
