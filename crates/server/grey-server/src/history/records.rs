//! The keys and the encoding of history records: attempts, reports, jobs, flows and verdicts.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use grey_api::Problem;
use grey_core::{
    AttemptId, AttemptPointer, CacheKeys, Counts, Epoch, FlowRecord, GpuSeries, GpuSeriesRecord,
    HistoryRecord, JobId, JobInfo, JobRecord, ListedOptions, LostAttempt, Outcome, ReportRecord, Retained,
    Series, SeriesRecord, StatementVersion, TaskId, TaskRange, VerdictLeaf,
};
use grey_disk::StoreError;
use grey_proof::MAX_VERDICTS;
use grey_store::{HistoryReader, Horizons, RecordKey, RecordKind};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::certificates::certificate_key;
use super::applied_retention::{AppliedRetention, redact};
use crate::audit::encode_leaf;
use crate::problems::unreadable;

mod certificates;
mod job_ranges;
pub mod runs;
mod tenant_index;

const ATTEMPTS: RecordKind = RecordKind(1);
/// Reports. The subkey tells the version of a report's statements, which is not part of the record.
const REPORT: RecordKind = RecordKind(2);
const JOB: RecordKind = RecordKind(3);
const JOB_OF_TASK: RecordKind = RecordKind(4);
const FLOW: RecordKind = RecordKind(5);
/// Attempts in reports whose results were refused, such as cancelled ones. Only this node's index of its reports has
/// them, so nodes may differ. Kind 6 has audit records.
const STOPPED_ATTEMPTS: RecordKind = RecordKind(7);
/// The last attempt of a task, if it was lost. Servers of version 0.1 do not write it.
const LOST_ATTEMPT: RecordKind = RecordKind(8);
/// The series of an attempt, by task and epoch.
const SERIES: RecordKind = RecordKind(9);
/// Cache hits, by their first task. They are reports for all readers except those of usage.
const HITS: RecordKind = RecordKind(10);
/// The keys of the result cache, by the index of their entry.
const CACHE_KEYS: RecordKind = RecordKind(11);
/// Verdicts, by the verified task, and again by each other task in whose proofs they belong.
const VERDICTS: RecordKind = RecordKind(12);
/// Certificates that have left the state.
const CERTIFICATES: RecordKind = RecordKind(13);
/// The use of GPUs by an attempt, by task and epoch.
const GPU_SERIES: RecordKind = RecordKind(14);
/// Attempts are stored in blocks of 64 tasks. A record lies within one block.
const BLOCK_BITS: u32 = 6;
const BLOCK_TASKS: u64 = 1 << BLOCK_BITS;
/// The most reports that are read to tell how long tasks take.
const REPORTS_READ: usize = 32;
/// The most reports whose outcomes are remembered during a search.
const OUTCOMES_KEPT: usize = 1_024;
/// Records of attempts that are read at once to find their reports.
const POSITIONS_READ: usize = 8_192;
/// The most records that are scanned for one task. If the tasks of a block have very many retries, some attempts are
/// missing.
const BLOCK_RECORDS: usize = 65_536;

/// Attempts of neighbouring tasks in one block.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct AttemptsRecord {
    tasks: TaskRange,
    epoch: u32,
    pointer: AttemptPointer,
}

impl AttemptsRecord {
    fn attempt_of(&self, task: TaskId) -> Option<FoundAttempt> {
        let offset = u32::try_from(task.0.checked_sub(self.tasks.first.0)?)
            .ok()
            .filter(|offset| *offset < self.tasks.count)?;
        let pointer = AttemptPointer { leaf: self.pointer.leaf.saturating_add(offset), ..self.pointer };
        Some(FoundAttempt { epoch: self.epoch, pointer })
    }
}

/// One attempt of a task and where its report lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundAttempt {
    pub epoch: u32,
    pub pointer: AttemptPointer,
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Serialising to memory fails only for types without a known length, and records have none of those.
    postcard::to_vec(value).unwrap_or_default()
}

/// The subkey of a report with statements of this version.
fn subkey_of(version: StatementVersion) -> u32 {
    match version {
        StatementVersion::V1 => 0,
        StatementVersion::V2 => 2,
    }
}

/// Encodes a report's record.
pub(crate) fn encoded_report(report: &ReportRecord) -> Vec<u8> {
    encode(report)
}

fn decode_report(key: RecordKey, bytes: &[u8]) -> Result<ReportRecord, StoreError> {
    let mut report = decode::<ReportRecord>(bytes)?.with_manifests().ok_or_else(undecodable)?;
    let versions = [StatementVersion::V1, StatementVersion::V2];
    let version = versions.into_iter().find(|version| subkey_of(*version) == key.subkey);
    report.signed.version = version.ok_or_else(undecodable)?;
    Ok(report)
}

