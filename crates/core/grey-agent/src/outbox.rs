//! Results that are not accepted yet. They are gathered into records. Each record is made durable before it is
//! reported, and removed when its report is accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_core::{
    AttemptId, AttemptResult, Epoch, Finished, ListedManifests, ReportedRun, RunContext, TaskId, TaskRange,
    Usage, WithManifests, limits,
};
use grey_proof::provenance::ManifestDigests;
use serde::{Deserialize, Serialize};

use crate::contexts::GroupContext;
use crate::error::AgentError;

/// Version of a record's bytes.
const RECORD_VERSION: u8 = 1;
/// The size of statements at which a record is closed, in bytes. A server hashes all statements of a report in one
/// turn. The encoded record stays far below [`limits::REPORT_BYTES`].
pub(crate) const RECORD_BYTES: usize = 1024 * 1024;
/// The canonical bytes of a statement with its salt, without the tenant's name.
const STATEMENT_BYTES: usize = 1_050;

/// Changes of the journal by key: a record, or `None` to remove it.
pub(crate) type Changes = Vec<(u64, Option<Vec<u8>>)>;

/// An attempt that ended and is in no record yet.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) context: Arc<GroupContext>,
    pub(crate) assigned: (u64, u64),
    pub(crate) result: AttemptResult,
    pub(crate) usage: Usage,
    pub(crate) manifest: Option<Box<ManifestDigests>>,
    /// See [`hashed_bytes`].
    pub(crate) hashed_bytes: usize,
}

impl Ended {
    /// Whether the process executor may still hold data of it.
    pub(crate) fn is_process(&self) -> bool {
        self.context.spec.executor == grey_core::ExecutorKind::Process
    }
}

#[derive(Serialize, Deserialize)]
struct RecordBytes {
    version: u8,
    runs: Vec<ReportedRun>,
}

/// Attempts that went into a record.
pub(crate) struct Gathered {
    /// The changes to make durable: the new record, and the removal of accepted ones.
    pub(crate) changes: Changes,
    /// Attempts of processes in the record.
    pub(crate) processes: Vec<AttemptId>,
    /// Bytes to hash for all of them.
    pub(crate) hashed_bytes: usize,
}

/// Records by key, in the order in which they are made, become durable and are sent.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    records: BTreeMap<u64, Vec<ReportedRun>>,
    attempts: AttemptIndex,
    next_key: u64,
    /// Records with a lower key are durable.
    durable_below: u64,
    /// Records with a lower key were sent.
    sent_below: u64,
    /// The record in each report, by the report's sequence number.
    sent: BTreeMap<u64, u64>,
    forgotten: Vec<u64>,
}

/// The attempts with a result in a record: the end of each run of tasks, by its epoch and first task. Runs of one epoch
/// do not overlap, since an attempt ends once.
#[derive(Debug, Default)]
struct AttemptIndex(BTreeMap<(Epoch, TaskId), TaskId>);

impl AttemptIndex {
    fn insert(&mut self, runs: &[ReportedRun]) {
        self.0.extend(runs.iter().map(|ReportedRun { finished, .. }| {
            ((finished.epoch, finished.tasks.first), finished.tasks.end())
        }));
    }

    fn remove(&mut self, runs: &[ReportedRun]) {
        for ReportedRun { finished, .. } in runs {
            self.0.remove(&(finished.epoch, finished.tasks.first));
        }
    }

    fn contains(&self, attempt: AttemptId) -> bool {
        let before = self.0.range(..=(attempt.epoch, attempt.task)).next_back();
        before.is_some_and(|((epoch, _), end)| *epoch == attempt.epoch && attempt.task < *end)
    }
}

/// The bytes to hash for an attempt: its statement and its outputs.
pub(crate) fn hashed_bytes(tenant: &str, result: &AttemptResult) -> usize {
    let content = |content: &grey_core::Content| match content {
        grey_core::Content::Inline(bytes) => bytes.len(),
        grey_core::Content::Blob(_) => 0,
        grey_core::Content::Directory(_) => 64,
    };
    let files: usize = result.files.iter().map(|file| file.path.len() + content(&file.content) + 64).sum();
    let outputs = content(&result.stdout) + content(&result.stderr) + files;
    let not_cached = result.added.reads.as_ref().and_then(|reads| reads.not_cached.as_ref());
    let lists = result.added.lists().map(content).sum::<usize>() + not_cached.map_or(0, String::len);
    let user = result.added.run_as.as_ref().map_or(0, |user| user.name.len());
    let notes: usize = result.added.notes.iter().flatten().map(|note| note.text.len()).sum();
    let private = limits::path_list_bytes(result.added.private_outputs.as_deref().unwrap_or_default());
    STATEMENT_BYTES + tenant.len() + user + outputs + lists + result.message.len() + notes + private
}

