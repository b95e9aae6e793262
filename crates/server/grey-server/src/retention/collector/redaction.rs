//! Removal of deleted and expired content from history. Small output is part of the records of reports, which stay for
//! proofs.

use std::collections::BTreeSet;
use std::time::SystemTime;

use grey_blob::Deletion;
use grey_core::JobId;
use grey_disk::StoreError;
use grey_node::blobs::UPLOAD_GRACE;
use grey_store::{HistoryCollector, RecordKey, Rewritten};

use super::Collector;
use crate::history::applied_retention::redact;
use crate::history::records::{Record, decoded, encoded_report};
use crate::messages::{HistoryRequest, Message};
use crate::retention::marks::Marks;
use crate::retention::stop::Stop;

impl Collector {
    /// Whether history may have content of deleted jobs.
    pub(super) fn has_deleted_content(&self) -> bool {
        !self.wiring.retention.applied.view().deleted.is_subset(&self.redacted)
    }

    /// Removes the content of deleted jobs from the records of their reports. It does not rest, because a user waits for
    /// the removal.
    pub(super) fn redact_deleted(&mut self) -> Result<(), Stop> {
        let deleted = self.wiring.retention.applied.view().deleted.clone();
        self.redacted.retain(|job| deleted.contains(job));
        let new: BTreeSet<JobId> = deleted.difference(&self.redacted).copied().collect();
        if new.is_empty() || self.lacks_history() {
            return Ok(());
        }
        let mut waits = false;
        for segment in self.wiring.history.segments() {
            let note = self.note(&segment)?;
            let is_concerned = new.iter().any(|job| note.is_about(job.0));
            self.keep_note(&segment, note);
            if !is_concerned {
                continue;
            }
            if !segment.sealed {
                let seal = HistoryRequest::Seal(segment.number);
                self.wiring.side.send(seal).map_err(|_| Stop::Ended)?;
            }
            waits |= !self.redact(segment.number, &new)?;
        }
        if waits {
            self.wiring.references.control.send(Message::Checkpoint).map_err(|_| Stop::Ended)?;
        } else {
            self.redacted.extend(new);
        }
        Ok(())
    }

    /// Removes the small outputs of the expired ones among `jobs` from a segment. Nobody can delete these jobs any more.
    pub(super) fn redact_expired(&mut self, number: u32, jobs: &[u64], cutoff_ms: u64) -> Result<(), Stop> {
        let mut expired = BTreeSet::new();
        for job in jobs {
            // A record that was removed with its segment belongs to an expired job.
            if self.records.end_of(*job)?.is_none_or(|end_ms| end_ms <= cutoff_ms) {
                expired.insert(JobId(*job));
            }
            self.rest()?;
        }
        // A failure waits for the next turn, too, because each try can fill the disk for a moment.
        let before = self.redacted_before_ms.insert(number, cutoff_ms.saturating_add(1));
        if !self.redact(number, &expired)? {
            self.redacted_before_ms.insert(number, before.unwrap_or(0));
            self.wiring.references.control.send(Message::Checkpoint).map_err(|_| Stop::Ended)?;
        }
        self.rest()
    }

    /// Removes the content of jobs from a segment. Returns false if the segment cannot be written yet.
    fn redact(&mut self, number: u32, jobs: &BTreeSet<JobId>) -> Result<bool, Stop> {
        match redact_segment(&self.wiring.history, number, jobs)? {
            Rewritten::Busy => return Ok(false),
            Rewritten::Done => {
                // The new records name the digests of small files, which a later task may have stored as blobs.
                self.passing.remove(&number);
                self.wiring.history.put_note(number, &[])?;
                tracing::info!(segment = number, "removed deleted or expired data from history")
            }
            Rewritten::Unchanged => {}
        }
        Ok(true)
    }

    /// Removes the logs and output files of deleted jobs at once. A worker's upload is promised for days, in case that its
    /// report comes late. A copy that was stored after the deletion belongs to another job.
    ///
    /// An upload with the same bytes stays. Its file does not reveal it if its promise ends before that of the output.
    pub(super) fn remove_deleted_blobs(
        &mut self,
        marks: &Marks,
        unreported_since: SystemTime,
    ) -> Result<(), Stop> {
        let mut deleted = core::mem::take(&mut self.deleted_blobs);
        deleted.retain(|digest, _| !marks.has(digest) && self.wiring.blobs.local.path_of(digest).exists());
        let inputs = self.wiring.references.inputs_among(&deleted.keys().copied().collect::<Vec<_>>())?;
        for (digest, at) in deleted {
            if !inputs.contains(&digest) && !self.wiring.claims.is_upload_without_row(&digest) {
                let deletion = Deletion { at, unreported_since, longest_promise: UPLOAD_GRACE };
                self.wiring.blobs.local.remove(&digest, deletion)?;
            }
        }
        Ok(())
    }
}

/// Removes the content of deleted jobs from a segment of history.
fn redact_segment(
    history: &HistoryCollector,
    number: u32,
    deleted: &BTreeSet<JobId>,
) -> Result<Rewritten, StoreError> {
    history.rewrite(number, |key: RecordKey, bytes: &[u8]| match decoded(key, bytes)? {
        Record::Report(mut report) => Ok(redact(&mut report, deleted).then(|| encoded_report(&report))),
        _ => Ok(None),
    })
}
