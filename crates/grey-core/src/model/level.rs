//! Feature levels: the entries and rows that all servers of a cluster understand.
//!
//! Two neighbouring versions of Grey run side by side during an upgrade. The log and the state must not contain
//! anything that only the newer version understands before every server has that version. So each kind of entry has
//! the level that introduced it, and the state has the level in force. An entry raises the level in force by 1, once
//! every server has reported that it understands the next one. The raising entry itself has the new level, so a server
//! that does not understand the level halts there and not later.

/// The level in force in a new cluster, and the level of every kind of entry without a later one. Levels 1 and 2 were
/// never released.
pub const OLDEST_FEATURE_LEVEL: u16 = 3;

/// The newest level that this version understands.
pub const NEWEST_FEATURE_LEVEL: u16 = ARRAY_PART_LEVEL;

/// Introduces quotas of tenants.
pub(crate) const QUOTA_LEVEL: u16 = 4;

/// Introduces the state of the issuing key.
pub const AUTHORITY_LEVEL: u16 = 4;

/// Introduces circuit breakers for executors.
pub(crate) const BREAKER_LEVEL: u16 = 5;

/// Changes the quarantine policy. Operators can order and end quarantines. A worker that is lost together with all
/// others is not penalised. A task that a worker could not run waits before its retry.
pub(crate) const WORKER_RECOVERY_LEVEL: u16 = 6;

/// Removes the rows of a worker when its node is removed.
pub const FORGET_REMOVED_NODES_LEVEL: u16 = 7;

/// Refuses all reports of blocked workers, also those that were in flight when the worker was blocked.
pub const REJECT_BLOCKED_REPORTS_LEVEL: u16 = 8;

/// Bases fair share on service over time, and limits prefetched tasks to those that start next.
pub const SERVICE_LEVEL: u16 = 9;

/// Introduces spare servers.
pub const SPARE_LEVEL: u16 = 9;

/// A server that understands this level fetches snapshots of the state. The leader sends them to earlier ones.
pub const FETCH_LEVEL: u16 = 9;

/// Introduces task options, and the option tags that workers announce.
pub const OPTIONS_LEVEL: u16 = 9;

/// Introduces audit records, the requesters of commands, and the role that reads only audit records.
pub const AUDIT_LEVEL: u16 = 10;

/// Introduces enforced limits of tasks: the isolation level `limits`, and the caps that a task names.
pub const TASK_LIMITS_LEVEL: u16 = 11;

/// Introduces quotas of memory, processor time, devices and concurrent tasks.
pub const RESOURCE_QUOTA_LEVEL: u16 = 12;

/// Introduces charges and quotas of stored content, the cluster's retention times, and the deletion of content.
pub const STORAGE_LEVEL: u16 = 13;

/// Introduces the verification of tasks by re-execution, and tasks that avoid nodes.
pub const VERIFICATION_LEVEL: u16 = 14;

/// Introduces the cluster's trust policy and the appraisals of nodes. Refuses results of workers whose tier has fallen
/// below the one that the task requires.
pub const APPRAISAL_LEVEL: u16 = 15;

/// Introduces reports whose statements have version 2.
pub const STATEMENT_V2_LEVEL: u16 = 16;

/// Introduces the isolation level `full`.
pub const FULL_ISOLATION_LEVEL: u16 = 17;

/// Introduces directories of workers that tasks name.
pub const MOUNTS_LEVEL: u16 = 18;

/// Introduces networks of tasks at the isolation level `full`, and the widest one that a tenant may use.
pub const NETWORK_LEVEL: u16 = 18;

/// Introduces archives and container images that tasks see unpacked.
pub const TREES_LEVEL: u16 = 18;

/// Introduces audit records of programs that users start inside of running attempts.
pub const EXEC_LEVEL: u16 = 18;

/// A worker may return attempts that it has ended before their result, as a draining one does.
pub(crate) const RETURN_ENDED_LEVEL: u16 = 17;

/// Introduces secrets of tenants.
pub const SECRETS_LEVEL: u16 = 18;

/// Introduces schedules, jobs that start after others, webhooks, and other automation.
pub const AUTOMATION_LEVEL: u16 = 19;

/// Charges a tenant no service for attempts that are lost with their worker, or that a worker returns.
pub(crate) const LOST_TIME_LEVEL: u16 = 20;

/// Raises the limit of tenants from [`FOUNDING_TENANTS`](crate::limits::FOUNDING_TENANTS) to
/// [`TENANTS`](crate::limits::TENANTS).
pub(crate) const MANY_TENANTS_LEVEL: u16 = 20;

/// The used part of a tenant's submission rate drains at the rate of its time, also after the rate has changed.
pub(crate) const RATE_CHANGE_LEVEL: u16 = 21;

/// The audit record of a recovery has the time of the recovery.
pub(crate) const RECOVERY_TIME_LEVEL: u16 = 21;

