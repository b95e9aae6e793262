//! Everything that commands print: results, notes, and texts that several of them share.

mod bars;
pub mod finding;
pub mod jobs;
pub mod live_output;
pub mod logs;
pub mod paging;
pub mod result_table;
pub mod runs;
mod streams;
mod transcript;
pub mod width;

pub use streams::*;
