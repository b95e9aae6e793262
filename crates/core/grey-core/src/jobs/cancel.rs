//! Cancels. They are final once committed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rows::{Job, Phase};
use super::transitions::{CANCELLED, End, PENDING, held_count};
use crate::model::{
    Ability, Answer, AttemptId, Cancellation, Canceller, Effect, JobId, Rejection, TaskId, TaskRange,
    TenantId, limits,
};
use crate::state::{Stop, Transaction, refuse};

/// The most cancellations that a group of tasks remembers. Further ones take effect without a name.
const MAX_CANCELLATIONS: usize = 256;

/// The job or task that a command changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    Job(JobId),
    Task(TaskId),
}

/// Cancels the unfinished tasks of a target. Final once committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cancel {
    /// The tenant that must own the target.
    pub tenant: TenantId,
    pub target: Target,
    /// Wall clock of the receiving server, milliseconds since 1970.
    pub wall_ms: u64,
}

/// A [`Cancel`] that records who has asked for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelBy {
    pub cancel: Cancel,
    pub by: Canceller,
}

/// Cancels a task as Ctrl-C does: its program gets `SIGINT`, and time to save its work until a [`Cancel`] follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyboardInterrupt {
    /// The tenant that must own the task.
    pub tenant: TenantId,
    pub task: TaskId,
    /// Wall clock of the receiving server, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Transaction<'_> {
    pub(crate) fn keyboard_interrupt(&mut self, body: KeyboardInterrupt) -> Result<Answer, Stop> {
        let KeyboardInterrupt { tenant, task, wall_ms } = body;
        let earlier = self.effects.len();
        let answer = self.cancel(Cancel { tenant, target: Target::Task(task), wall_ms })?;
        // Nothing of this is stored. A worker that misses the message is told to stop when it registers again.
        for effect in self.effects.iter_mut().skip(earlier) {
            if let Effect::Stop { worker, attempt } = *effect
                && self
                    .rows
                    .workers
                    .get(&worker)
                    .is_some_and(|row| row.abilities.has(Ability::KeyboardInterrupt))
            {
                *effect = Effect::KeyboardInterrupt { worker, attempt };
            }
        }
        Ok(answer)
    }

    pub(crate) fn cancel(&mut self, body: Cancel) -> Result<Answer, Stop> {
        self.cancel_for(&body, None)
    }

    pub(crate) fn cancel_by(&mut self, body: CancelBy) -> Result<Answer, Stop> {
        if body.by.name.len() > limits::NAME_BYTES {
            return refuse("by", "is too long", limits::NAME_BYTES as u64);
        }
        self.cancel_for(&body.cancel, Some(&body.by))
    }

    fn note_canceller(&mut self, tasks: TaskRange, by: &Canceller) {
        let begin = self.rows.base.group_of(tasks.first).map_or(tasks.first, |(first, _)| first);
        for first in Vec::from_iter(self.rows.base.groups.range(begin..tasks.end()).map(|(first, _)| *first))
        {
            let Some(spec) = self.rows.specs.get_mut(&first) else { continue };
            let mut all = spec.options.cancellations.as_deref().unwrap_or_default().to_vec();
            let adjoins = |last: &mut Cancellation| {
                last.by == *by && (last.tasks.end() == tasks.first || tasks.end() == last.tasks.first)
            };
            let joined = all.pop_if(adjoins).and_then(|last| {
                TaskRange::between(last.tasks.first.min(tasks.first), last.tasks.end().max(tasks.end()))
            });
            if all.len() < MAX_CANCELLATIONS {
                all.push(Cancellation { tasks: joined.unwrap_or(tasks), by: by.clone() });
                Arc::make_mut(spec).options.cancellations = Some(all.into());
            }
        }
    }

    fn cancel_for(&mut self, body: &Cancel, by: Option<&Canceller>) -> Result<Answer, Stop> {
        let (job, row, tasks) = self.target(body.tenant, body.target)?;
        self.rows.meta.wall_ms = body.wall_ms;
        #[cfg(feature = "mutants")]
        if self.rows.base.mutant == Some(crate::Mutant::LoseCancel) {
            return Ok(Answer::Cancelled { cancelled: u64::from(tasks.count), already_ended: 0 });
        }
        let cancelled = self.cancel_tasks(job, &row, tasks)?;
        if let Some(by) = by.filter(|_| cancelled > 0) {
            self.note_canceller(tasks, by);
        }
        self.event_cancelled(job, cancelled);
        self.end_job_if_done(job, row.info.created_at_ms)?;
        Ok(Answer::Cancelled {
            cancelled,
            already_ended: row.counts.total().min(tasks.count.into()).saturating_sub(cancelled),
        })
    }

    /// The job and the tasks that a tenant's command targets. A member stands for its whole gang.
    pub(crate) fn target(&self, tenant: TenantId, target: Target) -> Result<(JobId, Job, TaskRange), Stop> {
        let unknown = || match target {
            Target::Job(job) => Rejection::UnknownJob(job),
            Target::Task(task) => Rejection::UnknownTask(task),
        };
        let (job, tasks) = match target {
            Target::Job(job) => (job, None),
            Target::Task(task) => {
                let (first, group) = self.rows.base.group_of(task).ok_or_else(unknown)?;
                (group.job, Some(if self.is_gang(first) { group.tasks } else { TaskRange::single(task) }))
            }
        };
        // Another tenant's work is not even acknowledged to exist.
        let row = self.rows.jobs.get(&job).filter(|row| row.info.tenant == tenant).ok_or_else(unknown)?;
        Ok((job, row.clone(), tasks.unwrap_or(row.info.tasks)))
    }

    /// Cancels the tasks of a range that have not ended, and returns their number.
    pub(crate) fn cancel_tasks(&mut self, job: JobId, row: &Job, tasks: TaskRange) -> Result<u64, Stop> {
        Ok(self.cancel_at_gate(job, tasks)?
            + self.cancel_waiting(job, row, tasks)?
            + self.cancel_live(job, row.info.tenant, tasks)?)
    }

    /// Cancels tasks that wait in the queue for their first assignment.
    fn cancel_waiting(&mut self, job: JobId, row: &Job, tasks: TaskRange) -> Result<u64, Stop> {
        let mut cancelled = 0;
        let begin = self.rows.base.group_of(tasks.first).map_or(tasks.first, |(first, _)| first);
        let groups = self.rows.base.groups.range(begin..tasks.end()).map(|(first, _)| *first);
        for first in groups.collect::<Vec<_>>() {
            let group = self.rows.groups.get_mut(&first).ok_or(Stop::Bug("a job without its group"))?;
            for range in group.pending.take(tasks) {
                self.note_ended(job, range, false)?;
                cancelled += u64::from(range.count);
            }
        }
        self.move_count(job, PENDING, CANCELLED, cancelled)?;
        self.dequeue(row.info.tenant, cancelled)?;
        Ok(cancelled)
    }

    /// Cancels the tasks of a range that wait at the gate of their job.
    pub(crate) fn cancel_at_gate(&mut self, job: JobId, tasks: TaskRange) -> Result<u64, Stop> {
        let mut cancelled = 0;
        for range in self.take_from_gate(job, tasks) {
            // Neighbouring stages share ranges.
            let mut rest = Some(range);
            while let Some(range) = rest {
                let end = self
                    .stage_of(job, range.first)
                    .map_or(range.end(), |stage| stage.tasks.end().min(range.end()));
                self.note_ended(job, TaskRange::between(range.first, end).unwrap_or(range), false)?;
                rest = TaskRange::between(end, range.end());
            }
            cancelled += u64::from(range.count);
        }
        if cancelled > 0 {
            self.move_count(job, PENDING, CANCELLED, cancelled)?;
            let tenant = self.job_mut(job)?.info.tenant;
            self.dequeue(tenant, cancelled)?;
        }
        Ok(cancelled)
    }

    pub(crate) fn dequeue(&mut self, tenant: TenantId, amount: u64) -> Result<(), Stop> {
        let row = self.tenant_mut(tenant)?;
        row.queued_tasks = row
            .queued_tasks
            .checked_sub(amount)
            .ok_or(Stop::Bug("a tenant's queued tasks fell below zero"))?;
        Ok(())
    }

    /// Cancels tasks that wait for a retry or are held by a worker.
    fn cancel_live(&mut self, job: JobId, tenant: TenantId, tasks: TaskRange) -> Result<u64, Stop> {
        let found: Vec<TaskId> =
            self.rows.base.live.range(tasks.first..tasks.end()).map(|(task, _)| *task).collect();
        let (mut cancelled, mut stops) = (0, Vec::new());
        for task in found {
            let Some(live) = self.rows.live.get(&task).cloned() else { continue };
            if self.rows.gangs.contains(&task) {
                self.forget_generation(task);
            }
            match live.phase {
                Phase::Stopping { worker } => {
                    // This ends the time that a keyboard interrupt has given.
                    if self
                        .rows
                        .workers
                        .get(&worker)
                        .is_some_and(|row| row.abilities.has(Ability::KeyboardInterrupt))
                    {
                        stops.push((
                            true,
                            Effect::Stop { worker, attempt: AttemptId { task, epoch: live.epoch } },
                        ));
                    }
                    continue;
                }
                Phase::Ready | Phase::Backoff { .. } | Phase::InGang => {
                    self.dequeue(tenant, 1)?;
                    self.end_task(task, job, PENDING, End::Cancelled)?;
                }
                Phase::Assigned { worker } | Phase::Running { worker } => {
                    self.move_count(job, held_count(live.phase), CANCELLED, 1)?;
                    self.note_ended(job, TaskRange::single(task), false)?;
                    self.job_mut(job)?.stopping += 1;
                    if let Some(live) = self.rows.live.get_mut(&task) {
                        live.phase = Phase::Stopping { worker };
                    }
                    let stop = Effect::Stop { worker, attempt: AttemptId { task, epoch: live.epoch } };
                    stops.push((matches!(live.phase, Phase::Running { .. }), stop));
                }
            }
            cancelled += 1;
        }
        // Waiting attempts stop first, and the latest of them first. Else they would start in the room of stopped ones.
        stops.reverse();
        stops.sort_by_key(|(is_running, _)| *is_running);
        self.effects.extend(stops.into_iter().map(|(_, stop)| stop));
        Ok(cancelled)
    }
}
