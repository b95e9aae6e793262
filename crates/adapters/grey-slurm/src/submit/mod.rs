//! Turns the options of `sbatch` and `srun` into a job of Grey.

mod environment;
mod partitions;
mod placement;
mod request;
mod singleton;

pub(crate) use environment::exported;
pub(crate) use partitions::max_seconds;
pub(crate) use request::{Submission, wait};
