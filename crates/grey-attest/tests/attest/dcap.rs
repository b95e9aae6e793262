//! Quotes of SGX enclaves and TDX trust domains: genuine ones, and attacks on quotes of a laboratory.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "dcap/attacks.rs"]
mod attacks;
#[path = "dcap/claims.rs"]
mod claims;
#[cfg(target_os = "linux")]
#[path = "dcap/collect.rs"]
mod collect;
#[path = "dcap/genuine.rs"]
mod genuine;
#[path = "dcap/samples.rs"]
mod samples;
