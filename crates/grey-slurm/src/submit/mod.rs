//! Turns the options of `sbatch` and `srun` into a job of Grey.

mod environment;
mod placement;
mod request;

pub(crate) use environment::exported;
pub(crate) use request::{Submission, wait};