/// Encodes a job's record, followed by the options of its tasks if there are any: the record's own format never
/// changes.
fn encode_job(record: &JobRecord) -> Vec<u8> {
    let mut bytes = encode(record);
    let options = ListedOptions::of(record.groups.iter().map(|(_, spec)| spec));
    if !options.is_empty() {
        bytes.extend(encode(&options));
    }
    bytes
}

fn decode_job(bytes: &[u8]) -> Result<JobRecord, StoreError> {
    let (mut record, options): (JobRecord, _) =
        postcard::take_from_bytes(bytes).map_err(|_| undecodable())?;
    if !options.is_empty() {
        let options: ListedOptions = decode(options)?;
        options.put_into(record.groups.iter_mut().map(|(_, spec)| spec)).ok_or_else(undecodable)?;
    }
    Ok(record)
}

/// Encodes a record of the core into the records to append.
pub(crate) fn encoded(record: &HistoryRecord, out: &mut Vec<(RecordKey, Vec<u8>)>) {
    match record {
        HistoryRecord::Attempts { tasks, epoch, pointer } => {
            let (mut first, end) = (tasks.first.0, tasks.end().0);
            while first < end {
                let block = first >> BLOCK_BITS;
                let last = end.min((block + 1) << BLOCK_BITS);
                let skipped = u32::try_from(first - tasks.first.0).unwrap_or(u32::MAX);
                let part = AttemptsRecord {
                    tasks: TaskRange { first: TaskId(first), count: (last - first) as u32 },
                    epoch: *epoch,
                    pointer: AttemptPointer {
                        position: pointer.position,
                        leaf: pointer.leaf.saturating_add(skipped),
                    },
                };
                // An attempt ends once, so the first task within the block and the epoch identify the record.
                let place = (first % BLOCK_TASKS) as u32;
                let subkey = place << (32 - BLOCK_BITS) | (*epoch & (u32::MAX >> BLOCK_BITS));
                out.push((RecordKey { kind: ATTEMPTS, key: block, subkey }, encode(&part)));
                first = last;
            }
        }
        HistoryRecord::Report(report) => {
            let subkey = subkey_of(report.signed.version);
            out.push((RecordKey { kind: REPORT, key: report.position, subkey }, encode(report)));
            out.extend(stopped(report));
        }
        HistoryRecord::Job(job, record) => {
            out.push((RecordKey { kind: JOB, key: job.0, subkey: 0 }, encode_job(record)));
            let first = record.info.tasks.first.0;
            out.push((RecordKey { kind: JOB_OF_TASK, key: first, subkey: 0 }, encode(job)));
        }
        HistoryRecord::Flow(job, record) => {
            out.push((RecordKey { kind: FLOW, key: job.0, subkey: 0 }, encode(record)));
        }
        HistoryRecord::Hits(first, report) => {
            out.push((
                RecordKey { kind: HITS, key: first.0, subkey: subkey_of(report.signed.version) },
                encode(report),
            ));
        }
        HistoryRecord::CacheKeys(index, keys) => {
            out.push((RecordKey { kind: CACHE_KEYS, key: *index, subkey: 0 }, encode(keys)));
        }
        HistoryRecord::Certificate(record) => out.push((certificate_key(&record.id), encode(record))),
        HistoryRecord::Audit(leaf) => out.push(encode_leaf(leaf)),
        HistoryRecord::Lost(task, lost) => {
            out.push((RecordKey { kind: LOST_ATTEMPT, key: task.0, subkey: 0 }, encode(lost)));
        }
        HistoryRecord::Series(attempt, record) => out.push((series_key(*attempt), encode(record))),
        HistoryRecord::GpuSeries(attempt, record) => out.push((gpu_series_key(*attempt), encode(record))),
        HistoryRecord::Verdict(leaf) => {
            let record = leaf.record();
            // Contradictions get the highest subkeys, so that no number of further verdicts pushes them out of a proof.
            let place = (leaf.position % (1 << 31)) as u32;
            let subkey = u32::from(record.is_contradiction()) << 31 | place;
            let tasks: BTreeSet<u64> =
                record.subjects().map(|subject| subject.task).chain([leaf.task.0]).collect();
            out.extend(
                tasks.into_iter().map(|key| (RecordKey { kind: VERDICTS, key, subkey }, encode(leaf))),
            );
        }
    }
}

/// Whether the proofs of results in other segments can need a record.
pub(crate) fn is_evidence(key: RecordKey) -> bool {
    matches!(key.kind, VERDICTS | CERTIFICATES)
}

