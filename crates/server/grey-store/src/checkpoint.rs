//! Checkpoints: the rows of the state, and the positions of history and tree, in one transaction.

use core::ops::Bound;
use std::sync::Arc;

use grey_replica::{Checkpoint, Membership, RaftSnapshot, RowChange, StateRows};
use redb::{ReadableTable, ReadableTableMetadata, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::database::{FACTS_KEY, File, contained, facts, failure, open, sealed, unsealed};
use crate::incoming::{INCOMING_FILE, open_whole};
use grey_disk::Disk;
use grey_disk::StoreError;

pub(crate) const STATE_FILE: &str = "state.redb";
const FORMAT_VERSION: u64 = 1;
pub(crate) const ROWS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("rows");
const FACTS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("facts");

/// Positions of history and tree at a checkpoint. The log regenerates everything after them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SidePosition {
    /// Number of the open history segment.
    pub history_segment: u32,
    /// Its length in bytes.
    pub history_bytes: u64,
    /// Hashes in the tree file.
    pub tree_hashes: u64,
}

/// Position of the audit records at a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct AuditPosition {
    pub(crate) segment: u32,
    pub(crate) bytes: u64,
}

/// The content of the files that a checkpoint covers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct SideFacts {
    pub(crate) side: SidePosition,
    pub(crate) audit: AuditPosition,
    /// Runs of hashes that the tree file does not have.
    pub(crate) tree_absent: Vec<(u64, u64)>,
    /// Index up to which history has a gap, since a snapshot was installed; 0 without a gap.
    pub(crate) gap: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Facts {
    version: u64,
    index: u64,
    term: u64,
    membership: MembershipFact,
    side: SidePosition,
    /// Runs of hashes that the tree file does not have.
    tree_absent: Vec<(u64, u64)>,
    /// Whether the state was installed from another server, so that the log begins right after it.
    installed: bool,
    /// Number of rows, which reveals a missing one.
    rows: u64,
    /// Index up to which history has a gap, since a snapshot was installed; 0 without a gap.
    gap: u64,
    /// Stored behind the other members, whose encoding never changes. Absent before the first audit record.
    #[serde(skip)]
    audit: AuditPosition,
}

