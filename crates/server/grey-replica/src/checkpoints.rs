//! Checkpoints of the state, and the truncation of the log after them.

use grey_core::ChangedRows;

use crate::output::Output;
use crate::ports::{Checkpoint, LogReader, Membership, Recovered};
use crate::raft_log::snapshot_without_data;
use crate::replica::{ENTRY_BYTES, Replica};

/// The data that [`growth_of_log`] reads at once, in bytes.
const READ_BYTES: u64 = 1024 * 1024;

/// The index of the last checkpoint of growth, and the bytes from there to the recovered checkpoint, as a server without
/// a restart would have them. Otherwise a server that restarts before `checkpoint_bytes` would never truncate its log.
pub(crate) fn growth_of_log(
    recovered: &Recovered,
    reader: &dyn LogReader,
    checkpoint_bytes: u64,
) -> (u64, u64) {
    let (first, end) = (recovered.truncated.0, recovered.checkpoint_index);
    let (mut read, mut grown_at, mut bytes) = (first, first, 0_u64);
    while read < end {
        // An unreadable entry is older than the checkpoint, so the server can start without it.
        let entries = reader.entries(read + 1, end + 1, READ_BYTES).unwrap_or_default();
        if entries.is_empty() {
            return (end, 0);
        }
        for entry in entries {
            read += 1;
            bytes = bytes.saturating_add(entry.data.len() as u64 + ENTRY_BYTES);
            if bytes >= checkpoint_bytes {
                if grown_at > first {
                    // The truncation is overdue, and the rest may be too long to read.
                    return (end, checkpoint_bytes);
                }
                (grown_at, bytes) = (read, 0);
            }
        }
    }
    (grown_at, bytes)
}

/// A checkpoint whose rows are not encoded yet. Encoding many rows takes longer than a server may pause, and needs no
/// replica.
#[derive(Debug)]
pub struct TakenCheckpoint {
    index: u64,
    term: u64,
    membership: Membership,
    rows: ChangedRows,
    truncate_through: u64,
}

impl TakenCheckpoint {
    /// Encodes it for storage.
    pub fn encode(self) -> Checkpoint {
        let TakenCheckpoint { index, term, membership, rows, truncate_through } = self;
        Checkpoint { index, term, membership, rows: rows.encode(), truncate_through }
    }
}

impl Replica {
    /// Reports a durable checkpoint. If the log can begin later, [`Output::Truncate`] follows.
    pub fn checkpointed(&mut self, truncate_through: u64) {
        if let Some(checkpoint) = self.checkpoint_in_flight.take() {
            self.engine.mut_store().set_checkpoint(checkpoint);
        }
        // A server that fetches a snapshot continues from the log after it.
        let truncate_through = truncate_through.min(self.transfers.kept_from());
        // Truncate the log only where the engine has done so: an entry that it expects and does not find would end the
        // server.
        if self.engine.mut_store().truncate_through(truncate_through) {
            self.outputs.push_back(Output::Truncate(truncate_through));
        }
    }

    /// Takes a checkpoint now, and returns false if one is in flight, a snapshot is being installed, or nothing was
    /// applied. The log stays as it is.
    ///
    /// The checkpoint is an output, so that it follows the effects of every entry that it covers. Otherwise a snapshot
    /// or a restart from it would lack their history.
    pub fn request_checkpoint(&mut self) -> bool {
        let Some(checkpoint) = self.checkpoint(0) else { return false };
        self.outputs.push_back(Output::Checkpoint(checkpoint));
        true
    }

    /// Takes a checkpoint because the log has grown. The log can then be truncated up to the last such checkpoint. So a
    /// server that lags by less receives entries, which also produce history, instead of a snapshot.
    pub(crate) fn checkpoint_of_growth(&mut self) -> Option<TakenCheckpoint> {
        let checkpoint = self.checkpoint(self.grown_at)?;
        (self.grown_at, self.bytes_since_growth) = (checkpoint.index, 0);
        Some(checkpoint)
    }

    fn checkpoint(&mut self, truncate_through: u64) -> Option<TakenCheckpoint> {
        // During an installation `state` is the old one, and its rows would be written over those of the snapshot.
        if self.checkpoint_in_flight.is_some() || self.installing.is_some() || self.state.applied_index() == 0
        {
            return None;
        }
        let (index, term) = (self.state.applied_index(), self.state.applied_term());
        let membership = self.membership();
        self.checkpoint_in_flight = Some(snapshot_without_data(index, term, &membership));
        Some(TakenCheckpoint {
            index,
            term,
            membership,
            rows: self.state.take_changed_rows(),
            truncate_through,
        })
    }
}