fn series_key(attempt: AttemptId) -> RecordKey {
    RecordKey { kind: SERIES, key: attempt.task.0, subkey: attempt.epoch.0 }
}

fn gpu_series_key(attempt: AttemptId) -> RecordKey {
    RecordKey { kind: GPU_SERIES, ..series_key(attempt) }
}

/// The index of a report's refused results.
fn stopped(report: &ReportRecord) -> Vec<(RecordKey, Vec<u8>)> {
    let (mut first_leaf, mut runs) = (0u32, report.runs.iter().peekable());
    let mut found = Vec::with_capacity(report.refused.len());
    // Both lists are in the order of the leaves.
    for leaf in &report.refused {
        while let Some(run) = runs.next_if(|run| first_leaf.saturating_add(run.finished.tasks.count) <= *leaf)
        {
            first_leaf = first_leaf.saturating_add(run.finished.tasks.count);
        }
        let Some(run) = runs.peek() else { break };
        if run.context.is_none() {
            // The attempt was lost before, and its large output is not kept.
            continue;
        }
        let offset = leaf.saturating_sub(first_leaf);
        let task = TaskId(run.finished.tasks.first.0.saturating_add(offset.into()));
        let epoch = run.finished.epoch.0;
        let pointer = AttemptPointer { position: report.position, leaf: *leaf };
        let record = AttemptsRecord { tasks: TaskRange::single(task), epoch, pointer };
        let place = (task.0 % BLOCK_TASKS) as u32;
        let subkey = place << (32 - BLOCK_BITS) | (epoch & (u32::MAX >> BLOCK_BITS));
        found
            .push((RecordKey { kind: STOPPED_ATTEMPTS, key: task.0 >> BLOCK_BITS, subkey }, encode(&record)));
    }
    found
}

/// A decoded record.
pub(crate) enum Record {
    Report(Box<ReportRecord>),
    Job(JobId, Box<JobRecord>),
    Flow(JobId, Box<FlowRecord>),
    /// A lost attempt, a series or cache keys of this job.
    OfAttempt(JobId),
    /// A verdict about a task of `job`. For a cache hit, another job has computed the result.
    Verdict {
        job: JobId,
        computed_by: JobId,
    },
    Certificate(grey_proof::Digest),
    /// Only refers to another record.
    Pointer,
}

/// Decodes a record of history.
pub(crate) fn decoded(key: RecordKey, bytes: &[u8]) -> Result<Record, StoreError> {
    Ok(match key.kind {
        CACHE_KEYS => Record::OfAttempt(decode::<CacheKeys>(bytes)?.job),
        REPORT | HITS => Record::Report(Box::new(decode_report(key, bytes)?)),
        JOB => Record::Job(JobId(key.key), Box::new(decode_job(bytes)?)),
        FLOW => Record::Flow(JobId(key.key), Box::new(decode(bytes)?)),
        LOST_ATTEMPT => Record::OfAttempt(decode::<LostAttempt>(bytes)?.job),
        SERIES => Record::OfAttempt(decode::<SeriesRecord>(bytes)?.job),
        GPU_SERIES => Record::OfAttempt(decode::<GpuSeriesRecord>(bytes)?.job),
        VERDICTS => {
            let leaf: VerdictLeaf = decode(bytes)?;
            Record::Verdict { job: leaf.job, computed_by: JobId(leaf.record().job) }
        }
        CERTIFICATES => Record::Certificate(decode::<grey_core::CertificateRecord>(bytes)?.id),
        _ => Record::Pointer,
    })
}

/// Reads history in the core's types.
#[derive(Debug, Clone)]
pub struct Records {
    reader: HistoryReader,
    /// Deleted content is left out from the moment at which its deletion is applied, before it is removed from the disk.
    retention: Arc<AppliedRetention>,
    tenant_index: Arc<parking_lot::Mutex<tenant_index::TenantIndex>>,
    last_job: Arc<parking_lot::Mutex<Option<DecodedJob>>>,
}

/// The record of a job with its bytes. Each request for one task of an array reads the record of the whole array.
type DecodedJob = (Vec<u8>, JobRecord);

/// The sizes of the records that are worth a [`DecodedJob`], and small enough to stay in memory.
const KEPT_JOB_BYTES: Range<usize> = 16 << 10..4 << 20;

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StoreError> {
    postcard::from_bytes(bytes).map_err(|_| undecodable())
}

fn undecodable() -> StoreError {
    StoreError::Damaged {
        file: "history".to_owned(),
        place: "a record".to_owned(),
        what: "its checksum matches, but it does not decode".to_owned(),
    }
}

/// The block of attempts that was read last. Neighbouring tasks share it.
#[derive(Default)]
pub(crate) struct LastBlock {
    block: Option<u64>,
    records: Vec<AttemptsRecord>,
}

