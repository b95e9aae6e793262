//! The real binary, from the command line to clusters of processes. The modules are one program, so that tests that wait
//! run beside tests that compute. `cargo test --test e2e cluster::` runs one module.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod bazel;
mod chaos;
mod cluster;
mod compat;
mod examples;
mod files;
mod isolation;
mod operations;
mod pipelines;
mod process;
mod projects;
mod proofs;
mod restart;
mod sim;
mod site;
mod slurm;
mod systemd;
mod verdict;
