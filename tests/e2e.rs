//! The real binary, mostly on a local cluster. The modules are one program, so that tests that wait run beside tests that
//! compute. `cargo test --test e2e process::` runs one module.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod cluster_basics;
mod examples;
mod files;
mod isolation;
mod pipelines;
mod process;
mod projects;
mod sim;
mod snapshots;
