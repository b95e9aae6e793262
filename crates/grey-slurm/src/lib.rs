//! Slurm's commands on the public API of Grey.
//!
//! A job of Slurm is a task, and its id is the task's number. The task's program is the *runner*, which starts the script
//! and the tasks of `srun`.

mod cluster;
mod commands;
mod error;
mod inside;
mod names;
mod plan;
mod queue;
mod submit;
mod text;

pub use cluster::{Cluster, Connect};
pub use commands::run;
pub use error::SlurmError;
pub use inside::{is_inside_job, run_job};
pub use names::{COMMANDS, RUNNER_ARGUMENT, install};
