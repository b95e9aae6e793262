//! A worker: the real agent and its real outbox on a simulated disk, with a simulated executor.

use std::sync::Arc;

use grey_agent::{Agent, AgentOptions, Output, Start, StopReason, WorkerLeaseOptions};
use grey_core::{
    Abilities, Ability, AttemptId, AttemptResult, BlobReference, Content, FromWorker, Note, NoteKind,
    Outcome, OutputFile, Resources, SandboxLevel, Signer, ToWorker, Usage, WorkerMessage,
};
use grey_disk::Journal;
use grey_proof::{Digest, SigningKey, VerifyingKey};

use crate::cost::{Cost, Meter, stated_bytes};
use crate::disk::SimulatedDisk;
use crate::shim::{Holding, Shim};
use crate::swarm::Limits;

/// Interval at which a worker without a leader registers again, in microseconds.
const REGISTER_INTERVAL_US: u64 = 100_000;

/// Size of a stored log or output file, in bytes.
const STORED_BYTES: u64 = 400_000;

/// Time after which a broken executor fails, in microseconds.
const BROKEN_US: u64 = 2_000;

/// The identity and options of a worker, which persist over all its lives.
pub struct Identity {
    pub number: u8,
    pub seed: [u8; 32],
    pub verifying_key: VerifyingKey,
    pub node: Digest,
    pub cluster: Digest,
    pub capacity: Resources,
    pub parallel: u32,
    pub incarnation: u64,
    /// Options of its lease.
    pub keep: WorkerLeaseOptions,
    /// Until then its executor fails every attempt with an infrastructure error.
    pub broken_until_us: u64,
    /// The shim that holds the attempts of an earlier life while the worker is down.
    pub shim: Option<Shim>,
    /// Whether some attempts store logs and output files in the cluster.
    pub stores_content: bool,
    #[cfg(feature = "mutants")]
    pub mutant: Option<grey_core::Mutant>,
    pub node_mutant: Option<crate::NodeMutant>,
}

impl Identity {
    /// The worker with a given number.
    pub fn new(number: u8, cluster: Digest, capacity: Resources, parallel: u32) -> Identity {
        let mut seed = [0x57; 32];
        seed[0] = number;
        let verifying_key = SigningKey::from_seed(seed).verifying_key();
        Identity {
            number,
            seed,
            verifying_key,
            node: verifying_key.id(),
            cluster,
            capacity,
            parallel,
            incarnation: 0,
            keep: WorkerLeaseOptions::default(),
            broken_until_us: 0,
            shim: None,
            stores_content: false,
            #[cfg(feature = "mutants")]
            mutant: None,
            node_mutant: None,
        }
    }

    /// Its key, which is the same in all its lives.
    pub fn key(&self) -> SigningKey {
        SigningKey::from_seed(self.seed)
    }
}

/// Requests of a worker to the simulated world.
pub enum Ordered {
    /// Send a message to a server, by its number.
    Send { server: u64, message: FromWorker },
    /// The journal starts a write.
    JournalWork,
    /// Wake the worker at this local time, in microseconds.
    WakeAt(u64),
    /// An attempt was passed to the executor.
    Started { attempt: AttemptId, needs: Resources },
    /// The process of an attempt is gone.
    Stopped { attempt: AttemptId, outcome: Option<Outcome> },
}

/// The output that the programs of a worker have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outputs {
    /// The epoch of the attempt, which tells the attempts of a task apart.
    Epoch,
    Fixed(&'static str),
    /// Each run has 1 of this many outputs, by chance.
    Varying(u64),
}

/// A running worker.
pub struct Worker {
    agent: Agent,
    journal: Journal,
    to_write: Option<Vec<(u64, Option<Vec<u8>>)>>,
    shim: Shim,
    /// Attempts that ended during its present turn.
    ended: Vec<(AttemptId, Outcome)>,
    /// Number of adopted attempts of an earlier life.
    pub adopted: usize,
    capacity: Resources,
    servers: u64,
    leader: u64,
    /// The leader, according to a server that is not the leader.
    hint: Option<u64>,
    now_us: u64,
    announced_us: u64,
    wake_us: u64,
    wall_ms: u64,
    pub broken_until_us: u64,
    stores_content: bool,
    pub outputs: Outputs,
    /// Work in its present turn.
    pub meter: Meter,
    pub ordered: Vec<Ordered>,
    #[cfg(feature = "mutants")]
    mutant: Option<grey_core::Mutant>,
    node_mutant: Option<crate::NodeMutant>,
}

