//! Code that tests and benchmarks share. Without features, the crate has no dependencies.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]
#![allow(clippy::new_without_default, reason = "a constructor creates directories and processes")]

#[cfg(feature = "nodes")]
pub mod accounts;
#[cfg(feature = "attest")]
pub mod attest;
#[cfg(feature = "nodes")]
pub mod author;
#[cfg(feature = "nodes")]
pub mod bazel;
#[cfg(feature = "nodes")]
pub mod bucket;
#[cfg(feature = "nodes")]
pub mod channel;
#[cfg(feature = "nodes")]
pub mod cluster;
#[cfg(feature = "nodes")]
pub mod cluster_steps;
#[cfg(feature = "nodes")]
pub mod collector;
#[cfg(feature = "nodes")]
pub mod falsify;
pub mod figures;
#[cfg(feature = "nodes")]
pub mod forwarding;
#[cfg(feature = "nodes")]
mod home;
#[cfg(feature = "nodes")]
pub mod hosts;
#[cfg(feature = "nodes")]
pub mod image;
#[cfg(feature = "nodes")]
pub mod machine;
pub mod manual;
#[cfg(feature = "nodes")]
pub mod metrics;
#[cfg(feature = "nodes")]
pub mod network;
#[cfg(feature = "nodes")]
pub mod node_starts;
#[cfg(feature = "nodes")]
pub mod package_index;
#[cfg(feature = "nodes")]
mod poll;
mod ports;
#[cfg(feature = "nodes")]
pub mod prometheus;
#[cfg(feature = "nodes")]
pub mod provider;
#[cfg(feature = "nodes")]
pub mod python;
#[cfg(feature = "nodes")]
pub mod receiver;
#[cfg(feature = "nodes")]
pub mod registry;
mod require;
#[cfg(feature = "nodes")]
mod runs_grey;
#[cfg(feature = "nodes")]
pub mod shell;
#[cfg(feature = "nodes")]
pub mod slurm;
#[cfg(feature = "nodes")]
pub mod switch;
#[cfg(feature = "nodes")]
pub mod tenant;
#[cfg(feature = "nodes")]
pub mod terminal;
#[cfg(feature = "nodes")]
pub mod user;

use std::path::Path;

#[cfg(feature = "nodes")]
pub use home::*;
#[cfg(feature = "nodes")]
pub use poll::wait_until;
pub use ports::free_port;
pub use require::{conda_program, missing, require};
#[cfg(feature = "nodes")]
pub use runs_grey::RunsGrey;

#[cfg(any(feature = "attest", feature = "nodes"))]
fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Whether tests run at their full size, as they do in the workflow `test`.
pub fn is_thorough() -> bool {
    std::env::var_os("GREY_TEST_THOROUGH").is_some_and(|value| value == "1")
}

/// The root of the checkout.
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).unwrap()
}
