//! The way from a command to its cluster: the choice of one, the session, and retries.

pub mod choice;
pub mod contexts;
pub mod global;
pub mod names;
#[cfg(any(test, not(feature = "hosting")))]
#[cfg_attr(feature = "hosting", allow(dead_code, reason = "only its tests use it"))]
pub mod no_start;
pub mod provided;
pub mod retry;
pub mod routes;
pub mod session;
#[cfg(feature = "hosting")]
pub mod start;
pub mod stop_signals;
pub mod submission;

#[cfg(not(feature = "hosting"))]
pub use no_start as start;
