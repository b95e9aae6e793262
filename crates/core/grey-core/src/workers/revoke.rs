//! Attempts that a worker returns without a result. They count neither as a failure of the task nor of the worker.

use serde::{Deserialize, Serialize};

use crate::jobs::{ASSIGNED, Phase, Ran, Setback};
use crate::model::{Answer, AttemptId, Rejection, WorkerId, limits};
use crate::state::{Stop, Transaction};

/// Returns attempts that a worker has not started, so that an idle worker can run them. The worker never starts an
/// attempt that it has returned. A draining worker also returns attempts that it has ended before their result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoked {
    pub worker: WorkerId,
    pub incarnation: u64,
    pub attempts: Vec<AttemptId>,
}

impl Transaction<'_> {
    pub(crate) fn revoked(&mut self, body: Revoked) -> Result<Answer, Stop> {
        if body.attempts.len() > limits::WORKER_SLOTS as usize {
            return Err(Rejection::OutOfBounds {
                field: "attempts".to_owned(),
                problem: "are too many".to_owned(),
                limit: u64::from(limits::WORKER_SLOTS),
            }
            .into());
        }
        let row = self.rows.workers.get(&body.worker).ok_or(Rejection::UnknownWorker(body.worker))?;
        if row.incarnation != body.incarnation {
            return Err(Rejection::StaleIncarnation {
                worker: body.worker,
                given: body.incarnation,
                present: row.incarnation,
            }
            .into());
        }
        let mut revoked = 0;
        for attempt in &body.attempts {
            revoked += u64::from(self.revoke(body.worker, *attempt)?);
        }
        Ok(Answer::Revoked { revoked })
    }

    /// Returns a task to the queue if this worker held the attempt. Returns whether it did.
    fn revoke(&mut self, worker: WorkerId, attempt: AttemptId) -> Result<bool, Stop> {
        let Some(live) = self.rows.live.get(&attempt.task).cloned() else { return Ok(false) };
        if live.epoch != attempt.epoch {
            return Ok(false);
        }
        let may_have_started = !self.old_rules().returns_only_unstarted();
        let is_returned = live.phase == (Phase::Assigned { worker })
            || (may_have_started && live.phase == (Phase::Running { worker }));
        if is_returned {
            self.release(worker, attempt.task, live.group, self.ran_in_vain(&live))?;
            let (job, _) = self.job_and_tenant(live.group)?;
            // Only a worker that leaves returns a started attempt.
            let has_started = matches!(live.phase, Phase::Running { .. });
            if has_started || self.is_gang(live.group) {
                let setback =
                    if has_started { self.return_of_started(live.group) } else { Setback::Returned };
                self.after_attempt((job, attempt), &live, None, Some((setback, Phase::Ready)))?;
                if setback == Setback::Lost {
                    self.end_jobs_after_loss([job].into())?;
                }
            } else {
                self.wait_again(attempt.task, live.group, ASSIGNED, |live| live.phase = Phase::Ready)?;
            }
            return Ok(true);
        }
        if live.phase == (Phase::Stopping { worker }) {
            // The task was cancelled in the meantime, so its attempt has stopped.
            let (job, _) = self.job_and_tenant(live.group)?;
            self.release(worker, attempt.task, live.group, Ran::Not)?;
            self.stopped(attempt.task, job)?;
            let wall_ms = self.rows.jobs.get(&job).map_or(0, |job| job.info.created_at_ms);
            self.end_job_if_done(job, wall_ms)?;
        }
        Ok(false)
    }
}
