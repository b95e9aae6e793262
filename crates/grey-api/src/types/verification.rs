//! Types for the verification of tasks by re-execution.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::words::{AttemptOutcome, VerdictName};

fn one() -> u32 {
    1
}

/// The verification of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyRequest {
    /// Number of re-executions, each on another worker; 1 when left out.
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
    /// The verdict; absent until all re-executions have ended.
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
