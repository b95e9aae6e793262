//! Deletions beyond [`limits::DELETED_JOBS`]. The rows of the oldest jobs become 1 bit each, so that their number is no
//! limit. Such a job stays deleted, but only the server that checks a submission refuses the use of its files.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::model::{JobId, limits};
use crate::state::{ClusterKey, ClusterRow, State, Transaction};

const BLOCK_JOBS: u64 = 4_096;
/// Rows that are folded at once.
const ROWS_FOLDED: usize = 256;

/// The deleted ones among [`BLOCK_JOBS`] consecutive jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletedBlock {
    first: u64,
    bits: Vec<u64>,
    /// The latest end of these jobs. The row stays until the retention of that record has ended.
    ended_at_ms: u64,
}

fn key_of(job: u64) -> ClusterKey {
    let mut key = [0; 32];
    key.iter_mut().zip((job / BLOCK_JOBS).to_be_bytes()).for_each(|(place, byte)| *place = byte);
    ClusterKey::DeletedBlock(Digest(key))
}

impl DeletedBlock {
    fn has(&self, job: u64) -> bool {
        self.bits.get((job % BLOCK_JOBS / 64) as usize).is_some_and(|word| word >> (job % 64) & 1 == 1)
    }
}

impl State {
    fn deleted_blocks(&self) -> impl Iterator<Item = &DeletedBlock> {
        self.cluster.range(key_of(0)..=key_of(u64::MAX)).filter_map(|(_, row)| match row {
            ClusterRow::DeletedBlock(block) => Some(block),
            _ => None,
        })
    }

    /// All jobs whose content was deleted, and whose record may still be stored.
    pub fn deleted_jobs(&self) -> impl Iterator<Item = JobId> {
        let folded = self.deleted_blocks().flat_map(|block| {
            (block.first..block.first.saturating_add(BLOCK_JOBS)).filter(|job| block.has(*job)).map(JobId)
        });
        folded.chain(self.deleted_content().map(|deleted| deleted.job))
    }
}

impl Transaction<'_> {
    fn deleted_block(&self, job: JobId) -> Option<&DeletedBlock> {
        match self.rows.cluster.get(&key_of(job.0)) {
            Some(ClusterRow::DeletedBlock(block)) => Some(block),
            _ => None,
        }
    }

    pub(super) fn is_folded(&self, job: JobId) -> bool {
        self.deleted_block(job).is_some_and(|block| block.has(job.0))
    }

    /// Makes room for the row of a further deletion.
    pub(super) fn fold_deletions(&mut self) {
        if self.rows.base.deleted.len() < limits::DELETED_JOBS {
            return;
        }
        for (first_task, deleted) in self.rows.base.deleted.iter().take(ROWS_FOLDED) {
            let job = deleted.job.0;
            let mut block = self.deleted_block(deleted.job).cloned().unwrap_or_else(|| DeletedBlock {
                first: job - job % BLOCK_JOBS,
                bits: vec![0; BLOCK_JOBS as usize / 64],
                ended_at_ms: 0,
            });
            if let Some(word) = block.bits.get_mut((job % BLOCK_JOBS / 64) as usize) {
                *word |= 1 << (job % 64);
            }
            block.ended_at_ms = block.ended_at_ms.max(deleted.ended_at_ms);
            self.rows.cluster.insert(key_of(job), ClusterRow::DeletedBlock(block));
            self.rows.deleted.remove(first_task);
        }
    }

    pub(super) fn expire_folded(&mut self, history_ms: u64) {
        for block in self.rows.base.deleted_blocks().filter(|block| block.ended_at_ms <= history_ms) {
            self.rows.cluster.remove(&key_of(block.first));
        }
    }
}
