//! Tests of the simulator.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod mutants;
mod outages;
mod protocol;
mod regressions;
mod sampling;
mod seeds;
mod sharing;
mod spreading;
