//! The end of a worker whose machine goes away: it takes no more tasks, and returns those that it cannot finish.
//! A pause does the same for a time.

use grey_core::{AttemptId, Closure, FromWorker, Revoked, WorkerId};

use super::{Agent, HeldPhase, Link, Output};
use crate::executor::StopReason;

/// The state of a draining worker.
#[derive(Debug, Default)]
pub(super) struct Drain {
    /// Attempts that were ended before their result, and are not returned yet.
    pub(super) ended_early: Vec<AttemptId>,
    /// Whether a heartbeat was answered since the last announcement. Attempts that the cluster had assigned before the
    /// announcement arrive earlier.
    pub(super) is_heard: bool,
    /// Unset for a pause without a reason that the cluster shows.
    pub(super) closure: Option<Closure>,
    /// Whether the worker asks to be removed from the cluster.
    pub(super) deregisters: bool,
}

impl Drain {
    /// Whether the worker stays, and takes tasks again after [`Agent::resume`].
    fn is_pause(&self) -> bool {
        self.closure != Some(Closure::Stopping)
    }
}

impl Agent {
    /// Takes no more tasks, and returns those that have not started. Running attempts continue.
    pub fn drain(&mut self) {
        self.drain.get_or_insert_default().closure = Some(Closure::Stopping);
        // The next announcement offers no slots.
        self.announced_slots = 0;
        self.link = Link::Down;
    }

    /// Asks the cluster to remove a drained worker. It has done so once [`Agent::is_registered`] holds again.
    pub fn deregister(&mut self) {
        self.drain();
        self.drain.get_or_insert_default().deregisters = true;
    }

    /// Ends the running attempts of a draining worker. Their tasks run again elsewhere, and no retry is used up.
    pub fn give_back(&mut self) {
        self.give_back_where(|_| true);
    }

    /// Like [`Agent::give_back`], for some attempts.
    pub fn give_back_where(&mut self, is_meant: impl Fn(&AttemptId) -> bool) {
        for (attempt, held) in &mut self.held {
            if held.phase == HeldPhase::Running && is_meant(attempt) {
                held.phase = HeldPhase::GivenBack;
                self.outputs.push_back(Output::Stop(*attempt, StopReason::Drained));
            }
        }
    }

    /// Ends the stop grace of the attempts that are given back.
    pub fn kill_given_back(&mut self) {
        let stopping = self.held.iter().filter(|(_, held)| held.phase == HeldPhase::GivenBack);
        self.outputs.extend(stopping.map(|(attempt, _)| Output::Stop(*attempt, StopReason::Infrastructure)));
    }

    /// Takes no tasks until [`Agent::resume`]. Returns the waiting attempts, and those that the executor cannot start.
    pub fn pause(&mut self, closure: Option<Closure>, is_stuck: impl Fn(&AttemptId) -> bool) {
        if self.drain.is_none() {
            self.drain();
            self.drain.get_or_insert_default().closure = closure;
        }
        self.give_back_where(is_stuck);
    }

    /// Ends a pause, once all its attempts are returned. Returns whether the worker takes tasks.
    pub fn resume(&mut self) -> bool {
        let has_returned =
            self.drain.as_ref().is_some_and(|drain| drain.is_pause() && drain.ended_early.is_empty());
        if has_returned && self.held.values().all(|held| held.phase != HeldPhase::GivenBack) {
            self.drain = None;
            self.announced_slots = self.slots();
            self.link = Link::Down;
        }
        self.drain.is_none()
    }

    /// Whether a draining worker holds nothing more, and the cluster has everything from it.
    pub fn is_drained(&self) -> bool {
        self.held.is_empty() && self.holds_only_running()
    }

    /// Whether a draining worker has neither attempts nor anything that the cluster has to learn of them.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
            && self.is_reported()
            && self.drain.as_ref().is_some_and(|drain| drain.ended_early.is_empty())
    }

    /// Whether a draining worker holds only attempts that run, and the cluster has everything else from it.
    pub fn holds_only_running(&self) -> bool {
        let runs = |phase| matches!(phase, HeldPhase::Running | HeldPhase::Unwanted);
        let is_heard = |drain: &Drain| drain.is_heard || self.lease.is_none();
        let has_returned =
            self.drain.as_ref().is_some_and(|drain| drain.ended_early.is_empty() && is_heard(drain));
        has_returned
            && self.is_registered()
            && self.held.values().all(|held| runs(held.phase))
            && self.is_reported()
    }

    /// Whether the leader has accepted all results.
    fn is_reported(&self) -> bool {
        self.in_flight.is_empty() && !self.persisting && self.unreported() == 0
    }

    /// The number of attempts that the worker wants to hold.
    pub(super) fn slots(&self) -> u32 {
        if self.drain.is_some() { 0 } else { self.prefetch.slots() }
    }

    /// Returns the attempts of a draining worker that wait, or were ended early.
    pub(super) fn return_attempts(&mut self, worker: WorkerId) {
        let Some(drain) = &mut self.drain else { return };
        let mut attempts = core::mem::take(&mut drain.ended_early);
        let waiting = self.held.iter().filter(|(_, held)| held.phase == HeldPhase::Waiting);
        attempts.extend(waiting.map(|(attempt, _)| *attempt));
        if attempts.is_empty() {
            return;
        }
        for attempt in &attempts {
            self.held.remove(attempt);
        }
        let incarnation = self.options.incarnation;
        self.outputs.push_back(Output::Send(FromWorker::Revoked(Revoked { worker, incarnation, attempts })));
        // Nothing answers this message. The answer to the next announcement shows that it has arrived.
        self.link = Link::Down;
    }
}