/// Tasks that had no verdicts at the last search. So a job without any costs one search, and not one for each task.
#[derive(Default)]
pub(crate) struct Unjudged(Range<u64>);

impl Records {
    pub fn new(reader: HistoryReader, retention: Arc<AppliedRetention>) -> Records {
        Records { reader, retention, tenant_index: Arc::default(), last_job: Arc::default() }
    }

    fn decoded_report(&self, key: RecordKey, bytes: &[u8]) -> Result<ReportRecord, StoreError> {
        let mut report = decode_report(key, bytes)?;
        let view = self.retention.view();
        if !view.deleted.is_empty() {
            redact(&mut report, &view.deleted);
        }
        Ok(report)
    }

    /// The retention horizons. Data of jobs that ended at or before these times may be missing.
    pub fn horizons(&self) -> Horizons {
        let (stored, view) = (self.reader.horizons(), self.retention.view());
        // The stored times only grow, also beyond a release that was taken back.
        if view.has_revoked_release { view.released_of(stored) } else { stored }
    }

    /// The time up to which records of ended jobs may be missing; 0 if all are there. A server that began with a snapshot
    /// has no horizon for the records that its source had removed. It knows of them by the lack of the first job.
    pub(crate) fn incomplete_until_ms(&self) -> u64 {
        let (horizon_ms, view) = (self.horizons().history_ms, self.retention.view());
        let released_ms = view.row.as_ref().map_or(0, |row| row.released_until_ms(Retained::History));
        let may_be_inherited = released_ms > view.founded_at_ms && matches!(self.job(JobId(1)), Ok(None));
        if may_be_inherited { released_ms.max(horizon_ms) } else { horizon_ms }
    }

    /// How many segments there are, and their bytes.
    pub fn size(&self) -> (u64, u64) {
        self.reader.size()
    }

    /// When a job ended, if its record exists. Only the beginning of the record is decoded.
    pub(crate) fn end_of(&self, job: u64) -> Result<Option<u64>, StoreError> {
        let Some(bytes) = self.reader.get(RecordKey { kind: JOB, key: job, subkey: 0 })? else {
            return Ok(None);
        };
        // A record is encoded in the order of its declared fields.
        let beginning = postcard::take_from_bytes::<(JobInfo, Counts, u64)>(&bytes);
        beginning.map(|((_, _, ended_at_ms), _)| Some(ended_at_ms)).map_err(|_| undecodable())
    }

    /// All attempts of a task that were reported, lowest epoch first.
    pub(crate) fn attempts(&self, task: TaskId) -> Result<Vec<FoundAttempt>, StoreError> {
        self.attempts_in(ATTEMPTS, task)
    }

    /// Whether no earlier attempt of a task was reported. The epoch alone does not tell that: it also rises when a task
    /// returns to the queue before its start.
    pub(crate) fn is_first_attempt(
        &self,
        task: TaskId,
        epoch: Epoch,
        last: &mut LastBlock,
    ) -> Result<bool, StoreError> {
        if epoch.0 <= 1 {
            return Ok(true);
        }
        Ok(!self.of_task(task, last)?.any(|attempt| attempt.epoch < epoch.0))
    }

    /// The latest reported attempt of a task, as of the time at which its block was read.
    pub(crate) fn last_attempt(
        &self,
        task: TaskId,
        last: &mut LastBlock,
    ) -> Result<Option<FoundAttempt>, StoreError> {
        Ok(self.of_task(task, last)?.max_by_key(|attempt| attempt.epoch))
    }

