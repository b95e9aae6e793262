//! Errors of the agent.

/// Why the agent cannot start or go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    /// A record of the outbox does not decode.
    #[error("record {key} of the outbox does not decode")]
    DamagedRecord { key: u64 },
    /// The options of the lease contradict each other.
    #[error(transparent)]
    Health(#[from] grey_health::HealthError),
    /// A statement could not be encoded.
    #[error(transparent)]
    Proof(#[from] grey_proof::ProofError),
}
