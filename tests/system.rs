//! The real binary in clusters of several processes, and with foreign programs. `cargo test` leaves this program out, and
//! `.ci/run` runs it. `cargo test --test system cluster::backup::` runs one module.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod bazel;
mod capabilities;
mod chaos;
mod cluster;
mod compat;
mod completions;
mod environments;
mod object_storage;
mod operations;
mod over_ssh;
mod package;
mod proofs;
mod registries;
mod restart;
mod separation;
mod site;
mod slurm;
mod systemd;
mod verdict;
mod wrong_clock;
