//! The ways into a running task: programs, ports, files and its terminal.

pub mod exec;
pub mod files;
pub mod forwarding;
pub mod inspection;
pub mod port;
#[cfg(unix)]
pub mod slurm_terminal;
pub mod terminal;
