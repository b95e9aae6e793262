//! Tests of attestation.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod dcap;
#[cfg(target_os = "linux")]
mod tpm;