/// Duration and outcome of an attempt. Its command contains both, because the executor is simulated.
fn behaviour(start: &Start) -> (u64, Outcome) {
    let number =
        |at: usize| start.spec.command.get(at).and_then(|word| word.parse::<u64>().ok()).unwrap_or(0);
    let (duration_us, failing) = (number(1), number(2));
    // Tasks with neighbouring numbers get different durations.
    let spread = (start.attempt.task.0 ^ u64::from(start.attempt.epoch.0) << 32)
        .wrapping_mul(0x9E37_79B9_7F4A_7C15)
        >> 40;
    let outcome =
        if u64::from(start.attempt.epoch.0) <= failing { Outcome::Exited(1) } else { Outcome::Exited(0) };
    (duration_us + spread % (duration_us / 2 + 1), outcome)
}

/// The result of an attempt. Every 4th task has stored its log or a file, if `stores_content` is set.
fn result(outcome: Outcome, attempt: AttemptId, stores_content: bool) -> AttemptResult {
    let stored = Content::Blob(BlobReference { digest: Digest::ZERO, size_bytes: STORED_BYTES });
    let (mut stderr, mut files) = (Content::EMPTY, Vec::new());
    match attempt.task.0 % 8 {
        0 if stores_content => stderr = stored,
        4 if stores_content => {
            files.push(OutputFile { path: b"result".to_vec(), executable: false, content: stored });
        }
        _ => {}
    }
    AttemptResult {
        outcome,
        stdout: Content::Inline(format!("{}\n", attempt.epoch).into_bytes()),
        stderr,
        files,
        ..grey_fixtures::attempt_result()
    }
}

impl Worker {
    /// Starts a worker with the content of its outbox, and with the attempts that a shim holds of an earlier life.
    pub fn start(
        disk: &SimulatedDisk,
        identity: &Identity,
        mut shim: Shim,
        (servers, wall_ms): (u64, u64),
        cost: Cost,
        limits: &Limits,
    ) -> Result<Worker, String> {
        let journal = Journal::open(Arc::new(disk.clone())).map_err(|error| error.to_string())?;
        let options = AgentOptions {
            signer: Signer {
                cluster: identity.cluster,
                node: identity.node,
                certificate: Digest::of(&identity.node.0),
                tier: "software".into(),
            },
            name: format!("worker-{}", identity.number),
            incarnation: identity.incarnation,
            capacity: identity.capacity,
            sandbox: SandboxLevel::PidNamespace,
            abilities: Abilities::for_all_options().with([Ability::Tolerance, Ability::Interruption]),
            // Every third life cannot tell that it is no copy, as after a move of its directory.
            is_successor: !identity.incarnation.is_multiple_of(3),
            labels: vec![("parity".to_owned(), (identity.number % 2).to_string())],
            devices: Vec::new(),
            parallel: identity.parallel.saturating_mul(u32::try_from(limits.slots).unwrap_or(1)),
            lease: Some(identity.keep.clone()),
            salt_seed: [identity.number; 32],
            #[cfg(feature = "mutants")]
            mutant: identity.mutant,
        };
        let key = identity.key();
        let found = journal.entries().iter().map(|(key, value)| (*key, value.as_slice()));
        let agent = Agent::new(options, key, found, &shim.adoptable(0));
        let mut agent = agent.map_err(|error| error.to_string())?;
        let report_bytes = limits.report_bytes;
        #[cfg(feature = "mutants")]
        let report_bytes = match identity.mutant {
            Some(grey_core::Mutant::VerifyInTurn) => u64::MAX,
            _ => report_bytes,
        };
        agent.close_records_at(usize::try_from(report_bytes).unwrap_or(usize::MAX));
        let mut worker = Worker {
            agent,
            journal,
            to_write: None,
            shim,
            ended: Vec::new(),
            adopted: 0,
            capacity: identity.capacity,
            servers,
            leader: 1 + u64::from(identity.number) % servers,
            hint: None,
            now_us: 0,
            announced_us: 0,
            wake_us: u64::MAX,
            wall_ms,
            broken_until_us: identity.broken_until_us,
            stores_content: identity.stores_content,
            outputs: Outputs::Epoch,
            meter: Meter::new(cost),
            ordered: Vec::new(),
            #[cfg(feature = "mutants")]
            mutant: identity.mutant,
            node_mutant: identity.node_mutant,
        };
        // Adopt the attempts of the earlier life before they can end.
        let outputs: Vec<Output> = worker.agent.outputs().collect();
        outputs.into_iter().for_each(|output| worker.carry_out(output));
        Ok(worker)
    }

