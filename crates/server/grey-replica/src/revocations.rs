//! Revoked attempts. The leader stores them until the state shows the result, because a worker's answer may be lost.

use std::collections::BTreeMap;

use grey_core::{AttemptId, Phase, State, WorkerId};

/// The retry interval for a revocation whose result is not in the state, in milliseconds.
const CLIENT_RETRY_MS: u64 = 1_000;

/// Attempts that this leader has revoked in the workers' sessions. A new session starts without them: after the
/// worker's announcement, the leader sends it missing attempts, and revokes others again.
#[derive(Debug, Default)]
pub(crate) struct PendingRevocations {
    /// By worker: attempts with the time of their last revocation. Never more than the worker holds.
    asked_ms: BTreeMap<WorkerId, BTreeMap<AttemptId, u64>>,
}

impl PendingRevocations {
    /// Stores attempts that are revoked now.
    pub(crate) fn asked(&mut self, state: &State, worker: WorkerId, attempts: &[AttemptId], now_ms: u64) {
        let asked_ms = self.asked_ms.entry(worker).or_default();
        asked_ms.retain(|attempt, _| is_unstarted_at(state, worker, *attempt));
        asked_ms.extend(attempts.iter().map(|attempt| (*attempt, now_ms)));
    }

    /// The attempts to revoke again from a worker that has just sent a heartbeat. They were revoked a while ago, and
    /// the state still assigns them to the worker. Its answer may be lost.
    pub(crate) fn due(&mut self, state: &State, worker: WorkerId, now_ms: u64) -> Vec<AttemptId> {
        let Some(asked_ms) = self.asked_ms.get_mut(&worker) else { return Vec::new() };
        asked_ms.retain(|attempt, _| is_unstarted_at(state, worker, *attempt));
        let late = |asked: &u64| now_ms.saturating_sub(*asked) >= CLIENT_RETRY_MS;
        let due: Vec<AttemptId> =
            asked_ms.iter().filter(|(_, asked)| late(asked)).map(|(attempt, _)| *attempt).collect();
        if asked_ms.is_empty() {
            self.asked_ms.remove(&worker);
        }
        due
    }

    /// Forgets a worker that has another session.
    pub(crate) fn forget(&mut self, worker: WorkerId) {
        self.asked_ms.remove(&worker);
    }
}

fn is_unstarted_at(state: &State, worker: WorkerId, attempt: AttemptId) -> bool {
    let live = state.live().get(&attempt.task);
    live.is_some_and(|live| live.epoch == attempt.epoch && is_held(live.phase, worker))
}

/// Whether the state assigns the attempt to the worker, and has not seen its start. It may have been cancelled since
/// the worker returned it.
fn is_held(phase: Phase, worker: WorkerId) -> bool {
    phase == (Phase::Assigned { worker }) || phase == (Phase::Stopping { worker })
}
