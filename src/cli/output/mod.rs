//! Everything that commands print: results, notes, and texts that several of them share.

mod bars;
pub mod finding;
pub mod items;
pub mod job_progress;
pub mod jobs;
pub mod outcome;
pub mod paging;
mod streams;

pub use bars::Bar;
pub use streams::*;
