//! A single task that a command follows until its results are here.

pub mod abandoned;
pub mod ending;
pub mod input_source;
pub mod input_stream;
pub mod record;