    fn of_task<'a>(
        &self,
        task: TaskId,
        last: &'a mut LastBlock,
    ) -> Result<impl Iterator<Item = FoundAttempt> + use<'a>, StoreError> {
        let block = task.0 >> BLOCK_BITS;
        if last.block != Some(block) {
            *last = LastBlock { block: Some(block), records: self.block(ATTEMPTS, block)? };
        }
        Ok(last.records.iter().filter_map(move |record| record.attempt_of(task)))
    }

    /// Attempts of a task whose results were refused, because it was cancelled or lost before; lowest epoch first.
    pub(crate) fn stopped_attempts(&self, task: TaskId) -> Result<Vec<FoundAttempt>, StoreError> {
        self.attempts_in(STOPPED_ATTEMPTS, task)
    }

    /// The last attempt of a task, if it was lost.
    pub(crate) fn lost_attempt(&self, task: TaskId) -> Result<Option<LostAttempt>, StoreError> {
        let bytes = self.reader.get(RecordKey { kind: LOST_ATTEMPT, key: task.0, subkey: 0 })?;
        bytes.map(|bytes| decode(&bytes)).transpose()
    }

    /// The verdicts of a task's own verifications, oldest first.
    pub(crate) fn verdicts(&self, task: TaskId) -> Result<Vec<VerdictLeaf>, Problem> {
        let all = self.verdicts_about(task, &mut Unjudged::default()).map_err(|error| unreadable(&error))?;
        Ok(all.into_iter().filter(|leaf| leaf.task == task).collect())
    }

    /// The verdicts that concern a task, also those of its cache hits, oldest first. Of more than [`MAX_VERDICTS`], these
    /// are the contradictions and the latest others.
    pub(crate) fn verdicts_about(
        &self,
        task: TaskId,
        unjudged: &mut Unjudged,
    ) -> Result<Vec<VerdictLeaf>, StoreError> {
        if unjudged.0.contains(&task.0) {
            return Ok(Vec::new());
        }
        let [from, to, end] = [task.0, task.0.saturating_add(1), u64::MAX].map(|key| RecordKey {
            kind: VERDICTS,
            key,
            subkey: 0,
        });
        let found = self.reader.scan(from, to, MAX_VERDICTS, true)?;
        if found.is_empty() {
            unjudged.0 =
                task.0..self.reader.scan(to, end, 1, false)?.first().map_or(end.key, |(next, _)| next.key);
        }
        let mut leaves =
            found.iter().map(|(_, bytes)| decode(bytes)).collect::<Result<Vec<VerdictLeaf>, _>>()?;
        leaves.sort_by_key(|leaf| leaf.position);
        Ok(leaves)
    }

    /// The series of an ended attempt, if its worker has sent one.
    pub fn series(&self, attempt: AttemptId) -> Result<Option<Series>, StoreError> {
        let bytes = self.reader.get(series_key(attempt))?;
        bytes.map(|bytes| Ok(decode::<SeriesRecord>(&bytes)?.series)).transpose()
    }

    /// The use of GPUs by an ended attempt, if its worker has sent it.
    pub fn gpu_series(&self, attempt: AttemptId) -> Result<Option<GpuSeries>, StoreError> {
        let bytes = self.reader.get(gpu_series_key(attempt))?;
        bytes.map(|bytes| Ok(decode::<GpuSeriesRecord>(&bytes)?.series)).transpose()
    }

    /// The same for the first `limit` such attempts of these tasks.
    pub(crate) fn gpu_series_of(
        &self,
        tasks: TaskRange,
        limit: usize,
    ) -> Result<Vec<(AttemptId, GpuSeries)>, StoreError> {
        let [from, to] =
            [tasks.first, tasks.end()].map(|task| gpu_series_key(AttemptId { task, epoch: Epoch(0) }));
        let mut found = Vec::new();
        for (key, bytes) in self.reader.scan(from, to, limit, false)? {
            let attempt = AttemptId { task: TaskId(key.key), epoch: Epoch(key.subkey) };
            found.push((attempt, decode::<GpuSeriesRecord>(&bytes)?.series));
        }
        Ok(found)
    }

    /// How many of these tasks have failed by the loss of their last attempt, up to `BLOCK_RECORDS`.
    pub(crate) fn failed_by_loss(&self, tasks: TaskRange) -> Result<u64, StoreError> {
        let [from, to] =
            [tasks.first, tasks.end()].map(|task| RecordKey { kind: LOST_ATTEMPT, key: task.0, subkey: 0 });
        let found = self.reader.scan(from, to, BLOCK_RECORDS, false)?;
        found.iter().map(|(_, bytes)| Ok(u64::from(!decode::<LostAttempt>(bytes)?.was_cancelled))).sum()
    }

    /// Which of these tasks have succeeded. A task whose records are too many to read counts as one that has not.
    pub(crate) fn successes(&self, tasks: TaskRange) -> Result<Vec<bool>, StoreError> {
        let from = RecordKey { kind: ATTEMPTS, key: tasks.first.0 >> BLOCK_BITS, subkey: 0 };
        let to =
            RecordKey { kind: ATTEMPTS, key: (tasks.end().0 >> BLOCK_BITS).saturating_add(1), subkey: 0 };
        let (mut found, mut outcomes) = (vec![false; tasks.count as usize], BTreeMap::new());
        for (_, bytes) in self.reader.scan(from, to, BLOCK_RECORDS, false)? {
            let record: AttemptsRecord = decode(&bytes)?;
            let AttemptPointer { position, leaf } = record.pointer;
            if outcomes.len() >= OUTCOMES_KEPT && !outcomes.contains_key(&position) {
                outcomes.clear();
            }
            let runs = match outcomes.entry(position) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => place.insert(self.successful_leaves(position)?),
            };
            // All tasks of a record are in one run.
            let run = runs.partition_point(|(end, _)| *end <= leaf);
            if runs.get(run).is_some_and(|(_, is_success)| *is_success) {
                for task in record.tasks.tasks().filter(|task| tasks.contains(*task)) {
                    let place = usize::try_from(task.0 - tasks.first.0).unwrap_or(usize::MAX);
                    found.get_mut(place).into_iter().for_each(|found| *found = true);
                }
            }
        }
        Ok(found)
    }

    /// The runs of a report: where the leaves of each end, and whether they have succeeded.
    fn successful_leaves(&self, position: u64) -> Result<Vec<(u32, bool)>, StoreError> {
        let (mut end, report) = (0u32, self.report(position)?);
        let runs = report.into_iter().flat_map(|report| report.runs).map(|run| {
            end = end.saturating_add(run.finished.tasks.count);
            (end, run.finished.result.outcome.is_success())
        });
        Ok(runs.collect())
    }

    fn block(&self, kind: RecordKind, block: u64) -> Result<Vec<AttemptsRecord>, StoreError> {
        let from = RecordKey { kind, key: block, subkey: 0 };
        let to = RecordKey { kind, key: block + 1, subkey: 0 };
        self.reader.scan(from, to, BLOCK_RECORDS, false)?.iter().map(|(_, bytes)| decode(bytes)).collect()
    }

    fn attempts_in(&self, kind: RecordKind, task: TaskId) -> Result<Vec<FoundAttempt>, StoreError> {
        let block = self.block(kind, task.0 >> BLOCK_BITS)?;
        let mut found: Vec<FoundAttempt> =
            block.iter().filter_map(|record| record.attempt_of(task)).collect();
        found.sort_by_key(|attempt| attempt.epoch);
        Ok(found)
    }

    /// The durations of the last attempts of these tasks, in milliseconds, without cancelled and lost ones. Returns
    /// about `most` durations at most.
    pub(crate) fn durations_ms(&self, tasks: TaskRange, most: usize) -> Result<Vec<u64>, StoreError> {
        let from = RecordKey { kind: ATTEMPTS, key: tasks.first.0 >> BLOCK_BITS, subkey: 0 };
        let to =
            RecordKey { kind: ATTEMPTS, key: (tasks.end().0 >> BLOCK_BITS).saturating_add(1), subkey: 0 };
        let (mut found, mut reports) = (Vec::new(), BTreeMap::new());
        for (_, bytes) in self.reader.scan(from, to, most, true)? {
            let record: AttemptsRecord = decode(&bytes)?;
            let position = record.pointer.position;
            if found.len() >= most || (reports.len() >= REPORTS_READ && !reports.contains_key(&position)) {
                break;
            }
            if let Entry::Vacant(place) = reports.entry(position) {
                place.insert(self.report(position)?);
            }
            let Some(Some(report)) = reports.get(&position) else { continue };
            for run in &report.runs {
                let counts = run.finished.epoch.0 == record.epoch
                    && !matches!(
                        run.finished.result.outcome,
                        Outcome::Cancelled | Outcome::Infrastructure | Outcome::Interrupted
                    );
                let attempts = run.finished.tasks.tasks().zip(&run.finished.usage);
                let of_these = attempts
                    .filter(|(task, _)| counts && tasks.contains(*task) && record.tasks.contains(*task));
                found.extend(of_these.map(|(_, usage)| usage.duration_us / 1_000));
            }
        }
        Ok(found)
    }

    /// The keys of the result cache in the entries after an index, each with its entry's index; at most `limit` entries.
    pub(crate) fn cache_keys_after(
        &self,
        index: u64,
        limit: usize,
    ) -> Result<Vec<(u64, CacheKeys)>, StoreError> {
        let [from, to] =
            [index.saturating_add(1), u64::MAX].map(|key| RecordKey { kind: CACHE_KEYS, key, subkey: 0 });
        self.reader
            .scan(from, to, limit, false)?
            .iter()
            .map(|(key, bytes)| Ok((key.key, decode(bytes)?)))
            .collect()
    }

    /// A report, or a record of cache hits, by its position.
    pub fn report(&self, position: u64) -> Result<Option<ReportRecord>, StoreError> {
        let found = match position.checked_sub(AttemptPointer::FIRST_OF_HITS) {
            Some(task) => self.reader.last(HITS, task)?,
            None => self.reader.last(REPORT, position)?,
        };
        found.map(|(key, bytes)| self.decoded_report(key, &bytes)).transpose()
    }

    /// The positions of the reports that have attempts of these tasks.
    pub fn report_positions(&self, tasks: TaskRange) -> Result<BTreeSet<u64>, StoreError> {
        let mut positions = BTreeSet::new();
        for kind in [ATTEMPTS, STOPPED_ATTEMPTS] {
            let mut from = RecordKey { kind, key: tasks.first.0 >> BLOCK_BITS, subkey: 0 };
            let to = RecordKey { kind, key: (tasks.end().0 >> BLOCK_BITS).saturating_add(1), subkey: 0 };
            loop {
                let found = self.reader.scan(from, to, POSITIONS_READ, false)?;
                for (_, bytes) in &found {
                    let record: AttemptsRecord = decode(bytes)?;
                    if record.tasks.first < tasks.end() && tasks.first < record.tasks.end() {
                        positions.insert(record.pointer.position);
                    }
                }
                match found.last() {
                    Some((last, _)) if found.len() == POSITIONS_READ => {
                        let next = last.subkey.checked_add(1);
                        from = next.map_or(RecordKey { key: last.key + 1, subkey: 0, ..*last }, |subkey| {
                            RecordKey { subkey, ..*last }
                        });
                    }
                    _ => break,
                }
            }
        }
        Ok(positions)
    }

    /// The position of the latest report.
    pub(crate) fn last_report_position(&self) -> Result<Option<u64>, StoreError> {
        Ok(self.reader.at_or_below(REPORT, u64::MAX)?.map(|(key, _)| key.key))
    }

    /// Reports from a position on, at most `limit`.
    pub(crate) fn reports_from(&self, position: u64, limit: usize) -> Result<Vec<ReportRecord>, StoreError> {
        let from = RecordKey { kind: REPORT, key: position, subkey: 0 };
        let to = RecordKey { kind: REPORT, key: u64::MAX, subkey: 0 };
        self.reader
            .scan(from, to, limit, false)?
            .iter()
            .map(|(key, bytes)| self.decoded_report(*key, bytes))
            .collect()
    }

    /// Records of cache hits whose first task is at least `task`, each with its position; at most `limit`.
    pub(crate) fn hits_from(&self, task: u64, limit: usize) -> Result<Vec<(u64, ReportRecord)>, StoreError> {
        let [from, to] = [task, u64::MAX].map(|key| RecordKey { kind: HITS, key, subkey: 0 });
        let decoded = |(key, bytes): &(RecordKey, Vec<u8>)| {
            Ok((AttemptPointer::FIRST_OF_HITS | key.key, self.decoded_report(*key, bytes)?))
        };
        self.reader.scan(from, to, limit, false)?.iter().map(decoded).collect()
    }

    /// A job that has ended.
    pub fn job(&self, job: JobId) -> Result<Option<JobRecord>, StoreError> {
        let Some(bytes) = self.reader.get(RecordKey { kind: JOB, key: job.0, subkey: 0 })? else {
            return Ok(None);
        };
        if !KEPT_JOB_BYTES.contains(&bytes.len()) {
            return decode_job(&bytes).map(Some);
        }
        if let Some((known, record)) = &*self.last_job.lock()
            && *known == bytes
        {
            return Ok(Some(record.clone()));
        }
        let record = decode_job(&bytes)?;
        *self.last_job.lock() = Some((bytes, record.clone()));
        Ok(Some(record))
    }

    /// How the stages of an ended job follow one another; `None` for a job without stages.
    pub fn flow(&self, job: JobId) -> Result<Option<FlowRecord>, StoreError> {
        let bytes = self.reader.get(RecordKey { kind: FLOW, key: job.0, subkey: 0 })?;
        bytes.map(|bytes| decode(&bytes)).transpose()
    }

    /// The ended job that a task belongs to.
    pub(crate) fn job_of(&self, task: TaskId) -> Result<Option<(JobId, JobRecord)>, StoreError> {
        let Some((_, bytes)) = self.reader.at_or_below(JOB_OF_TASK, task.0)? else { return Ok(None) };
        let job: JobId = decode(&bytes)?;
        let record = self.job(job)?.filter(|record| record.info.tasks.contains(task));
        Ok(record.map(|record| (job, record)))
    }

    /// The ended jobs that tasks belong to. `ranges` has the first task and the length of each range. `rest` follows the
    /// reading of each record.
    pub fn jobs_of<E: From<StoreError>>(
        &self,
        ranges: &BTreeSet<(TaskId, u32)>,
        mut rest: impl FnMut() -> Result<(), E>,
    ) -> Result<BTreeSet<u64>, E> {
        let (mut jobs, mut task) = (BTreeSet::new(), TaskId(0));
        let key = |task: TaskId| RecordKey { kind: JOB_OF_TASK, key: task.0, subkey: 0 };
        for (first, count) in ranges {
            let end = TaskRange { first: *first, count: *count }.end();
            task = task.max(*first);
            while task < end {
                task = match self.job_of(task)? {
                    Some((job, record)) => {
                        jobs.insert(job.0);
                        record.info.tasks.end()
                    }
                    // The task's job is live or has expired. The next job with a record begins later.
                    None => {
                        let later =
                            self.reader.scan(key(TaskId(task.0.saturating_add(1))), key(end), 1, false)?;
                        later.first().map_or(end, |(found, _)| TaskId(found.key))
                    }
                };
                rest()?;
            }
        }
        Ok(jobs)
    }
}