/// A job that ends with a lost attempt has the time of the loss as its end.
pub(crate) const LOSS_TIME_LEVEL: u16 = 22;

/// Deadlines count from the time of their entry, also while cluster time catches up after a quiet period. An overdue
/// attempt quarantines its worker only if another worker could take over.
pub(crate) const ENTRY_TIME_LEVEL: u16 = 22;

/// The changed timeout of a single task belongs to its specification, which records and reruns use.
pub(crate) const TASK_TIMEOUT_LEVEL: u16 = 23;

/// A quarantine counts from the time of its entry, as other deadlines do from [`ENTRY_TIME_LEVEL`] on.
pub(crate) const QUARANTINE_TIME_LEVEL: u16 = 24;

/// Attempts that a new incarnation of a worker does not hold run again only after the lease of the former one.
pub(crate) const FORMER_LEASE_LEVEL: u16 = 25;

/// A worker that is being removed can register again while it holds attempts, so that they outlast a change of the leader.
pub(crate) const LEAVING_WORKER_LEVEL: u16 = 26;

/// Cluster time catches up with a quiet period in 1 entry, so that rates, ages and half-lives count that period.
pub(crate) const QUIET_TIME_LEVEL: u16 = 27;

/// A returning tenant is compared with the tenants that wait for room, and not with all active ones.
pub(crate) const CONTENTION_LEVEL: u16 = 27;

/// The replaced certificates of a node stay, because proofs of its results need them.
pub(crate) const REPLACED_CERTIFICATES_LEVEL: u16 = 27;

/// Expired tokens and nonces do not count against their limits.
pub(crate) const EXPIRED_TOKENS_LEVEL: u16 = 27;

/// The deletion of a job's content ends its charge also after a change of the retention times.
pub(crate) const DELETED_CHARGE_LEVEL: u16 = 27;

/// A job that its limit of failures stops does not end before the last failure.
pub(crate) const STOPPED_JOB_TIME_LEVEL: u16 = 27;

/// Another key can replace a next secrets key that no secret has yet, so that its loss does not block replacements.
pub(crate) const UNUSED_NEXT_KEY_LEVEL: u16 = 27;

/// The loss of a drained worker is no failure, and lost workers do not raise the limit of quarantines.
pub(crate) const DRAINED_LOSS_LEVEL: u16 = 28;

/// A new worker replaces one that a recovery has left, and the leader removes lost workers near their limit.
pub(crate) const REPLACED_WORKERS_LEVEL: u16 = 28;

/// A worker has the name of its node, whichever it announces.
pub(crate) const NODE_NAME_LEVEL: u16 = 28;

/// A submission is refused for the deleted content of any job in a range of earlier tasks, not only of the first one.
pub(crate) const DELETED_RANGE_LEVEL: u16 = 28;

/// A job is charged for the files that its lists of items name.
pub const LISTED_FILES_LEVEL: u16 = 28;

/// A re-execution whose inputs were refused, as after the removal of a secret, contradicts no result.
pub(crate) const REFUSED_INPUT_LEVEL: u16 = 28;

/// A pause by a quota earns no credit, a higher weight shortens a tenant's lead in service, and only a returning tenant
/// that needs devices is compared with those that wait for them.
pub(crate) const FAIR_RETURN_LEVEL: u16 = 29;

/// The oldest outcomes of webhooks make room for new ones, and not those of the oldest jobs.
pub(crate) const OUTCOME_ORDER_LEVEL: u16 = 29;

/// A tenant that holds tasks earns no credit for the part of its share that it does not ask for.
pub(crate) const UNUSED_SHARE_LEVEL: u16 = 30;

/// Introduces service in pools of devices and of labelled workers. A wait for a part of the cluster, for an earlier
/// stage or for another job earns no credit.
pub(crate) const POOL_LEVEL: u16 = 31;

/// A tenant that does not wait for room earns no credit, also while no other tenant waits for it.
pub(crate) const FREE_ROOM_LEVEL: u16 = 32;

/// A task that backfills a pool leaves its credit to the tenant of the larger task.
pub(crate) const BACKFILL_CREDIT_LEVEL: u16 = 32;

/// A submission that must not wait for its quota needs room only for the tasks that its job runs at once.
pub(crate) const PARALLEL_QUOTA_LEVEL: u16 = 32;

/// A deletion ends the charge for content that has expired, because its retention time was lowered.
pub(crate) const EXPIRED_CHARGE_LEVEL: u16 = 33;

/// Introduces parts of arrays, with which a rerun selects more tasks than a submission can list.
pub const ARRAY_PART_LEVEL: u16 = 34;

/// Service that a tenant got while nobody waited is no debt to a tenant that comes to the idle cluster before it.
pub(crate) const IDLE_RETURN_LEVEL: u16 = 34;
