//! Tests of certificates and joining.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod handshake;
mod joining;
mod p256;
mod rekeying;
