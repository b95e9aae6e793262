//! Workers that take only the tasks of some tenants, or only tasks that are expected to end before their deadline, and
//! tenants that accept only some workers.

use serde::{Deserialize, Serialize};

use super::register::RegisterWorker;
use super::rows::Worker;
use crate::model::{Ability, TaskId, TaskSpec, TenantId, WorkerId, limits};
use crate::state::{State, Transaction};

/// The label in which a worker announces the milliseconds until its deadline. A span needs no common clock. The state
/// does not keep the label.
pub const TIME_LEFT_LABEL: &str = "grey.time_left_ms";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// The only tenants, ascending. Empty for all.
    pub tenants: Vec<TenantId>,
    /// In cluster milliseconds.
    pub deadline_ms: Option<u64>,
}

/// The facts of a task that restrictions concern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Applicant {
    pub tenant: TenantId,
    /// The time that it is expected to need; 0 if that is unknown.
    pub needs_ms: u64,
    /// Whether it must have the Unix user of its tenant.
    pub needs_user: bool,
}

/// The reason why a worker does not get a task that suits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exclusion {
    Tenant,
    /// The tenant does not permit the worker's owner.
    Owner,
    /// The worker cannot run tasks as the tenant's Unix user.
    User,
    Deadline,
}

impl Restriction {
    pub fn serves(&self, tenant: TenantId) -> bool {
        self.tenants.is_empty() || self.tenants.contains(&tenant)
    }

    pub(crate) fn excludes(&self, task: Applicant, now_ms: u64) -> Option<Exclusion> {
        let is_late =
            self.deadline_ms.is_some_and(|deadline_ms| now_ms.saturating_add(task.needs_ms) > deadline_ms);
        if self.serves(task.tenant) {
            is_late.then_some(Exclusion::Deadline)
        } else {
            Some(Exclusion::Tenant)
        }
    }
}

impl State {
    pub fn restriction(&self, worker: WorkerId) -> Option<&Restriction> {
        self.restrictions.get(&worker)
    }

    /// Whether any [`Exclusion`] is possible.
    pub(crate) fn has_exclusions(&self) -> bool {
        !(self.restrictions.is_empty() && self.tenant_owners.is_empty() && self.tenant_users.is_empty())
    }

    /// Whether a worker is for a tenant, and the tenant permits its owner.
    pub fn serves(&self, worker: WorkerId, tenant: TenantId) -> bool {
        self.restriction(worker).is_none_or(|restriction| restriction.serves(tenant))
            && self.permits_worker(tenant, worker)
    }

    /// Whether no [`Exclusion`] but a deadline keeps a task from a worker.
    pub(crate) fn may_run(&self, worker: WorkerId, tenant: TenantId, spec: &TaskSpec) -> bool {
        self.serves(worker, tenant) && (!self.needs_user(tenant, spec) || self.switches_users(worker))
    }

    fn switches_users(&self, worker: WorkerId) -> bool {
        self.workers.get(&worker).is_some_and(|row| row.abilities.has(Ability::User))
    }

    /// The workers that take tasks now and could run this one, however busy they are.
    pub fn workers_for<'a>(
        &'a self,
        tenant: TenantId,
        spec: &'a TaskSpec,
    ) -> impl Iterator<Item = &'a Worker> {
        let serves = move |id| self.may_run(id, tenant, spec);
        let usable =
            self.workers.iter().filter(move |(id, worker)| worker.usable_slots() > 0 && serves(**id));
        usable.map(|(_, worker)| worker).filter(|worker| worker.suits(spec) && !self.is_blocked(&worker.node))
    }

    pub fn applicant(&self, group: TaskId) -> Option<Applicant> {
        let job = self.groups.get(&group)?.job;
        let tenant = self.jobs.get(&job)?.info.tenant;
        self.applicant_of(tenant, self.spec(group)?, self.job_service(job).known_duration_us())
    }

    /// A task is expected to need the mean time of its job's attempts. Until one has ended, only a timeout that its user
    /// has chosen tells anything. A task that resumes can use any time.
    pub(crate) fn applicant_of(
        &self,
        tenant: TenantId,
        spec: &TaskSpec,
        mean_us: Option<u64>,
    ) -> Option<Applicant> {
        let says_nothing = [self.tenants.get(&tenant)?.defaults.timeout_ms, limits::TIMEOUT_MS];
        let needs_ms = match (mean_us, spec.options.expected_ms) {
            _ if spec.options.resume.is_some() => 0,
            (Some(mean_us), _) => mean_us.div_ceil(1_000).min(spec.timeout_ms),
            (None, Some(expected_ms)) => expected_ms.min(spec.timeout_ms),
            (None, None) if says_nothing.contains(&spec.timeout_ms) => 0,
            (None, None) => spec.timeout_ms,
        };
        Some(Applicant { tenant, needs_ms, needs_user: self.needs_user(tenant, spec) })
    }

    pub fn exclusion(&self, worker: WorkerId, task: Applicant) -> Option<Exclusion> {
        match self.restriction(worker).and_then(|restriction| restriction.excludes(task, self.meta.time_ms)) {
            Some(Exclusion::Tenant) => Some(Exclusion::Tenant),
            _ if !self.permits_worker(task.tenant, worker) => Some(Exclusion::Owner),
            _ if task.needs_user && !self.switches_users(worker) => Some(Exclusion::User),
            by_deadline => by_deadline,
        }
    }
}

impl Transaction<'_> {
    /// Takes the time that is left out of a registration, and returns its deadline.
    pub(crate) fn take_deadline(&self, body: &mut RegisterWorker) -> Option<u64> {
        let place = body.labels.iter().position(|(key, _)| key == TIME_LEFT_LABEL);
        let (_, left_ms) =
            body.labels.remove(place.filter(|_| !self.rows.base.old_rules().lacks_elastic_workers())?);
        Some(self.deadline_base_ms().saturating_add(left_ms.parse().ok()?))
    }

    /// Gives a worker the labels and the tenants of its token, and its deadline.
    pub(crate) fn restrict(&mut self, worker: WorkerId, deadline_ms: Option<u64>) {
        self.fix_labels(worker);
        let Some(row) = self.rows.workers.get(&worker) else { return };
        let tenants = self.rows.base.origin_of(&row.node).map(|origin| origin.terms.tenants.clone());
        let restriction = Restriction { tenants: tenants.unwrap_or_default(), deadline_ms };
        if restriction != Restriction::default() {
            self.rows.restrictions.insert(worker, restriction);
        } else if self.rows.restrictions.contains(&worker) {
            self.rows.restrictions.remove(&worker);
        }
    }
}
