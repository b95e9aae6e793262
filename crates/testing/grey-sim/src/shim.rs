//! The simulated shim. It holds a worker's attempts, which continue without the worker for their tolerance.

use std::collections::BTreeMap;

use grey_agent::Adoptable;
use grey_core::{AttemptId, Outcome, Tolerance};

/// Time after the end of the worker and of all tolerances at which a shim without running attempts ends, in microseconds. Results that no
/// worker has fetched are lost then.
const IDLE_EXIT_US: u64 = 10_000_000;

/// An attempt from its start until its release. Times are those of the shim's clock.
pub struct Holding {
    pub begun_us: u64,
    /// Its end without a timeout, a stop or the end of the lease.
    ends_us: u64,
    /// Its outcome at that end.
    outcome: Outcome,
    timeout_ms: u64,
    /// The worker's record of the attempt, for the next process.
    record: Vec<u8>,
    /// Its actual end and outcome.
    pub ended: Option<(u64, Outcome)>,
    tolerance: Tolerance,
    /// The end of its grace, once its tolerance has ended.
    killed_us: Option<u64>,
    /// Whether it has ended for lack of contact.
    pub is_expired: bool,
}

impl Holding {
    pub fn new(now_us: u64, runs_us: u64, outcome: Outcome, timeout_ms: u64, record: Vec<u8>) -> Holding {
        let ends_us = now_us.saturating_add(runs_us);
        Holding {
            begun_us: now_us,
            ends_us,
            outcome,
            timeout_ms,
            record,
            ended: None,
            tolerance: Tolerance::LEASE,
            killed_us: None,
            is_expired: false,
        }
    }

    /// Its end and outcome, unless it is stopped or the lease ends before.
    fn own_end(&self) -> (u64, Outcome) {
        let late_us = self.begun_us.saturating_add(self.timeout_ms.saturating_mul(1_000));
        if self.ends_us <= late_us { (self.ends_us, self.outcome) } else { (late_us, Outcome::TimedOut) }
    }

    /// The times of `SIGTERM` and `SIGKILL` if the lease ends then.
    fn deadline_us(&self, lease_us: u64) -> (u64, u64) {
        let after = self.tolerance.after_lease(lease_us.saturating_sub(self.begun_us) / 1_000);
        let at_us = |after_ms: u64| lease_us.saturating_add(after_ms.saturating_mul(1_000));
        self.killed_us.map_or((at_us(after.terminate_ms), at_us(after.kill_ms)), |killed_us| (0, killed_us))
    }

    /// Its end and outcome unless it is stopped, and whether the lack of contact causes it. It ignores `SIGTERM`.
    fn end(&self, lease_us: Option<u64>) -> (u64, Outcome, bool) {
        let ((end_us, outcome), (terminate_us, kill_us)) =
            (self.own_end(), self.deadline_us(lease_us.unwrap_or(u64::MAX)));
        if end_us <= terminate_us {
            (end_us, outcome, false)
        } else {
            (end_us.min(kill_us), Outcome::Infrastructure, true)
        }
    }
}

/// All attempts of a worker, over its lives.
#[derive(Default)]
pub struct Shim {
    held: BTreeMap<AttemptId, Holding>,
    /// The end of the worker's lease, by the shim's clock.
    lease_end_us: Option<u64>,
    /// The reading of its clock at which the node's present life begins.
    origin_us: u64,
    /// The reading of its clock at which its worker ended.
    left_us: u64,
}

impl Shim {
    /// Converts a time of the node's present life to the shim's clock.
    pub fn clock_us(&self, local_us: u64) -> u64 {
        self.origin_us.saturating_add(local_us)
    }

    /// Adjusts the shim to a restart of the node's clock.
    pub fn rebase(&mut self, local_us: u64) {
        self.origin_us = self.clock_us(local_us);
    }

    /// Sets the end of the worker's lease. Both times are by the clock of the worker's life.
    pub fn hold_until(&mut self, end_us: u64, local_us: u64) {
        let now_us = self.clock_us(local_us);
        if let Some(lease_us) = self.lease_end_us.filter(|lease_us| *lease_us <= now_us) {
            for one in self.held.values_mut() {
                let (terminate_us, kill_us) = one.deadline_us(lease_us);
                one.killed_us = (terminate_us <= now_us).then_some(kill_us);
            }
        }
        self.lease_end_us = Some(self.clock_us(end_us));
    }

    /// Lets an attempt outlive the lease.
    pub fn tolerate(&mut self, attempt: &AttemptId, tolerance: Tolerance) {
        if let Some(one) = self.held.get_mut(attempt) {
            one.tolerance = tolerance;
        }
    }

    /// Starts an attempt.
    pub fn begin(&mut self, attempt: AttemptId, holding: Holding) {
        self.held.insert(attempt, holding);
    }

    /// An attempt, running or ended, that has not been released.
    pub fn get(&self, attempt: &AttemptId) -> Option<&Holding> {
        self.held.get(attempt)
    }

    /// Whether an attempt runs.
    pub fn runs(&self, attempt: &AttemptId) -> bool {
        self.held.get(attempt).is_some_and(|one| one.ended.is_none())
    }

    /// Number of running attempts.
    pub fn running(&self) -> usize {
        self.held.values().filter(|one| one.ended.is_none()).count()
    }

