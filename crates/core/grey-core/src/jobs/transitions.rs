//! Transitions of a task and their counters. No other module moves a task from one count to another.

use serde::{Deserialize, Serialize};

use super::rows::{Group, Job, LiveTask, Phase};
use crate::content::JobInputs;
use crate::model::{
    AttemptId, Counts, Effect, Event, EventKind, FlowRecord, HistoryRecord, JobId, JobRecord, LostAttempt,
    Outcome, Retries, TaskId, TaskRange, TaskSpec, TenantId, WorkerId, limits,
};
use crate::state::{Stop, Transaction};

/// The run time of an attempt that leaves its worker, for which its tenant is charged.
#[derive(Clone, Copy)]
pub(crate) enum Ran {
    /// The attempt never started, or its tenant lost it through no fault of its own.
    Not,
    /// The attempt ended by itself after this many microseconds, as its worker reported.
    Ended(u64),
    /// The attempt was stopped after this many microseconds.
    Stopped(u64),
}

/// The way in which an attempt has not succeeded. Of those in a gang, the highest counts: the other members usually fail
/// when one disappears.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Setback {
    /// The task itself has failed.
    Failed,
    /// Its worker has failed, or was lost.
    Lost,
    /// The cluster has taken the attempt back. This uses no retry.
    Returned,
}

impl Setback {
    pub(crate) fn allows_retry(self, live: &LiveTask, retries: Retries) -> bool {
        match self {
            Setback::Failed => live.failures < retries.failure,
            Setback::Lost => live.losses < retries.infrastructure,
            Setback::Returned => true,
        }
    }

    /// Uses up a retry.
    pub(crate) fn count(self, live: &mut LiveTask) {
        match self {
            Setback::Failed => live.failures = live.failures.saturating_add(1),
            Setback::Lost => live.losses = live.losses.saturating_add(1),
            Setback::Returned => {}
        }
    }
}

/// Selects a field of [`Counts`].
pub(crate) type CountField = fn(&mut Counts) -> &mut u64;

pub(crate) const PENDING: CountField = |counts| &mut counts.pending;

pub(crate) const ASSIGNED: CountField = |counts| &mut counts.assigned;

pub(crate) const RUNNING: CountField = |counts| &mut counts.running;

const COMPLETED: CountField = |counts| &mut counts.completed;

const FAILED: CountField = |counts| &mut counts.failed;

pub(crate) const CANCELLED: CountField = |counts| &mut counts.cancelled;

/// The final result of a task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Completed,
    Failed,
    Cancelled,
}

pub(crate) fn take(count: &mut u64, amount: u64, what: &'static str) -> Result<(), Stop> {
    *count = count.checked_sub(amount).ok_or(Stop::Bug(what))?;
    Ok(())
}

