//! Workers without heartbeats. They are suspected first, and lost once their lease has expired.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::quarantine::{HealthEvent, HealthTransition, QuarantineOptions, WorkerHealth};
use super::rows::{Presence, Worker};
use crate::audit::{Audited, Description};
use crate::jobs::Phase;
use crate::model::{Answer, AttemptId, Effect, JobId, Rejection, TaskId, WorkerId, limits};
use crate::state::{Stop, Transaction};

/// Marks a worker as suspect after missing heartbeats, or clears the mark. A suspect worker gets no new tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspectWorker {
    pub worker: WorkerId,
    pub incarnation: u64,
    pub session: u64,
    /// Whether the worker becomes suspect.
    pub suspected: bool,
}

/// Declares a worker lost. Its lease has expired, so it runs only attempts with a tolerance. Its other tasks return to
/// the queue and get a new epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoseWorker {
    pub worker: WorkerId,
    pub incarnation: u64,
    /// The session that is lost. A later session is not affected.
    pub session: u64,
}

/// Quarantines a worker that keeps failing through no fault of its tasks. It gets no tasks for a while, and only a few
/// at first afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineWorker {
    pub worker: WorkerId,
    pub incarnation: u64,
    pub session: u64,
}

/// An operator's order to quarantine a worker, or to end its quarantine or probation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetQuarantine {
    /// The worker's node.
    pub node: Digest,
    /// Whether the worker is in quarantine afterwards.
    pub quarantined: bool,
}

impl Audited for SetQuarantine {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let action = if self.quarantined { "node.quarantine" } else { "node.release" };
        Description::new(action, transaction.node_name(&self.node))
    }
}

