//! Tests of the replica. They are one program, so that the compiler optimises their shared code once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod admission;
mod cluster;
mod members;
mod replicas;
mod snapshots;
mod workers;
mod wrong_peers;