#[cfg(test)]
mod tests {
    use grey_core::{ComparedResult, Findings, SignedRoot, Verdict};
    use grey_disk::DirectoryDisk;
    use grey_proof::Digest;
    use grey_store::{Storage, StorageOptions};

    use super::*;

    fn report(position: u64, version: StatementVersion) -> ReportRecord {
        let signed = SignedRoot { root: Digest::ZERO, salt: [0; 32], signature: Vec::new(), version };
        ReportRecord {
            added: grey_core::ReportFields::default(),
            position,
            node: Digest::ZERO,
            certificate: Digest::ZERO,
            incarnation: 1,
            sequence: 1,
            signed,
            term: 1,
            index: 1,
            refused: Vec::new(),
            runs: Vec::new(),
        }
    }

    /// A verdict about t10, with the re-execution t20.
    fn verdict(position: u64, verdict: Verdict) -> HistoryRecord {
        let result = |task| {
            let (node, result_hash) = (Digest::ZERO, Digest::ZERO);
            (
                ComparedResult {
                    task: TaskId(task),
                    epoch: Epoch(1),
                    node,
                    outcome: Outcome::Exited(0),
                    result_hash,
                },
                None,
            )
        };
        let findings = Findings {
            first: result(10),
            origin: None,
            checks: vec![result(20)],
            reexecutions: 1,
            started: None,
            reason: String::new(),
            is_sample: false,
            outvoted: None,
        };
        HistoryRecord::Verdict(Box::new(VerdictLeaf {
            position,
            job: JobId(1),
            task: TaskId(10),
            verdict,
            findings,
        }))
    }

