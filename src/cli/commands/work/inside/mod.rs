//! The commands that enter a running task: programs, ports, files and its terminal.

pub mod exec;
pub mod files;
pub mod port;
#[cfg(unix)]
pub mod slurm_terminal;
pub mod terminal;
