//! The facts about a segment of history that decide on its retention: its jobs, their ends, and the blobs
//! that it refers to.
//!
//! A sealed segment never changes, so its note is computed once and stored beside it. The note is computed
//! again when one of the segment's live jobs has ended.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{BlobReference, FlowRecord, Items, JobId, JobRecord, ReportRecord};
use grey_disk::StoreError;
use grey_store::RecordKey;
use serde::{Deserialize, Serialize};

use super::Cutoffs;
use super::verdicts::VerdictFacts;
use crate::history::applied_retention::RetentionView;
use crate::history::records::{Record, decoded, is_evidence};

/// Version of the encoding. A note of another version is computed again.
const VERSION: u8 = 5;

/// The role of a blob in the job that refers to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Log,
    Result,
    Input,
    /// A list of items, or the index of a directory. It may refer to further inputs.
    List,
    /// The index of an output directory, which refers to further results.
    ResultList,
    /// A list of items without its files. It is part of the job's provenance, so it stays as long as its record.
    Items,
}

impl Role {
    pub(crate) fn is_list(self) -> bool {
        matches!(self, Role::List | Role::ResultList)
    }
}

/// A blob that a record refers to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Named {
    pub(crate) blob: BlobReference,
    pub(crate) role: Role,
    pub(crate) job: u64,
    /// When the job ended, wall clock; absent while it lives.
    pub(crate) ended_at_ms: Option<u64>,
}

impl Named {
    /// Whether the blob's own retention time keeps it. A live job may need it for longer.
    pub(crate) fn is_kept(&self, cutoffs: &Cutoffs) -> bool {
        let cutoff_ms = match self.role {
            Role::Log => cutoffs.horizons.logs_ms,
            Role::Result | Role::ResultList => cutoffs.horizons.results_ms,
            Role::Input | Role::List => cutoffs.inputs_ms,
            Role::Items => cutoffs.horizons.history_ms,
        };
        self.ended_at_ms.is_none_or(|ended_at_ms| ended_at_ms > cutoff_ms)
    }

    /// Whether a server keeps the blob. `needed` has the ended jobs whose output files live jobs use.
    pub(crate) fn is_wanted(&self, cutoffs: &Cutoffs, view: &RetentionView, needed: &BTreeSet<u64>) -> bool {
        !view.deleted.contains(&JobId(self.job))
            && !self.is_pruned(view)
            && (needed.contains(&self.job) || self.is_kept(cutoffs))
    }

    fn is_pruned(&self, view: &RetentionView) -> bool {
        // The index of a layer in parts is a list too, and would keep its parts.
        if !matches!(self.role, Role::Input | Role::List) {
            return false;
        }
        let times = view.pruned.get(&self.blob.digest).zip(self.ended_at_ms);
        times.is_some_and(|(pruned_at_ms, ended_at_ms)| ended_at_ms <= *pruned_at_ms)
    }
}

/// The facts about a segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    version: u8,
    /// Its jobs, as ranges of first and last.
    pub(super) jobs: Vec<(u64, u64)>,
    /// Jobs that had not ended when the note was computed.
    pub(crate) live: Vec<u64>,
    /// The first and the last end of its ended jobs, wall clock.
    pub(crate) first_end_ms: Option<u64>,
    pub(crate) last_end_ms: u64,
    pub(crate) named: Vec<Named>,
    pub(super) verdicts: VerdictFacts,
}

impl Note {
    pub(crate) fn encode(&self) -> Vec<u8> {
        // Serialising to memory fails only for types without a known length, of which there are none here.
        postcard::to_vec(self).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Note> {
        let note: Note = postcard::from_bytes(bytes).ok()?;
        (note.version == VERSION).then_some(note)
    }

    /// Whether the segment has records of a job.
    pub(crate) fn is_about(&self, job: u64) -> bool {
        let after = self.jobs.partition_point(|(first, _)| *first <= job);
        after.checked_sub(1).and_then(|at| self.jobs.get(at)).is_some_and(|(_, last)| job <= *last)
    }

    /// The jobs of the segment that have ended.
    pub(crate) fn ended_jobs(&self) -> impl Iterator<Item = u64> {
        let all = self.jobs.iter().flat_map(|(first, last)| *first..=*last);
        all.filter(|job| self.live.binary_search(job).is_err())
    }

    /// Whether the segment may be removed: all its jobs ended long enough ago, and none is in `needed`.
    pub(crate) fn is_over(&self, cutoffs: &Cutoffs, needed: impl IntoIterator<Item = u64>) -> bool {
        self.live.is_empty()
            && self.last_end_ms <= cutoffs.horizons.history_ms
            && !needed.into_iter().any(|job| self.is_about(job))
    }
}

/// The facts from the records of a segment, before the ends of all its jobs are known.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    /// The jobs, with their ends if the segment has them.
    jobs: BTreeMap<u64, Option<u64>>,
    /// The last end of an attempt whose job is unknown.
    stray_end_ms: u64,
    named: Vec<(BlobReference, Role, u64)>,
    verdicts: VerdictFacts,
}

