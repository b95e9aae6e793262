//! Commands that check proofs and audit records.

pub mod audit;
pub mod verify;
