//! Durable storage of a server: the log, checkpoints of the state, history, and the tree of reports.
//!
//! Acknowledged writes are durable. The error for a damaged file names the place of the damage. After a failed write or
//! sync a store accepts no more writes: the node ends, and restarts from the content of the disk.

mod audit;
mod cache_index;
mod checkpoint;
mod collector;
mod database;
mod history;
mod history_backfill;
mod incoming;
mod log;
mod lost_log;
mod removed_segments;
mod rewrite;
mod snapshot;
mod storage;
mod tree;

pub use audit::AUDIT_RECORDS;
pub use cache_index::{CACHE_INDEX_FILE, CacheIndex};
pub use checkpoint::{CheckpointStore, SidePosition};
pub use collector::{HistoryCollector, RecordBatch, SegmentFacts};
pub use history::{HistoryReader, HistoryWriter, RecordKey, RecordKind};
pub use history_backfill::Backfill;
pub use incoming::{Incoming, IncomingPosition};
pub use log::{LOG_FILE, LogStore, LogStoreReader};
pub use removed_segments::Horizons;
pub use rewrite::Rewritten;
pub use snapshot::{Frozen, Restoring, SnapshotFacts, SnapshotPart, SnapshotReader, SnapshotWriter};
pub use storage::{HistoryStorage, Storage, StorageOptions, clear};
pub use tree::TreeFile;