impl Outbox {
    /// Restores the records of an earlier incarnation.
    pub(crate) fn recover<'a>(
        found: impl IntoIterator<Item = (u64, &'a [u8])>,
    ) -> Result<Outbox, AgentError> {
        let mut outbox = Outbox::default();
        for (key, bytes) in found {
            let WithManifests::<RecordBytes>(mut record, manifests) =
                postcard::from_bytes(bytes).map_err(|_| AgentError::DamagedRecord { key })?;
            let runs = record.runs.iter_mut().map(|run| &mut run.finished);
            manifests.put_into(runs).ok_or(AgentError::DamagedRecord { key })?;
            if record.version != RECORD_VERSION || key == u64::MAX || !is_one(&record.runs) {
                return Err(AgentError::DamagedRecord { key });
            }
            outbox.attempts.insert(&record.runs);
            outbox.records.insert(key, record.runs);
            outbox.next_key = key.saturating_add(1);
        }
        outbox.durable_below = outbox.next_key;
        Ok(outbox)
    }

    /// Makes a record of ended attempts, up to the limit of one report and to `record_bytes` of statements.
    pub(crate) fn gather(&mut self, ended: &mut BTreeMap<AttemptId, Ended>, record_bytes: usize) -> Gathered {
        let mut changes: Changes =
            core::mem::take(&mut self.forgotten).into_iter().map(|key| (key, None)).collect();
        let (mut taken, mut processes, mut hashed_bytes) = (Vec::new(), Vec::new(), 0usize);
        while let Some(first) = ended.first_entry().filter(|_| taken.len() < limits::REPORT_ATTEMPTS) {
            let with_it = hashed_bytes + first.get().hashed_bytes;
            if with_it > record_bytes && !taken.is_empty() {
                break;
            }
            hashed_bytes = with_it;
            let (attempt, one) = first.remove_entry();
            if one.is_process() {
                processes.push(attempt);
            }
            taken.push((attempt, one));
        }
        if taken.is_empty() {
            return Gathered { changes, processes, hashed_bytes };
        }
        let record = RecordBytes { version: RECORD_VERSION, runs: runs(taken) };
        // Serialising to memory fails only for types without a known length, and runs have none of those.
        let manifests = ListedManifests::of(record.runs.iter().map(|run| &run.finished));
        let bytes = postcard::to_vec(&WithManifests(&record, manifests)).unwrap_or_default();
        changes.push((self.next_key, Some(bytes)));
        self.attempts.insert(&record.runs);
        self.records.insert(self.next_key, record.runs);
        self.next_key += 1;
        Gathered { changes, processes, hashed_bytes }
    }

    /// Whether a record waits to become durable.
    pub(crate) fn is_writing(&self) -> bool {
        self.durable_below < self.next_key
    }

    /// Whether the removal of accepted records is not durable yet.
    pub(crate) fn has_forgotten(&self) -> bool {
        !self.forgotten.is_empty()
    }

    /// Reports that all changes so far are durable.
    pub(crate) fn durable(&mut self) {
        self.durable_below = self.next_key;
    }

    /// Puts the oldest durable, unsent record into a report. Returns whether there is one.
    pub(crate) fn send_next(&mut self, sequence: u64) -> bool {
        let next = self.records.range(self.sent_below..self.durable_below).next().map(|(key, _)| *key);
        if let Some(key) = next {
            self.sent_below = key + 1;
            self.sent.insert(sequence, key);
        }
        next.is_some()
    }

    /// The runs in a report.
    pub(crate) fn sent_as(&self, sequence: u64) -> &[ReportedRun] {
        self.sent.get(&sequence).and_then(|key| self.records.get(key)).map_or(&[], Vec::as_slice)
    }

    /// Removes the record of an accepted report. The removal becomes durable with the next change.
    pub(crate) fn accepted(&mut self, sequence: u64) {
        if let Some(key) = self.sent.remove(&sequence)
            && let Some(runs) = self.records.remove(&key)
        {
            self.attempts.remove(&runs);
            self.forgotten.push(key);
        }
    }

