//! The claims that statements of all versions make.

use crate::digest::Digest;
use crate::error::ProofError;
use crate::merkle::statement_leaf;
use crate::result::ResultManifest;
use crate::salts::{Salt, seal_exec_key};
use crate::statement::ExecutionStatement;
use crate::statement_v2::ExecutionStatementV2;

/// The claims of a statement about one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claims<'a> {
    /// The cluster.
    pub cluster: Digest,
    /// The tenant's name.
    pub tenant: &'a str,
    /// The job's number.
    pub job_id: u64,
    /// The task's number.
    pub task_id: u64,
    /// Epoch of the attempt.
    pub attempt_epoch: u32,
    /// The worker's node: digest of its public key.
    pub worker_id: Digest,
    /// Digest of the worker's certificate.
    pub certificate: Digest,
    /// The worker's trust tier and its owner, which [`crate::split_tier`] separates.
    pub tier: &'a str,
    /// Digest of the result.
    pub result_hash: Digest,
    /// Class of the outcome.
    pub outcome: &'a str,
    /// The status, or 128 plus the signal.
    pub exit_code: Option<i32>,
    /// Start by the worker's wall clock, milliseconds since 1970.
    pub started_at_ms: u64,
    /// End by the worker's wall clock, likewise.
    pub completed_at_ms: u64,
    /// Run time by the monotonic clock, in microseconds.
    pub duration_us: u64,
    /// CPU time in microseconds.
    pub cpu_time_us: u64,
    /// Highest resident memory in bytes.
    pub peak_memory_bytes: u64,
}

/// The execution key that a verifier computed from command, environment and inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExecutionEvidence {
    /// The key.
    pub exec_key: Digest,
    /// The secret salt of the key, which statements of version 2 need.
    pub salt: Option<Salt>,
}

/// A version of the signed statement.
pub trait Statement {
    /// The type of the salt of its leaf.
    type Salt;

    /// Its claims. `result` has the content behind the result hash.
    fn claims<'a>(&'a self, result: &'a ResultManifest) -> Claims<'a>;

    /// Its leaf in the report.
    ///
    /// # Errors
    /// When a number or a time is above its limit.
    fn salted_leaf(&self, salt: &Self::Salt) -> Result<Digest, ProofError>;

    /// Whether it is about this execution. `None` if the evidence lacks the salt.
    fn is_of(&self, execution: &ExecutionEvidence) -> Option<bool>;
}

impl Statement for ExecutionStatement {
    type Salt = Digest;

    fn claims<'a>(&'a self, _: &'a ResultManifest) -> Claims<'a> {
        Claims {
            cluster: self.cluster,
            tenant: &self.tenant,
            job_id: self.job_id,
            task_id: self.task_id,
            attempt_epoch: self.attempt_epoch,
            worker_id: self.worker_id,
            certificate: self.certificate,
            tier: &self.tier,
            result_hash: self.result_hash,
            outcome: &self.outcome,
            exit_code: self.exit_code,
            started_at_ms: self.started_at_ms,
            completed_at_ms: self.completed_at_ms,
            duration_us: self.duration_us,
            cpu_time_us: self.cpu_time_us,
            peak_memory_bytes: self.peak_memory_bytes,
        }
    }

    fn salted_leaf(&self, salt: &Digest) -> Result<Digest, ProofError> {
        let mut bytes = Vec::with_capacity(2_048);
        self.encode_v1(&mut bytes)?;
        Ok(statement_leaf(&salt.0, &bytes))
    }

    fn is_of(&self, execution: &ExecutionEvidence) -> Option<bool> {
        Some(self.exec_key == execution.exec_key)
    }
}

impl Statement for ExecutionStatementV2 {
    type Salt = Salt;

    fn claims<'a>(&'a self, result: &'a ResultManifest) -> Claims<'a> {
        let (attempt, context) = (&self.attempt, &self.context);
        Claims {
            cluster: context.cluster,
            tenant: &context.tenant,
            job_id: attempt.job_id,
            task_id: attempt.task_id,
            attempt_epoch: attempt.attempt_epoch,
            worker_id: context.worker_id,
            certificate: context.certificate,
            tier: &context.tier,
            result_hash: attempt.result_hash,
            outcome: &result.outcome_class,
            exit_code: result.exit_code,
            started_at_ms: attempt.started_at_ms,
            completed_at_ms: self.completed_at_ms(),
            duration_us: attempt.duration_us,
            cpu_time_us: attempt.cpu_time_us,
            peak_memory_bytes: attempt.peak_memory_bytes,
        }
    }

    fn salted_leaf(&self, salt: &Salt) -> Result<Digest, ProofError> {
        self.leaf(salt)
    }

    fn is_of(&self, execution: &ExecutionEvidence) -> Option<bool> {
        execution.salt.map(|salt| seal_exec_key(&salt, &execution.exec_key) == self.sealed_exec_key)
    }
}
