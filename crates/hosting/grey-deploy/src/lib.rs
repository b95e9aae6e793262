//! Sets up a cluster on machines that the user reaches by SSH, and keeps its keys valid.
//!
//! Each step first looks at what is there, so repeating a command finishes an interrupted one.

mod binary;
mod down;
#[cfg(feature = "hosting")]
mod host;
pub mod keys;
mod protocol;
mod record;
mod restore;
mod secrets_keys;
mod ssh;
mod up;

pub use down::down;
#[cfg(feature = "hosting")]
pub use host::{RestoreOrder, RestoreOutcome, Restorer, serve_if_requested};
pub use record::{HostOptions, RestoreWish, Wish};
pub use up::{Summary, up};
