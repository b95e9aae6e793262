//! The data directory of one node: its content, and the recovery at start.

use std::sync::Arc;

use grey_replica::{
    Checkpoint, HardState, LogEntry, LogEntryKind, Membership, PersistBatch, RaftSnapshot, Recovered,
};

use crate::audit::{AUDIT_RECORDS, AuditDisk};
use crate::checkpoint::{AuditPosition, CheckpointStore, SideFacts, SidePosition};
use crate::history::{HistoryWriter, MAGIC, RecordKey};
use crate::log::LogStore;
use crate::snapshot::Frozen;
use crate::tree::TreeFile;
use grey_disk::Disk;
use grey_disk::StoreError;

#[derive(Debug, Clone, Copy)]
pub struct StorageOptions {
    /// Length at which a history segment is sealed, in bytes.
    pub segment_bytes: u64,
}

impl Default for StorageOptions {
    fn default() -> StorageOptions {
        StorageOptions { segment_bytes: 16 * 1024 * 1024 }
    }
}

/// The durable parts of a server, each to be owned by the thread that writes it.
#[derive(Debug)]
pub struct Storage {
    pub log: LogStore,
    /// Checkpoints, history and tree.
    pub side: HistoryStorage,
}

/// Checkpoints, and the files that only checkpoints make durable.
#[derive(Debug)]
pub struct HistoryStorage {
    checkpoint: CheckpointStore,
    pub history: HistoryWriter,
    /// Audit records.
    pub audit: HistoryWriter,
    /// Hashes of the log of reports.
    pub tree: TreeFile,
    /// Index up to which history has a gap, since a snapshot was installed; 0 without a gap.
    pub(crate) gap: u64,
}

impl Storage {
    /// Opens all parts, and returns the data to recover a replica.
    pub fn open(disk: Arc<dyn Disk>, options: &StorageOptions) -> Result<(Storage, Recovered), StoreError> {
        let (mut log, mut facts) = LogStore::open(disk.as_ref())?;
        let (checkpoint, found) = CheckpointStore::open(&disk)?;
        let found = found.unwrap_or_default();
        if found.installed && facts.truncated != (found.index, found.term) {
            facts = log.begin_after(found.index, found.term)?;
        }
        if facts.truncated.0 > found.index {
            let what = format!(
                "the log begins after {} and the checkpoint ends at {}",
                facts.truncated.0, found.index
            );
            return Err(StoreError::damaged(crate::checkpoint::STATE_FILE, "its metadata", what));
        }
        let last_index = facts.last_index.max(facts.truncated.0);
        if last_index < found.index {
            let what = format!("it ends at entry {last_index}, before the checkpoint at {}", found.index);
            return Err(StoreError::damaged(crate::log::LOG_FILE, "its entries", what));
        }
        let side = HistoryStorage::open(&disk, checkpoint, found.side, options)?;
        let recovered = Recovered {
            hard_state: facts.hard_state,
            checkpoint_index: found.index,
            checkpoint_term: found.term,
            membership: found.membership,
            rows: found.rows,
            truncated: facts.truncated,
            last_index,
        };
        Ok((Storage { log, side }, recovered))
    }
}

impl Storage {
    /// Continues the cluster with `voter` as the only voter. `commands`, encoded entries, follow the last entry as if
    /// they were committed. The storage must have a checkpoint without entries after it. Durable when this returns;
    /// repeat it after a crash.
    ///
    /// # Errors
    /// When there are entries behind the checkpoint, or the disk fails.
    pub fn go_on_alone(
        disk: Arc<dyn Disk>,
        options: &StorageOptions,
        voter: u64,
        commands: Vec<Vec<u8>>,
    ) -> Result<(), StoreError> {
        let (mut storage, found) = Storage::open(disk, options)?;
        if found.last_index != found.checkpoint_index {
            let what = format!(
                "entries up to {} lie behind the checkpoint at {}",
                found.last_index, found.checkpoint_index
            );
            return Err(StoreError::damaged(crate::checkpoint::STATE_FILE, "its metadata", what));
        }
        let term = found.hard_state.term.max(found.checkpoint_term) + 1;
        let commit = found.last_index + commands.len() as u64;
        let entry = |(index, command): (u64, Vec<u8>)| LogEntry {
            term,
            index,
            kind: LogEntryKind::Normal,
            data: command.into(),
        };
        storage.log.append(&[PersistBatch {
            number: 1,
            hard_state: Some(HardState { term, vote: voter, commit }),
            entries: (found.last_index + 1..).zip(commands).map(entry).collect(),
            ..PersistBatch::default()
        }])?;
        // In the other order, a crash between both writes would leave a single voter without `commands`.
        storage.side.write_checkpoint(&Checkpoint {
            index: found.checkpoint_index,
            term: found.checkpoint_term,
            membership: Membership { voters: vec![voter], ..Membership::default() },
            ..Checkpoint::default()
        })
    }
}

