//! The results that a verification has compared, and the record of its verdict.

use grey_proof::{CheckedResult, Digest, VerdictRecord};
use serde::{Deserialize, Serialize};

use super::attempt::Outcome;
use super::ids::{AttemptId, Epoch, JobId, TaskId};

/// The result of an attempt, as far as it is compared. Task and epoch name the attempt's proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedResult {
    pub task: TaskId,
    pub epoch: Epoch,
    /// The node of the worker that reported the result.
    pub node: Digest,
    pub outcome: Outcome,
    /// The hash in the attempt's signed statement.
    pub result_hash: Digest,
}

/// A result with the owner of its worker.
pub type OwnedResult = (ComparedResult, Option<String>);

/// Everything that a verification has found so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The task's own result.
    pub first: OwnedResult,
    /// The attempt that has computed it, if the task was a cache hit.
    pub origin: Option<(JobId, AttemptId)>,
    pub checks: Vec<OwnedResult>,
    pub reexecutions: u16,
    /// The job with the latest re-execution.
    pub started: Option<JobId>,
    /// Explains a verdict that does not follow from the hashes alone.
    pub reason: String,
    /// Whether the cluster has drawn the task, and nobody has asked.
    pub is_sample: bool,
    /// The node against which all others agree.
    pub outvoted: Option<Digest>,
}

/// A verdict, and its place in the cluster's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictLeaf {
    pub position: u64,
    pub job: JobId,
    pub task: TaskId,
    pub verdict: Verdict,
    pub findings: Findings,
}

impl VerdictLeaf {
    /// Whether it is among the verdicts that its job counts.
    pub fn is_counted(&self) -> bool {
        self.verdict.is_counted(self.findings.is_sample)
    }

    /// The part that the log signs. For a cache hit it names the origin, as the proof does.
    pub fn record(&self) -> VerdictRecord {
        let checked = |(result, owner): &OwnedResult| CheckedResult {
            task: result.task.0,
            epoch: result.epoch.0,
            node: result.node,
            owner: owner.clone(),
            result_hash: result.result_hash,
        };
        let (mut job, mut result) = (self.job, checked(&self.findings.first));
        if let Some((of_origin, attempt)) = self.findings.origin {
            (job, result.task, result.epoch) = (of_origin, attempt.task.0, attempt.epoch.0);
        }
        VerdictRecord {
            job: job.0,
            verdict: self.verdict.name().to_owned(),
            result,
            checks: self.findings.checks.iter().map(checked).collect(),
            outvoted: self.findings.outvoted,
        }
    }
}

/// The result of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// All result hashes are equal.
    Reproduced,
    /// Result hashes differ. This accuses no worker by itself.
    NotReproducible,
    /// A re-execution has no result to compare, and no other one differs.
    Inconclusive,
}

impl Verdict {
    pub const ALL: [Verdict; 3] = [Verdict::Reproduced, Verdict::NotReproducible, Verdict::Inconclusive];

    /// Nobody waits for a sample, so its job counts it only if it contradicts the result.
    pub(crate) fn is_counted(self, is_sample: bool) -> bool {
        !is_sample || self == Verdict::NotReproducible
    }

    /// The name in the API and in listings.
    pub fn name(self) -> &'static str {
        match self {
            Verdict::Reproduced => "reproduced",
            Verdict::NotReproducible => "not-reproducible",
            Verdict::Inconclusive => "inconclusive",
        }
    }
}