impl Gathered {
    /// Adds a record of the segment.
    pub(crate) fn add(&mut self, key: RecordKey, bytes: &[u8]) -> Result<(), StoreError> {
        self.verdicts.has_other_records |= !is_evidence(key);
        match decoded(key, bytes)? {
            Record::Report(report) => self.report(&report),
            Record::Job(job, record) => self.job(job.0, &record),
            Record::Flow(job, record) => self.flow(job.0, &record),
            Record::OfAttempt(job) => drop(self.jobs.entry(job.0).or_insert(None)),
            Record::Verdict { job, computed_by } => {
                self.jobs.entry(job.0).or_insert(None);
                self.verdicts.judged.insert(computed_by.0);
            }
            Record::Certificate(id) => drop(self.verdicts.certificates.insert(id)),
            // A pointer was appended together with the record that it refers to.
            Record::Pointer => {}
        }
        Ok(())
    }

    fn report(&mut self, report: &ReportRecord) {
        self.verdicts.signed_under.insert(report.certificate);
        let origins = report.added.reused.iter().flat_map(|reused| &reused.origins);
        self.verdicts.reused.extend(origins.map(|origin| origin.job.0));
        for run in &report.runs {
            let Some(context) = &run.context else {
                let ends = run.finished.usage.iter().map(|usage| usage.completed_at_ms());
                self.stray_end_ms = ends.fold(self.stray_end_ms, u64::max);
                continue;
            };
            let job = context.job.0;
            self.jobs.entry(job).or_insert(None);
            for (is_stream, blob) in run.finished.result.blobs() {
                let is_index =
                    run.finished.result.directory().is_some_and(|directory| directory.index == blob);
                let of_file = if is_index { Role::ResultList } else { Role::Result };
                self.named.push((blob, if is_stream { Role::Log } else { of_file }, job));
            }
        }
    }

    fn job(&mut self, job: u64, record: &JobRecord) {
        self.jobs.insert(job, Some(record.ended_at_ms));
        for blob in record.groups.iter().flat_map(|(_, spec)| spec.blobs()) {
            self.named.push((blob, Role::Input, job));
        }
        for index in record.groups.iter().flat_map(|(_, spec)| spec.indexes()) {
            self.named.push((index, Role::List, job));
        }
    }

    fn flow(&mut self, job: u64, record: &FlowRecord) {
        self.jobs.entry(job).or_insert(None);
        for stage in &record.flow.stages {
            if let Some(list) = stage.items.and_then(Items::list) {
                self.named.extend([(list, Role::List, job), (list, Role::Items, job)]);
            }
        }
    }

    /// The blobs that the records refer to, with the ends of their jobs as far as these are known.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = Named> {
        self.named.iter().map(|&(blob, role, job)| Named {
            blob,
            role,
            job,
            ended_at_ms: self.jobs.get(&job).copied().flatten(),
        })
    }

    /// The jobs whose end is not in the segment.
    pub(crate) fn unknown(&self) -> Vec<u64> {
        let unknown = self.jobs.iter().filter(|(_, ended)| ended.is_none());
        unknown.map(|(job, _)| *job).collect()
    }

    /// Computes the note. `live` has those of the unknown jobs that have not ended, ascending. `end_of`
    /// returns the end of the others, or `None` without a record. While history `has_gap`, that record may still
    /// arrive: its job counts as live, so that nothing of it expires and the note is computed again.
    pub(crate) fn finish<E>(
        mut self,
        mut live: Vec<u64>,
        has_gap: bool,
        mut end_of: impl FnMut(u64) -> Result<Option<u64>, E>,
    ) -> Result<Note, E> {
        for job in self.unknown() {
            let Err(place) = live.binary_search(&job) else { continue };
            match end_of(job)? {
                None if has_gap => live.insert(place, job),
                // A record that was removed with its segment belongs to a job whose retention has ended.
                end_ms => drop(self.jobs.insert(job, Some(end_ms.unwrap_or(0)))),
            }
        }
        let mut jobs: Vec<(u64, u64)> = Vec::new();
        for job in self.jobs.keys() {
            match jobs.last_mut() {
                Some((_, last)) if last.checked_add(1) == Some(*job) => *last = *job,
                _ => jobs.push((*job, *job)),
            }
        }
        let ends = self.jobs.values().copied().flatten();
        let first_end_ms = ends.clone().chain((self.stray_end_ms > 0).then_some(self.stray_end_ms)).min();
        let last_end_ms = ends.fold(self.stray_end_ms, u64::max);
        let named = self.blobs().collect();
        Ok(Note { version: VERSION, jobs, live, first_end_ms, last_end_ms, named, verdicts: self.verdicts })
    }
}

