//! The parts that servers and workers both have: configuration, credentials, connections to servers, blobs, metrics and
//! traces.

pub mod attempts;
pub mod attestation;
pub mod blobs;
pub mod clock;
pub mod config;
pub mod core_dumps;
pub mod credentials;
pub mod error;
pub mod files;
pub mod format;
pub mod found;
pub mod listening;
pub mod membership;
pub mod memory;
pub mod metrics;
pub mod node_client;
pub mod outbound;
pub mod random;
pub mod rest;
pub mod spawn;
pub mod traces;
pub mod troubles;
