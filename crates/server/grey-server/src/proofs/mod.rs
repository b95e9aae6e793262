//! Proofs of executions, and checkpoints of the log that a quorum of servers signs.

mod cosign_client;
mod cosign_server;
pub(crate) mod prover;
mod results;

pub(crate) use cosign_client::Cosigners;
pub use cosign_server::Cosigner;
pub(crate) use prover::issuers;
pub use prover::{Prover, ReportProof};
pub use results::ResultProofs;
