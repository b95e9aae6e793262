//! The released rules that a later feature level has replaced, each with that level.

use crate::model::{SERVICE_LEVEL, WORKER_RECOVERY_LEVEL};
use crate::state::{State, Transaction};

/// Removes the rows of a worker when its node is removed.
pub const FORGET_REMOVED_NODES_LEVEL: u16 = 7;

/// Refuses all reports of blocked workers, also those that were in flight when the worker was blocked.
pub const REJECT_BLOCKED_REPORTS_LEVEL: u16 = 8;

/// Tells which old rules hold at the feature level in force. None does at the newest level.
#[derive(Clone, Copy)]
pub(crate) struct OldRules {
    in_force: u16,
}

impl State {
    pub(crate) fn old_rules(&self) -> OldRules {
        OldRules { in_force: self.meta.feature_level }
    }
}

impl Transaction<'_> {
    pub(crate) fn old_rules(&self) -> OldRules {
        OldRules { in_force: self.rows.meta.feature_level }
    }
}

macro_rules! old_rules {
    ($($(#[$doc:meta])* $name:ident: below $level:expr;)+) => {
        $(const _: () = assert!($level <= crate::RELEASED_LEVEL + 1, "all new work shares the open level");)+

        impl OldRules {
            $($(#[$doc])* pub(crate) fn $name(self) -> bool {
                self.in_force < $level
            })+
        }
    };
}

old_rules! {
    /// Every lost worker is penalised, even together with all others, and its tasks run again at once.
    penalises_every_loss: below WORKER_RECOVERY_LEVEL;
    /// The rows of a worker stay when its node is removed.
    keeps_removed_workers: below FORGET_REMOVED_NODES_LEVEL;
    /// A report counts if its worker was blocked only after it was proposed.
    accepts_blocked_reports: below REJECT_BLOCKED_REPORTS_LEVEL;
    /// Fair share compares the resources that tenants hold, and not their service over time.
    shares_held_resources: below SERVICE_LEVEL;
    /// A worker cannot return an attempt that has started.
    returns_only_unstarted: below 17;
    /// A tenant is charged service for attempts that are lost with their worker, or that a worker returns.
    charges_lost_time: below 20;
    /// A cluster has at most [`FOUNDING_TENANTS`](crate::limits::FOUNDING_TENANTS) tenants.
    has_few_tenants: below 20;
    /// The used part of a tenant's submission rate drains at a changed rate, also for the time before the change.
    drains_at_new_rate: below 21;
    /// A recovery does not advance the wall clock of the state.
    ignores_recovery_time: below 21;
    /// Deadlines count from cluster time, also while it lags behind the time of the entry.
    counts_from_lagging_time: below 22;
    /// An overdue attempt counts against its worker, even if no other worker could take over.
    penalises_only_worker: below 22;
    /// The changed timeout of a single task does not reach its specification.
    keeps_specified_timeout: below 23;
    /// A quarantine counts from cluster time, also while it lags.
    quarantines_from_lagging_time: below 24;
    /// Attempts that a new incarnation of a worker does not hold run again at once.
    ignores_former_lease: below 25;
    /// A worker that is being removed cannot register again.
    refuses_leaving_workers: below 26;
    /// An entry advances cluster time by at most [`TIME_STEP_MS`](crate::limits::TIME_STEP_MS).
    lags_after_quiet_period: below 27;
    /// The replaced certificates of a node are removed.
    drops_replaced_certificates: below 27;
    /// Expired tokens and nonces count against their limits.
    counts_expired_tokens: below 27;
    /// The deletion of a job's content ends its charge only if the retention times have not changed.
    releases_one_row: below 27;
    /// A job that its limit of failures stops can end before the time of its last failure.
    ends_stopped_jobs_early: below 27;
    /// No key can replace a next secrets key, even if no secret has that one.
    keeps_unused_next_key: below 27;
    /// A returning tenant is compared with all active tenants, and not with those that wait for room.
    compares_with_all_active: below 27;
    /// The loss of a drained worker is a failure, and lost workers raise the limit of quarantines.
    penalises_drained_workers: below 28;
    /// No new worker replaces one that a recovery has left, and lost workers stay near their limit.
    keeps_lost_workers: below 28;
    /// A worker has the name that it announces, and not that of its node.
    takes_announced_name: below 28;
    /// Of a range of earlier tasks, only the first one is checked for deleted content.
    checks_first_source_only: below 28;
    /// A re-execution whose inputs were refused contradicts the result.
    blames_refused_inputs: below 28;
    /// A pause by a quota earns credit, and a higher weight leaves a tenant's lead in service as it is.
    credits_pauses: below 29;
    /// The webhook outcomes of the oldest jobs make room for new ones, and not the oldest outcomes.
    drops_outcomes_by_job: below 29;
    /// A tenant that holds tasks earns credit for the part of its share that it does not ask for.
    credits_unused_share: below 30;
    /// A tenant that does not wait for room earns credit while no other tenant waits.
    credits_free_room: below 32;
    /// A task that backfills a pool takes the credit of the tenant of the larger task.
    backfill_takes_credit: below 32;
    /// A submission that must not wait needs room for all its tasks, also with a limit of parallel ones.
    needs_quota_for_all_tasks: below 32;
    /// A deletion leaves the charge for content that has expired under a lowered retention time.
    keeps_expired_charge: below 33;
    /// Service that a tenant got while nobody waited is a debt to a tenant that comes later.
    owes_for_idle_use: below 34;
    /// An attempt that its worker has ended for lack of contact uses a retry, and counts against the worker.
    blames_expired_leases: below 35;
    /// A verdict stays in the row of its verification, and counts against the limits from the task's submission on.
    keeps_verdicts_in_rows: below 36;
    /// The certificates of removed nodes stay in the state, and count against their limit.
    keeps_certificates_in_state: below 36;
    /// An attempt uses a retry if it is lost while it fetches its inputs, or if its result says that it was returned.
    blames_transfers: below 36;
    /// A network rule binds only tasks at the isolation level `full`.
    ignores_network_rules_below_full: below crate::SAFETY_LEVEL;
    /// No run of a schedule is separated.
    trusts_all_schedules: below crate::SAFETY_LEVEL;
    /// Ownership is off, unless the tenant or the cluster turns it on.
    shares_jobs_by_default: below crate::SAFETY_LEVEL;
}
