//! One node of the control plane: the Raft engine around the core. The only crate that names the engine.
//!
//! A [`Replica`] is a state machine: calls go in, [`Output`]s come out, and durable writes are an output like any
//! other. It owns no thread, clock, disk or socket, so a simulator can run a cluster of them. A [`Server`] is a replica
//! with admission control, links to peers, and the leader's duties towards workers.

mod admission;
mod checkpoints;
mod disconnections;
mod error;
mod expiry;
mod followers;
mod hashes;
mod invariants;
mod level;
mod links;
mod members;
mod message_validation;
#[cfg(feature = "mutants")]
mod mutants;
mod offers;
mod output;
mod ports;
mod proposals;
mod raft_log;
mod raft_snapshot;
mod reconfigure;
mod replica;
mod reports;
mod revocations;
mod server;
mod spares;
mod stalls;
mod transfer;
mod worker_monitor;

pub use admission::{AdmissionOptions, AdmissionRefusal};
pub use checkpoints::TakenCheckpoint;
pub use error::{NoSuccessor, ReplicaError};
pub use expiry::ExpiryOptions;
pub use followers::{Follower, FollowerState};
pub use hashes::{Agreement, StateHash, compare};
pub use invariants::{Invariant, Invariants, Violation};
pub use links::{LinkOptions, OutgoingMessage, Peer, PeerMessage};
pub use output::Output;
pub use ports::{
    Checkpoint, HardState, LogEntry, LogEntryKind, LogReader, Membership, PersistBatch, ReadError, Recovered,
    RowChange,
};
pub use raft_snapshot::{RaftSnapshot, StateRows};
pub use reconfigure::MemberChange;
pub use replica::{Options, Replica, StepLimits, TICK_MS, Ticket};
pub use reports::{ReportChecked, UncheckedReport};
pub use server::{Server, ServerOptions, ServerOutput};
pub use transfer::{FetchedSnapshot, SnapshotLoader};
pub use worker_monitor::MonitorOptions;
