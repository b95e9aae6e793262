//! Waits for tasks and jobs, and says why they make no progress.

pub mod bars;
pub mod events;
pub mod job;
pub mod logs;
pub mod task;

/// Time until a wait says why nothing runs, in milliseconds.
const SILENT_MS: u64 = 2_000;
