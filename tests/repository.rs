//! Rules for the files of the repository. These tests start no cluster.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod docs;
mod monitoring;
mod targets;
mod tidy;