impl Transaction<'_> {
    pub(crate) fn job_mut(&mut self, job: JobId) -> Result<&mut Job, Stop> {
        self.rows.jobs.get_mut(&job).ok_or(Stop::Bug("a group without its job"))
    }

    pub(crate) fn group_row(&self, group: TaskId) -> Result<&Group, Stop> {
        self.rows.groups.get(&group).ok_or(Stop::Bug("a live task without its group"))
    }

    pub(crate) fn job_and_tenant(&self, group: TaskId) -> Result<(JobId, TenantId), Stop> {
        let job = self.group_row(group)?.job;
        let row = self.rows.jobs.get(&job).ok_or(Stop::Bug("a group without its job"))?;
        Ok((job, row.info.tenant))
    }

    /// Moves `amount` tasks of a job from one count to another.
    pub(crate) fn move_count(
        &mut self,
        job: JobId,
        from: CountField,
        to: CountField,
        amount: u64,
    ) -> Result<(), Stop> {
        let counts = &mut self.job_mut(job)?.counts;
        take(from(counts), amount, "a job's count fell below zero")?;
        *to(counts) += amount;
        Ok(())
    }

    /// Removes an attempt from its worker's charge and from its tenant's usage.
    pub(crate) fn release(
        &mut self,
        worker: WorkerId,
        task: TaskId,
        group: TaskId,
        ran: Ran,
    ) -> Result<(), Stop> {
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?.clone();
        let resources = spec.resources;
        let (job, tenant) = self.job_and_tenant(group)?;
        self.settle_service(job, tenant, &spec, ran)?;
        self.release_from_worker(worker, task, &spec)?;
        self.executor_released(worker, spec.executor, task);
        if self.rows.fetching.contains(&task) {
            self.rows.fetching.remove(&task);
        }
        if self.rows.tolerances.contains(&task) {
            self.rows.tolerances.remove(&task);
            self.end_wait(worker, task);
        }
        let row = self.tenant_mut(tenant)?;
        take(&mut row.held_tasks, 1, "a tenant's held tasks fell below zero")?;
        row.usage = row.usage.checked_sub(&resources).ok_or(Stop::Bug("a tenant's usage fell below zero"))?;
        Ok(())
    }

    /// Handles a lost attempt: its task waits in the phase `waiting`, or has failed permanently. `outcome` is the one that
    /// its worker has reported.
    pub(crate) fn lose_until(
        &mut self,
        attempt: AttemptId,
        waiting: Phase,
        (ran, outcome): (Ran, Option<Outcome>),
    ) -> Result<(), Stop> {
        let Some(live) = self.rows.live.get(&attempt.task).cloned() else { return Ok(()) };
        let Some(worker) = live.phase.worker() else { return Ok(()) };
        if live.epoch != attempt.epoch {
            return Ok(());
        }
        // A reported failure counts, or a task whose input is gone would never fail.
        let was_fetching = outcome.is_none()
            && matches!(live.phase, Phase::Assigned { .. })
            && self.rows.fetching.contains(&attempt.task);
        self.release(worker, attempt.task, live.group, ran)?;
        let (job, _) = self.job_and_tenant(live.group)?;
        if let Phase::Stopping { .. } = live.phase {
            let lost = LostAttempt { job, epoch: attempt.epoch, was_cancelled: true };
            self.effects.push(Effect::History(HistoryRecord::Lost(attempt.task, lost)));
            self.stopped(attempt.task, job)?;
            self.note_attempt_end(job, attempt.task, outcome, false);
            return Ok(());
        }
        let is_victim = self.interruption_of(attempt).is_some_and(|order| order.is_preemption());
        // A worker starts an attempt when its inputs have arrived, also without contact.
        let setback = match (is_victim, was_fetching) {
            (true, _) => Setback::Returned,
            (_, true) => self.return_of_started(live.group),
            _ => Setback::Lost,
        };
        self.after_attempt((job, attempt), &live, outcome, Some((setback, waiting)))
    }

    /// The setback of an attempt that may have started, and has ended through no fault of its task.
    pub(crate) fn return_of_started(&self, group: TaskId) -> Setback {
        match self.rows.specs.get(&group).and_then(|spec| spec.options.at_most_once) {
            Some(()) => Setback::Lost,
            None => Setback::Returned,
        }
    }

    /// Moves on the task of an attempt that is released. After a setback it waits in the given phase, unless it has no
    /// retry left for it.
    pub(crate) fn after_attempt(
        &mut self,
        (job, attempt): (JobId, AttemptId),
        live: &LiveTask,
        outcome: Option<Outcome>,
        setback: Option<(Setback, Phase)>,
    ) -> Result<(), Stop> {
        self.count_restart(attempt.task, live, outcome);
        let spec = self.rows.specs.get(&live.group).ok_or(Stop::Bug("a group without its specification"))?;
        if spec.options.gang.is_some() {
            return self.end_member(attempt.task, live, outcome, setback);
        }
        let (task, from) = (attempt.task, held_count(live.phase));
        let retry = setback.filter(|(setback, _)| setback.allows_retry(live, spec.retries));
        match (setback, retry) {
            (None, _) => self.end_task(task, job, from, End::Completed)?,
            (_, Some((setback, waiting))) => self.wait_again(task, live.group, from, |live| {
                setback.count(live);
                live.phase = waiting;
            })?,
            (Some((setback, _)), None) => {
                if setback == Setback::Lost {
                    let lost = LostAttempt { job, epoch: attempt.epoch, was_cancelled: false };
                    self.effects.push(Effect::History(HistoryRecord::Lost(task, lost)));
                }
                self.end_task(task, job, from, End::Failed)?;
            }
        }
        self.note_attempt_end(job, task, outcome, retry.is_some());
        Ok(())
    }

    /// Tells the watchers of a job that an attempt has ended. A lost one has no outcome.
    pub(crate) fn note_attempt_end(
        &mut self,
        job: JobId,
        task: TaskId,
        outcome: Option<Outcome>,
        retry: bool,
    ) {
        let (class, exit_code) = (outcome.map_or("lost", Outcome::class), outcome.map(Outcome::exit_code));
        let kind = EventKind::AttemptEnded { task, outcome: class, exit_code, retry };
        self.effects.push(Effect::Event(Event { index: self.index, job, kind }));
    }

    /// Returns a task to the queue.
    pub(crate) fn wait_again(
        &mut self,
        task: TaskId,
        group: TaskId,
        from: CountField,
        change: impl FnOnce(&mut LiveTask),
    ) -> Result<(), Stop> {
        let (job, tenant) = self.job_and_tenant(group)?;
        self.move_count(job, from, PENDING, 1)?;
        self.tenant_mut(tenant)?.queued_tasks += 1;
        let held_by = self.rows.live.get(&task).and_then(|live| live.phase.worker());
        let avoids = self.rows.specs.get(&group).is_some_and(|spec| spec.options.avoided_nodes.is_some());
        if let Some(worker) = held_by.filter(|_| avoids) {
            self.keep_apart(job, worker, false)?;
        }
        let live = self.rows.live.get_mut(&task).ok_or(Stop::Bug("a live task disappeared"))?;
        live.clock = None;
        change(live);
        Ok(())
    }

    /// Ends a live task.
    pub(crate) fn end_task(
        &mut self,
        task: TaskId,
        job: JobId,
        from: CountField,
        end: End,
    ) -> Result<(), Stop> {
        self.remove_live(task, job)?;
        let to = match end {
            End::Completed => COMPLETED,
            End::Failed => FAILED,
            End::Cancelled => CANCELLED,
        };
        self.move_count(job, from, to, 1)?;
        self.note_ended(job, TaskRange::single(task), end == End::Completed)
    }

    /// Removes the rows of a task.
    fn remove_live(&mut self, task: TaskId, job: JobId) -> Result<(), Stop> {
        self.rows.live.remove(&task);
        self.drop_claim(task);
        self.drop_restarts(task);
        self.drop_mark(task);
        self.drop_interruption(task);
        self.drop_saved_state(task, job)
    }

    /// Ends a task that was never assigned as a success.
    pub(crate) fn complete_unassigned(&mut self, job: JobId, task: TaskId) -> Result<(), Stop> {
        self.move_count(job, PENDING, COMPLETED, 1)?;
        let tenant = self.job_mut(job)?.info.tenant;
        self.dequeue(tenant, 1)?;
        self.note_ended(job, TaskRange::single(task), true)
    }

    /// Removes the task of a cancelled attempt that has stopped.
    pub(crate) fn stopped(&mut self, task: TaskId, job: JobId) -> Result<(), Stop> {
        self.remove_live(task, job)?;
        take(&mut self.job_mut(job)?.stopping, 1, "a job's stopping attempts fell below zero")
    }

    /// Moves a job to history once all its tasks have ended.
    pub(crate) fn end_job_if_done(&mut self, job: JobId, wall_ms: u64) -> Result<(), Stop> {
        if !self.rows.jobs.contains(&job) {
            return Ok(());
        }
        self.settle_flow(job)?;
        let Some(row) = self.rows.jobs.get(&job).cloned() else { return Ok(()) };
        if row.counts.live() == 0
            && row.stopping > 0
            && !self.old_rules().ends_stopped_jobs_early()
            && grey_proof::utc(wall_ms).is_some()
        {
            // The job ends with the stop of its last attempt, for which the worker may report no time.
            self.rows.meta.wall_ms = self.rows.meta.wall_ms.max(wall_ms);
        }
        if row.counts.live() > 0 || row.stopping > 0 {
            return Ok(());
        }
        let mut groups: Vec<(TaskRange, TaskSpec)> = Vec::new();
        for first in self.group_ids(&row) {
            let group = self.group_row(first)?.tasks;
            let spec = self.rows.specs.get(&first).ok_or(Stop::Bug("a group without its specification"))?;
            groups.push((group, spec.as_ref().clone()));
            self.rows.groups.remove(&first);
            self.rows.specs.remove(&first);
        }
        if let Some(key) = &row.info.key {
            let expires_at_ms = self.deadline_base_ms().saturating_add(limits::KEY_RETENTION_MS);
            if let Some(record) = self.rows.keys.get_mut(&(row.info.tenant, key.clone())) {
                record.expires_at_ms = Some(expires_at_ms);
            }
        }
        self.rows.jobs.remove(&job);
        self.rows.job_services.remove(&job);
        self.release_grant(job);
        self.release_secret_envs(row.info.tenant, groups.iter().map(|(_, spec)| spec))?;
        let flow = self.remove_flow(job);
        let inputs =
            JobInputs::of_job(groups.iter().map(|(_, spec)| spec), flow.as_ref().map(|(flow, _)| &**flow));
        if let Some((flow, broken)) = flow {
            let record = FlowRecord { flow: flow.as_ref().clone(), broken };
            self.effects.push(Effect::History(HistoryRecord::Flow(job, Box::new(record))));
        }
        // No report has the end of a job that is cancelled while it waits. Retention counts from this time, so it must
        // not lie before the cancel.
        let at_least_ms = self.rows.meta.wall_ms.max(row.info.created_at_ms);
        // A clock that is behind must not make a new result look old.
        let ended_at_ms = wall_ms.max(at_least_ms).max(self.read_time().map_or(0, |time| time.date_ms()));
        self.let_go_of_inputs(row.info.tenant, Some(job), &inputs, ended_at_ms);
        let stored = self.rows.job_storage.get(&job).map(|stored| (stored.logs, stored.results));
        if let Some(((_, first), stored)) = groups.first_mut().zip(stored)
            && stored != (0, 0)
            && !self.old_rules().lacks_input_rows()
        {
            first.options.output_bytes = Some(stored);
        }
        if let Some(cached) = self.rows.gates.get(&job).map(|gate| gate.cached) {
            self.rows.gates.remove(&job);
            if let Some((_, first)) = groups.first_mut().filter(|_| cached > 0) {
                first.options.cached_tasks = Some(cached);
            }
        }
        self.expire_storage(job, row.info.tenant, ended_at_ms);
        self.note_job_end(job, &row.counts, ended_at_ms);
        self.settle_verifications(job, ended_at_ms)?;
        self.begin_webhook(job, row.info.tenant, &groups);
        let record = JobRecord { info: row.info.as_ref().clone(), counts: row.counts, ended_at_ms, groups };
        self.effects.push(Effect::History(HistoryRecord::Job(job, Box::new(record))));
        let kind = EventKind::Ended(row.counts);
        self.effects.push(Effect::Event(Event { index: self.index, job, kind }));
        Ok(())
    }

    /// The first tasks of a job's groups, ascending.
    pub(crate) fn group_ids(&self, job: &Job) -> Vec<TaskId> {
        let tasks = job.info.tasks;
        self.rows.base.groups.range(tasks.first..tasks.end()).map(|(first, _)| *first).collect()
    }
}

/// The count that contains the task of a held attempt.
pub(crate) fn held_count(phase: Phase) -> CountField {
    match phase {
        Phase::Assigned { .. } => ASSIGNED,
        Phase::Running { .. } | Phase::Stopping { .. } => RUNNING,
        Phase::Ready | Phase::Backoff { .. } | Phase::InGang => PENDING,
    }
}
