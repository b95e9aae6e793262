//! The network of a task at the isolation level `full`.

pub(crate) mod destinations;
pub(crate) mod gateway;
pub(crate) mod loopback;
pub(crate) mod namespace;
mod netlink;
pub(crate) mod spec;
