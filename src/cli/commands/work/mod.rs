//! Commands that submit work and follow it.

pub mod data;
pub mod download_cache;
mod dry_run;
pub mod environment;
pub mod events;
pub mod image;
pub mod init;
mod inside;
pub mod job;
mod job_usage;
pub mod listing;
pub mod map;
pub mod run;
pub mod schedule;
pub mod secret;
pub mod slurm;
pub mod submit;
pub mod task;
mod task_reads;
mod task_verify;
mod verification;
