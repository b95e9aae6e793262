//! The leader's failure detection of workers: it grants leases, detects silent workers, and returns the commands to
//! propose.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{
    Command, LoseWorker, Outcome, Presence, QuarantineWorker, Report, State, SuspectWorker, WorkerHealth,
    WorkerId,
};
use grey_health::{
    BreakerOptions, BreakerState, CallOutcome, Chance, CircuitBreaker, DetectorOptions, FailureDetector,
    Grant, HealthError, LeaderLeases, LeaseOptions,
};

use crate::disconnections::Waits;

/// The interval in milliseconds at which a leader confirms its leadership with a quorum. It grants no lease without
/// that.
const CONFIRM_INTERVAL_MS: u64 = 250;
/// The shortest time between 2 looks at all workers, in milliseconds. A look in every turn would cost the square of their
/// number, because each heartbeat is a turn.
const LOOK_INTERVAL_MS: u64 = 25;

/// Options of the failure detection.
#[derive(Debug, Clone)]
pub struct MonitorOptions {
    /// Leases. Workers must have the same options.
    pub lease: LeaseOptions,
    /// When a silent worker is suspected.
    pub detector: DetectorOptions,
    /// When a worker that fails its attempts goes into quarantine. The breaker is open for less time than a quarantine
    /// lasts, so that the attempts of the probation count.
    pub breaker: BreakerOptions,
}

impl Default for MonitorOptions {
    fn default() -> MonitorOptions {
        let breaker = BreakerOptions { open_ms: 15_000, jitter_ms: 0, ..BreakerOptions::default() };
        MonitorOptions { lease: LeaseOptions::default(), detector: DetectorOptions::default(), breaker }
    }
}

/// The outcomes of a report's attempts, as far as they concern the worker's health.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Endings {
    /// The worker could not run them.
    failed: usize,
    /// The worker ran them, with any outcome.
    ran: usize,
}

impl Endings {
    pub(crate) fn of(report: &Report) -> Endings {
        let mut endings = Endings::default();
        for run in &report.finished {
            let attempts = run.tasks.count as usize;
            match run.result.outcome {
                // The worker had no leader to talk to.
                _ if run.result.is_lease_expiry() => {}
                _ if run.result.is_return() => {}
                Outcome::Infrastructure => endings.failed += attempts,
                // These may never have run.
                Outcome::Cancelled | Outcome::InputRefused => {}
                _ => endings.ran += attempts,
            }
        }
        endings
    }
}

/// The leader's data about its workers. It starts anew with every leadership.
pub(crate) struct WorkerMonitor {
    leases: LeaderLeases<WorkerId>,
    lease: LeaseOptions,
    waits: Waits,
    detector: FailureDetector<WorkerId>,
    /// The workers that `leases` and `detector` have.
    known: BTreeSet<WorkerId>,
    /// The incarnation and the session of each worker for which its lease runs.
    sessions: BTreeMap<WorkerId, (u64, u64)>,
    /// Workers whose lease has ended, until the state shows it.
    gone: BTreeSet<WorkerId>,
    /// Workers with a proposed command that is not applied yet.
    proposed: BTreeSet<WorkerId>,
    asked_ms: u64,
    /// The earliest time of the next look at all workers.
    next_look_ms: u64,
    breaker: BreakerOptions,
    /// Breakers of workers that have failed an attempt.
    breakers: BTreeMap<WorkerId, CircuitBreaker>,
    /// The end of the breaker's last opening for which a quarantine was proposed.
    opened: BTreeMap<WorkerId, u64>,
    #[cfg(feature = "mutants")]
    ticked_ms: u64,
}

impl WorkerMonitor {
    pub(crate) fn new(
        options: &MonitorOptions,
        state: &State,
        now_ms: u64,
    ) -> Result<WorkerMonitor, HealthError> {
        let present = state.workers().iter().filter(|(_, row)| row.presence != Presence::Lost);
        let sessions: BTreeMap<WorkerId, (u64, u64)> =
            present.map(|(worker, row)| (*worker, (row.incarnation, row.session))).collect();
        let workers: Vec<WorkerId> = sessions.keys().copied().collect();
        let mut detector = FailureDetector::new(&options.detector, now_ms)?;
        for worker in &workers {
            detector.register(*worker, now_ms)?;
        }
        detector.failed_over(now_ms);
        Ok(WorkerMonitor {
            leases: LeaderLeases::new(options.lease.clone(), workers, now_ms)?,
            lease: options.lease.clone(),
            waits: Waits::default(),
            detector,
            known: sessions.keys().copied().collect(),
            sessions,
            gone: BTreeSet::new(),
            proposed: BTreeSet::new(),
            asked_ms: now_ms,
            next_look_ms: now_ms,
            breaker: options.breaker.clone(),
            breakers: BTreeMap::new(),
            opened: BTreeMap::new(),
            #[cfg(feature = "mutants")]
            ticked_ms: now_ms,
        })
    }

