//! Copies state from other servers: at the first start, after a long absence, and for missing history.

mod history_backfill;
pub mod initial_sync;
mod raft_snapshot;

pub use history_backfill::Backfiller;
pub use raft_snapshot::catch_up;
