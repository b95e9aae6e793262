//! The reasons why a command is refused. Replicas compute the same reason, as they compute everything else.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::ids::{JobId, TaskId, TenantId, WorkerId};
use super::rate::{RateLimit, RateRefusal};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Rejection {
    /// The entry's body did not decode.
    #[error("the command could not be read")]
    Malformed,
    /// The first command must be a bootstrap.
    #[error("the cluster has not been founded")]
    NotFounded,
    /// The cluster has had its bootstrap.
    #[error("the cluster has been founded already")]
    AlreadyFounded,
    #[error("tenant {0} is unknown")]
    UnknownTenant(TenantId),
    /// There is no such job, or it has ended.
    #[error("job {0} is unknown or has ended")]
    UnknownJob(JobId),
    /// There is no such task, or it has ended.
    #[error("task {0} is unknown or has ended")]
    UnknownTask(TaskId),
    #[error("worker {0} is unknown")]
    UnknownWorker(WorkerId),
    /// A field is outside its limits.
    #[error("`{field}` {problem}{}", limit_text(*.limit))]
    OutOfBounds {
        /// The name of the field, as in the API.
        field: String,
        problem: String,
        /// The limit; 0 if the problem is not about a number.
        limit: u64,
    },
    /// A waiting task of an array has no row of its own that could change.
    #[error("task {task} of the array has not started, so it can only be changed together with all of {job}")]
    NotStarted {
        task: TaskId,
        /// The job, whose timeout can change instead.
        job: JobId,
    },
    /// The key belongs to another submission.
    #[error("the idempotency key was used for job {job} with another body")]
    IdempotencyConflict {
        /// The job that has the key.
        job: JobId,
    },
    /// The tenant has reached a limit for tasks or keys, or the cluster one for workers, nodes or tokens.
    #[error("the {}'s {what} are at their limit of {limit}", owner_of(what))]
    QueueFull {
        /// The limited items.
        what: String,
        limit: u64,
    },
    /// A report or registration comes from an earlier incarnation of the worker.
    #[error("worker {worker} sent incarnation {given}; its current one is {present}")]
    StaleIncarnation {
        worker: WorkerId,
        /// The incarnation in the message.
        given: u64,
        /// The incarnation in the state.
        present: u64,
    },
    /// A message of or about a worker belongs to another session than its current one.
    #[error("the request names announcement {given} of worker {worker}; the current one is {present}")]
    StaleSession {
        worker: WorkerId,
        /// The session in the message.
        given: u64,
        /// The session in the state.
        present: u64,
    },
    /// The worker was declared lost, and has not registered since.
    #[error("worker {0} was lost and must announce itself again")]
    WorkerLost(WorkerId),
    /// An earlier report is missing.
    #[error("worker {worker} sent report {given}; report {expected} is due")]
    ReportOutOfOrder {
        worker: WorkerId,
        /// The number of the report.
        given: u64,
        /// The number of the next report.
        expected: u64,
    },
    /// An operator has suspended the tenant.
    #[error("tenant {0} is suspended")]
    TenantSuspended(TenantId),
    #[error("node {0} is unknown")]
    UnknownNode(Digest),
    #[error("token {0} is unknown")]
    UnknownToken(Digest),
    /// A node, or a change of one, is refused.
    #[error("{0}")]
    NotAdmitted(String),
    /// An identifier has no numbers left.
    #[error("no {0} number is left")]
    Exhausted(String),
    /// A command needs another feature level than the one in force.
    #[error("feature level {needed} is needed and {in_force} is in force{}", raise_first(*.needed, *.in_force))]
    FeatureLevel {
        /// The level that the command needs or puts in force.
        needed: u16,
        in_force: u16,
    },
    /// A server does not understand the feature level that should be put in force.
    #[error(
        "server {server} understands feature levels up to {understands}, not {level}; upgrade or remove it first"
    )]
    NotUnderstood {
        level: u16,
        /// The name of the server.
        server: String,
        /// The newest level that the server understands.
        understands: u16,
    },
    /// A submission exceeds the tenant's rate.
    #[error("{refusal} (the tenant's rate is {} a second, {} at once)", .limit.tasks_per_second, .limit.burst)]
    RateExceeded {
        limit: RateLimit,
        /// The reason, with the time at which the submission fits.
        refusal: RateRefusal,
    },
    /// A task exceeds a limit of its tenant's quota by itself, so it would wait for ever.
    #[error("`{field}` is {needed}; the tenant's quota `{quota}` is {limit}")]
    AboveQuota {
        /// The field of the task.
        field: String,
        /// The amount that the task needs.
        needed: u64,
        /// The name of the limit.
        quota: String,
        limit: u64,
    },
    /// The tasks of a submission that must not wait do not all fit into the tenant's quota now.
    #[error("the job needs {needed} of the tenant's quota `{quota}`, which is {limit}; {used} are in use")]
    QuotaInUse {
        /// The name of the limit.
        quota: String,
        /// The amount that all tasks of the job need.
        needed: u64,
        /// The amount that the tenant's other tasks use or wait for.
        used: u64,
        limit: u64,
        /// The time until the submission fits at the earliest, in milliseconds. It is known for storage, whose retention
        /// ends.
        retry_after_ms: Option<u64>,
    },
    /// The content of a job cannot be deleted while a live job uses it.
    #[error("{}", in_use_text(*.job, *.by))]
    ContentInUse {
        job: JobId,
        /// The live job.
        by: JobId,
    },
    /// The output files that a submission refers to were deleted.
    #[error("the content of job {0} is deleted")]
    ContentDeleted(JobId),
    /// The tenant has no secret of this name.
    #[error("the tenant has no secret `{name}`")]
    UnknownSecret {
        /// The field that names the secret.
        field: String,
        name: String,
    },
    /// Another request has changed the secret since its version was read.
    #[error("another request changed the secret `{name}` at the same time")]
    SecretChanged { name: String },
    /// A secret was encrypted with another key than the cluster's other secrets.
    #[error("the secrets of this cluster have the key {needed}, and the server has {given}")]
    OtherSecretsKey { needed: Digest, given: Digest },
    /// A submission waits for a job that has ended since the proposer looked for it.
    #[error("job {0} has just finished")]
    JobJustEnded(JobId),
    /// The tenant has no schedule of this name.
    #[error("the tenant has no schedule `{0}`")]
    UnknownSchedule(String),
    #[error("the tenant already has a schedule `{0}`")]
    ScheduleExists(String),
    /// The schedule has another due time than the one that the proposer read.
    #[error("the schedule `{0}` has changed, or its run is not due")]
    NotDue(String),
    /// Runs of the schedule may not overlap.
    #[error("its previous run {job} has not ended")]
    RunInProgress { job: JobId },
    /// An invariant of Grey's own broke while the entry was applied. Every replica discarded the entry's effects.
    #[error("internal error at index {index}: {what}")]
    InternalBug {
        /// The index of the entry.
        index: u64,
        /// The broken invariant.
        what: String,
    },
    /// The tenant has no such data set, or no such version of it.
    #[error("the tenant has no data set `{0}`")]
    UnknownData(String),
}

