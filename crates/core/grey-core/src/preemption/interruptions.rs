//! Orders to interrupt attempts, and the ends of these attempts.

use crate::jobs::{LiveTask, Phase};
use crate::model::{
    AttemptId, Effect, Event, EventKind, Interrupted, Interruption, InterruptionCause, JobId, Outcome,
    TaskId, limits,
};
use crate::state::{State, Stop, Transaction};

impl State {
    /// The order that interrupts the attempt of a task, or has interrupted its last one.
    pub fn interruption(&self, task: TaskId) -> Option<&Interruption> {
        self.interruptions.get(&task)
    }
}

impl Transaction<'_> {
    /// Interrupts the attempt of a task, unless it has none or stops already. Returns its grace in milliseconds.
    pub(crate) fn interrupt(
        &mut self,
        task: TaskId,
        cause: InterruptionCause,
        is_free: bool,
    ) -> Result<u64, Stop> {
        let Some(live) = self.rows.live.get(&task) else { return Ok(0) };
        let (Phase::Assigned { worker } | Phase::Running { worker }) = live.phase else { return Ok(0) };
        if let Some(earlier) = self.rows.interruptions.get(&task) {
            return Ok(earlier.grace_ms);
        }
        let spec = self.rows.specs.get(&live.group).ok_or(Stop::Bug("a group without its specification"))?;
        let cap_ms = self.rows.base.preemption().and_then(|setting| setting.max_grace_ms);
        let cap_ms = cap_ms.filter(|_| matches!(cause, InterruptionCause::Preempted(..)));
        let grace_ms = spec.options.stop_grace_ms.unwrap_or(limits::DEFAULT_STOP_GRACE_MS);
        let (grace_ms, epoch) = (grace_ms.min(cap_ms.unwrap_or(u64::MAX)), live.epoch);
        self.rows.interruptions.insert(task, Interruption { epoch, cause, grace_ms, is_free });
        self.effects.push(Effect::Interrupt { worker, attempt: AttemptId { task, epoch }, grace_ms });
        Ok(grace_ms)
    }

    pub(crate) fn interruption_of(&self, attempt: AttemptId) -> Option<Interruption> {
        self.rows.interruptions.get(&attempt.task).filter(|order| order.epoch == attempt.epoch).copied()
    }

    pub(crate) fn drop_interruption(&mut self, task: TaskId) {
        if self.rows.interruptions.contains(&task) {
            self.rows.interruptions.remove(&task);
        }
    }

    /// The interruption that has ended an attempt with this outcome and run time. An attempt may end by itself first.
    pub(crate) fn interrupted(
        &self,
        attempt: AttemptId,
        live: &LiveTask,
        (outcome, duration_us): (Outcome, u64),
    ) -> Option<Interrupted> {
        let Interruption { cause, is_free, .. } =
            self.interruption_of(attempt).filter(|order| order.explains(outcome))?;
        Some(Interrupted { cause, lost_us: self.unsaved_us(attempt.task, live, duration_us), is_free })
    }

    /// Tells the watchers of a job for whom an attempt was stopped.
    pub(crate) fn note_preemption(&mut self, job: JobId, attempt: AttemptId, interrupted: &Interrupted) {
        if let InterruptionCause::Preempted(task, tenant) = interrupted.cause {
            let kind =
                EventKind::Preempted { attempt, by: (task, tenant), lost_ms: interrupted.lost_us / 1_000 };
            self.effects.push(Effect::Event(Event { index: self.index, job, kind }));
        }
    }
}
