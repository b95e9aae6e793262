//! Tests of the store. They are one program, so that the compiler optimises their shared code once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod audit;
mod collection;
mod damage;
mod incoming;
mod power_cut;
mod raft_snapshot;
mod snapshot;
mod support;
