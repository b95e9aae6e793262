//! Commands that submit work and follow it.

mod dry_run;
pub mod events;
mod exec;
pub mod image;
pub mod job;
mod job_usage;
pub mod listing;
pub mod map;
mod port;
pub mod run;
mod run_advice;
mod run_arguments;
pub mod schedule;
pub mod secret;
pub mod slurm;
mod standard_input;
mod stream;
pub mod submit;
pub mod task;
mod task_reads;
mod task_verify;
mod verification;
