//! Records of ended jobs and attempts. They leave the state for immutable history segments, so memory follows live
//! work only.

use std::sync::Arc;

use grey_proof::{Digest, DigestBuilder};
use serde::{Deserialize, Serialize};

use super::attempt::{Finished, ListedManifests};
use super::gpu_series::GpuSeries;
use super::ids::{AttemptId, Epoch, JobId, TaskId, TaskRange, TenantId};
use super::interruption::Interrupted;
use super::series::Series;
use super::statement::StatementVersion;
use super::tagged::tagged_fields;
use super::task::{Broken, ExecutorKind, Flow, Stage, TaskSpec};
use super::verdict::VerdictLeaf;

/// The constant data of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobInfo {
    pub tenant: TenantId,
    /// The authenticated sender.
    pub submitter: String,
    /// The user's name for the job.
    pub name: String,
    /// Labels, sorted by key.
    pub labels: Vec<(String, String)>,
    /// Wall clock of the submission, milliseconds since 1970.
    pub created_at_ms: u64,
    /// The ids of its tasks. An array whose items are output files reserves more ids than it uses.
    pub tasks: TaskRange,
    /// The idempotency key. It expires some time after the job's end.
    pub key: Option<String>,
}

/// The tasks of a job by phase. Their sum is the job's size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Waiting, also during a back-off.
    pub pending: u64,
    /// Assigned and not started.
    pub assigned: u64,
    pub running: u64,
    /// Succeeded.
    pub completed: u64,
    /// Failed permanently.
    pub failed: u64,
    pub cancelled: u64,
}

impl Counts {
    /// The number of all tasks. This sum and [`Counts::live`] saturate, because loading a state adds counts before it
    /// has checked them.
    pub fn total(&self) -> u64 {
        let ended = [self.completed, self.failed, self.cancelled];
        ended.into_iter().fold(self.live(), u64::saturating_add)
    }

    /// Tasks that have not ended.
    pub fn live(&self) -> u64 {
        self.pending.saturating_add(self.assigned).saturating_add(self.running)
    }
}

/// The worker's signature over the statements of a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedRoot {
    /// Merkle root over the statements, in the order of the report.
    pub root: Digest,
    /// The seed of each leaf's salt. A proof discloses only the salt of its leaf.
    pub salt: [u8; 32],
    /// Ed25519 signature of the report's envelope, 64 bytes.
    pub signature: Vec<u8>,
    /// The version of the statements. Entries, messages and records with version 2 have kinds of their own, because
    /// the encoding of the fields above never changes.
    #[serde(skip)]
    pub version: StatementVersion,
}

/// The assignment behind the attempts of a [`Finished`] run, as their statements name it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunContext {
    pub job: JobId,
    pub tenant: Arc<str>,
    pub executor: ExecutorKind,
    /// Digest of everything that was executed, apart from the item.
    pub exec_key: Digest,
    /// The item of the first attempt in its array, from 0. Each further attempt has the next one. Unset without items.
    pub first_item: Option<u32>,
    /// Term and index of the entry that assigned each attempt, in order.
    pub assigned: Vec<(u64, u64)>,
}

/// Attempts that ended together, with the data for their statements.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedRun {
    /// The assignment of the attempts. Unset if all of them were refused, because the state knows nothing about them.
    pub context: Option<RunContext>,
    pub finished: Finished,
}

/// An accepted report. Its statements, its root and its place in the cluster's log are rebuilt from this record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportRecord {
    /// Position in the cluster's log of reports, from 0. It is the key of the record.
    pub position: u64,
    pub node: Digest,
    pub certificate: Digest,
    pub incarnation: u64,
    /// The report's number within the incarnation.
    pub sequence: u64,
    /// The signature over the statements.
    pub signed: SignedRoot,
    /// Term of the entry that accepted it.
    pub term: u64,
    /// Index of the entry that accepted it.
    pub index: u64,
    /// Leaves whose results were refused, ascending.
    pub refused: Vec<u32>,
    /// The attempts, in the order of the leaves.
    pub runs: Vec<ReportedRun>,
    #[serde(with = "super::tagged::tail")]
    pub added: ReportFields,
}

