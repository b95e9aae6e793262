//! The data directory of any node: its lock, its files, the room on its disk, and the journal of a worker's outbox.
//!
//! Acknowledged writes are durable. The error for a damaged file names the place of the damage.

mod disk;
mod error;
mod journal;
mod lock;
mod space;

pub use disk::{DirectoryDisk, Disk, DiskFile};
pub use error::StoreError;
pub use journal::{JOURNAL_FILE, Journal};
pub use lock::{DirectoryLock, HOST_FILE};
pub use space::{free_bytes, lacks_inodes, total_bytes};
