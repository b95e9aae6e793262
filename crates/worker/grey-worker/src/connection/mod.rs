//! A worker's connection to the leader, and its search for a new one.

pub(crate) mod contact;
pub(crate) mod leader_link;
mod reroute;
pub(crate) mod server_list;
mod silence;