    pub fn capacity(&self) -> Resources {
        self.capacity
    }

    /// Advances its monotonic clock, which counts from its start, and handles attempts that have ended.
    pub fn elapse_to(&mut self, now_us: u64) {
        if now_us > self.now_us {
            self.agent.elapse(now_us - self.now_us);
            self.now_us = now_us;
        }
        if self.wake_us <= now_us {
            self.wake_us = u64::MAX;
        }
        for (attempt, outcome) in std::mem::take(&mut self.ended) {
            self.finish(attempt, outcome);
        }
        for (attempt, outcome) in self.shim.elapse_to(now_us) {
            self.gone(attempt, outcome);
        }
    }

    /// Ends attempts that are due while the worker's thread is busy. The agent receives their results in the next turn.
    pub fn watch_shim(&mut self, now_us: u64) -> Vec<(AttemptId, Outcome)> {
        let ended = self.shim.elapse_to(now_us);
        self.ended.extend(&ended);
        ended
    }

    /// The latest time at which the next attempt ends.
    pub fn next_end_us(&self) -> Option<u64> {
        self.shim.next_end_us()
    }

    /// Ends its process. Returns the shim, if its attempts continue.
    pub fn leave(&mut self, local_us: u64) -> Option<Shim> {
        let mut shim = std::mem::take(&mut self.shim);
        shim.outlives(local_us).then_some(shim)
    }

    /// Number of running attempts.
    pub fn running(&self) -> usize {
        self.shim.running()
    }

    /// Handles a message of a server.
    pub fn receive(&mut self, server: u64, told: ToWorker) {
        if let WorkerMessage::Unavailable { leader } = told.message
            && server == self.leader
            && leader != 0
        {
            self.hint = Some(leader);
        }
        let wall_ms = self.wall_ms + self.now_us / 1_000;
        let before = self.agent.looked_at();
        self.agent.receive(told, wall_ms);
        self.meter.looked_at(self.agent.looked_at() - before);
    }

    /// Registers with another server when the leader does not answer.
    fn look_for_leader(&mut self) {
        if !self.agent.is_down() || self.now_us.saturating_sub(self.announced_us) < REGISTER_INTERVAL_US {
            return;
        }
        self.announced_us = self.now_us;
        self.leader = self.hint.take().unwrap_or(self.leader % self.servers + 1);
        self.agent.announce();
    }

    fn usage(&self, attempt: &AttemptId) -> Usage {
        let now_us = self.shim.clock_us(self.now_us);
        let times = self.shim.get(attempt).map(|one| (one.begun_us, one.ended.map_or(now_us, |end| end.0)));
        let (begun_us, ended_us) = times.unwrap_or((now_us, now_us));
        let duration_us = ended_us.saturating_sub(begun_us);
        let duration_us = match self.node_mutant {
            Some(crate::NodeMutant::UnderstateUsage) => duration_us / 10,
            _ => duration_us,
        };
        Usage {
            started_at_ms: (self.wall_ms + self.now_us / 1_000)
                .saturating_sub(now_us.saturating_sub(begun_us) / 1_000),
            duration_us,
            cpu_time_us: duration_us / 2,
            peak_memory_bytes: 4_096,
        }
    }

    /// Records that an attempt's process ended now.
    fn gone(&mut self, attempt: AttemptId, outcome: Outcome) {
        self.ordered.push(Ordered::Stopped { attempt, outcome: Some(outcome) });
        self.finish(attempt, outcome);
    }