    /// Attempts whose results are in a record.
    pub(crate) fn attempts(&self) -> impl Iterator<Item = AttemptId> + '_ {
        self.runs().flat_map(|run| {
            let epoch = run.finished.epoch;
            run.finished.tasks.tasks().map(move |task| AttemptId { task, epoch })
        })
    }

    /// The runs of every record.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &ReportedRun> {
        self.records.values().flatten()
    }

    /// Whether a record has the attempt's result.
    pub(crate) fn covers(&self, attempt: AttemptId) -> bool {
        self.attempts.contains(attempt)
    }

    /// Removes results that the cluster does not accept. They stay on the disk, and after a restart they are refused
    /// again.
    pub(crate) fn drop_attempts(&mut self, unwanted: &BTreeSet<AttemptId>) {
        if !unwanted.iter().any(|attempt| self.covers(*attempt)) {
            return;
        }
        self.attempts = AttemptIndex::default();
        for runs in self.records.values_mut() {
            *runs = runs.drain(..).flat_map(|run| without(run, unwanted)).collect();
            self.attempts.insert(runs);
        }
        // A report keeps even an empty record, because its number needs an answer.
        let sent_below = self.sent_below;
        let empty = self.records.extract_if(sent_below.., |_, runs| runs.is_empty());
        self.forgotten.extend(empty.map(|(key, _)| key));
    }
}

/// Whether these runs fit one report. Other code iterates over all their tasks, and expects the usage of each.
fn is_one(runs: &[ReportedRun]) -> bool {
    let mut attempts = 0usize;
    runs.iter().all(|run| {
        let (tasks, count) = (run.finished.tasks, run.finished.tasks.count as usize);
        attempts = attempts.saturating_add(count);
        let whole = tasks.first.0.checked_add(u64::from(tasks.count)).is_some();
        let assigned = run.context.as_ref().map(|context| context.assigned.len());
        count > 0
            && whole
            && attempts <= limits::REPORT_ATTEMPTS
            && run.finished.usage.len() == count
            && assigned == Some(count)
    })
}

/// Joins neighbouring attempts of one group and epoch with the same result. A run has consecutive indexes, because
/// the keys of its items follow from the first one.
fn runs(ended: Vec<(AttemptId, Ended)>) -> Vec<ReportedRun> {
    let mut runs: Vec<ReportedRun> = Vec::new();
    let mut next: Option<(TaskId, u32)> = None;
    for (attempt, one) in ended {
        let index = one.context.spec.index_of(one.context.group, attempt.task);
        let joins = next == Some((one.context.group, index))
            && runs.last().is_some_and(|run| {
                run.finished.tasks.end() == attempt.task
                    && run.finished.epoch == attempt.epoch
                    && run.finished.result == one.result
                    && run.finished.manifests.is_empty() == one.manifest.is_none()
            });
        next = Some((one.context.group, index.saturating_add(1)));
        match runs.last_mut() {
            Some(run) if joins => {
                run.finished.tasks.count += 1;
                run.finished.usage.push(one.usage);
                run.finished.manifests.extend(one.manifest.as_deref());
                if let Some(context) = &mut run.context {
                    context.assigned.push(one.assigned);
                }
            }
            _ => runs.push(ReportedRun {
                context: Some(RunContext {
                    job: one.context.job,
                    tenant: one.context.tenant.clone(),
                    executor: one.context.spec.executor,
                    exec_key: one.context.exec_key,
                    first_item: RunContext::first_item_of(one.context.stage.as_deref(), index),
                    assigned: vec![one.assigned],
                }),
                finished: Finished {
                    tasks: TaskRange::single(attempt.task),
                    epoch: attempt.epoch,
                    result: one.result,
                    usage: vec![one.usage],
                    manifests: one.manifest.as_deref().copied().into_iter().collect(),
                },
            }),
        }
    }
    runs
}

/// Removes the unwanted attempts of a run, which splits it.
fn without(run: ReportedRun, unwanted: &BTreeSet<AttemptId>) -> Vec<ReportedRun> {
    let epoch = run.finished.epoch;
    if !run.finished.tasks.tasks().any(|task| unwanted.contains(&AttemptId { task, epoch })) {
        return vec![run];
    }
    let mut kept: Vec<ReportedRun> = Vec::new();
    let mut joins = false;
    for (offset, task) in run.finished.tasks.tasks().enumerate() {
        let assigned = run.context.as_ref().and_then(|context| context.assigned.get(offset)).copied();
        let usage = run.finished.usage.get(offset).copied();
        let (false, Some(assigned), Some(usage)) =
            (unwanted.contains(&AttemptId { task, epoch }), assigned, usage)
        else {
            joins = false;
            continue;
        };
        match kept.last_mut() {
            Some(last) if joins => {
                last.finished.tasks.count += 1;
                last.finished.usage.push(usage);
                last.finished.manifests.extend(run.finished.manifests.get(offset));
                if let Some(context) = &mut last.context {
                    context.assigned.push(assigned);
                }
            }
            _ => {
                let mut one = run.clone();
                one.finished.tasks = TaskRange::single(task);
                one.finished.usage = vec![usage];
                one.finished.manifests = run.finished.manifests.get(offset).copied().into_iter().collect();
                if let Some(context) = &mut one.context {
                    context.assigned = vec![assigned];
                    let offset = u32::try_from(offset).unwrap_or(u32::MAX);
                    context.first_item = context.first_item.map(|first| first.saturating_add(offset));
                }
                kept.push(one);
            }
        }
        joins = true;
    }
    kept
}

