//! Removal of deleted blobs that clients were promised: uploads, and outputs that were read by their digest.
//!
//! A submission may have checked such a blob a moment ago. So a scan only shortens the promise, and a later one, which
//! sees that submission's job, removes the blob.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use grey_blob::Deletion;
use grey_node::blobs::{SUBMISSION_GRACE, UPLOAD_GRACE};
use grey_proof::Digest;

use super::Collector;
use crate::retention::marks::Marks;
use crate::retention::stop::Stop;

/// The time for which a blob stays that was stored again after its deletion, as for a list that the leader is writing.
const STORED_AGAIN_GRACE: Duration = Duration::from_secs(3_600);
/// Blobs between 2 rests.
const STEP: usize = 512;

/// The discarded blobs, as of the present scan.
#[derive(Default)]
pub(super) struct Discarded {
    /// Each has the time of its deletion: wall clock, milliseconds since 1970.
    pub(super) blobs: BTreeMap<Digest, u64>,
    last_ms: Option<u64>,
    /// The time at which the shortened promises have ended.
    due: Option<Instant>,
}

impl Collector {
    /// Whether blobs were discarded since the last scan, or earlier ones can go now.
    pub(super) fn has_blobs_to_discard(&self) -> bool {
        let has_new = self.wiring.retention.applied.view().last_discard_ms > self.discarded.last_ms;
        // A scan follows each redaction anyway.
        (has_new && !self.has_deleted_content())
            || self.discarded.due.is_some_and(|due| due <= Instant::now())
    }

    pub(super) fn read_discarded(&mut self) -> Result<(), Stop> {
        let last_ms = self.wiring.retention.applied.view().last_discard_ms;
        let due = (last_ms > self.discarded.last_ms).then(|| Instant::now() + SUBMISSION_GRACE);
        let due = due.or(self.discarded.due.filter(|due| *due > Instant::now()));
        self.discarded = Discarded { blobs: BTreeMap::new(), last_ms, due };
        if last_ms.is_some() {
            self.discarded.blobs = self.wiring.references.discarded()?;
        }
        Ok(())
    }

    pub(super) fn shorten_promises(
        &mut self,
        marks: &Marks,
        unreported_since: SystemTime,
    ) -> Result<(), Stop> {
        let blobs = self.discarded.blobs.clone().into_iter().filter(|(digest, _)| !marks.has(digest));
        let awaits_redaction = self.has_deleted_content();
        for (number, (digest, at_ms)) in blobs.enumerate() {
            // The time of the deletion is rounded down.
            let at = SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms.saturating_add(1));
            // The scan after the redaction removes small outputs at once, but only if their files have not changed.
            if awaits_redaction && at + SUBMISSION_GRACE > SystemTime::now() {
                continue;
            }
            let deletion = Deletion { at, unreported_since, longest_promise: UPLOAD_GRACE };
            let until = self.wiring.retention.promises_ended_until() + SUBMISSION_GRACE;
            if self.wiring.blobs.local.shorten_promise(&digest, deletion, STORED_AGAIN_GRACE, until)? {
                self.discarded.due = Some(Instant::now() + SUBMISSION_GRACE);
            }
            if number % STEP == STEP - 1 {
                self.rest()?;
            }
        }
        Ok(())
    }
}
