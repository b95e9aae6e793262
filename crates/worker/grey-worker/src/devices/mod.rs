//! The devices of a worker: it finds them, and shows them to attempts.

mod amd;
pub(super) mod cdi;
pub mod gpus;
mod nvidia;
mod selection;
mod vendor_tools;
