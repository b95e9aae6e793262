//! The devices of a worker: it finds them, shows them to attempts, and measures them.

mod amd;
pub(super) mod cdi;
pub mod gpus;
pub(super) mod meter;
mod nvidia;
mod readings;
mod selection;
mod vendor_tools;
