//! Connections and requests to the cluster's servers.

mod dial;
mod join;
mod link;
mod removal_check;
mod responsive;
mod send;
mod servers;
#[cfg(test)]
mod test_server;
mod transport;

pub(crate) use dial::Dialler;
pub(crate) use join::{Answered, CHALLENGE_TIMEOUT, JOIN_VERSION, Joining, encode_message};
pub(crate) use link::ClusterLink;
pub(crate) use removal_check::{Asker, RemovalCheck};
pub(crate) use send::{NotTaken, say};
pub(crate) use servers::{Gathered, Servers, content_of, pieces_of};
#[cfg(test)]
pub(crate) use test_server::{answering, canned_response};
pub(crate) use transport::{KEEP_ALIVE, exporter, prepare};
