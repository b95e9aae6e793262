//! Commands about the verdicts of many tasks.

pub mod recheck;
pub mod verdicts;
