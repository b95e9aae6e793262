//! The retention settings of the applied state, for threads and handlers that must not wait for the control thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use grey_core::{
    BlobReference, ConfirmedTime, Content, JobId, PlanRetention, ReportRecord, Retained, RetentionRow, State,
};
use grey_node::clock::{reading, wall_ms};
use grey_proof::Digest;
use grey_store::Horizons;
use parking_lot::{Mutex, MutexGuard, RwLock};

/// The assumed age of the deletions in the state with which a process starts. Content that came within this time may
/// wait for its report.
const AGE_AT_START: Duration = Duration::from_secs(3_600);

/// Further dropped states expire like content that nothing uses.
const MAX_DROPPED_STATES: usize = 65_536;

/// Settings of a state.
#[derive(Debug, Clone, Default)]
pub struct RetentionView {
    /// The cluster's retention times. Unset until a server has proposed its own.
    pub(crate) row: Option<RetentionRow>,
    pub(crate) plan: Option<PlanRetention>,
    /// Jobs whose content was deleted.
    pub(crate) deleted: BTreeSet<JobId>,
    /// The time at which this server applied each deletion. [`AppliedRetention::publish`] sets it.
    pub(crate) deleted_at: BTreeMap<JobId, SystemTime>,
    /// When each input was pruned, in milliseconds since 1970. Jobs that ended by then do not keep it.
    pub(crate) pruned: BTreeMap<Digest, u64>,
    /// The time of the latest deletion of blobs that the state knows: wall clock, milliseconds since 1970.
    pub(crate) last_discard_ms: Option<u64>,
    /// Wall clock, milliseconds since 1970.
    pub(crate) founded_at_ms: u64,
    /// Unset at feature levels that go by the clock alone.
    pub time: Option<ConfirmedTime>,
    pub(crate) has_revoked_release: bool,
}

impl RetentionView {
    pub fn of(state: &State) -> RetentionView {
        RetentionView {
            row: state.retention().cloned(),
            plan: state.retention_plan().cloned(),
            deleted: state.deleted_jobs().collect(),
            deleted_at: BTreeMap::new(),
            pruned: state.pruned_inputs().collect(),
            last_discard_ms: state.last_discard_ms(),
            founded_at_ms: state.meta().founded_at_ms,
            time: state.confirmed_time(),
            has_revoked_release: state.has_revoked_release(),
        }
    }

    /// The time up to which the cluster has ended a retention.
    pub(crate) fn released_ms(&self, retained: Retained) -> u64 {
        self.row.as_ref().map_or(0, |row| row.released_until_ms(retained))
    }

    /// The part of some horizons that the cluster has released.
    pub(crate) fn released_of(&self, horizons: Horizons) -> Horizons {
        Horizons {
            logs_ms: horizons.logs_ms.min(self.released_ms(Retained::Logs)),
            results_ms: horizons.results_ms.min(self.released_ms(Retained::Results)),
            history_ms: horizons.history_ms.min(self.released_ms(Retained::History)),
        }
    }
}

/// The view of the latest applied state that changed it.
#[derive(Debug, Default)]
pub struct AppliedRetention {
    view: RwLock<Option<Arc<RetentionView>>>,
    /// The indexes of checkpoints that tasks have replaced, each with the time of that.
    dropped_states: Mutex<Vec<(Digest, SystemTime)>>,
}

impl AppliedRetention {
    pub fn view(&self) -> Arc<RetentionView> {
        self.view.read().clone().unwrap_or_default()
    }

    /// The latest date that surely has this age now. Everything that removes data because of its age asks here.
    pub(crate) fn ago(&self, age_ms: u64) -> u64 {
        let (view, reading) = (self.view(), reading());
        let by_clock_ms = reading.wall_ms.saturating_sub(age_ms);
        match &view.time {
            Some(time) => time.after(&reading).ago(age_ms).min(by_clock_ms),
            // This server has not applied its log yet.
            None if view.founded_at_ms == 0 => 0,
            None => by_clock_ms,
        }
    }

    /// The time by which data of this age looks older by the clock.
    pub fn delay(&self, age: Duration) -> Duration {
        let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(wall_ms().saturating_sub(age_ms).saturating_sub(self.ago(age_ms)))
    }

