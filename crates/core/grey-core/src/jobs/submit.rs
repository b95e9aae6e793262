//! Submissions. A job is accepted completely or not at all.

use std::sync::Arc;

use super::rows::{Group, Job, KeyRecord};
use super::submission::{GroupSubmission, IdempotencyKey, Submit};
use crate::jobs::validate;
use crate::model::{
    Answer, CardPart, Counts, Effect, Event, EventKind, JobId, JobInfo, Rejection, SandboxLevel, SpecOptions,
    TaskId, TaskRange, TaskSpec, TenantId, limits,
};
use crate::state::{State, Stop, Transaction, too_many};

impl State {
    /// Gives a submitted task the caps of its tenant, and its `least` isolation.
    pub fn admit(&self, tenant: TenantId, least: SandboxLevel, spec: &mut TaskSpec) {
        if let Some(part) = spec.options.card_part {
            spec.options.card_part = Some(CardPart { tenant, ..part });
        }
        match self.capped_by_quota(tenant, spec) {
            Some(capped) => *spec = capped,
            None => spec.demand(least),
        }
        self.apply_network_rule(tenant, spec);
    }

    /// Whether a tenant's idempotency key is stored. A submission with such a key creates no new job.
    pub fn knows_key(&self, tenant: TenantId, key: &str) -> bool {
        self.keys.contains_key(&(tenant, key.to_owned()))
    }

    /// The job and the tasks of an earlier submission with the same idempotency key and body.
    pub fn job_of_key(&self, tenant: TenantId, key: &IdempotencyKey) -> Option<(JobId, TaskRange)> {
        let record = self.keys.get(&(tenant, key.key.clone()))?;
        (record.body == key.body).then_some((record.job, record.tasks))
    }

    /// The tasks that the submission with a tenant's idempotency key created.
    pub fn tasks_of_key(&self, tenant: TenantId, key: &str) -> Option<TaskRange> {
        self.keys.get(&(tenant, key.to_owned())).map(|record| record.tasks)
    }
}

