//! The output and the results of tasks: following, printing and saving them.

pub mod destination;
pub mod expired;
pub mod job_results;
pub mod junit;
pub mod live_output;
mod local_files;
pub mod logs;
mod output_directory;
pub mod task_results;
mod transcript;
