//! Metrics of a worker.

use std::collections::BTreeMap;

use grey_agent::Agent;
use grey_core::Outcome;

use super::exposition::{Exposition, label};

/// One of each kind of outcome.
const OUTCOMES: [Outcome; 12] = [
    Outcome::Exited(0),
    Outcome::Signaled(0),
    Outcome::TimedOut,
    Outcome::Cancelled,
    Outcome::OutputLimit,
    Outcome::OutOfMemory,
    Outcome::CommandNotFound,
    Outcome::CommandNotExecutable,
    Outcome::OutputRefused,
    Outcome::Infrastructure,
    Outcome::InputRefused,
    Outcome::Interrupted,
];

/// The class of every outcome.
pub fn classes() -> impl Iterator<Item = &'static str> {
    OUTCOMES.into_iter().map(Outcome::class)
}

/// A sample of a worker's state.
#[derive(Debug, Clone)]
pub struct WorkerSample {
    is_registered: bool,
    held: u64,
    running: u64,
    unreported: u64,
    checkpoint_age_s: u64,
    ended: BTreeMap<&'static str, u64>,
}

impl WorkerSample {
    /// Samples an agent. `ended` has the attempts that ended since the process started, by the class of their outcome.
    pub fn of(agent: &Agent, ended: &BTreeMap<&'static str, u64>, checkpoint_age_s: u64) -> WorkerSample {
        WorkerSample {
            is_registered: agent.is_registered(),
            held: agent.held() as u64,
            running: agent.running().into(),
            unreported: agent.unreported() as u64,
            checkpoint_age_s,
            ended: ended.clone(),
        }
    }

    pub fn expose(&self, exposition: &mut Exposition) {
        exposition.gauge(
            "worker_registered",
            "1 while a leader knows the worker, else 0",
            u64::from(self.is_registered),
        );
        let waiting = self.held.saturating_sub(self.running);
        exposition.gauges(
            "worker_attempts",
            "Attempts that the worker holds",
            [(label("state", "waiting"), waiting), (label("state", "running"), self.running)],
        );
        exposition.gauge(
            "worker_unreported_results",
            "Results that no leader has accepted yet",
            self.unreported,
        );
        exposition.gauge(
            "worker_unsaved_checkpoint_age_seconds",
            "Age of the oldest checkpoint that waits to be stored, or 0",
            self.checkpoint_age_s,
        );
        let ended =
            classes().map(|class| (label("outcome", class), self.ended.get(class).copied().unwrap_or(0)));
        exposition.totals("worker_attempts_ended", "Attempts that finished on this worker", ended);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_outcome_class_is_listed_once() {
        let distinct: BTreeSet<&str> = classes().collect();
        assert_eq!(distinct.len(), OUTCOMES.len());
        // This match does not compile when an outcome is added, which then belongs into `OUTCOMES` too.
        for outcome in OUTCOMES {
            match outcome {
                Outcome::Exited(_)
                | Outcome::Signaled(_)
                | Outcome::TimedOut
                | Outcome::Cancelled
                | Outcome::OutputLimit
                | Outcome::OutOfMemory
                | Outcome::CommandNotFound
                | Outcome::CommandNotExecutable
                | Outcome::OutputRefused
                | Outcome::Infrastructure
                | Outcome::Interrupted
                | Outcome::InputRefused => {}
            }
        }
    }
}
