//! Figures that a server keeps in memory and outside of the log: samples of running attempts, the progress of jobs, and
//! the load of the cluster.

mod attempts;
mod gpus;
pub(crate) mod idle_gpus;
mod over_time;

pub(crate) use attempts::RunningSeries;
pub use attempts::shown;
pub(crate) use idle_gpus::GpuAttempt;
pub(crate) use over_time::{OverTime, load_of, watched_jobs};
