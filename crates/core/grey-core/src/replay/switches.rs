//! The released rules that a later feature level has replaced, each with that level.

use crate::state::{State, Transaction};

/// Tells which old rules hold at the feature level in force. None does at the newest level.
#[derive(Clone, Copy)]
pub(crate) struct OldRules {
    in_force: u16,
}

impl State {
    pub(crate) fn old_rules(&self) -> OldRules {
        OldRules { in_force: self.meta.feature_level }
    }

    /// Whether the renewal of a certificate leaves an appraisal. Servers renew theirs while they wait for the raise.
    pub fn records_appraisals(&self) -> bool {
        !self.old_rules().lacks_appraisals()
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
    // Features that earlier levels lack.

    /// Tenants have no quotas.
    lacks_quotas: below 4;
    /// The state does not know the issuing key.
    lacks_authority: below 4;
    /// Executors have no circuit breakers.
    lacks_breakers: below 5;
    /// The service of tenants is not counted.
    lacks_service: below 9;
    /// No server is a spare.
    lacks_spares: below 9;
    /// Commands leave no audit records.
    lacks_audit_records: below 10;
    /// Neither the cluster nor a tenant has a minimum isolation level.
    lacks_isolation_settings: below 11;
    /// Quotas limit only queues and rates.
    lacks_resource_quotas: below 12;
    /// Stored content is not charged, and the state has no retention times.
    lacks_storage_charges: below 13;
    /// No task is verified.
    lacks_verification: below 14;
    /// Nodes have no appraisals, and a result counts whatever the tier of its worker has become.
    lacks_appraisals: below 15;
    /// Neither the cluster nor a tenant has a network rule.
    lacks_network_rules: below 18;
    /// The time of a command that loses attempts does not become the end of their job.
    ignores_loss_time: below 22;
    /// Service is not counted in pools of devices and of labelled workers.
    lacks_pools: below 31;
    /// No attempt outlives the lease of its worker.
    lacks_tolerances: below 35;
    /// The inputs of tenants have no rows.
    lacks_input_rows: below 35;
    /// A cancelled attempt is not billed.
    bills_no_cancelled_attempts: below 35;
    /// A webhook needs a secret.
    signs_every_webhook: below 35;
    /// The failed tasks of a stage are not counted.
    counts_no_stage_failures: below 35;
    /// There is no preemption, and no gang.
    lacks_sharing: below 35;
    /// Workers have neither deadlines nor restrictions to tenants.
    lacks_elastic_workers: below 35;
    /// The state does not record the attempts that were entered or changed.
    ignores_entering: below 36;
    /// Tenants have no Unix users.
    lacks_tenant_users: below 36;
    /// The state has no confirmed time.
    lacks_confirmed_time: below 36;
    /// Neither a gang nor an assignment has the names of workers.
    lacks_worker_names: below 36;

    // Rules that later levels have replaced.

    /// Every lost worker is penalised, even together with all others, and its tasks run again at once.
    penalises_every_loss: below 6;
    /// The rows of a worker stay when its node is removed.
    keeps_removed_workers: below 7;
    /// A report counts if its worker was blocked only after it was proposed.
    accepts_blocked_reports: below 8;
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
    /// The state does not note that the last checkpoint of a task was dropped.
    forgets_dropped_checkpoints: below 36;
    /// A network rule binds only tasks at the isolation level `full`.
    ignores_network_rules_below_full: below crate::SAFETY_LEVEL;
    /// No run of a schedule is separated.
    trusts_all_schedules: below crate::SAFETY_LEVEL;
    /// Ownership is off, unless the tenant or the cluster turns it on.
    shares_jobs_by_default: below crate::SAFETY_LEVEL;
}