    fn finish(&mut self, attempt: AttemptId, outcome: Outcome) {
        let mut result = result(outcome, attempt, self.stores_content);
        match self.outputs {
            Outputs::Epoch => {}
            Outputs::Fixed(text) => result.stdout = Content::Inline(text.into()),
            Outputs::Varying(values) => {
                let chance = Digest::of(&(attempt.task.0 ^ self.now_us << 24).to_be_bytes());
                let chance = chance.0.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
                result.stdout = Content::Inline((chance % values.max(1)).to_string().into_bytes());
            }
        }
        if self.shim.get(&attempt).is_some_and(|one| one.is_expired) {
            AttemptResult::LEASE_EXPIRED.clone_into(&mut result.message);
            result.added.add_notes([Note::new(NoteKind::LeaseExpired, AttemptResult::LEASE_EXPIRED)]);
        }
        self.agent.finished(attempt, result, self.usage(&attempt));
    }

    /// Handles the end of a journal write.
    pub fn journal_done(&mut self) -> Result<(), String> {
        if let Some(changes) = self.to_write.take() {
            self.journal.change(changes).map_err(|error| error.to_string())?;
            self.agent.persisted();
        }
        Ok(())
    }

    /// Starts the write that was in flight when the power failed.
    pub fn write_in_vain(&mut self) {
        if let Some(changes) = self.to_write.take() {
            drop(self.journal.change(changes));
        }
    }

    /// Handles the outputs of the agent, and schedules the next wake-up.
    pub fn settle(&mut self) -> Result<(), String> {
        loop {
            self.look_for_leader();
            self.agent.settle().map_err(|error| error.to_string())?;
            self.tell_lease();
            let outputs: Vec<Output> = self.agent.outputs().collect();
            if outputs.is_empty() {
                break;
            }
            for output in outputs {
                self.carry_out(output);
            }
        }
        let agent = self.agent.next_wake_us().map(|wait_us| self.now_us + wait_us.max(1_000));
        let ends = self.shim.next_end_us();
        let again = self.agent.is_down().then(|| self.announced_us + REGISTER_INTERVAL_US);
        let wake_us =
            agent.into_iter().chain(ends).chain(again).min().unwrap_or(u64::MAX).max(self.now_us + 1);
        if wake_us < self.wake_us {
            self.wake_us = wake_us;
            self.ordered.push(Ordered::WakeAt(wake_us));
        }
        Ok(())
    }

    fn tell_lease(&mut self) {
        #[cfg(feature = "mutants")]
        if self.mutant == Some(grey_core::Mutant::OutliveLease) {
            return;
        }
        if let Some((end_us, _)) = self.agent.lease_end_and_now_us() {
            self.shim.hold_until(end_us, self.now_us);
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Send(message) => {
                if let FromWorker::Report(report) = &message {
                    self.meter.stated(stated_bytes(report));
                }
                self.ordered.push(Ordered::Send { server: self.leader, message });
            }
            Output::Execute(start) => {
                let is_broken = self.now_us < self.broken_until_us;
                let (duration_us, outcome) =
                    if is_broken { (BROKEN_US, Outcome::Infrastructure) } else { behaviour(&start) };
                let (attempt, resources) = (start.attempt, start.spec.resources);
                let now_us = self.shim.clock_us(self.now_us);
                let holding = Holding::new(now_us, duration_us, outcome, start.timeout_ms, start.record);
                self.shim.begin(attempt, holding);
                self.ordered.push(Ordered::Started { attempt, needs: resources });
                self.agent.started(attempt);
            }
            Output::Adopt(start) => {
                let attempt = start.attempt;
                self.adopted += 1;
                self.agent.started(attempt);
                if let Some((_, outcome)) = self.shim.get(&attempt).and_then(|one| one.ended) {
                    self.finish(attempt, outcome);
                }
            }
            Output::Release(attempts) => {
                for attempt in attempts {
                    if self.shim.release(&attempt) {
                        self.ordered.push(Ordered::Stopped { attempt, outcome: None });
                    }
                }
            }
            Output::Stop(attempt, reason) => {
                if !self.shim.runs(&attempt) {
                    return;
                }
                let outcome = reason.outcome();
                self.shim.stop(&attempt, self.now_us, outcome, reason == StopReason::LeaseEnded);
                self.gone(attempt, outcome);
            }
            Output::ChangeTimeout(attempt, timeout_ms) => {
                self.shim.change_timeout(&attempt, timeout_ms, self.now_us)
            }
            Output::Tolerate(attempt, tolerance) => self.shim.tolerate(&attempt, tolerance),
            Output::Persist(changes) => {
                self.to_write = Some(changes);
                self.ordered.push(Ordered::JournalWork);
            }
        }
    }
}
