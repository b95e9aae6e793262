//! The processes inside of a job. Each node has a runner, and the first one starts the script. They talk only to each
//! other, so a job needs no credentials, and its steps go on while no server runs.

mod allocation;
mod channel;
pub(crate) mod live_input;
mod login;
mod node;
mod node_names;
mod rank;
mod runner;
mod signals;
mod startup;
pub(crate) mod step;
mod task;
mod variables;

pub use channel::is_inside_job;
pub(crate) use channel::{ROSTER_VARIABLE, Receivers, Roster, random_key};
pub(crate) use runner::RUNNER_DIRECTORY;
pub use runner::run_job;
pub(crate) use startup::restore_startup_file;
pub use task::{JOB_TERMINAL_ARGUMENT, STEP_TERMINAL_ARGUMENT};
pub(crate) use variables::is_default_limit;