    /// Changes the timeout, which counts from the start of the attempt. An attempt that has run longer ends now.
    pub fn change_timeout(&mut self, attempt: &AttemptId, timeout_ms: u64, local_us: u64) {
        let now_us = self.clock_us(local_us);
        if let Some(one) = self.held.get_mut(attempt) {
            one.timeout_ms = timeout_ms.max(now_us.saturating_sub(one.begun_us) / 1_000);
        }
    }

    /// Stops an attempt now.
    pub fn stop(&mut self, attempt: &AttemptId, local_us: u64, outcome: Outcome, is_expired: bool) {
        let now_us = self.clock_us(local_us);
        if let Some(one) = self.held.get_mut(attempt).filter(|one| one.ended.is_none()) {
            (one.ended, one.is_expired) = (Some((now_us, outcome)), is_expired);
        }
    }

    /// Releases an attempt. Returns whether it was still running.
    pub fn release(&mut self, attempt: &AttemptId) -> bool {
        self.held.remove(attempt).is_some_and(|one| one.ended.is_none())
    }

    /// Ends all attempts that are due by then. Returns them.
    pub fn elapse_to(&mut self, local_us: u64) -> Vec<(AttemptId, Outcome)> {
        let now_us = self.clock_us(local_us);
        let mut ended = Vec::new();
        for (attempt, one) in self.held.iter_mut().filter(|(_, one)| one.ended.is_none()) {
            let (end_us, outcome, is_expired) = one.end(self.lease_end_us);
            if end_us <= now_us {
                (one.ended, one.is_expired) = (Some((end_us, outcome)), is_expired);
                ended.push((*attempt, outcome));
            }
        }
        ended
    }

    /// The latest time at which the next attempt ends, by the clock of the node's present life.
    pub fn next_end_us(&self) -> Option<u64> {
        let running = self.held.values().filter(|one| one.ended.is_none());
        Some(running.map(|one| one.end(self.lease_end_us).0).min()?.saturating_sub(self.origin_us))
    }

    /// Handles the end of the worker's process. Returns whether the shim continues. Without a lease all attempts end
    /// with the worker.
    pub fn outlives(&mut self, local_us: u64) -> bool {
        self.left_us = self.clock_us(local_us);
        self.lease_end_us.is_some() && self.running() > 0
    }

    /// The attempts that the next process of the worker can adopt.
    pub fn adoptable(&mut self, local_us: u64) -> Vec<Adoptable> {
        let now_us = self.clock_us(local_us);
        let tolerated = self.held.values().filter(|one| one.tolerance.wait_ms() > 0);
        let kept_us = tolerated
            .filter_map(|one| Some(one.deadline_us(self.lease_end_us?).1))
            .fold(self.left_us, u64::max);
        if self.running() == 0 && now_us >= kept_us.saturating_add(IDLE_EXIT_US) {
            self.held.clear();
        }
        let found = self.held.iter().map(|(attempt, one)| Adoptable {
            attempt: *attempt,
            record: one.record.clone(),
            timeout_ms: one.timeout_ms,
            age_ms: now_us.saturating_sub(one.begun_us) / 1_000,
        });
        found.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use grey_core::{Epoch, TaskId};

    const ATTEMPT: AttemptId = AttemptId { task: TaskId(1), epoch: Epoch(1) };

    fn holding(runs_us: u64, timeout_ms: u64) -> Shim {
        let mut shim = Shim::default();
        shim.begin(ATTEMPT, Holding::new(0, runs_us, Outcome::Exited(0), timeout_ms, vec![7]));
        shim
    }

    #[test]
    fn attempt_ends_at_exit_timeout_or_lease_end_whichever_is_first() {
        for (runs_us, timeout_ms, lease_us, end) in [
            (5_000, 9, 9_000, (5_000, Outcome::Exited(0))),
            (5_000, 4, 9_000, (4_000, Outcome::TimedOut)),
            (5_000, 4, 3_000, (3_000, Outcome::Infrastructure)),
        ] {
            let mut shim = holding(runs_us, timeout_ms);
            shim.hold_until(lease_us, 0);
            assert_eq!(shim.next_end_us(), Some(end.0));
            assert_eq!(shim.elapse_to(end.0 - 1), []);
            assert_eq!(shim.elapse_to(end.0), [(ATTEMPT, end.1)]);
            assert!(!shim.runs(&ATTEMPT) && shim.elapse_to(u64::MAX).is_empty(), "it ends once");
        }
    }

    #[test]
    fn shortened_timeout_does_not_end_an_attempt_in_the_past() {
        let mut shim = holding(90_000, 100);
        shim.change_timeout(&ATTEMPT, 10, 50_000);
        assert_eq!(shim.elapse_to(50_000), [(ATTEMPT, Outcome::TimedOut)]);
        assert_eq!(shim.get(&ATTEMPT).unwrap().ended, Some((50_000, Outcome::TimedOut)));
    }

    #[test]
    fn shim_outlives_worker_and_keeps_ended_attempts_for_next_one() {
        let mut shim = holding(5_000, 9_000);
        assert!(!shim.outlives(1_000), "without a lease all ends with the worker");
        shim.hold_until(20_000, 0);
        assert!(shim.outlives(1_000));
        shim.rebase(1_000);
        assert_eq!(shim.next_end_us(), Some(4_000));
        assert_eq!(shim.elapse_to(4_000), [(ATTEMPT, Outcome::Exited(0))]);
        assert_eq!(
            shim.adoptable(9_000),
            [Adoptable { attempt: ATTEMPT, record: vec![7], timeout_ms: 9_000, age_ms: 10 }]
        );
        assert_eq!(shim.adoptable(IDLE_EXIT_US), [], "nobody came for it");
    }
}
