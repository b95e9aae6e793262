//! Commands that check proofs and audit records.

pub mod audit;
mod provenance;
pub mod verify;
mod verify_usage;
