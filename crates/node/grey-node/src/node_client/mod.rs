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
mod trouble_report;
mod tunnel;
mod upload;

pub(crate) use batches::BatchRound;
pub use batches::digest_list;
pub use detours::Detour;
pub(crate) use dial::root_of;
pub use dial::{Dialled, Dialler};
pub(crate) use download::Download;
pub(crate) use join::Answered;
pub use join::{CHALLENGE_TIMEOUT, JOIN_VERSION, Joining, encode_message};
pub use link::ClusterLink;
pub(crate) use progress::{PerBlob, Progress};
pub use progress::{RECEIVED, SENT};
pub use removal_check::{Asker, RemovalCheck};
pub use send::{NotTaken, say};
pub use servers::{Gathered, MAX_PATIENCE, NEXT_PIECE, Servers};
#[cfg(test)]
pub(crate) use test_server::{answering, canned_response};
pub use transport::{KEEP_ALIVE, exporter, open_socket, prepare};
pub use trouble_report::{REPORT_INTERVAL, REPORT_LIFETIME, send_troubles};
pub use tunnel::{read_pieces, write_pieces};
pub use upload::pieces_of;
pub(crate) use upload::{Source, Upload};