impl Facts {
    fn with(self, from: SideFacts) -> Facts {
        let SideFacts { side, audit, tree_absent, gap } = from;
        Facts { side, audit, tree_absent, gap, ..self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct MembershipFact {
    voters: Vec<u64>,
    voters_outgoing: Vec<u64>,
    learners: Vec<u64>,
    learners_next: Vec<u64>,
    auto_leave: bool,
}

impl From<&Membership> for MembershipFact {
    fn from(membership: &Membership) -> MembershipFact {
        MembershipFact {
            voters: membership.voters.clone(),
            voters_outgoing: membership.voters_outgoing.clone(),
            learners: membership.learners.clone(),
            learners_next: membership.learners_next.clone(),
            auto_leave: membership.auto_leave,
        }
    }
}

impl From<MembershipFact> for Membership {
    fn from(membership: MembershipFact) -> Membership {
        Membership {
            voters: membership.voters,
            voters_outgoing: membership.voters_outgoing,
            learners: membership.learners,
            learners_next: membership.learners_next,
            auto_leave: membership.auto_leave,
        }
    }
}

/// The content of the last checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) membership: Membership,
    pub(crate) side: SideFacts,
    pub(crate) installed: bool,
    pub(crate) rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The durable state of one node as of its last checkpoint.
#[derive(Debug)]
pub struct CheckpointStore {
    disk: Arc<dyn Disk>,
    database: File,
    failed: bool,
}

fn wrong(error: impl Into<redb::Error>) -> StoreError {
    failure(STATE_FILE, error)
}

impl CheckpointStore {
    pub(crate) fn open(disk: &Arc<dyn Disk>) -> Result<(CheckpointStore, Option<Found>), StoreError> {
        contained(STATE_FILE, || CheckpointStore::open_uncontained(disk))
    }

    fn open_uncontained(disk: &Arc<dyn Disk>) -> Result<(CheckpointStore, Option<Found>), StoreError> {
        let database = open(disk.as_ref(), STATE_FILE)?;
        let transaction = database.begin_write()?;
        let found = match facts(STATE_FILE, &transaction, FACTS)? {
            None => None,
            Some(stored) => Some(read(&stored, &transaction.open_table(ROWS).map_err(wrong)?)?),
        };
        database.commit(transaction)?;
        Ok((CheckpointStore { disk: disk.clone(), database, failed: false }, found))
    }

    /// Writes a checkpoint; durable when this returns. The history and the tree must be durable up to `side` before.
    pub(crate) fn write(&mut self, checkpoint: &Checkpoint, side: SideFacts) -> Result<(), StoreError> {
        let facts = facts_of(checkpoint.index, checkpoint.term, &checkpoint.membership);
        let facts = facts.with(side);
        self.guarded(|store| write_rows(&store.database, &checkpoint.rows, false, facts))
    }

    /// Replaces the state with that of another server; durable when this returns.
    pub(crate) fn install(
        &mut self,
        raft_snapshot: &RaftSnapshot,
        side: SideFacts,
    ) -> Result<(), StoreError> {
        let facts = facts_of(raft_snapshot.index, raft_snapshot.term, &raft_snapshot.membership);
        let facts = Facts { installed: true, ..facts.with(side) };
        match &raft_snapshot.rows {
            StateRows::Carried(rows) => {
                let rows: Vec<RowChange> =
                    rows.iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
                self.guarded(|store| write_rows(&store.database, &rows, true, facts))
            }
            StateRows::Fetched => self.guarded(|store| store.take_over(facts)),
        }
    }

    /// Replaces this file with the fetched one.
    fn take_over(&mut self, facts: Facts) -> Result<(), StoreError> {
        let mut fetched = open_whole(self.disk.as_ref())?;
        write_rows(&fetched, &[], false, facts)?;
        fetched.close();
        self.database.close();
        let replaced = self.disk.replace(INCOMING_FILE, STATE_FILE);
        replaced.map_err(|error| StoreError::io(STATE_FILE, "replace", error))?;
        self.database = open(self.disk.as_ref(), STATE_FILE)?;
        Ok(())
    }

    /// The rows as of the last checkpoint. Later writes do not change them.
    pub(crate) fn freeze(&self) -> Result<Option<FrozenRows>, StoreError> {
        contained(STATE_FILE, || {
            let transaction = self.database.begin_read()?;
            if transaction.list_tables().map_err(wrong)?.next().is_none() {
                return Ok(None);
            }
            let stored = {
                let table = transaction.open_table(FACTS).map_err(wrong)?;
                let stored = table.get(FACTS_KEY).map_err(wrong)?;
                let missing = || StoreError::damaged(STATE_FILE, "its metadata", "it is missing");
                unsealed(STATE_FILE, FACTS_KEY.as_bytes(), stored.ok_or_else(missing)?.value())?
            };
            Ok(Some(FrozenRows { transaction, facts: decode(&stored)? }))
        })
    }

    fn guarded(
        &mut self,
        write: impl FnOnce(&mut CheckpointStore) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if self.failed {
            return Err(StoreError::Failed { file: STATE_FILE.to_owned() });
        }
        self.failed = true;
        contained(STATE_FILE, || write(self))?;
        self.failed = false;
        Ok(())
    }
}

fn write_rows(
    database: &File,
    changes: &[RowChange],
    afresh: bool,
    mut facts: Facts,
) -> Result<(), StoreError> {
    let transaction = database.begin_write()?;
    {
        let mut rows = transaction.open_table(ROWS).map_err(wrong)?;
        if afresh {
            rows.retain(|_, _| false).map_err(wrong)?;
        }
        for (key, value) in changes {
            match value {
                Some(value) => {
                    drop(rows.insert(key.as_slice(), sealed(key, value).as_slice()).map_err(wrong)?)
                }
                None => drop(rows.remove(key.as_slice()).map_err(wrong)?),
            }
        }
        facts.rows = rows.len().map_err(wrong)?;
        // Serialising to memory fails only for types without a known length, of which there are none here.
        let mut bytes = postcard::to_vec(&facts).unwrap_or_default();
        if facts.audit != AuditPosition::default() {
            bytes.extend(postcard::to_vec(&facts.audit).unwrap_or_default());
        }
        let mut table = transaction.open_table(FACTS).map_err(wrong)?;
        table.insert(FACTS_KEY, sealed(FACTS_KEY.as_bytes(), &bytes).as_slice()).map_err(wrong)?;
    }
    database.commit(transaction)
}

fn facts_of(index: u64, term: u64, membership: &Membership) -> Facts {
    Facts { version: FORMAT_VERSION, index, term, membership: membership.into(), ..Facts::default() }
}

/// The rows of one checkpoint.
pub(crate) struct FrozenRows {
    transaction: redb::ReadTransaction,
    facts: Facts,
}

impl core::fmt::Debug for FrozenRows {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        formatter.debug_struct("FrozenRows").field("facts", &self.facts).finish_non_exhaustive()
    }
}

impl FrozenRows {
    /// Index and term of the last entry, and the membership at that entry.
    pub(crate) fn place(&self) -> (u64, u64, &MembershipFact) {
        (self.facts.index, self.facts.term, &self.facts.membership)
    }

    /// Positions of history and tree, and the absent hashes.
    pub(crate) fn side(&self) -> (SidePosition, &[(u64, u64)]) {
        (self.facts.side, &self.facts.tree_absent)
    }

    pub(crate) fn audit(&self) -> AuditPosition {
        self.facts.audit
    }

    /// Index up to which history has a gap; 0 without a gap.
    pub(crate) fn gap(&self) -> u64 {
        self.facts.gap
    }

    pub(crate) fn count(&self) -> u64 {
        self.facts.rows
    }

    /// Calls `row` for each row after a key, in key order.
    pub(crate) fn each_after(
        &self,
        after: &[u8],
        mut row: impl FnMut(&[u8], &[u8]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        contained(STATE_FILE, || {
            let table = self.transaction.open_table(ROWS).map_err(wrong)?;
            let behind = (Bound::Excluded(after), Bound::Unbounded);
            for found in table.range(behind).map_err(wrong)? {
                let (key, value) = found.map_err(wrong)?;
                row(key.value(), &unsealed(STATE_FILE, key.value(), value.value())?)?;
            }
            Ok(())
        })
    }
}

fn decode(facts: &[u8]) -> Result<Facts, StoreError> {
    let damaged = |_| StoreError::damaged(STATE_FILE, "its metadata", "it does not decode");
    let (mut facts, audit): (Facts, &[u8]) = postcard::take_from_bytes(facts).map_err(damaged)?;
    if !audit.is_empty() {
        facts.audit = postcard::from_bytes(audit).map_err(damaged)?;
    }
    if facts.version != FORMAT_VERSION {
        let file = STATE_FILE.to_owned();
        return Err(StoreError::Version { file, found: facts.version, supported: FORMAT_VERSION });
    }
    Ok(facts)
}

fn read(facts: &[u8], rows: &impl ReadableTable<&'static [u8], &'static [u8]>) -> Result<Found, StoreError> {
    let facts = decode(facts)?;
    let mut found = Vec::new();
    for row in rows.iter().map_err(wrong)? {
        let (key, value) = row.map_err(wrong)?;
        let key = key.value().to_vec();
        let value = unsealed(STATE_FILE, &key, value.value())?;
        found.push((key, value));
    }
    if found.len() as u64 != facts.rows {
        let what = format!("there are {}; {} were written", found.len(), facts.rows);
        return Err(StoreError::damaged(STATE_FILE, "its rows", what));
    }
    Ok(Found {
        index: facts.index,
        term: facts.term,
        membership: facts.membership.into(),
        side: SideFacts {
            side: facts.side,
            audit: facts.audit,
            tree_absent: facts.tree_absent,
            gap: facts.gap,
        },
        installed: facts.installed,
        rows: found,
    })
}
