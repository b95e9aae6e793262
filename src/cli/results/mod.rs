//! The output and the results of tasks: following, printing and saving them.

mod attachments;
pub mod bundle;
pub mod cache;
pub mod destination;
pub mod expired;
pub mod failures;
pub mod job_results;
pub mod junit;
pub mod landing;
pub mod live_output;
mod local_files;
pub mod logs;
pub mod messages;
pub mod output_directory;
pub mod producer;
mod reexecutions;
pub mod saved_files;
pub mod slsa;
pub mod stages;
pub mod table;
pub mod task_results;
mod transcript;