tagged_fields! {
    pub struct ReportFields ends ReportRecord.added {
        /// The refused leaves whose tasks were cancelled, ascending. Their tenants pay for them.
        cancelled: Vec<u32> = 1, since 35;
        /// The manifests of the runs. [`ReportRecord::with_manifests`] restores them after decoding.
        manifests: ListedManifests = 2, since 35;
        /// Makes the record one of cache hits: a copy of a report with only the attempts whose results they took.
        reused: Reused = 3, since 35;
        /// The leaves whose attempts an interruption has ended, ascending.
        interrupted: Vec<(u32, Interrupted)> = 4, since 35;
        /// The leaves whose attempts began with a checkpoint, ascending, each with the digest of that checkpoint.
        resumed: Vec<(u32, Digest)> = 5, since 35;
        /// The leaves whose attempts were entered, ascending, also if their worker is too old to sign that. Each says
        /// whether its task has asked for the cache.
        entered: Vec<(u32, bool)> = 6, since 36;
    }
}

/// The parts of a report that the proofs of cache hits need. Their runs have 1 attempt each, with the task and the job of
/// the hit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reused {
    /// All leaves of the report.
    pub leaves: Vec<Digest>,
    /// The attempt behind each run.
    pub origins: Vec<Origin>,
}

/// The attempt that has computed a cached result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub job: JobId,
    pub attempt: AttemptId,
    /// Its leaf in its report.
    pub leaf: u32,
    /// Wall clock of the latest charge for its stored content before this hit, milliseconds since 1970. Unset if this hit
    /// is charged.
    pub charged_at_ms: Option<u64>,
}

/// The keys of tasks in the result cache. Each server builds its index from these records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheKeys {
    pub job: JobId,
    pub keys: Vec<(TaskId, Digest)>,
}

fn of_leaf<T: Copy>(list: &[(u32, T)], leaf: u32) -> Option<T> {
    list.get(list.binary_search_by_key(&leaf, |(other, _)| *other).ok()?).map(|(_, value)| *value)
}

impl ReportRecord {
    /// Restores the manifests of a decoded record. `None` if they are not those of its runs.
    pub fn with_manifests(mut self) -> Option<ReportRecord> {
        let manifests = self.added.manifests.clone().unwrap_or_default();
        manifests.put_into(self.runs.iter_mut().map(|run| &mut run.finished))?;
        Some(self)
    }

    /// The interruption that has ended the attempt of a leaf.
    pub fn interrupted(&self, leaf: u32) -> Option<Interrupted> {
        of_leaf(self.added.interrupted.as_deref()?, leaf)
    }

    /// The digest of the checkpoint with which the attempt of a leaf began.
    pub fn resumed(&self, leaf: u32) -> Option<Digest> {
        of_leaf(self.added.resumed.as_deref()?, leaf)
    }

    /// If the attempt of a leaf was entered: whether its task has asked for the cache.
    pub fn entered(&self, leaf: u32) -> Option<bool> {
        of_leaf(self.added.entered.as_deref()?, leaf)
    }

    /// The attempt behind a leaf of a record of cache hits.
    pub fn origin(&self, leaf: u32) -> Option<&Origin> {
        self.added.reused.as_ref()?.origins.get(leaf as usize)
    }
}

/// The position of an attempt's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptPointer {
    pub position: u64,
    pub leaf: u32,
}

impl AttemptPointer {
    /// Records of cache hits are in no log. Their positions are this number plus their first task.
    pub const FIRST_OF_HITS: u64 = 1 << 63;
}

