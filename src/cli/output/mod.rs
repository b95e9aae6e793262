//! Everything that commands print: results, notes, and texts that several of them share.

pub mod finding;
pub mod items;
pub mod outcome;
pub mod paging;
mod streams;

pub use streams::*;
