//! The ways into a running task: its streams, its files and its ports.

pub mod files;
pub mod forwarding;
pub mod inspection;
pub mod ports;
pub mod stream;