    /// Counts ended attempts of a worker.
    pub(crate) fn ended(
        &mut self,
        worker: WorkerId,
        endings: Endings,
        now_ms: u64,
    ) -> Result<(), HealthError> {
        if endings.failed == 0 && !self.breakers.contains_key(&worker) {
            return Ok(());
        }
        let breaker = match self.breakers.entry(worker) {
            std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
            std::collections::btree_map::Entry::Vacant(entry) => {
                entry.insert(CircuitBreaker::new(self.breaker.clone(), Chance::seeded(worker.0.into()))?)
            }
        };
        // More outcomes of one kind than its window has would push out the other kind.
        let most = self.breaker.window;
        let outcomes = core::iter::repeat_n(CallOutcome::Succeeded, endings.ran.min(most))
            .chain(core::iter::repeat_n(CallOutcome::Failed, endings.failed.min(most)));
        for outcome in outcomes {
            // Attempts that started before the breaker opened add nothing new.
            let Ok(call) = breaker.admit(now_ms) else { break };
            breaker.record(call, outcome, now_ms);
        }
        Ok(())
    }

    /// Whether its breaker has opened and no quarantine was proposed for that.
    fn has_opened(&mut self, worker: WorkerId, now_ms: u64) -> bool {
        let Some(breaker) = self.breakers.get_mut(&worker) else { return false };
        let BreakerState::Open { until_ms } = breaker.state(now_ms) else { return false };
        self.opened.get(&worker) != Some(&until_ms) && {
            self.opened.insert(worker, until_ms);
            true
        }
    }

    /// Treats all workers as lost after a delay of this server.
    #[cfg(feature = "mutants")]
    pub(crate) fn suspect_while_late(&mut self, state: &State, now_ms: u64) {
        if now_ms.saturating_sub(self.ticked_ms) > 100 {
            self.gone.extend(state.workers().iter().map(|(worker, _)| *worker));
        }
        self.ticked_ms = now_ms;
    }

    /// Handles a failed proposal about a worker, so that it is made again.
    pub(crate) fn lost(&mut self, worker: WorkerId) {
        self.proposed.remove(&worker);
        self.opened.remove(&worker);
    }

    /// Begins the lease of a worker's session in the state, unless it runs already.
    pub(crate) fn registered(
        &mut self,
        worker: WorkerId,
        state: &State,
        now_ms: u64,
    ) -> Result<(), HealthError> {
        let Some(row) = state.workers().get(&worker) else { return Ok(()) };
        let session = (row.incarnation, row.session);
        if self.sessions.insert(worker, session) == Some(session) && !self.gone.contains(&worker) {
            return Ok(());
        }
        self.gone.remove(&worker);
        if self.known.insert(worker) && self.known.len() > state.workers().len() {
            self.forget_removed(state);
        }
        self.leases.register(worker, now_ms)?;
        self.detector.register(worker, now_ms)
    }

    /// Forgets the workers that the state has removed. A fleet that scales would otherwise reach the limit of peers.
    fn forget_removed(&mut self, state: &State) {
        for worker in self.known.extract_if(.., |worker| !state.workers().contains_key(worker)) {
            self.leases.remove(&worker);
            self.detector.remove(&worker);
            self.sessions.remove(&worker);
            self.gone.remove(&worker);
            self.breakers.remove(&worker);
            self.opened.remove(&worker);
        }
    }

    /// Handles a heartbeat. Returns whether to answer it.
    pub(crate) fn heard(&mut self, worker: WorkerId, now_ms: u64) -> bool {
        self.detector.heartbeat(&worker, now_ms);
        self.leases.received(&worker, now_ms) == Grant::Given
    }

    /// Whether the next confirmation by a quorum is due.
    pub(crate) fn wants_confirmation(&mut self, now_ms: u64) -> bool {
        let due = now_ms.saturating_sub(self.asked_ms) >= CONFIRM_INTERVAL_MS;
        if due {
            self.asked_ms = now_ms;
        }
        due
    }

    /// Reports that a quorum has confirmed this server's leadership at the time of the request.
    pub(crate) fn confirmed(&mut self, asked_ms: u64) {
        self.leases.quorum_confirmed(asked_ms);
    }

    /// Handles the answer to a proposal about a worker.
    pub(crate) fn settled(&mut self, worker: WorkerId) {
        self.proposed.remove(&worker);
    }

