//! The way from a command to its cluster: the choice of one, the session, and retries.

pub mod choice;
pub mod contexts;
pub mod job_filters;
pub mod names;
pub mod provided;
pub mod retry;
pub mod routes;
pub mod session;
pub mod stop_signals;
pub mod submit;
pub mod tunnels;
