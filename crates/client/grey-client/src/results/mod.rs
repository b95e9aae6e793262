//! The results of tasks: fetching and saving them, and the notices about them.

pub mod attachments;
pub mod bundle;
pub mod cache;
pub mod comparison;
pub mod destination;
pub mod expired;
pub mod failures;
pub mod fetch;
pub mod job_results;
pub mod junit;
pub mod landing;
pub mod last_lines;
pub mod layout;
mod local_files;
pub mod messages;
pub mod output_directory;
pub mod producer;
mod reexecutions;
pub mod slsa;
pub mod stages;
pub mod task_results;
pub mod together;
pub mod usage_files;