#[cfg(test)]
mod tests {
    use grey_core::{Content, ExecutorKind, JobId, SandboxLevel, UsageSource};
    use grey_proof::Digest;

    use super::*;

    fn run(first: u64, count: u32, figures: usize) -> ReportedRun {
        let result = AttemptResult {
            sandbox: SandboxLevel::None,
            usage_source: UsageSource::None,
            ..grey_fixtures::attempt_result()
        };
        let context = RunContext {
            job: JobId(1),
            tenant: "default".into(),
            executor: ExecutorKind::Noop,
            exec_key: Digest::ZERO,
            first_item: None,
            assigned: vec![(1, 1); figures],
        };
        let tasks = TaskRange { first: TaskId(first), count };
        let finished = Finished {
            tasks,
            epoch: Epoch(1),
            result,
            usage: vec![Usage::default(); figures],
            manifests: Vec::new(),
        };
        ReportedRun { context: Some(context), finished }
    }

    fn recovered(key: u64, runs: Vec<ReportedRun>) -> Result<usize, AgentError> {
        let bytes = postcard::to_vec(&RecordBytes { version: RECORD_VERSION, runs }).unwrap();
        Outbox::recover([(key, bytes.as_slice())]).map(|outbox| outbox.attempts().count())
    }

    #[test]
    fn the_hashed_bytes_of_a_statement_are_estimated_within_a_tenth() {
        let signer = grey_core::Signer {
            cluster: Digest::ZERO,
            node: Digest::ZERO,
            certificate: Digest::ZERO,
            tier: "software".into(),
        };
        let mut run = run(1 << 40, 1, 1);
        run.finished.usage[0].started_at_ms = 1_795_512_600_000;
        let context = run.context.as_ref().unwrap();
        let mut bytes = Vec::new();
        grey_core::statement(&signer, context, &run.finished, 0).unwrap().encode_v1(&mut bytes).unwrap();
        let estimated = hashed_bytes(&context.tenant, &run.finished.result);
        assert!(estimated.abs_diff(bytes.len() + 32) < estimated / 10, "{estimated} for {}", bytes.len());
        run.finished.result.stdout = Content::Inline(vec![7; 4_000]);
        assert_eq!(hashed_bytes(&context.tenant, &run.finished.result), estimated + 4_000);
    }

    #[test]
    fn parts_of_a_split_run_keep_their_items() {
        let mut whole = run(11, 4, 4);
        whole.context.as_mut().unwrap().first_item = Some(7);
        let parts = without(whole, &[AttemptId { task: TaskId(12), epoch: Epoch(1) }].into());
        let first =
            |part: &ReportedRun| (part.finished.tasks.first.0, part.context.as_ref().unwrap().first_item);
        assert_eq!(parts.iter().map(first).collect::<Vec<_>>(), [(11, Some(7)), (13, Some(9))]);
    }

    #[test]
    fn outbox_recovery_rejects_unreportable_record_as_damaged() {
        assert_eq!(recovered(3, vec![run(1, 2, 2), run(9, 1, 1)]).unwrap(), 3);
        assert_eq!(recovered(3, Vec::new()).unwrap(), 0);
        let half = limits::REPORT_ATTEMPTS as u32 / 2 + 1;
        let without_context = ReportedRun { context: None, ..run(1, 1, 1) };
        for (key, wrong) in [
            // Without a usage for each, 2^32 - 1 attempts would be announced one by one.
            (3, vec![run(1, u32::MAX, 1)]),
            (3, vec![run(1, 0, 0)]),
            (3, vec![run(1, 1, 2)]),
            (3, vec![run(u64::MAX, 2, 2)]),
            (3, vec![run(1, half, half as usize), run(9_999, half, half as usize)]),
            (3, vec![without_context]),
            // This key has no successor.
            (u64::MAX, vec![run(1, 1, 1)]),
        ] {
            assert!(matches!(recovered(key, wrong), Err(AgentError::DamagedRecord { .. })));
        }
    }
}