fn in_use_text(job: JobId, by: JobId) -> String {
    if job == by {
        format!("job {job} has not finished")
    } else {
        format!("job {by} uses output files of job {job}")
    }
}

impl Rejection {
    /// The `what` of [`Rejection::QueueFull`] for the limit that makes room by itself.
    pub const QUEUED_TASKS: &str = "queued tasks";
    /// The `problem` of [`Rejection::OutOfBounds`] for content that would outlast its job.
    pub const LONGER_THAN_HISTORY: &str = "is longer than the retention time of history";
}

/// The owner of items whose number is limited.
fn owner_of(what: &str) -> &'static str {
    match what {
        "tenants"
        | "workers"
        | "servers"
        | "certificates"
        | "join tokens"
        | "tokens"
        | "answered challenges" => "cluster",
        _ => "tenant",
    }
}

fn limit_text(limit: u64) -> String {
    if limit == 0 { String::new() } else { format!("; the limit is {limit}") }
}

fn raise_first(needed: u16, in_force: u16) -> &'static str {
    if needed > in_force {
        "; once every server runs this version, `grey cluster upgrade` puts it in force"
    } else {
        ""
    }
}

/// Refuses the value of a field.
pub(crate) fn refuse<T>(field: &str, problem: &str, limit: u64) -> Result<T, Rejection> {
    Err(Rejection::OutOfBounds { field: field.to_owned(), problem: problem.to_owned(), limit })
}

/// Refuses an amount outside of 1 to `limit`, and says on which side. `excess` is the problem of one above the limit.
pub(crate) fn check_amount(field: &str, amount: u64, excess: &str, limit: u64) -> Result<(), Rejection> {
    match amount {
        0 => refuse(field, "is zero", limit),
        _ if amount > limit => refuse(field, excess, limit),
        _ => Ok(()),
    }
}

/// Refuses a name that cannot be a part of a path, or of a label.
pub(crate) fn check_plain_name(name: &str) -> Result<(), Rejection> {
    let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    if name.bytes().next().is_some_and(|first| first.is_ascii_alphanumeric()) && name.bytes().all(is_usual) {
        return Ok(());
    }
    refuse(
        "name",
        "must begin with a letter or digit, and may contain only letters, digits, `_`, `.` and `-`",
        0,
    )
}

/// Refuses a text or a list that is empty, or longer than `limit`.
pub(crate) fn check_size(field: &str, size: usize, limit: usize) -> Result<(), Rejection> {
    match size {
        0 => refuse(field, "is empty", limit as u64),
        _ if size > limit => refuse(field, "is too long", limit as u64),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_bounds_names_a_limit_only_if_there_is_one() {
        let rejection = |problem: &str, limit| {
            let (field, problem) = ("name".to_owned(), problem.to_owned());
            Rejection::OutOfBounds { field, problem, limit }.to_string()
        };
        assert_eq!(rejection("is too long", 64), "`name` is too long; the limit is 64");
        assert_eq!(rejection("belongs to another tenant", 0), "`name` belongs to another tenant");
    }
}
