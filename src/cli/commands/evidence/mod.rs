//! Commands that check proofs and audit records.

pub mod audit;
mod provenance;
mod statements;
mod verdict;
pub mod verify;
mod verify_usage;