/// A job that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRecord {
    pub info: JobInfo,
    pub counts: Counts,
    /// Wall clock of the last result, milliseconds since 1970. It is never before the job's submission, nor before the
    /// latest submission or cancel of any job.
    pub ended_at_ms: u64,
    /// The specification of each group of tasks, in order. The encoded record has the options of all groups at its
    /// end.
    pub groups: Vec<(TaskRange, TaskSpec)>,
}

/// The flow of a job that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowRecord {
    pub flow: Flow,
    /// For each stage, the reason why it could not be completed, if there is one.
    pub broken: Vec<Option<Broken>>,
}

/// An audit record, as it is in the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditLeaf {
    /// The number of the record, from 1. It is the key of the record.
    pub number: u64,
    /// Position in the cluster's log, from 0.
    pub position: u64,
    /// The canonical bytes of a [`grey_proof::AuditRecord`].
    pub bytes: Vec<u8>,
}

/// A record for the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HistoryRecord {
    /// The records of the attempts `first, first + 1, …` of `epoch` are the leaves `leaf, leaf + 1, …` of one report.
    Attempts {
        tasks: TaskRange,
        epoch: u32,
        /// The record of the first attempt.
        pointer: AttemptPointer,
    },
    Report(Box<ReportRecord>),
    Job(JobId, Box<JobRecord>),
    /// The flow of an ended job, if it had one.
    Flow(JobId, Box<FlowRecord>),
    Audit(Box<AuditLeaf>),
    Lost(TaskId, LostAttempt),
    Series(AttemptId, SeriesRecord),
    GpuSeries(AttemptId, GpuSeriesRecord),
    /// Cache hits, with the first of their tasks.
    Hits(TaskId, Box<ReportRecord>),
    /// The keys that the entry with this index has.
    CacheKeys(u64, CacheKeys),
    Verdict(Box<VerdictLeaf>),
    Certificate(Box<CertificateRecord>),
}

/// A certificate that has left the state, because it was replaced or its node was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRecord {
    pub id: Digest,
    pub node: Digest,
    /// Its envelope, as a verifier reads it.
    pub bytes: Vec<u8>,
}

/// The use of resources by an attempt that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesRecord {
    pub job: JobId,
    pub series: Series,
}

/// The use of GPUs by an attempt that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GpuSeriesRecord {
    pub job: JobId,
    pub series: GpuSeries,
}

/// The last attempt of a task, if it was lost. Such an attempt usually has no report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostAttempt {
    pub job: JobId,
    pub epoch: Epoch,
    /// Whether the task was cancelled before. Otherwise it has failed by this loss.
    pub was_cancelled: bool,
}

impl RunContext {
    /// Digest of everything that the attempt at `offset` executed, with its item if it has one.
    pub fn exec_key_of(&self, offset: u32) -> Digest {
        let Some(first) = self.first_item else { return self.exec_key };
        let mut hash = DigestBuilder::domain("grey/exec-item/v1");
        hash.field(&self.exec_key.0);
        hash.number(u64::from(first) + u64::from(offset));
        hash.finish()
    }

    /// The position of the item of a run's first task, which has this index, if its stage has items.
    pub fn first_item_of(stage: Option<&Stage>, index: u32) -> Option<u32> {
        stage?.items.map(|_| index)
    }
}

impl JobRecord {
    /// The number of its tasks that were cache hits.
    pub fn cached_tasks(&self) -> u64 {
        self.groups.first().and_then(|(_, spec)| spec.job_facts().cached_tasks).unwrap_or(0)
    }

    /// The size of the job's logs, and that of its output files.
    pub fn output_bytes(&self) -> (u64, u64) {
        self.groups.first().and_then(|(_, spec)| spec.job_facts().output_bytes).unwrap_or_default()
    }

    /// The specification of a task.
    pub fn spec(&self, task: TaskId) -> Option<&TaskSpec> {
        self.groups.iter().find(|(tasks, _)| tasks.contains(task)).map(|(_, spec)| spec)
    }
}
