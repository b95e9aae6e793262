//! The time for which a worker has had no work, after which a borrowed machine is given back.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use grey_core::{AttemptId, Usage};

pub(super) struct Idleness {
    since: Instant,
    /// The attempts whose programs run.
    running: BTreeSet<AttemptId>,
    /// The longest run time among the results that no server has yet.
    undelivered: Duration,
}

impl Idleness {
    pub(super) fn new(now: Instant) -> Idleness {
        Idleness { since: now, running: BTreeSet::new(), undelivered: Duration::ZERO }
    }

    pub(super) fn has_started(&mut self, attempt: AttemptId) {
        self.running.insert(attempt);
    }

    pub(super) fn has_ended(&mut self, attempt: AttemptId, usage: &Usage) {
        self.running.remove(&attempt);
        self.undelivered = self.undelivered.max(Duration::from_micros(usage.duration_us));
    }

    /// The idle time so far. Without a server, results keep the worker only for as long as they have taken to compute.
    pub(super) fn measure(&mut self, is_connected: bool, has_tasks: bool, now: Instant) -> Duration {
        if !has_tasks {
            self.undelivered = Duration::ZERO;
        } else if is_connected || !self.running.is_empty() {
            self.since = now;
        }
        now.duration_since(self.since).saturating_sub(self.undelivered)
    }
}

#[cfg(test)]
mod tests {
    use grey_core::{Epoch, TaskId};

    use super::*;

    #[test]
    fn result_without_a_server_delays_the_idle_time_by_its_run_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let attempt = AttemptId { task: TaskId(1), epoch: Epoch(1) };
        let mut idleness = Idleness::new(start);
        idleness.has_started(attempt);
        assert_eq!(idleness.measure(false, true, at(100)).as_secs(), 0);
        idleness.has_ended(attempt, &Usage { duration_us: 100_000_000, ..Usage::default() });
        assert_eq!(idleness.measure(false, true, at(200)).as_secs(), 0);
        assert_eq!(idleness.measure(false, true, at(230)).as_secs(), 30);
        assert_eq!(idleness.measure(true, true, at(240)).as_secs(), 0);
        assert_eq!(idleness.measure(true, false, at(245)).as_secs(), 5);
    }
}