    /// The commands to propose now. They follow from the current data and not from single events, so that a lost
    /// proposal is made again.
    pub(crate) fn tick(
        &mut self,
        state: &State,
        now_ms: u64,
    ) -> Result<Vec<(WorkerId, Command)>, HealthError> {
        if now_ms < self.next_look_ms {
            return Ok(Vec::new());
        }
        self.next_look_ms = now_ms.saturating_add(LOOK_INTERVAL_MS);
        self.gone.extend(self.leases.tick(now_ms));
        // An ended lease says nothing about a later session, which may be applied before its result is handled.
        let present = state.workers().iter().filter(|(_, row)| row.presence != Presence::Lost);
        let renewed = present
            .filter(|(worker, row)| self.sessions.get(worker) != Some(&(row.incarnation, row.session)))
            .map(|(worker, _)| *worker);
        for worker in renewed.collect::<Vec<_>>() {
            self.registered(worker, state, now_ms)?;
        }
        self.detector.tick(now_ms);
        let mut commands = Vec::new();
        for (worker, row) in state.workers() {
            if row.presence == Presence::Lost {
                self.gone.remove(worker);
                self.sessions.remove(worker);
                self.breakers.remove(worker);
                continue;
            }
            let (worker, incarnation, session) = (*worker, row.incarnation, row.session);
            let suspected = self.detector.is_suspect(&worker);
            let command = if self.gone.contains(&worker) {
                Command::LoseWorker(LoseWorker { worker, incarnation, session })
            } else if suspected != row.is_suspect() {
                Command::SuspectWorker(SuspectWorker { worker, incarnation, session, suspected })
            } else if !self.proposed.contains(&worker)
                && !matches!(row.quarantine.standing, WorkerHealth::Quarantined { .. })
                && self.has_opened(worker, now_ms)
            {
                Command::QuarantineWorker(QuarantineWorker { worker, incarnation, session })
            } else {
                continue;
            };
            if self.proposed.insert(worker) {
                commands.push((worker, command));
            }
        }
        for count in self.waits.due(state, &self.lease, now_ms) {
            if self.proposed.insert(count.worker) {
                commands.push((count.worker, Command::CountWait(count)));
            }
        }
        Ok(commands)
    }
}

#[cfg(test)]
mod tests {
    use grey_core::{
        Bootstrap, Entry, RegisterWorker, Resources, SandboxLevel, TaskDefaults, TenantRecord, apply_entry,
    };
    use grey_proof::Digest;

    use super::*;

    fn applied(state: &mut State, command: Command) {
        let index = state.applied_index() + 1;
        apply_entry(state, 1, index, Entry { time_ms: 0, command }).answer.unwrap();
    }

    fn register(session: u64) -> Command {
        Command::RegisterWorker(RegisterWorker {
            node: Digest([1; 32]),
            name: "w1".to_owned(),
            incarnation: 1,
            session,
            capacity: Resources::default(),
            slots: 1,
            sandbox: SandboxLevel::PidNamespace,
            labels: Vec::new(),
            devices: Vec::new(),
            certificate: Digest([1; 32]),
            holding: Vec::new(),
            abilities: grey_core::Abilities::default(),
        })
    }

    #[test]
    fn core_waits_longer_for_a_former_incarnation_than_its_lease_lasts() {
        assert!(MonitorOptions::default().lease.failover_period_ms() < grey_core::limits::FORMER_LEASE_MS);
        assert_eq!(MonitorOptions::default().lease.length_ms, grey_core::limits::LEASE_MS);
    }

    fn with_a_worker() -> State {
        let defaults = TaskDefaults {
            resources: Resources::default(),
            timeout_ms: 1_000,
            output_limit_bytes: 1,
            priority: 100,
        };
        let tenants = vec![TenantRecord { name: "default".to_owned(), defaults }];
        let mut state = State::new();
        applied(&mut state, Command::Bootstrap(Bootstrap { cluster: Digest([7; 32]), wall_ms: 1, tenants }));
        applied(&mut state, register(1));
        state
    }

    #[test]
    fn removed_workers_do_not_count_against_the_limit_of_peers() {
        let state = with_a_worker();
        let detector = DetectorOptions::Phi(grey_health::PhiOptions { peers: 1, ..Default::default() });
        let options = MonitorOptions { detector, ..MonitorOptions::default() };
        // Given: the monitor knows a worker that the state has removed.
        let mut monitor = WorkerMonitor::new(&options, &State::new(), 0).unwrap();
        monitor.known.insert(WorkerId(9));
        monitor.detector.register(WorkerId(9), 0).unwrap();
        monitor.registered(WorkerId(1), &state, 0).unwrap();
    }

    #[test]
    fn ended_lease_does_not_lose_worker_that_has_registered_again() {
        let mut state = with_a_worker();
        let mut monitor = WorkerMonitor::new(&MonitorOptions::default(), &state, 0).unwrap();
        // When: the loss of the worker is applied, and so is its next session, before the next tick.
        let mut now_ms = 0;
        while state.workers()[&WorkerId(1)].presence != Presence::Lost {
            now_ms += 100;
            assert!(now_ms < 1_000_000, "a silent worker is lost");
            for (worker, command) in monitor.tick(&state, now_ms).unwrap() {
                applied(&mut state, command);
                monitor.settled(worker);
            }
        }
        applied(&mut state, register(2));
        // Then: the new session has a lease of its own.
        assert!(monitor.tick(&state, now_ms + 100).unwrap().is_empty());
        assert!(monitor.leases.tick(now_ms + 200).is_empty());
    }
}