    #[test]
    fn contradiction_is_found_among_any_number_of_verdicts_and_for_its_reexecution() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let (mut storage, mut records) =
            (Storage::open(disk, &StorageOptions::default()).unwrap().0, Vec::new());
        for position in 0..1_000 {
            encoded(
                &verdict(
                    position,
                    if position == 500 { Verdict::NotReproducible } else { Verdict::Reproduced },
                ),
                &mut records,
            );
        }
        storage.side.append(records.iter().map(|(key, bytes)| (*key, bytes.as_slice()))).unwrap();
        let (records, mut unjudged) =
            (Records::new(storage.side.history.reader(), Arc::default()), Unjudged::default());
        for task in (1..30).chain((1..30).rev()) {
            let found = records.verdicts_about(TaskId(task), &mut unjudged).unwrap();
            let expected: Vec<u64> = match task {
                10 => [500].into_iter().chain(1_001 - MAX_VERDICTS as u64..1_000).collect(),
                20 => vec![500],
                _ => Vec::new(),
            };
            assert_eq!(Vec::from_iter(found.iter().map(|leaf| leaf.position)), expected, "t{task}");
        }
        assert_eq!(unjudged.0, 1..10, "one search serves all tasks up to the next verdict");
        assert!(records.verdicts(TaskId(20)).unwrap().is_empty(), "nobody has verified t20");
    }

    #[test]
    fn reports_keep_the_version_of_their_statements_and_their_order() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let mut storage = Storage::open(disk, &StorageOptions::default()).unwrap().0;
        let reports =
            [StatementVersion::V1, StatementVersion::V2, StatementVersion::V1, StatementVersion::V2];
        let reports: Vec<ReportRecord> =
            (0..).zip(reports).map(|(position, version)| report(position, version)).collect();
        let mut records = Vec::new();
        for report in &reports {
            encoded(&HistoryRecord::Report(Box::new(report.clone())), &mut records);
        }
        storage.side.append(records.iter().map(|(key, bytes)| (*key, bytes.as_slice()))).unwrap();
        let records = Records::new(storage.side.history.reader(), Arc::default());
        assert_eq!(records.reports_from(0, 9).unwrap(), reports);
        for report in &reports {
            assert_eq!(records.report(report.position).unwrap().as_ref(), Some(report));
        }
        assert_eq!(records.report(4).unwrap(), None);
        assert_eq!(records.last_report_position().unwrap(), Some(3));
    }
}