    pub(crate) fn publish(&self, mut view: RetentionView) {
        let mut published = self.view.write();
        let now = SystemTime::now();
        let applied_at = |job: &JobId| match published.as_ref() {
            Some(earlier) => earlier.deleted_at.get(job).copied().unwrap_or(now),
            None => now - AGE_AT_START,
        };
        view.deleted_at = view.deleted.iter().map(|job| (*job, applied_at(job))).collect();
        *published = Some(Arc::new(view));
    }

    pub(crate) fn dropped_states(&self) -> MutexGuard<'_, Vec<(Digest, SystemTime)>> {
        self.dropped_states.lock()
    }

    /// Notes that no task needs a checkpoint any more. A task can save gigabytes every few minutes.
    pub(crate) fn drop_state(&self, index: Digest) {
        let mut dropped = self.dropped_states();
        if dropped.len() < MAX_DROPPED_STATES {
            dropped.push((index, SystemTime::now()));
        }
    }

    /// Whether the content of a job was deleted.
    pub fn is_deleted(&self, job: JobId) -> bool {
        self.view().deleted.contains(&job)
    }
}

/// Replaces the content of deleted jobs in a report by digest and size, which is all that a proof needs. Returns whether
/// there was any.
pub(crate) fn redact(report: &mut ReportRecord, deleted: &BTreeSet<JobId>) -> bool {
    let mut changed = false;
    let of_deleted = report
        .runs
        .iter_mut()
        .filter(|run| run.context.as_ref().is_some_and(|context| deleted.contains(&context.job)));
    for run in of_deleted {
        let result = &mut run.finished.result;
        let files = result.files.iter_mut().map(|file| &mut file.content);
        for content in [&mut result.stdout, &mut result.stderr].into_iter().chain(files) {
            if matches!(content, Content::Inline(bytes) if !bytes.is_empty()) {
                let (digest, size_bytes) = (content.digest(), content.size_bytes());
                *content = Content::Blob(BlobReference { digest, size_bytes });
                changed = true;
            }
        }
    }
    changed
}

#[cfg(test)]
mod tests {
    use grey_core::{
        ExecutorKind, Finished, ReportedRun, RunContext, SignedRoot, StatementVersion, TaskId, TaskRange,
    };
    use grey_proof::Digest;

    use super::*;

    fn run(job: u64, stdout: &[u8]) -> ReportedRun {
        let context = RunContext {
            job: JobId(job),
            tenant: "".into(),
            executor: ExecutorKind::Process,
            exec_key: Digest::ZERO,
            first_item: None,
            assigned: vec![(1, 1)],
        };
        let result = grey_core::AttemptResult {
            stdout: Content::Inline(stdout.to_vec()),
            ..grey_fixtures::attempt_result()
        };
        let (tasks, usage) = (TaskRange::single(TaskId(job)), vec![Default::default()]);
        ReportedRun {
            context: Some(context),
            finished: Finished { tasks, epoch: grey_core::Epoch(1), result, usage, manifests: Vec::new() },
        }
    }

    #[test]
    fn redacted_report_keeps_manifests_and_content_of_other_jobs() {
        let signed = SignedRoot {
            root: Digest::ZERO,
            salt: [0; 32],
            signature: Vec::new(),
            version: StatementVersion::V1,
        };
        let mut report = ReportRecord {
            added: grey_core::ReportFields::default(),
            position: 0,
            node: Digest::ZERO,
            certificate: Digest::ZERO,
            incarnation: 1,
            sequence: 1,
            signed,
            term: 1,
            index: 1,
            refused: Vec::new(),
            runs: vec![run(1, b"password"), run(2, b"other"), run(1, b"")],
        };
        let before = report.clone();
        assert!(redact(&mut report, &[JobId(1)].into()));
        for (now, before) in report.runs.iter().zip(&before.runs) {
            assert_eq!(now.finished.result.manifest(), before.finished.result.manifest());
        }
        assert!(!postcard::to_vec(&report).unwrap().windows(8).any(|bytes| bytes == b"password"));
        assert_eq!(report.runs[1..], before.runs[1..]);
        assert!(!redact(&mut report, &[JobId(1)].into()), "nothing is left");
    }
}