#[cfg(test)]
mod tests {
    use grey_proof::Digest;
    use grey_store::Horizons;

    use super::*;

    fn gathered(jobs: &[(u64, Option<u64>)]) -> Gathered {
        let blob = |job: u64| BlobReference { digest: Digest::of(&job.to_le_bytes()), size_bytes: job };
        Gathered {
            jobs: jobs.iter().copied().collect(),
            stray_end_ms: 0,
            verdicts: VerdictFacts::default(),
            named: jobs.iter().map(|(job, _)| (blob(*job), Role::Log, *job)).collect(),
        }
    }

    fn cutoffs(time_ms: u64) -> Cutoffs {
        let horizons = Horizons { logs_ms: time_ms, results_ms: time_ms, history_ms: time_ms };
        Cutoffs { horizons, inputs_ms: time_ms }
    }

    #[test]
    fn pruned_blob_is_wanted_only_as_an_output_or_by_later_jobs() {
        let blob = BlobReference { digest: Digest::ZERO, size_bytes: 1 };
        let view = RetentionView { pruned: [(blob.digest, 10)].into(), ..RetentionView::default() };
        let is_wanted = |role, ended_at_ms| {
            Named { blob, role, job: 1, ended_at_ms }.is_wanted(&cutoffs(0), &view, &BTreeSet::new())
        };
        assert!(!is_wanted(Role::Input, Some(10)) && !is_wanted(Role::List, Some(10)));
        assert!(is_wanted(Role::Input, Some(11)) && is_wanted(Role::Input, None));
        assert!(is_wanted(Role::Result, Some(10)));
    }

    #[test]
    fn segment_expires_after_all_its_jobs_ended_and_none_is_needed() {
        let known = [(3, Some(50)), (4, Some(70)), (9, None), (12, None)];
        let note =
            gathered(&known).finish::<()>(vec![9], false, |job| Ok((job == 12).then_some(90))).unwrap();
        assert!(!note.is_over(&cutoffs(1_000), []), "j9 lives");
        let note = gathered(&known).finish::<()>(vec![], false, |job| Ok((job == 12).then_some(90))).unwrap();
        assert_eq!((note.first_end_ms, note.last_end_ms), (Some(0), 90));
        assert!(!note.is_over(&cutoffs(89), []) && note.is_over(&cutoffs(90), []));
        assert!(note.is_over(&cutoffs(90), [2, 5, 8, 10, 13]));
        for needed in [3, 4, 9, 12] {
            assert!(!note.is_over(&cutoffs(90), [needed]), "j{needed} is needed");
        }
        assert_eq!(Note::decode(&note.encode()), Some(note));
    }

    #[test]
    fn job_whose_end_is_in_a_gap_of_history_does_not_expire() {
        let note = gathered(&[(1, None), (2, None)]).finish::<()>(vec![2], true, |_| Ok(None)).unwrap();
        assert_eq!(note.live, [1, 2]);
        assert!(note.named.iter().all(|named| named.is_kept(&cutoffs(1_000))));
        let note = gathered(&[(1, None)]).finish::<()>(vec![], true, |_| Ok(None)).unwrap();
        assert!(!note.is_over(&cutoffs(1_000), []));
    }

    #[test]
    fn blobs_of_live_jobs_are_kept_and_other_blobs_expire_by_role() {
        let note = gathered(&[(1, None), (2, Some(50))]).finish::<()>(vec![1], false, |_| Ok(None)).unwrap();
        let kept = |at: &Cutoffs| note.named.iter().map(|named| named.is_kept(at)).collect::<Vec<_>>();
        assert_eq!(kept(&cutoffs(49)), [true, true]);
        assert_eq!(kept(&cutoffs(50)), [true, false]);
        let mut only_inputs = cutoffs(0);
        only_inputs.inputs_ms = u64::MAX;
        assert_eq!(kept(&only_inputs), [true, true], "a log does not go with the inputs");
    }
}
