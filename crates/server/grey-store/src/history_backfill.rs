//! The history that a server lacks after it has installed a snapshot, and its transfer from another server.
//!
//! The server appends received records to history like new ones, and fills the hole in the tree's file with received
//! hashes. The gap stays open until the next checkpoint: a restart before it cuts history back to the last checkpoint,
//! and the transfer begins again.

use crate::audit::AUDIT_RECORDS;
use crate::history::RecordKey;
use crate::snapshot::{SnapshotFacts, SnapshotPart};
use crate::storage::HistoryStorage;
use grey_disk::StoreError;

const HASH_BYTES: u64 = 32;

/// The transfer of missing history from another server's snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backfill {
    facts: SnapshotFacts,
    /// Number of received hashes.
    hashes: u64,
}

impl Backfill {
    /// Begins with the snapshot's facts.
    pub fn begin(facts: SnapshotFacts) -> Backfill {
        Backfill { facts, hashes: 0 }
    }

    /// Index of the snapshot's last entry.
    pub fn index(&self) -> u64 {
        self.facts.index
    }

    /// The hashes of a part that the other server has, each run with the number of its first hash. The part has zeros
    /// in place of absent ones.
    fn present<'a>(&self, bytes: &'a [u8]) -> Vec<(u64, &'a [u8])> {
        let (mut at, end) = (self.hashes, self.hashes.saturating_add(bytes.len() as u64 / HASH_BYTES));
        let mut runs = Vec::new();
        let place = |hash: u64| usize::try_from((hash - self.hashes) * HASH_BYTES).unwrap_or(usize::MAX);
        for (begins, ends) in self.facts.tree_absent.iter().copied().chain([(end, end)]) {
            let until = begins.clamp(at, end);
            runs.extend(
                bytes.get(place(at)..place(until)).filter(|run| !run.is_empty()).map(|run| (at, run)),
            );
            at = ends.clamp(until, end);
        }
        runs
    }
}

impl HistoryStorage {
    /// Index up to which history has a gap; 0 without a gap.
    pub fn gap(&self) -> u64 {
        self.gap
    }

    /// Adds the missing records and hashes of some parts of a snapshot, in their order.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn fill(&mut self, backfill: &mut Backfill, parts: &[SnapshotPart]) -> Result<(), StoreError> {
        let (history, audit) = (self.history.reader(), self.audit.reader());
        let reader = |key: RecordKey| if key.kind == AUDIT_RECORDS { &audit } else { &history };
        let mut records = Vec::new();
        for part in parts {
            match part {
                SnapshotPart::Record(key, value) if reader(*key).get(*key)?.is_none() => {
                    records.push((*key, value.as_slice()));
                }
                SnapshotPart::Hashes(bytes) => {
                    for (from, hashes) in backfill.present(bytes) {
                        self.tree.fill(from, hashes)?;
                    }
                    backfill.hashes = backfill.hashes.saturating_add(bytes.len() as u64 / HASH_BYTES);
                }
                _ => {}
            }
        }
        self.append(records)
    }

    /// Ends the transfer. Returns whether the gap is closed. It stays open if the other server has a gap itself, or if
    /// this server has installed another snapshot meanwhile.
    pub fn filled(&mut self, backfill: &Backfill) -> bool {
        let is_whole = backfill.facts.tree_absent.is_empty() && backfill.hashes == backfill.facts.tree_hashes;
        if is_whole && backfill.facts.index >= self.gap && self.tree.absent().is_empty() {
            self.gap = 0;
        }
        self.gap == 0
    }

    /// Closes the gap although records or hashes are missing: no server has them. Proofs that need a missing hash fail.
    pub fn accept_gap(&mut self) {
        self.gap = 0;
    }
}
