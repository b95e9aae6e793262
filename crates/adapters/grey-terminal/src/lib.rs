//! The main process of an interactive task. It holds the program's terminal, so that the program outlives a connection.
//!
//! Clients connect through the task's channel. Both directions carry the frames of `grey task exec`: the client sends
//! `Resize` first and then regularly, and gets `End` when the program has exited or another client has taken over.

#[cfg(feature = "hosting")]
mod connection;
#[cfg(feature = "hosting")]
mod holder;
#[cfg(feature = "hosting")]
mod program;

use std::time::Duration;

#[cfg(feature = "hosting")]
pub use holder::run_if_requested;

/// The argument of the worker's binary that precedes the program. Without a program, a shell starts.
pub const ARGUMENT: &str = "__terminal";
/// The variable with the time for which the program goes on without a client, in milliseconds. A request cannot set
/// names that begin with `GREY_`.
pub const LINGER_VARIABLE: &str = "_GREY_LINGER_MS";
/// How often a client sends its size, to show that it is still there.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
