//! Errors of a replica.

use grey_core::{EntryError, LoadError, OLDEST_SERVED_LEVEL, Rejection};

use crate::admission::AdmissionRefusal;
use crate::replica::UNCOMMITTED_BYTES;

/// Why another server cannot lead now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoSuccessor {
    /// It is not a voter.
    #[error("server {0} does not vote")]
    DoesNotVote(u64),
    /// It has not answered within an election timeout.
    #[error("server {0} cannot be reached")]
    OutOfTouch(u64),
    /// It lacks committed entries.
    #[error("server {0} has not caught up")]
    Behind(u64),
    /// No server was named, and no other voter can lead.
    #[error("no other voter can be reached and has caught up")]
    Nobody,
}

/// The leader, for error messages.
fn led_by(leader: u64) -> String {
    match leader {
        0 => "the leader is unknown".to_owned(),
        leader => format!("server {leader} leads"),
    }
}

/// Why a replica has failed, or refuses a request.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// Only the leader accepts proposals and reads.
    #[error("this server does not lead; {}", led_by(*leader))]
    NotLeader {
        /// The leader's number, 0 when unknown.
        leader: u64,
    },
    /// Raft has dropped a proposal, and does not say for which of its reasons.
    #[error(
        "leadership is moving, or more than {} bytes are proposed and not yet committed",
        UNCOMMITTED_BYTES
    )]
    Overloaded,
    /// Admission control refused the request. Nothing was proposed or charged.
    #[error(transparent)]
    AdmissionControl(#[from] AdmissionRefusal),
    /// The entry is too large, or has a version that this one does not understand.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The state would reject the command, so it must not enter the log. Nothing was proposed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The log or a snapshot has a feature level that this server does not understand, so it must stop.
    #[error(
        "the cluster writes feature level {level}; this server understands up to {understands}; install a newer version"
    )]
    NotUnderstood {
        level: u16,
        /// The newest level that this server understands.
        understands: u16,
    },
    /// The feature level in force is one that is only replayed. Nothing was proposed.
    #[error(
        "the cluster accepts no work until it has risen from feature level {in_force} to {OLDEST_SERVED_LEVEL}"
    )]
    NotRaised { in_force: u16 },
    /// The checkpoint's rows are not a state.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The engine failed.
    #[error("consensus engine: {0}")]
    Engine(#[from] raft::Error),
    /// The bytes are no message of the engine. The replica is unchanged.
    #[error("not a message of the consensus engine")]
    BadMessage,
    /// A change of membership that changes nothing, or leaves no voter.
    #[error("a change of membership must name servers, and leave at least one voter")]
    BadReconfiguration,
    /// Leadership cannot be transferred as requested. Nothing changed.
    #[error(transparent)]
    NoSuccessor(#[from] NoSuccessor),
    /// The engine has accepted a snapshot that this server has not fetched.
    #[error("the snapshot that another server named has not been fetched")]
    BadInstallation,
    /// An invalid message: its sender is faulty, or this server's log is. The replica is unchanged.
    #[error("a message of server {from} is refused: {what}")]
    Refused {
        /// The sender that the message names.
        from: u64,
        what: &'static str,
    },
    /// A committed change of membership that cannot be carried out.
    #[error("the change of membership at index {index} cannot be carried out: {what}")]
    BadMembership { index: u64, what: String },
    /// An option of admission control, links or failure detection is invalid, or one of their limits is reached.
    #[error(transparent)]
    Health(#[from] grey_health::HealthError),
    /// The storage contradicts itself.
    #[error("the log ends at {last_index}, before the checkpoint at {checkpoint_index}")]
    LogBehindCheckpoint { last_index: u64, checkpoint_index: u64 },
}
