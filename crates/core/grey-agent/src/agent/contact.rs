//! Contact with the leader: heartbeats, the end of the lease, and tolerances with which attempts outlive it.

use grey_core::{AttemptId, ExtendLease, FromWorker, Heartbeat, Tolerance, WorkerId, limits};

use super::{Agent, HeldPhase, Link, Output};
use crate::executor::StopReason;

/// An attempt that has its inputs sooner costs no entry in the log for them, in milliseconds.
const MIN_FETCH_MS: u64 = 250;

/// The time for which an attempt has fetched its inputs or has run, and the tolerance that it was granted for it.
#[derive(Debug)]
pub(crate) struct Age {
    /// The agent's clock when the attempt had the age `before_ms`, in microseconds.
    since_us: u64,
    before_ms: u64,
    tolerance: Tolerance,
    /// Whether the executor may have a tolerance, and so ends the attempt by itself.
    may_outlive_lease: bool,
    /// Whether it fetches its inputs. It then has no process that could run beside another attempt.
    is_fetching: bool,
}

impl Age {
    pub(crate) fn of_started(now_us: u64) -> Box<Age> {
        Box::new(Age {
            since_us: now_us,
            before_ms: 0,
            tolerance: Tolerance::LEASE,
            may_outlive_lease: false,
            is_fetching: false,
        })
    }

    /// Only the executor knows the tolerance that an earlier worker got, so this one asks again.
    pub(crate) fn of_adopted(now_us: u64, age_ms: u64) -> Box<Age> {
        Box::new(Age {
            since_us: now_us,
            before_ms: age_ms,
            tolerance: Tolerance::LEASE,
            may_outlive_lease: true,
            is_fetching: false,
        })
    }

    fn at(&self, now_us: u64) -> u64 {
        self.before_ms.saturating_add(now_us.saturating_sub(self.since_us) / 1_000)
    }
}

impl Agent {
    /// The number of the latest announcement.
    pub fn session(&self) -> u64 {
        self.session
    }

    /// Whether this worker may start attempts now.
    pub fn has_lease(&self) -> bool {
        self.lease.as_ref().is_none_or(|lease| !lease.is_over())
    }

    /// Reports that an attempt fetches its inputs. The end of the lease does not stop that.
    pub fn fetches(&mut self, attempt: AttemptId) {
        if let Some(held) = self.held.get_mut(&attempt).filter(|_| self.lease.is_some()) {
            // It outgrows this early, so that the log knows of it before a link can fail for long.
            let tolerance = Tolerance { longest_ms: MIN_FETCH_MS, ..Tolerance::LEASE };
            let age = Age {
                since_us: self.now_us,
                before_ms: 0,
                tolerance,
                may_outlive_lease: true,
                is_fetching: true,
            };
            held.age = Some(Box::new(age));
        }
    }

    /// Reports that an attempt has its inputs, and returns whether it may start. If not, a leader has yet to confirm that
    /// this worker still holds it: call this again, until [`Output::Stop`] names the attempt.
    pub fn has_fetched(&mut self, attempt: AttemptId) -> bool {
        let has_lease = self.has_lease();
        let held = self.held.get_mut(&attempt).filter(|held| has_lease && held.phase == HeldPhase::Running);
        held.map(|held| held.age = None).is_some()
    }

    /// Sends due heartbeats, detects late answers, and stops the attempts without a tolerance when the lease ends.
    pub(super) fn keep_lease(&mut self) {
        let Some(lease) = &mut self.lease else { return };
        #[cfg(feature = "mutants")]
        let lives_on = self.options.mutant == Some(grey_core::Mutant::OutliveLease);
        #[cfg(not(feature = "mutants"))]
        let lives_on = false;
        if !lives_on && lease.expire(self.now_us) {
            self.link = Link::Down;
            let running = self.held.iter().filter(|(_, held)| held.phase == HeldPhase::Running);
            let ending =
                running.filter(|(_, held)| !held.age.as_ref().is_some_and(|age| age.may_outlive_lease));
            let stops = ending.map(|(attempt, _)| Output::Stop(*attempt, StopReason::LeaseEnded));
            self.outputs.extend(stops);
            return;
        }
        match self.link {
            Link::Down => {}
            Link::Announcing => {
                if lease.announcement_is_late(self.now_us) {
                    self.link = Link::Down;
                }
            }
            Link::Up(worker) => {
                let oldest = self.in_flight.front();
                let report_is_late = oldest.is_some_and(|report| lease.is_late(report.sent_us, self.now_us));
                if report_is_late || lease.heartbeat_is_late(self.now_us) {
                    self.link = Link::Down;
                } else if let Some(number) = lease.heartbeat(self.now_us) {
                    let (incarnation, session) = (self.options.incarnation, self.session);
                    let heartbeat = Heartbeat { worker, incarnation, session, number };
                    self.outputs.push_back(Output::Send(FromWorker::Heartbeat(heartbeat)));
                    self.ask_for_tolerances(worker);
                }
            }
        }
    }

    /// Asks for the attempts that have outgrown their tolerance. Each heartbeat repeats an unanswered request.
    fn ask_for_tolerances(&mut self, worker: WorkerId) {
        let running = self.held.iter().filter(|(_, held)| held.phase == HeldPhase::Running);
        let outgrown = running.filter_map(|(attempt, held)| {
            let age = held.age.as_ref()?;
            let age_ms = age.at(self.now_us);
            age.tolerance.is_outgrown(age_ms).then_some((*attempt, age_ms))
        });
        let attempts: Vec<(AttemptId, u64)> = outgrown.take(limits::WORKER_SLOTS as usize).collect();
        if !attempts.is_empty() {
            let body = ExtendLease {
                worker,
                incarnation: self.options.incarnation,
                session: self.session,
                attempts,
            };
            self.outputs.push_back(Output::Send(FromWorker::Extend(body)));
        }
    }

    /// Handles tolerances that the log has granted.
    pub(super) fn tolerate(&mut self, tolerances: &[(AttemptId, Tolerance)]) {
        for (attempt, tolerance) in tolerances {
            let Some(age) = self.held.get_mut(attempt).and_then(|held| held.age.as_mut()) else { continue };
            age.tolerance = *tolerance;
            if tolerance.wait_ms() > 0 && !age.is_fetching {
                age.may_outlive_lease = true;
                self.outputs.push_back(Output::Tolerate(*attempt, *tolerance));
            }
        }
    }
}
