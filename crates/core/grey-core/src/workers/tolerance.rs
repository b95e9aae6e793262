//! Grants of tolerances. A worker asks the log before it relies on one, so that every later leader knows how long to
//! wait, whatever its clock says.

use serde::{Deserialize, Serialize};

use crate::jobs::Phase;
use crate::model::{Ability, Answer, AttemptId, Effect, TaskId, Tolerance, WorkerId, limits};
use crate::state::{State, Stop, Transaction, refuse};

/// The least by which a grant exceeds the age of its attempt, in milliseconds.
const MIN_LEAD_MS: u64 = 2_000;
/// A grant exceeds the age by at least this part of it, so that an attempt asks about 20 times in all.
const LEAD_DIVISOR: u64 = 4;

/// Asks for the tolerances of attempts that have outgrown theirs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendLease {
    pub worker: WorkerId,
    pub incarnation: u64,
    pub session: u64,
    /// The attempts, each with its age in milliseconds.
    pub attempts: Vec<(AttemptId, u64)>,
}

impl State {
    /// The tolerance of a task's attempt, if it is longer than the lease.
    pub fn tolerance(&self, task: TaskId) -> Option<Tolerance> {
        self.tolerances.get(&task).copied()
    }
}

impl Transaction<'_> {
    pub(crate) fn extend_lease(&mut self, body: ExtendLease) -> Result<Answer, Stop> {
        if body.attempts.len() > limits::WORKER_SLOTS as usize {
            return refuse("attempts", "are too many", u64::from(limits::WORKER_SLOTS));
        }
        self.check_life(body.worker, body.incarnation, body.session)?;
        let mut tolerances = Vec::with_capacity(body.attempts.len());
        for (attempt, age_ms) in body.attempts {
            let Some(live) = self.held_attempt(body.worker, attempt) else { continue };
            // The wait for a disconnected attempt was computed from its present tolerance.
            if !self.is_disconnected(body.worker, attempt.task) {
                if matches!(live.phase, Phase::Assigned { .. }) && !self.old_rules().blames_transfers() {
                    self.rows.fetching.insert(attempt.task, true);
                }
                let due = self.tolerance_due(live.group, age_ms)?;
                tolerances.push((attempt, self.grant(attempt.task, due)));
            }
        }
        if !tolerances.is_empty() {
            self.effects.push(Effect::Tolerate { worker: body.worker, tolerances });
        }
        Ok(Answer::Done)
    }

    /// Grants a fixed tolerance to an attempt that has just started, so that it holds before the worker asks.
    pub(crate) fn grant_at_start(
        &mut self,
        worker: WorkerId,
        attempt: AttemptId,
        group: TaskId,
    ) -> Result<(), Stop> {
        let due = self.tolerance_due(group, 0)?;
        let is_enforced = || self.has_ability(worker, Ability::Tolerance);
        if due.shortest_ms > limits::LEASE_MS && !self.old_rules().lacks_tolerances() && is_enforced() {
            let tolerances = vec![(attempt, self.grant(attempt.task, due))];
            self.effects.push(Effect::Tolerate { worker, tolerances });
        }
        Ok(())
    }

    /// The tolerance for an attempt of a group at this age.
    fn tolerance_due(&self, group: TaskId, age_ms: u64) -> Result<Tolerance, Stop> {
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let setting = self.rows.base.disconnect_in_force(self.job_and_tenant(group)?.1);
        let bounded = |ms: u64| ms.min(setting.longest_ms.unwrap_or(u64::MAX)).max(limits::LEASE_MS);
        let grace_ms = spec.options.stop_grace_ms.unwrap_or(limits::DEFAULT_STOP_GRACE_MS);
        let grace_ms = grace_ms.min(limits::DISCONNECT_GRACE_MS);
        if let Some(fixed_ms) = spec.options.disconnect_ms.or(setting.default_ms).map(bounded) {
            return Ok(Tolerance { shortest_ms: fixed_ms, longest_ms: fixed_ms, grace_ms, grows: false });
        }
        let cap_ms = bounded(limits::GROWN_TOLERANCE_MS);
        let longest_ms = age_ms.saturating_add(MIN_LEAD_MS.max(age_ms / LEAD_DIVISOR)).min(cap_ms);
        Ok(Tolerance { shortest_ms: limits::LEASE_MS, longest_ms, grace_ms, grows: longest_ms < cap_ms })
    }

    /// Stores a tolerance, and returns the one in force. The worker may rely on the earlier one, so it never shrinks.
    fn grant(&mut self, task: TaskId, due: Tolerance) -> Tolerance {
        let before = self.rows.tolerances.get(&task).copied().unwrap_or(Tolerance::LEASE);
        let granted = Tolerance {
            shortest_ms: due.shortest_ms.max(before.shortest_ms),
            longest_ms: due.longest_ms.max(before.longest_ms),
            ..due
        };
        if granted != before && granted.wait_ms() > 0 {
            self.rows.tolerances.insert(task, granted);
        }
        granted
    }
}
