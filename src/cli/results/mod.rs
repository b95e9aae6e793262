//! The output and the results of tasks: following, printing and saving them.

pub mod destination;
pub mod expired;
pub mod job_results;
pub mod junit;
pub mod live_output;
pub mod logs;
pub mod task_results;
mod transcript;