impl Transaction<'_> {
    /// Refuses messages of or about an earlier session of a worker, and of a lost worker.
    pub(crate) fn check_session(&self, worker: WorkerId, session: u64) -> Result<(), Rejection> {
        let row = self.rows.workers.get(&worker).ok_or(Rejection::UnknownWorker(worker))?;
        if row.session != session {
            return Err(Rejection::StaleSession { worker, given: session, present: row.session });
        }
        if row.presence == Presence::Lost { Err(Rejection::WorkerLost(worker)) } else { Ok(()) }
    }

    pub(crate) fn check_life(
        &self,
        worker: WorkerId,
        incarnation: u64,
        session: u64,
    ) -> Result<(), Rejection> {
        let row = self.rows.workers.get(&worker).ok_or(Rejection::UnknownWorker(worker))?;
        if row.incarnation != incarnation {
            let present = row.incarnation;
            return Err(Rejection::StaleIncarnation { worker, given: incarnation, present });
        }
        self.check_session(worker, session)
    }

    pub(crate) fn suspect_worker(&mut self, body: SuspectWorker) -> Result<Answer, Stop> {
        self.check_life(body.worker, body.incarnation, body.session)?;
        let event = if body.suspected { HealthEvent::Suspected } else { HealthEvent::Heard };
        self.judge(body.worker, event)?;
        Ok(Answer::Done)
    }

    pub(crate) fn quarantine_worker(&mut self, body: QuarantineWorker) -> Result<Answer, Stop> {
        self.check_life(body.worker, body.incarnation, body.session)?;
        self.judge(body.worker, HealthEvent::Failed)?;
        Ok(Answer::Done)
    }

    /// An operator's order. It names the node, because it concerns the machine and not one session of its worker.
    pub(crate) fn set_quarantine(&mut self, body: SetQuarantine) -> Result<Answer, Stop> {
        let known = self.rows.base.workers.iter().find(|(_, row)| row.node == body.node);
        let Some((worker, _)) = known else {
            return match self.rows.base.node(&body.node) {
                Some(_) => {
                    Err(Rejection::NotAdmitted("the node has not registered as a worker".to_owned()).into())
                }
                None => Err(Rejection::UnknownNode(body.node).into()),
            };
        };
        let event = if body.quarantined { HealthEvent::QuarantineOrdered } else { HealthEvent::Released };
        self.judge(*worker, event)?;
        Ok(Answer::Identity)
    }

    /// Applies the quarantine policy to an event of a worker.
    pub(crate) fn judge(&mut self, worker: WorkerId, event: HealthEvent) -> Result<(), Stop> {
        let options = QuarantineOptions::default();
        let room = event != HealthEvent::Failed || self.has_quarantine_room(worker, &options);
        let begins = matches!(event, HealthEvent::Failed | HealthEvent::QuarantineOrdered);
        let now_ms = match begins && !self.old_rules().quarantines_from_lagging_time() {
            true => self.deadline_base_ms(),
            false => self.rows.meta.time_ms,
        };
        let row = self.worker_mut(worker)?;
        let (quarantine, consequence) = row.quarantine.after(event, now_ms, room, &options);
        row.quarantine = quarantine;
        if consequence == HealthTransition::Alert {
            self.rows.meta.quarantine_alerts = self.rows.meta.quarantine_alerts.saturating_add(1);
        }
        Ok(())
    }

    fn has_quarantine_room(&self, judged: WorkerId, options: &QuarantineOptions) -> bool {
        let workers = &self.rows.base.workers;
        let in_quarantine =
            |row: &Worker| matches!(row.quarantine.standing, WorkerHealth::Quarantined { .. });
        let counts_all = self.old_rules().penalises_drained_workers();
        let counted = workers.iter().filter(|(id, row)| {
            counts_all || **id == judged || row.presence != Presence::Lost || in_quarantine(row)
        });
        options.has_room(
            workers.values().filter(|row| in_quarantine(row)).count() as u64,
            counted.count() as u64,
        )
    }

    /// Whether any other worker is reachable. If none is, the fault is not this worker's, and no other worker could
    /// take over its tasks.
    pub(crate) fn is_another_heard(&self, worker: WorkerId) -> bool {
        let mut others = self.rows.base.workers.iter().filter(|(other, _)| **other != worker);
        others.any(|(_, row)| row.presence == Presence::Present && !row.is_suspect())
    }

    /// Returns the tasks of a lost worker to the queue, or begins to wait for them.
    pub(crate) fn lose_worker(&mut self, body: LoseWorker) -> Result<Answer, Stop> {
        self.check_life(body.worker, body.incarnation, body.session)?;
        let worker = body.worker;
        let held: Vec<AttemptId> = self
            .rows
            .base
            .tasks_on(worker)
            .into_iter()
            .map(|(task, live)| AttemptId { task: *task, epoch: live.epoch })
            .collect();
        let was_drained = !self.old_rules().penalises_drained_workers()
            && held.is_empty()
            && self.rows.workers.get(&worker).is_some_and(|row| row.slots == 0);
        let jobs = self.lose_or_disconnect(held, 0)?;
        self.worker_mut(worker)?.presence = Presence::Lost;
        self.judge(worker, HealthEvent::Suspected)?;
        if self.old_rules().penalises_every_loss() || !was_drained && self.is_another_heard(worker) {
            self.judge(worker, HealthEvent::Failed)?;
        }
        self.end_jobs_after_loss(jobs)?;
        Ok(Answer::Done)
    }

    /// Loses an attempt that a worker holds, and notifies the watchers of its job.
    pub(crate) fn lose_held(&mut self, attempt: AttemptId) -> Result<JobId, Stop> {
        self.lose_held_until(attempt, Phase::Ready)
    }

    /// Like [`Transaction::lose_held`], with the phase in which the task waits.
    pub(crate) fn lose_held_until(&mut self, attempt: AttemptId, waiting: Phase) -> Result<JobId, Stop> {
        let live = self.rows.live.get(&attempt.task).ok_or(Stop::Bug("a live task disappeared"))?;
        let (job, _) = self.job_and_tenant(live.group)?;
        self.lose_until(attempt, waiting, (self.ran_in_vain(live), None))?;
        Ok(job)
    }

    /// Handles an attempt that its worker did not end at its timeout. The cluster asks the worker again after each
    /// grace period, and quarantines it if another worker is there. The attempt stays charged until the worker reports
    /// it or is lost, because it may still run.
    pub(crate) fn overdue(&mut self, task: TaskId) -> Result<(), Stop> {
        let again_ms = self.rows.meta.time_ms.saturating_add(limits::TIMEOUT_GRACE_MS);
        let live = self.rows.live.get_mut(&task).ok_or(Stop::Bug("a clock without its task"))?;
        let Phase::Running { worker } = live.phase else {
            return Err(Stop::Bug("a clock of an attempt that does not run"));
        };
        if let Some(clock) = &mut live.clock {
            clock.overdue_ms = again_ms;
        }
        let (attempt, group, changed_ms) =
            (AttemptId { task, epoch: live.epoch }, live.group, live.timeout_ms);
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let timeout_ms = changed_ms.unwrap_or(spec.timeout_ms);
        self.effects.push(Effect::ChangeTimeout { worker, attempts: vec![attempt], timeout_ms });
        let is_heard = !self.is_disconnected(worker, task);
        if is_heard && (self.old_rules().penalises_only_worker() || self.is_another_heard(worker)) {
            self.judge(worker, HealthEvent::Failed)?;
        }
        Ok(())
    }
}
