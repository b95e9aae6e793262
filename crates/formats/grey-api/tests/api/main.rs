//! Tests of the client.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod batch;
mod bucket_parts;
mod calls;
mod files;
mod health;
mod https;
