//! Tests of the detectors and guards.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod breaker;
mod detectors;
mod gate;
mod leases;
mod outbox;
mod pressure;
