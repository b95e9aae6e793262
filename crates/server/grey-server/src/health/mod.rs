//! Takes the troubles of nodes to the leader: workers send theirs, and the leader asks the other servers. None of it
//! is in the log, so it also works while the disk is full, and a new leader knows all of it within seconds.

mod fitness;
mod peers;
mod server;
mod workers;

pub(crate) use peers::Peers;
pub(crate) use server::ServerHealth;
pub(crate) use workers::holder;
