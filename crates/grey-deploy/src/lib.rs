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
mod ssh;
mod up;

pub use down::down;
#[cfg(feature = "hosting")]
pub use host::serve_if_requested;
pub use record::{HostOptions, Wish};
pub use up::{Summary, up};
