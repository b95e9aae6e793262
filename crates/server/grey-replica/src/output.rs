//! Outputs of a replica to its caller.

use grey_core::{Applied, AttemptId, State, WorkerId};
use grey_health::Class;

use crate::checkpoints::TakenCheckpoint;
use crate::followers::FollowerState;
use crate::ports::PersistBatch;
use crate::replica::Ticket;

/// A request or an event of a replica. The caller handles them in order.
#[derive(Debug)]
pub enum Output {
    /// Make durable, then call [`Replica::persisted`](crate::Replica::persisted).
    Persist(PersistBatch),
    /// Send to another server.
    Send {
        to: u64,
        /// The urgency: messages that keep leadership alive go first, then acknowledgements, then entries.
        class: Class,
        /// The encoded message of the engine.
        bytes: Vec<u8>,
    },
    /// An entry was applied.
    Applied {
        term: u64,
        index: u64,
        /// The ticket of the proposal, if it was made here.
        ticket: Option<Ticket>,
        /// Whether this node leads in the entry's own term, and so executes effects for workers.
        leads: bool,
        applied: Applied,
    },
    /// The outcome of a proposal or read is unknown: leadership was lost, or another entry took its place.
    Unknown(Ticket),
    /// A read of [`Replica::read`](crate::Replica::read) may be served from the current state.
    Readable(Ticket),
    /// The outcome of a change of membership.
    Reconfigured {
        ticket: Ticket,
        /// Whether the membership changed. It does not while another change is in flight.
        changed: bool,
    },
    /// Fetch a snapshot of the state from another server, as of its last applied entry or later, then call
    /// [`Replica::fetched`](crate::Replica::fetched).
    FetchSnapshot {
        /// The server that named it.
        from: u64,
    },
    /// A snapshot of another server replaced the state. This server has no history of tasks that ended after its last
    /// applied entry and before `index`.
    Installed {
        /// Index of the last entry in it.
        index: u64,
        /// The replaced state. Dropping a large one takes longer than a server may pause.
        replaced: Box<State>,
    },
    /// Encode and make durable, then call [`Replica::checkpointed`](crate::Replica::checkpointed).
    Checkpoint(TakenCheckpoint),
    /// Drop the log's entries up to an index. The engine does not need them.
    Truncate(u64),
    /// Revoke attempts that a worker has not started. Attempts that it returns are proposed as
    /// [`grey_core::Command::Revoked`].
    Revoke { worker: WorkerId, attempts: Vec<AttemptId> },
    /// The state of another server changed, as seen by this leader.
    Follower { server: u64, state: FollowerState },
    /// Leadership changed.
    Role {
        leads: bool,
        /// 0 when unknown.
        leader: u64,
        term: u64,
    },
}
