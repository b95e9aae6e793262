//! A single task that a command follows until its results are here.

pub mod ending;
pub mod record;
