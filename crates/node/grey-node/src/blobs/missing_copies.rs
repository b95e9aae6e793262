//! The blobs that this server should have and could not copy: the condition `missing_copies`, and its metric.

use std::collections::BTreeMap;

use grey_api::health::Condition;
use grey_proof::Digest;
use tokio::sync::watch;

use super::cluster_blobs::BlobsError;
use crate::troubles::Troubles;

/// The most blobs that are counted. The collector finds the others again.
const MAX_BLOBS: usize = 1 << 16;

#[derive(Default)]
struct State {
    /// Each with whether the collector's present scan has asked for it.
    blobs: BTreeMap<Digest, bool>,
    last_failure: String,
}

#[derive(Default)]
pub struct MissingCopies {
    state: watch::Sender<State>,
    troubles: Troubles,
}

impl MissingCopies {
    pub(super) fn new(troubles: Troubles) -> MissingCopies {
        MissingCopies { state: watch::Sender::default(), troubles }
    }

    pub fn count(&self) -> u64 {
        self.state.borrow().blobs.len() as u64
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            let before = state.blobs.len();
            change(state);
            let (count, reason) = (state.blobs.len(), state.last_failure.as_str());
            match (before, count) {
                (0, 0) => return false,
                (0, _) => tracing::warn!(
                    reason,
                    "this server cannot copy files; they stay on fewer servers until it can"
                ),
                (_, 0) => tracing::info!("this server has all of its copies again"),
                _ => {}
            }
            let files = if count == 1 { "file" } else { "files" };
            let detail = format!("lacks its copy of {count} {files}: {reason}");
            self.troubles.set(Condition::MissingCopies, (count > 0).then_some(detail));
            true
        });
    }

    /// Notes the outcome of a copy. A blob that every server denies has expired there, or was never more than a record.
    pub(super) fn note(&self, digest: Digest, error: Option<&BlobsError>) {
        self.change(|state| match error.filter(|error| error.is_interrupted() || !error.is_absent()) {
            Some(error) => {
                state.last_failure = error.to_string();
                if state.blobs.len() < MAX_BLOBS {
                    state.blobs.entry(digest).or_insert(true);
                }
            }
            None => drop(state.blobs.remove(&digest)),
        });
    }

    /// Notes that a record still names a blob.
    pub fn confirm(&self, digest: &Digest) {
        self.change(|state| state.blobs.get_mut(digest).into_iter().for_each(|is_named| *is_named = true));
    }

    /// Forgets the blobs that nothing has named since the scan before.
    pub fn end_scan(&self) {
        self.change(|state| state.blobs.retain(|_, is_named| core::mem::take(is_named)));
    }

    /// Waits for a missing blob, and returns the one after `last` in a circle.
    pub(super) async fn next_after(&self, last: Digest) -> Option<Digest> {
        let mut state = self.state.subscribe();
        let state = state.wait_for(|state| !state.blobs.is_empty()).await.ok()?;
        let later = state.blobs.range(last..).map(|(digest, _)| digest).find(|digest| **digest != last);
        later.or(state.blobs.keys().next()).copied()
    }
}

#[cfg(test)]
mod tests {
    use grey_blob::BlobError;

    use super::*;

    #[test]
    fn copy_is_missing_until_it_arrives_or_no_scan_names_it() {
        let missing = MissingCopies::default();
        let [arrives, expires, nowhere] = [b"a", b"b", b"c"].map(|name| Digest::of(name));
        let full = BlobsError::Local(BlobError::Full { what: "it".to_owned() });
        missing.note(arrives, Some(&full));
        missing.note(expires, Some(&full));
        missing.note(
            nowhere,
            Some(&BlobsError::Elsewhere { digest: nowhere, reason: String::new(), is_interrupted: false }),
        );
        missing.end_scan();
        assert_eq!(
            missing.troubles.list()[0].detail,
            "lacks its copy of 2 files: no room on the disk while writing it"
        );
        missing.confirm(&arrives);
        missing.note(expires, Some(&full));
        missing.end_scan();
        assert_eq!(missing.count(), 1, "a retry does not keep a blob on the list");
        missing.note(arrives, None);
        assert_eq!((missing.count(), missing.troubles.list()), (0, Vec::new()));
    }
}
