//! The devices of a worker: it finds them, and shows them to attempts.

pub(crate) mod cards;
pub(super) mod cdi;
mod vendor_tools;
