//! Types for the verification of tasks by re-execution.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::words::{AttemptOutcome, VerdictName};

fn one() -> u32 {
    1
}

/// The verification of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyRequest {
    /// Number of re-executions, each on a worker of another owner; 1 when left out.
    #[serde(default = "one")]
    #[schema(minimum = 1, maximum = 8)]
    pub workers: u32,
}

impl Default for VerifyRequest {
    fn default() -> VerifyRequest {
        VerifyRequest { workers: one() }
    }
}

/// A verification of a task: its own result, and those of its re-executions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskVerification {
    /// The verified task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Number of re-executions.
    pub workers: u32,
    /// The verdict; absent until all re-executions have finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<VerdictName>)]
    pub verdict: Option<String>,
    /// Why the verification is inconclusive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The job with the re-executions, once it has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: Option<String>,
    /// The results so far. The first one is the task's own.
    pub results: Vec<VerifiedResult>,
    /// Whether the cluster has drawn the task as a sample.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub sampled: bool,
    /// Identity of the worker against which all other owners agree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outvoted: Option<String>,
}

/// A compared result. `grey task proof` writes the proof of its attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerifiedResult {
    /// The task that had the result: the verified one, or a re-execution.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Number of the attempt.
    pub attempt: u32,
    /// Identity of the worker's node.
    pub worker: String,
    /// The name of that node, while it belongs to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The owner of the worker, if its join token names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The outcome.
    #[schema(value_type = AttemptOutcome)]
    pub outcome: String,
    /// Exit code, as a shell shows it.
    pub exit_code: u8,
    /// The hash in the signed statement of the attempt.
    pub result_hash: String,
}

/// Number of verified tasks of a job by verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct VerdictCounts {
    /// Without a verdict so far.
    pub pending: u32,
    /// With equal results.
    pub reproduced: u32,
    /// With different results.
    pub not_reproducible: u32,
    /// Without enough results to compare.
    pub inconclusive: u32,
}

/// The verification of several tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyTasksRequest {
    /// Finished tasks.
    #[schema(max_items = 1000)]
    pub tasks: Vec<String>,
    /// Number of re-executions of each; 1 when left out.
    #[serde(default = "one")]
    #[schema(minimum = 1, maximum = 8)]
    pub workers: u32,
}

impl VerifyTasksRequest {
    /// The most tasks of a request.
    pub const MAX_TASKS: usize = 1_000;
}

/// The answer to a request for several verifications.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VerificationsRequested {
    /// Number of tasks whose verification is now in progress.
    pub requested: u64,
    /// Tasks to send again, because the tenant has too many open verifications or the request has run out of time.
    pub deferred: Vec<String>,
    /// Tasks that cannot be verified, each with the reason.
    pub refused: BTreeMap<String, String>,
}

/// The label of a re-execution's job, beside those of the verified job. Its value is the verified task.
pub const VERIFIES_LABEL: &str = "verifies";

/// A page of the contradicted results of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContradictionList {
    /// In the order of their tasks. A page can be empty although a later one is not.
    pub contradictions: Vec<Contradiction>,
    /// The `from` of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub next: Option<String>,
}

/// A result that a re-execution has contradicted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Contradiction {
    /// The task that has the result. It can belong to an earlier job, whose files have reached this one.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// The workers and owners that disagree, in words.
    pub detail: String,
    /// The latest verification: of the task, or of the one whose result it took from the cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<TaskVerification>,
}

/// A page of the results that some workers have signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedResultList {
    /// The names of the workers that were searched for, by their identities. Only the first page has them.
    pub workers: BTreeMap<String, String>,
    /// Computed results, oldest first, and on later pages the cache hits. A page can be empty although a later one is
    /// not.
    pub results: Vec<SignedResult>,
    /// The `cursor` of the next page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The latest result of a task, and the worker that has signed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedResult {
    /// The task.
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub task: String,
    /// Its job.
    #[schema(pattern = "^j(0|[1-9][0-9]*)$")]
    pub job: String,
    /// Its tenant.
    pub tenant: String,
    /// Identity of the worker's node.
    pub worker: String,
    /// The name of that node, while it belongs to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Exit code, as a shell shows it.
    pub exit_code: u8,
    /// For a cache hit: the task that computed the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub cached_from: Option<String>,
    /// Whether the task has `reproducible`, `verify` or `cache`, and so declares that it is safe to run again.
    pub repeatable: bool,
    /// The task whose verification covers this result, if there is one: `task` or `cached_from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^t(0|[1-9][0-9]*)$")]
    pub verified_task: Option<String>,
    /// The verdict; absent while that verification is in progress. A contradiction outlasts later verdicts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<VerdictName>)]
    pub verdict: Option<String>,
}
