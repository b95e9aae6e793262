//! Ordinary troubles on separate hosts. Each test causes one, and checks that nothing is lost, that `grey doctor` names
//! it while it lasts, and that `grey doctor` is quiet afterwards. `cargo xtask nightly hosts` runs them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod hosts {
    mod buckets;
    mod checkpoints;
    mod clocks;
    mod health;
    mod machines;
    mod network;
    mod transfers;
}