impl HistoryStorage {
    /// Opens history, audit records and tree as of a checkpoint. The log regenerates everything after it.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        checkpoint: CheckpointStore,
        found: SideFacts,
        options: &StorageOptions,
    ) -> Result<HistoryStorage, StoreError> {
        let SideFacts { side, audit, tree_absent, gap } = found;
        let (segment, bytes) = (side.history_segment, side.history_bytes);
        let history = HistoryWriter::open(disk.clone(), segment, bytes, options.segment_bytes)?;
        let audit_disk = Arc::new(AuditDisk(disk.clone()));
        let audit = HistoryWriter::open(audit_disk, audit.segment, audit.bytes, crate::audit::SEGMENT_BYTES)?;
        let tree = TreeFile::open(disk.as_ref(), side.tree_hashes, tree_absent)?;
        Ok(HistoryStorage { checkpoint, history, audit, tree, gap })
    }

    /// The content as of the last checkpoint, for another thread to read; `None` before the first checkpoint.
    ///
    /// # Errors
    /// When it is damaged.
    pub fn freeze(&self) -> Result<Option<Frozen>, StoreError> {
        let (history, audit, tree) = (self.history.collector(), self.audit.collector(), self.tree.clone());
        let positions = history.reader().standing.hold_positions();
        Ok(self.checkpoint.freeze()?.map(|rows| Frozen { rows, history, audit, tree, _positions: positions }))
    }

    /// Appends records, audit records among them; readers see them when this returns.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn append<'a>(
        &mut self,
        records: impl IntoIterator<Item = (RecordKey, &'a [u8])>,
    ) -> Result<(), StoreError> {
        let (audit, history): (Vec<_>, Vec<_>) =
            records.into_iter().partition(|(key, _)| key.kind == AUDIT_RECORDS);
        if !audit.is_empty() {
            self.audit.append(audit)?;
        }
        self.history.append(history)
    }

    /// Makes history, audit records and tree durable, and returns their positions.
    fn sync_side(&mut self) -> Result<SideFacts, StoreError> {
        self.history.sync()?;
        self.audit.sync()?;
        self.tree.sync()?;
        let (history_segment, history_bytes) = self.history.position();
        let (segment, bytes) = self.audit.position();
        // Without audit records, the checkpoint has the format of earlier versions.
        let is_empty = segment == 0 && bytes <= MAGIC.len() as u64;
        let audit = if is_empty { AuditPosition::default() } else { AuditPosition { segment, bytes } };
        let side = SidePosition { history_segment, history_bytes, tree_hashes: self.tree.hashes() };
        Ok(SideFacts { side, audit, tree_absent: self.tree.absent(), gap: self.gap })
    }

    /// A checkpoint covers the segments before the open ones.
    fn checkpointed(&self) {
        self.history.checkpointed(self.history.position().0);
        self.audit.checkpointed(self.audit.position().0);
    }

    /// Makes history and tree durable, then writes the checkpoint; durable when this returns. Every effect up to the
    /// checkpoint's index must have been appended before, and none after it.
    pub fn write_checkpoint(&mut self, checkpoint: &Checkpoint) -> Result<(), StoreError> {
        let side = self.sync_side()?;
        self.checkpoint.write(checkpoint, side)?;
        self.checkpointed();
        Ok(())
    }
}

impl HistoryStorage {
    /// Replaces the state with that of another server. This is the first of 2 durable steps. The second one is
    /// [`LogStore::append`] with the same batch, and a start between them completes it. History and tree have no data
    /// from between the last applied entry and the installed state: both continue after a gap.
    pub fn install(&mut self, raft_snapshot: &RaftSnapshot) -> Result<(), StoreError> {
        self.tree.skip_to(raft_snapshot.tree_hashes)?;
        self.gap = raft_snapshot.index;
        let side = self.sync_side()?;
        self.checkpoint.install(raft_snapshot, side)?;
        self.checkpointed();
        Ok(())
    }
}

impl HistoryStorage {
    /// Makes the content of another server's snapshot this server's own. A gap of the other server is a gap here, too.
    pub(crate) fn take_over(
        mut self,
        raft_snapshot: &RaftSnapshot,
        tree_absent: Vec<(u64, u64)>,
    ) -> Result<(), StoreError> {
        let side = self.sync_side()?;
        let gap = if tree_absent.is_empty() { 0 } else { raft_snapshot.index };
        self.checkpoint.install(raft_snapshot, SideFacts { tree_absent, gap, ..side })
    }
}

/// Removes log, state, history and tree, so that the directory can begin again.
///
/// # Errors
/// When the disk fails.
pub fn clear(disk: &dyn Disk) -> Result<(), StoreError> {
    let names = disk.list().map_err(|error| StoreError::io("the directory", "list", error))?;
    let fixed = [
        crate::lost_log::MARK_FILE,
        crate::log::LOG_FILE,
        crate::checkpoint::STATE_FILE,
        crate::incoming::INCOMING_FILE,
        crate::tree::TREE_FILE,
        crate::removed_segments::GONE_FILE,
        crate::rewrite::NEW_FILE,
    ];
    let is_ours = |name: &&String| {
        fixed.contains(&name.as_str()) || crate::history::is_file(name) || crate::audit::is_file(name)
    };
    for name in names.iter().filter(is_ours) {
        disk.remove(name).map_err(|error| StoreError::io(name, "remove", error))?;
    }
    Ok(())
}
