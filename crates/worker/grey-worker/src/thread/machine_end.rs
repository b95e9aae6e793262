//! Attempts that end together with their machine. They run again elsewhere, unless no such machine lasts long enough.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use grey_agent::{Executed, Execution};
use grey_core::{AttemptId, AttemptResult, Note, NoteKind, Outcome, Usage, amount};

/// Slurm signals the processes of an allocation one after another, so a task can end before its worker is signalled.
const SIGNAL_SPREAD: Duration = Duration::from_secs(1);
const SIGTERM: u8 = 15;
/// The time that the worker of a new machine may take to get its first task. A tenth of the lifetime, if that is more.
const MIN_START_TIME: Duration = Duration::from_secs(15);

/// The knowledge of a worker about signals that reach all processes of its machine.
#[derive(Default)]
pub(super) struct Termination {
    /// Until this time, SIGTERM is expected.
    expected_until: Option<Instant>,
    /// Set once it has come: whether the attempts get no time to finish.
    is_final: Option<bool>,
    /// Attempts that the signal may have ended, each with the time at which it counts as their own end.
    undecided: Vec<(Instant, Executed)>,
}

fn is_killed_by_sigterm(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Signaled(_) | Outcome::Exited(_)) && outcome.exit_code() == 128 + SIGTERM
}

/// A program that traps the signal can exit with any status, and without its outputs.
fn is_end_of_program(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Signaled(_) | Outcome::Exited(_) | Outcome::OutputRefused)
}

impl Termination {
    pub(super) fn expect(&mut self, now: Instant) {
        self.expected_until = Some(now + SIGNAL_SPREAD);
    }

    pub(super) fn has_come(&mut self, is_final: bool) {
        self.is_final = Some(is_final);
    }

    /// Takes an attempt that has ended, and gives it back unless it has to wait for [`Termination::decided`].
    pub(super) fn has_ended(&mut self, executed: Executed, now: Instant) -> Option<Executed> {
        let is_expected = self.expected_until.is_some_and(|until| now < until);
        let is_doubtful =
            is_killed_by_sigterm(executed.outcome) || (is_expected && is_end_of_program(executed.outcome));
        if self.is_final.is_none() && is_doubtful {
            self.undecided.push((now + SIGNAL_SPREAD, executed));
            return None;
        }
        Some(self.judged(executed))
    }

    /// The attempts that have waited long enough.
    pub(super) fn decided(&mut self, now: Instant) -> Vec<Executed> {
        let has_come = self.is_final.is_some();
        let due = Vec::from_iter(self.undecided.extract_if(.., |(until, _)| has_come || *until <= now));
        due.into_iter().map(|(_, executed)| self.judged(executed)).collect()
    }

    fn judged(&self, mut executed: Executed) -> Executed {
        let Some(is_final) = self.is_final else { return executed };
        if is_killed_by_sigterm(executed.outcome) || (is_final && is_end_of_program(executed.outcome)) {
            executed.outcome = Outcome::Infrastructure;
            executed.message = format!("{}its machine is shutting down", AttemptResult::RETURNED);
            executed.added.notes = Some(vec![Note::new(NoteKind::Returned, &executed.message)]);
        }
        executed
    }
}

/// The time of a machine that ends at a deadline, such as an allocation of Slurm.
pub struct Lifetime {
    length: Duration,
    deadline: Instant,
    /// The attempts that have begun so early that another machine would give them no more time.
    first_attempts: BTreeSet<AttemptId>,
}

impl Lifetime {
    pub fn new(length: Duration, deadline: Instant) -> Lifetime {
        Lifetime { length, deadline, first_attempts: BTreeSet::new() }
    }

    pub(super) fn begins(&mut self, execution: &Execution, now: Instant) {
        let age = self.length.saturating_sub(self.deadline.saturating_duration_since(now));
        // A task with a channel serves many calls, which say nothing about each other.
        if age <= (self.length / 10).max(MIN_START_TIME) && execution.spec.options.channel.is_none() {
            self.first_attempts.insert(execution.attempt);
        }
    }

    /// Fails an attempt that the deadline has stopped, if it would meet the same end on each further machine.
    pub(super) fn ends(
        &mut self,
        attempt: AttemptId,
        result: &mut AttemptResult,
        usage: &Usage,
        has_checkpoint: bool,
        now: Instant,
    ) {
        let had_all_time = self.first_attempts.remove(&attempt) && now >= self.deadline;
        // Only an attempt that was stopped while it ran has a duration.
        let was_stopped = result.outcome == Outcome::Infrastructure && usage.duration_us > 0;
        let has_other_cause = result.is_lease_expiry() || result.dropped_checkpoint().is_some();
        if had_all_time && was_stopped && !has_checkpoint && !has_other_cause {
            let length = amount::time(u64::try_from(self.length.as_millis()).unwrap_or(u64::MAX));
            result.outcome = Outcome::TimedOut;
            result.added.notes = None;
            result.message = format!(
                "it has used up the {length} of a whole allocation without a checkpoint; let it write checkpoints and \
                 continue from them with `--resume`, or give its pool more time"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use grey_agent::Captured;
    use grey_core::{Epoch, SandboxLevel, TaskId, UsageSource};

    use super::*;

    fn ended(outcome: Outcome) -> Executed {
        Executed {
            attempt: AttemptId { task: TaskId(1), epoch: Epoch(1) },
            outcome,
            sandbox: SandboxLevel::None,
            usage_source: UsageSource::None,
            usage: Usage::default(),
            stdout: Captured::Inline(Vec::new()),
            stderr: Captured::Inline(Vec::new()),
            files: Vec::new(),
            message: String::new(),
            added: Default::default(),
        }
    }

    fn outcomes(attempts: impl IntoIterator<Item = Executed>) -> Vec<Outcome> {
        attempts.into_iter().map(|executed| executed.outcome).collect()
    }

    #[test]
    fn attempt_that_sigterm_has_killed_is_returned_only_if_its_worker_gets_the_signal_too() {
        let now = Instant::now();
        for outcome in [Outcome::Signaled(15), Outcome::Exited(143)] {
            let mut termination = Termination::default();
            assert_eq!(termination.has_ended(ended(outcome), now), None);
            assert_eq!(outcomes(termination.decided(now)), []);
            assert_eq!(outcomes(termination.decided(now + SIGNAL_SPREAD)), [outcome]);
            assert_eq!(termination.has_ended(ended(outcome), now), None);
            termination.has_come(false);
            assert_eq!(outcomes(termination.decided(now)), [Outcome::Infrastructure]);
            assert_eq!(outcomes(termination.has_ended(ended(outcome), now)), [Outcome::Infrastructure]);
        }
    }

    #[test]
    fn success_during_a_final_signal_is_no_result_but_one_during_a_drain_is() {
        let now = Instant::now();
        let success = Outcome::Exited(0);
        for (is_final, expected) in [(true, Outcome::Infrastructure), (false, success)] {
            let mut termination = Termination::default();
            assert_eq!(outcomes(termination.has_ended(ended(success), now)), [success]);
            termination.expect(now);
            assert_eq!(termination.has_ended(ended(success), now), None);
            termination.has_come(is_final);
            assert_eq!(outcomes(termination.decided(now)), [expected]);
            assert_eq!(outcomes(termination.has_ended(ended(Outcome::Cancelled), now)), [Outcome::Cancelled]);
        }
    }
}
