//! Workers that take only the tasks of some tenants, or only tasks that are expected to end before their deadline.

use serde::{Deserialize, Serialize};

use super::register::RegisterWorker;
use super::rows::Worker;
use crate::model::{ELASTIC_LEVEL, TaskId, TaskSpec, TenantId, WorkerId, limits};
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
}

/// The reason why a restricted worker does not take a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exclusion {
    Tenant,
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

    /// The workers that take tasks now and could run this one, however busy they are.
    pub fn workers_for<'a>(
        &'a self,
        tenant: TenantId,
        spec: &'a TaskSpec,
    ) -> impl Iterator<Item = &'a Worker> {
        let serves = move |id| self.restriction(id).is_none_or(|restriction| restriction.serves(tenant));
        let usable =
            self.workers.iter().filter(move |(id, worker)| worker.usable_slots() > 0 && serves(**id));
        usable.map(|(_, worker)| worker).filter(|worker| worker.suits(spec) && !self.is_blocked(&worker.node))
    }

    /// A task is expected to need the mean time of its job's attempts. Until one has ended, only a timeout of its own
    /// tells anything. A task that resumes can use any time.
    pub fn applicant(&self, group: TaskId) -> Option<Applicant> {
        let (spec, job) = (self.spec(group)?, self.groups.get(&group)?.job);
        let tenant = self.jobs.get(&job)?.info.tenant;
        let says_nothing = [self.tenants.get(&tenant)?.defaults.timeout_ms, limits::TIMEOUT_MS];
        let needs_ms = match self.job_service(job).known_duration_us() {
            _ if spec.options.resume.is_some() => 0,
            Some(mean_us) => mean_us.div_ceil(1_000).min(spec.timeout_ms),
            None if says_nothing.contains(&spec.timeout_ms) => 0,
            None => spec.timeout_ms,
        };
        Some(Applicant { tenant, needs_ms })
    }

    pub fn exclusion(&self, worker: WorkerId, task: Applicant) -> Option<Exclusion> {
        self.restrictions.get(&worker)?.excludes(task, self.meta.time_ms)
    }
}

impl Transaction<'_> {
    /// Takes the time that is left out of a registration, and returns its deadline.
    pub(crate) fn take_deadline(&self, body: &mut RegisterWorker) -> Option<u64> {
        let place = body.labels.iter().position(|(key, _)| key == TIME_LEFT_LABEL);
        let (_, left_ms) =
            body.labels.remove(place.filter(|_| self.rows.base.feature_level() >= ELASTIC_LEVEL)?);
        Some(self.deadline_base_ms().saturating_add(left_ms.parse().ok()?))
    }

    /// Gives a worker the labels and the tenants of its token, and its deadline.
    pub(crate) fn restrict(&mut self, worker: WorkerId, deadline_ms: Option<u64>) {
        let Some(row) = self.rows.workers.get_mut(&worker) else { return };
        let terms =
            self.rows.base.origin_of(&row.node).map(|origin| origin.terms.clone()).unwrap_or_default();
        row.labels.retain(|(key, _)| terms.labels.iter().all(|(fixed, _)| fixed != key));
        row.labels.extend(terms.labels);
        row.labels.sort();
        let restriction = Restriction { tenants: terms.tenants, deadline_ms };
        if restriction != Restriction::default() {
            self.rows.restrictions.insert(worker, restriction);
        } else if self.rows.restrictions.contains(&worker) {
            self.rows.restrictions.remove(&worker);
        }
    }
}
