//! Connections and requests to the cluster's servers.

mod batches;
mod detours;
mod dial;
mod download;
mod failure;
mod join;
mod link;
mod packet_loss;
mod progress;
mod removal_check;
mod responsive;
mod send;
mod servers;
mod snapshot;
#[cfg(test)]
mod test_server;
mod transport;
mod tunnel;
mod upload;

pub(crate) use batches::{BatchRound, digest_list};
pub(crate) use detours::Detour;
pub(crate) use dial::{Dialled, Dialler, root_of};
pub(crate) use download::Download;
pub(crate) use join::{Answered, CHALLENGE_TIMEOUT, JOIN_VERSION, Joining, encode_message};
pub(crate) use link::ClusterLink;
pub(crate) use progress::{PerBlob, Progress, RECEIVED, SENT};
pub(crate) use removal_check::{Asker, RemovalCheck};
pub(crate) use send::{NotTaken, say};
pub(crate) use servers::{Gathered, MAX_PATIENCE, NEXT_PIECE, Servers};
#[cfg(test)]
pub(crate) use test_server::{answering, canned_response};
pub(crate) use transport::{KEEP_ALIVE, exporter, open_socket, prepare};
pub(crate) use tunnel::{read_pieces, write_pieces};
pub(crate) use upload::{Source, Upload, pieces_of};
