//! Feature levels: the entries and rows that all servers of a cluster understand.
//!
//! Two neighbouring versions of Grey run side by side during an upgrade. The log and the state must not contain
//! anything that only the newer version understands before every server has that version. So each kind of entry has
//! the level that introduced it, and the state has the level in force. An entry raises the level in force by 1, once
//! every server has reported that it understands the next one. The raising entry itself has the new level, so a server
//! that does not understand the level halts there and not later.
//!
//! Each release brings 1 level. All changes until the next release share [`OPEN_LEVEL`].

/// The level in force in a new cluster, and the level of every kind of entry without a later one. Levels 1 and 2 were
/// never released.
pub const OLDEST_FEATURE_LEVEL: u16 = 3;

/// The newest level of the last release. The entries, rows and rules up to it never change.
pub const RELEASED_LEVEL: u16 = 37;

/// The level of everything that the next release brings. Its entries, rows and rules may still change.
pub const OPEN_LEVEL: u16 = 38;

/// The newest level that this version understands.
pub const NEWEST_FEATURE_LEVEL: u16 = OPEN_LEVEL;

/// The draft of a level that this version reads and writes. Count up the draft of [`OPEN_LEVEL`] when data that the
/// previous one wrote would be read or applied differently: such data is then refused, instead of misread. A release keeps
/// its last draft.
pub const fn draft_of(level: u16) -> Option<u32> {
    match level {
        35 => Some(4),
        36 => Some(6),
        37 => Some(1),
        38 => Some(1),
        _ => None,
    }
}

/// Introduces quotas of tenants.
pub(crate) const QUOTA_LEVEL: u16 = 4;

/// Introduces the state of the issuing key.
pub const AUTHORITY_LEVEL: u16 = 4;

/// Introduces circuit breakers for executors.
pub(crate) const BREAKER_LEVEL: u16 = 5;

/// Introduces quarantines that operators order and end.
pub(crate) const WORKER_RECOVERY_LEVEL: u16 = 6;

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

/// Introduces quotas of memory, CPU time, devices and concurrent tasks.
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

/// Introduces secrets of tenants.
pub const SECRETS_LEVEL: u16 = 18;

/// Introduces schedules, jobs that start after others, webhooks, and other automation.
pub const AUTOMATION_LEVEL: u16 = 19;

/// Introduces requesters of commands that lose attempts, whose time becomes the end of a job.
pub(crate) const LOSS_TIME_LEVEL: u16 = 22;

/// A job is charged for the files that its lists of items name.
pub const LISTED_FILES_LEVEL: u16 = 28;

/// Introduces service in pools of devices and of labelled workers. A wait for a part of the cluster, for an earlier
/// stage or for another job earns no credit.
pub(crate) const POOL_LEVEL: u16 = 31;

/// Introduces parts of arrays, with which a rerun selects more tasks than a submission can list.
pub const ARRAY_PART_LEVEL: u16 = 34;

/// Introduces the draft of a level, in the entry that raises it and in the state.
pub const DRAFT_LEVEL: u16 = 35;

/// Introduces attempts that outlive the lease of their worker.
pub const TOLERANCE_LEVEL: u16 = 35;

/// Introduces series of the resources that attempts use, and thread pools of the size of their task.
pub const USAGE_LEVEL: u16 = 35;

/// Introduces directories of any size, and optional outputs.
pub const DIRECTORY_LEVEL: u16 = 35;

/// Introduces the inputs of each tenant by digest, which count once for all its jobs, the layers of images, and parked
/// attempts.
pub const INPUTS_LEVEL: u16 = 35;

/// Introduces price lists, the meter of stored content, the billing of cancelled attempts, and caps from quotas.
pub const BILLING_LEVEL: u16 = 35;

/// Introduces webhooks without a signature, for tenants that do not have the default secret.
pub const UNSIGNED_WEBHOOK_LEVEL: u16 = 35;

/// Introduces placeholders, stages that follow others item by item, items from output files, the result cache, and
/// statements of version 3.
pub const PIPELINE_LEVEL: u16 = 35;

/// Introduces preemption, guarantees, gangs, checkpoints, and parts of GPUs.
pub const SHARING_LEVEL: u16 = 35;

/// Introduces tokens for many workers, workers with a deadline or for some tenants, and workers that leave or expire.
pub const ELASTIC_LEVEL: u16 = 35;

/// Introduces working directories, warnings before the timeout, requeues, secret variables of single jobs, and jobs that
/// wait for a failure.
pub const BATCH_LEVEL: u16 = 35;

/// Introduces outputs by their exact paths, tasks that replace a cached result, and results without a proof.
pub const BUILD_LEVEL: u16 = 35;

/// Introduces the watching of what cached tasks read.
pub const WATCH_LEVEL: u16 = 36;

/// Introduces arrays without an index, placeholders outside of commands, empty and partial arrays over output files,
/// and the mark of a partial rerun.
pub const ITEM_LEVEL: u16 = 36;

/// Introduces the flags of statements, the records and the prohibition of entering attempts, and channels.
pub const ENTERING_LEVEL: u16 = 36;

/// Introduces owners of workers, Unix users of tenants, charges of uploads, samples, and verdicts in the log.
pub const TRUST_LEVEL: u16 = 36;

/// Introduces confirmed time, a tolerance while inputs are fetched, and the removal of expired certificates.
pub const RESILIENCE_LEVEL: u16 = 36;

/// Introduces the environments of tasks, and the files of cancelled tasks.
pub const PROJECT_LEVEL: u16 = 36;

/// Introduces mapped users, the rights of jobs, aliases of tenants, partitions, and the choice of workers by name.
pub const SITE_LEVEL: u16 = 36;

/// Introduces the notes of results.
pub const NOTES_LEVEL: u16 = 37;

/// Introduces the times of inputs, lists of changes, keyboard interrupts, best-effort outputs and download caches.
pub const SHELL_LEVEL: u16 = 37;

/// Introduces planned retention times, and any number of deleted jobs.
pub const MAINTENANCE_LEVEL: u16 = 37;

/// Introduces tasks that run at most once, the names of those who cancel, the public queue, and the ownership of jobs.
pub const LAB_LEVEL: u16 = 37;

/// Introduces separated tasks, network rules below the isolation level `full`, and the people who own work.
pub const SAFETY_LEVEL: u16 = OPEN_LEVEL;