impl Transaction<'_> {
    pub(crate) fn submit(&mut self, mut body: Submit) -> Result<Answer, Stop> {
        let state = self.rows.base;
        if !state.partitions.is_empty()
            && body.key.as_ref().is_none_or(|key| !state.knows_key(body.tenant, &key.key))
        {
            state.apply_partitions(body.groups.iter_mut().map(|group| &mut group.spec))?;
        }
        self.create_job(body)
    }

    /// Re-executions begin here, because a later change of partitions must not prevent the check of a result.
    pub(crate) fn create_job(&mut self, body: Submit) -> Result<Answer, Stop> {
        let total = validate::submission(&body)?;
        let tenant = self.rows.tenants.get(&body.tenant).ok_or(Rejection::UnknownTenant(body.tenant))?;
        if let Some(answer) = self.repeated(&body)? {
            return Ok(answer);
        }
        #[cfg(feature = "mutants")]
        let suspended = tenant.suspended && self.rows.base.mutant != Some(crate::Mutant::ForgetSuspension);
        #[cfg(not(feature = "mutants"))]
        let suspended = tenant.suspended;
        if suspended {
            return Err(Rejection::TenantSuspended(body.tenant).into());
        }
        let queued = tenant.queued_tasks.saturating_add(u64::from(total));
        let quota = self.rows.quotas.get(&body.tenant).copied().unwrap_or_default();
        #[cfg(feature = "mutants")]
        let quota = if self.rows.base.mutant == Some(crate::Mutant::IgnoreQuota) {
            Default::default()
        } else {
            quota
        };
        let queue_limit = quota.quota.queued_tasks.unwrap_or_else(|| self.rows.base.default_queued_tasks());
        if queued > queue_limit {
            return Err(too_many(Rejection::QUEUED_TASKS, queue_limit));
        }
        self.rows.base.check_quota(&body)?;
        self.rows.base.check_sources(&body)?;
        self.rows.base.check_known_secrets(&body)?;
        self.check_webhook(&body)?;
        self.rows.base.check_networks(&body)?;
        self.rows.base.check_run_as(&body)?;
        let awaited = self.awaited_jobs(&body)?;
        let usual = self.rows.base.default_rate();
        let charged = quota.charged(usual, u64::from(total), self.rows.meta.time_ms)?;
        let keys = tenant.keys + u64::from(body.key.is_some());
        if keys > limits::TENANT_KEYS {
            return Err(too_many("idempotency keys", limits::TENANT_KEYS));
        }
        let inputs = body.inputs();
        let (job, tasks) = self.number(total.saturating_add(body.flow.spare_ids()))?;
        self.rows.meta.wall_ms = body.wall_ms;
        self.return_to_service(body.tenant, body.groups.iter().any(|group| !group.spec.devices.is_empty()));
        if let Some(tenant) = self.rows.tenants.get_mut(&body.tenant) {
            tenant.queued_tasks = queued;
            tenant.keys = keys;
        }
        if charged != quota {
            self.rows.quotas.insert(body.tenant, charged);
        }
        if let Some(key) = &body.key {
            let record = KeyRecord { body: key.body, job, tasks, expires_at_ms: None };
            self.rows.keys.insert((body.tenant, key.key.clone()), record);
        }
        self.hold_job(job, awaited, body.wall_ms);
        let unshared = self.hold_inputs(body.tenant, Some(job), &inputs);
        self.charge_storage(job, body.tenant, unshared);
        self.reserve_verifications(job, body.tenant, tasks, &body.groups)?;
        let mut groups = body.flow.numbered(tasks.first, body.groups);
        self.insert_flow(job, body.flow, &groups);
        self.hold_grant(job, groups.iter_mut().map(|(_, group)| &mut group.spec))?;
        self.hold_secret_envs(body.tenant, groups.iter_mut().map(|(_, group)| &mut group.spec))?;
        let least = self.least_isolation(body.tenant);
        for (_, group) in &mut groups {
            self.rows.base.admit(body.tenant, least, &mut group.spec);
        }
        self.insert_groups(job, tasks, groups);
        let info = JobInfo {
            tenant: body.tenant,
            submitter: body.submitter,
            name: body.name,
            labels: body.labels,
            created_at_ms: body.wall_ms,
            tasks,
            key: body.key.map(|key| key.key),
        };
        let counts = Counts { pending: u64::from(total), ..Counts::default() };
        self.rows.jobs.insert(job, Job { info: Arc::new(info), counts, stopping: 0 });
        self.effects.push(Effect::Event(Event { index: self.index, job, kind: EventKind::Submitted }));
        Ok(Answer::Submitted { job, tasks, duplicate: false })
    }

    fn repeated(&self, body: &Submit) -> Result<Option<Answer>, Stop> {
        let Some(key) = &body.key else { return Ok(None) };
        match self.rows.keys.get(&(body.tenant, key.key.clone())) {
            None => Ok(None),
            Some(record) if record.body == key.body => {
                Ok(Some(Answer::Submitted { job: record.job, tasks: record.tasks, duplicate: true }))
            }
            Some(record) => Err(Rejection::IdempotencyConflict { job: record.job }.into()),
        }
    }

    fn number(&mut self, total: u32) -> Result<(JobId, TaskRange), Stop> {
        let meta = &mut self.rows.meta;
        let first = TaskId(meta.tasks_submitted + 1);
        let jobs =
            meta.jobs_submitted.checked_add(1).ok_or_else(|| Rejection::Exhausted("job".to_owned()))?;
        let tasks = meta
            .tasks_submitted
            .checked_add(u64::from(total))
            .filter(|tasks| *tasks < u64::MAX - 1)
            .ok_or_else(|| Rejection::Exhausted("task".to_owned()))?;
        meta.jobs_submitted = jobs;
        meta.tasks_submitted = tasks;
        Ok((JobId(jobs), TaskRange { first, count: total }))
    }

    fn insert_groups(&mut self, job: JobId, all: TaskRange, groups: Vec<(TaskRange, GroupSubmission)>) {
        let (mut queued_at_ms, mut previous) = (self.rows.meta.time_ms, SpecOptions::default());
        for (tasks, mut group) in groups {
            group.spec.options.share([&previous].into_iter().chain(self.rows.base.newest_options()));
            previous.clone_from(&group.spec.options);
            // A chain of arrays finishes the items that it has begun, so few released tasks wait.
            let follows = group.spec.follows_by_item();
            queued_at_ms = queued_at_ms.saturating_sub(follows.into());
            let row = Group {
                job,
                tasks,
                priority: group.spec.priority,
                queued_at_ms: if follows { queued_at_ms } else { self.rows.meta.time_ms },
                pending: self.pass_gate((job, all), tasks, &group),
            };
            self.rows.groups.insert(tasks.first, row);
            self.rows.specs.insert(tasks.first, group.spec.into());
        }
    }
}
