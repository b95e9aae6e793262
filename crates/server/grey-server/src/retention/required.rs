//! The blobs whose absence from the cluster or from a backup is a loss.

use std::collections::BTreeSet;

use grey_core::Retained;
use grey_node::config::{Retention, SECOND_MS};
use grey_proof::Digest;

use super::Cutoffs;
use super::note::{Gathered, Named};
use crate::history::applied_retention::RetentionView;

/// Blobs that expire within this time after the start of a backup may be removed while it is written.
const BACKUP_DURATION_MS: u64 = 24 * 3_600 * SECOND_MS;

/// Whether no server may have removed a blob by `now_ms`. Below the feature level at which the state has retention times,
/// each server decides alone.
pub(super) fn is_required(named: &Named, view: &RetentionView, now_ms: u64) -> bool {
    let Some(row) = &view.row else { return false };
    let mut cutoffs = Cutoffs::at(&Retention::of(row), now_ms);
    // A shorter retention time may have released more before it was raised.
    let horizons = &mut cutoffs.horizons;
    horizons.logs_ms = horizons.logs_ms.max(row.released_until_ms(Retained::Logs));
    horizons.results_ms = horizons.results_ms.max(row.released_until_ms(Retained::Results));
    cutoffs.inputs_ms = cutoffs.inputs_ms.max(row.released_until_ms(Retained::Inputs));
    // The blobs of a job expire with its records, too.
    let history_ms = cutoffs.horizons.history_ms.max(row.released_until_ms(Retained::History));
    named.ended_at_ms.is_none_or(|end_ms| end_ms > history_ms)
        && named.is_wanted(&cutoffs, view, &BTreeSet::new())
}

/// The blobs of ended jobs that a backup has to contain if it began at `taken_ms`.
pub(crate) fn required_blobs(gathered: &Gathered, view: &RetentionView, taken_ms: u64) -> BTreeSet<Digest> {
    let end_ms = taken_ms.saturating_add(BACKUP_DURATION_MS);
    let required =
        gathered.blobs().filter(|named| named.ended_at_ms.is_some() && is_required(named, view, end_ms));
    required.map(|named| named.blob.digest).collect()
}
