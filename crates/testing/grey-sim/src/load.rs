//! An open-loop client: it submits at a fixed rate, and does not wait for earlier answers.
//!
//! Waiting for each answer would hide the effect of a queue on later requests ("coordinated omission"). So latency
//! counts from the time at which a submission was due until its acknowledgement, retries included.
//!
//! It retries as the client of `grey-api` does: after a refusal or a broken connection, and never because an answer is
//! merely late. It reports refusals by admission control instead, and follows a follower's hint in place of forwarding.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{
    Answer, Cancel, Command, GroupSubmission, IdempotencyKey, JobId, Resources, Retries, Submit, Target,
    TaskSpec, TenantId,
};
use grey_health::Advice;
use grey_proof::Digest;
use grey_replica::AdmissionRefusal;

use crate::fact::{self, Fact, Wish};
use crate::message::{Ask, Packet, Told};
use crate::network::NodeIndex;
use crate::workload::{TENANTS, WALL_MS};
use crate::world::{Input, Process, World};

/// The first and the last ceiling of the random wait before a retry, in microseconds.
pub const CLIENT_BACKOFF_US: (u64, u64) = (100_000, 5_000_000);
/// The wait that a server without a leader asks for, in microseconds.
const RETRY_AFTER_US: u64 = 500_000;
/// The wait for a connection before the client tries the next server, in microseconds.
const NEXT_SERVER_AFTER_US: u64 = 250_000;
/// The client leaves a server that hangs after this time, in microseconds.
const HANG_TIMEOUT_US: u64 = 8_000_000;
/// The interval at which a request checks its connection, in microseconds.
const POLL_INTERVAL_US: u64 = 100_000;

/// Options of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoadOptions {
    /// Number of submissions a second, with 1 task each; at least 1.
    pub per_second: u64,
    pub lasts_ms: u64,
    /// Time without an answer after which the outcome of a submission is unknown, in milliseconds.
    pub patience_ms: u64,
    /// Minimum duration of an attempt, in microseconds. The maximum is 1.5 times as long.
    pub attempt_us: u64,
    /// Whether it follows the rate that servers advise.
    pub obeys: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Work {
    /// Number of equal tasks, at least 1.
    pub tasks: u32,
    /// Minimum duration of an attempt, in microseconds. The maximum is 1.5 times as long.
    pub attempt_us: u64,
    /// Number of attempts of each task that fail by its own fault. Tasks have no retries for such failures, so 1 is
    /// enough to fail a task.
    pub failures: u32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Refused {
    pub count: u64,
    /// Number of refusals with a retry-after time.
    pub with_retry_after: u64,
}

/// The results of a load.
#[derive(Debug, Clone, Default)]
pub struct LoadReport {
    pub begun: u64,
    /// For each acknowledged submission, the time at which it was due and its latency, in microseconds.
    pub acknowledged: Vec<(u64, u64)>,
    /// Refusals by admission control, by code.
    pub refused: BTreeMap<&'static str, Refused>,
    /// Number of failed requests that were sent again.
    pub retries: u64,
    /// Number of submissions with an unknown outcome.
    pub unknown: u64,
    /// Number of submissions without an answer so far.
    pub open: u64,
    /// Jobs of the acknowledged submissions.
    pub jobs: Vec<JobId>,
    /// Latency of each answered cancel, in microseconds.
    pub cancelled: Vec<u64>,
    /// The lowest advised rate, in thousandths of the usual one; 0 after an advice to send nothing.
    pub lowest_permille: u64,
}

impl LoadReport {
    /// Latencies of the acknowledged submissions that were due in this time of the run, sorted, in microseconds.
    pub fn latencies_us(&self, from_us: u64, to_us: u64) -> Vec<u64> {
        let within = self.acknowledged.iter().filter(|(due_us, _)| (from_us..to_us).contains(due_us));
        let mut all: Vec<u64> = within.map(|(_, took_us)| *took_us).collect();
        all.sort_unstable();
        all
    }

    /// Number of acknowledgements that arrived in this time of the run.
    pub fn arrived(&self, from_us: u64, to_us: u64) -> u64 {
        let arrived = self.acknowledged.iter().map(|(due_us, took_us)| due_us + took_us);
        arrived.filter(|at_us| (from_us..to_us).contains(at_us)).count() as u64
    }

    /// The latency at a percentile, given in thousandths, in microseconds; 0 without acknowledged submissions.
    pub fn latency_us(&self, permille: usize) -> u64 {
        let all = self.latencies_us(0, u64::MAX);
        let rank = (all.len() * permille).div_ceil(1_000).max(1) - 1;
        all.get(rank).copied().unwrap_or(0)
    }

    /// Number of refusals by admission control.
    pub fn refusals(&self) -> u64 {
        self.refused.values().map(|refused| refused.count).sum()
    }
}

struct Open {
    wish: Wish,
    due_us: u64,
    asked: u64,
    backoff_us: u64,
    in_flight: Option<InFlight>,
}

#[derive(Clone, Copy)]
struct InFlight {
    server: NodeIndex,
    /// The process of that server. Its end breaks the connection.
    life: Option<u64>,
    since_us: u64,
}

pub struct Load {
    client: usize,
    servers: usize,
    options: LoadOptions,
    until_us: u64,
    target: NodeIndex,
    quiet_until_us: u64,
    permille: u64,
    next: u64,
    open: BTreeMap<u64, Open>,
    cancels: BTreeSet<u64>,
    /// Commands of an operator, with their answers.
    pub questions: BTreeMap<u64, Option<Told>>,
    pub report: LoadReport,
}

impl Load {
    /// A client without a load.
    pub fn new(client: usize, servers: usize) -> Load {
        let idle =
            LoadOptions { per_second: 1, lasts_ms: 0, patience_ms: 10_000, attempt_us: 1, obeys: false };
        Load {
            client,
            servers,
            options: idle,
            until_us: 0,
            target: client % servers.max(1),
            quiet_until_us: 0,
            permille: 1_000,
            next: 0,
            open: BTreeMap::new(),
            cancels: BTreeSet::new(),
            questions: BTreeMap::new(),
            report: LoadReport { lowest_permille: 1_000, ..LoadReport::default() },
        }
    }

    /// Starts a load, with a new report.
    pub fn begin(&mut self, options: LoadOptions, now_us: u64) {
        self.until_us = now_us + options.lasts_ms * 1_000;
        self.options = options;
        (self.permille, self.quiet_until_us) = (1_000, 0);
        self.report = LoadReport { lowest_permille: 1_000, ..LoadReport::default() };
    }

    /// Whether no request is open and no submission is due.
    pub fn is_idle(&self, now_us: u64) -> bool {
        self.open.is_empty() && now_us >= self.until_us
    }

    fn submission(&self, work: Work) -> Wish {
        let spec = TaskSpec {
            command: vec!["simulated".to_owned(), work.attempt_us.to_string(), work.failures.to_string()],
            resources: Resources { cpu_millicores: 100, memory_bytes: 1 << 20, disk_bytes: 0 },
            retries: Retries { failure: 0, infrastructure: 5 },
            ..grey_fixtures::task_spec()
        };
        let name = format!("load-{}-{}", self.client, self.next);
        let key = IdempotencyKey { body: Digest::of(name.as_bytes()), key: name };
        let body = Submit {
            tenant: self.tenant(),
            submitter: format!("load-{}", self.client),
            key: Some(key),
            groups: vec![GroupSubmission { spec, count: work.tasks }],
            wall_ms: WALL_MS,
            ..grey_fixtures::submit([])
        };
        Wish::Submit { body: Box::new(body), feasible: true }
    }

    /// The command of a submission.
    pub fn command(&self, work: Work) -> Option<Command> {
        match self.submission(work) {
            Wish::Submit { body, .. } => Some(Command::Submit(*body)),
            Wish::Cancel(_) | Wish::CancelForeign(_) | Wish::ChangeTimeout(_) | Wish::Read(_) => None,
        }
    }

    fn tenant(&self) -> TenantId {
        TenantId(1 + u32::try_from(self.client).unwrap_or(0) % TENANTS)
    }

    /// Records the advised rate, and follows it if `obeys` is set.
    fn heed(&mut self, advice: Advice, now_us: u64) {
        let permille = match advice {
            Advice::Send { rate_permille } => rate_permille,
            Advice::Reject { retry_after_ms } => {
                if self.options.obeys {
                    self.quiet_until_us = now_us + retry_after_ms * 1_000;
                }
                0
            }
        };
        self.report.lowest_permille = self.report.lowest_permille.min(permille);
        if self.options.obeys && permille > 0 {
            self.permille = permille;
        }
    }

    fn refused(&mut self, number: u64, refusal: &AdmissionRefusal) {
        // After a retry, an earlier request may have been admitted. The outcome is open, so the client asks again.
        if self.open.get(&number).is_some_and(|open| open.asked == 1) {
            self.open.remove(&number);
            let refused = self.report.refused.entry(refusal.refusal.code.name()).or_default();
            refused.count += 1;
            refused.with_retry_after += u64::from(refusal.refusal.retry_after_ms.is_some());
        }
    }
}

impl World {
    /// The load client on a node.
    pub fn load(&mut self, index: NodeIndex) -> Option<&mut Load> {
        match self.nodes.get_mut(index).map(|node| &mut node.process) {
            Some(Process::Load(load)) => Some(load),
            _ => None,
        }
    }

    /// Handles an input of a load client.
    pub fn load_step(&mut self, index: NodeIndex, input: Input) {
        let now_us = self.now_us;
        let Some(load) = self.load(index) else { return };
        match input {
            Input::Next if now_us < load.until_us => {
                let every_us = 1_000_000_000 / (load.options.per_second * load.permille).max(1);
                let next_us = (now_us + every_us).max(load.quiet_until_us);
                let attempt_us = load.options.attempt_us;
                let wish = load.submission(Work { tasks: 1, attempt_us, failures: 0 });
                load.report.begun += 1;
                self.later(next_us, index, Input::Next);
                self.load_wish(index, wish);
            }
            Input::TimeOut(number) => self.load_poll(index, number),
            Input::Again(number) => self.load_ask(index, number),
            Input::Packet(from, packet) => {
                let Packet::Reply { number, told, advice } = *packet else { return };
                load.heed(advice, now_us);
                if let Some(answer) = load.questions.get_mut(&number) {
                    *answer = Some(told);
                    return;
                }
                self.load_told(index, from, number, told);
            }
            _ => {}
        }
    }

    /// Submits one more job, in addition to the load.
    pub fn load_submit(&mut self, index: NodeIndex, work: Work) {
        let Some(load) = self.load(index) else { return };
        let wish = load.submission(work);
        load.report.begun += 1;
        self.load_wish(index, wish);
    }

    /// Sends a command to a server once, outside the load. Returns the number under which the answer is stored.
    pub fn load_question(&mut self, index: NodeIndex, server: NodeIndex, command: Command) -> u64 {
        let Some(load) = self.load(index) else { return 0 };
        let number = load.next;
        load.next += 1;
        load.questions.insert(number, None);
        self.send(index, server, Packet::Request { number, ask: Ask::Propose(Box::new(command)) });
        number
    }

    /// Cancels a job of a load.
    pub fn load_cancel(&mut self, index: NodeIndex, job: JobId) {
        let Some(load) = self.load(index) else { return };
        let cancel = Cancel { tenant: load.tenant(), target: Target::Job(job), wall_ms: WALL_MS };
        load.cancels.insert(load.next);
        self.load_wish(index, Wish::Cancel(cancel));
    }

    fn load_wish(&mut self, index: NodeIndex, wish: Wish) {
        let now_us = self.now_us;
        let Some(load) = self.load(index) else { return };
        let (client, number) = (load.client, load.next);
        load.next += 1;
        load.open.insert(
            number,
            Open {
                wish: wish.clone(),
                due_us: now_us,
                asked: 0,
                backoff_us: CLIENT_BACKOFF_US.0,
                in_flight: None,
            },
        );
        self.tell(&Fact::Asked { client, operation: number, wish: &wish });
        self.later(now_us + POLL_INTERVAL_US, index, Input::TimeOut(number));
        self.load_ask(index, number);
    }

    /// `None` while the server is down.
    fn life_of(&self, server: NodeIndex) -> Option<u64> {
        self.nodes.get(server).filter(|_| self.is_up(server)).map(|node| u64::from(node.life))
    }

    /// Retries a request whose connection has broken or hangs, until `patience_ms` has passed.
    fn load_poll(&mut self, index: NodeIndex, number: u64) {
        let now_us = self.now_us;
        let Some(load) = self.load(index) else { return };
        let Some(open) = load.open.get(&number) else { return };
        if now_us >= open.due_us + load.options.patience_ms * 1_000 {
            load.open.remove(&number);
            load.report.unknown += u64::from(!load.cancels.contains(&number));
            return;
        }
        if let Some(InFlight { server, life, since_us }) = open.in_flight
            && (self.life_of(server) != life || now_us >= since_us + HANG_TIMEOUT_US)
        {
            self.load_retry(index, number, server, 0);
        }
        self.later(now_us + POLL_INTERVAL_US, index, Input::TimeOut(number));
    }

    /// Leaves the server that has failed, and sends a request again after `after_us` and a random wait.
    fn load_retry(&mut self, index: NodeIndex, number: u64, failed: NodeIndex, after_us: u64) {
        let Some(load) = self.load(index) else { return };
        let Some(open) = load.open.get_mut(&number) else { return };
        if load.target == failed {
            load.target = (failed + 1) % load.servers.max(1);
        }
        load.report.retries += 1;
        let ceiling_us = open.backoff_us;
        (open.backoff_us, open.in_flight) = ((2 * ceiling_us).min(CLIENT_BACKOFF_US.1), None);
        let at_us = self.now_us + after_us + self.chance.network.below(ceiling_us);
        self.later(at_us, index, Input::Again(number));
    }

    fn load_ask(&mut self, index: NodeIndex, number: u64) {
        let Some((first, servers)) = self.load(index).map(|load| (load.target, load.servers)) else { return };
        // A server that is down refuses the connection at once, and one that is cut off does not answer.
        let target = (first..servers).chain(0..first).find(|server| self.is_up(*server)).unwrap_or(first);
        let (now_us, life) = (self.now_us, self.life_of(target));
        let connects = life.is_some() && !self.network.is_cut(now_us, index, target);
        let Some(load) = self.load(index) else { return };
        let Some(open) = load.open.get_mut(&number) else { return };
        open.in_flight = connects.then_some(InFlight { server: target, life, since_us: now_us });
        load.target = if connects { target } else { (target + 1) % servers.max(1) };
        if !connects {
            return self.later(now_us + NEXT_SERVER_AFTER_US, index, Input::Again(number));
        }
        open.asked += 1;
        let command = match &open.wish {
            Wish::Submit { body, .. } => Command::Submit(body.as_ref().clone()),
            Wish::Cancel(body) | Wish::CancelForeign(body) => Command::Cancel(body.clone()),
            Wish::ChangeTimeout(_) | Wish::Read(_) => return,
        };
        self.send(index, target, Packet::Request { number, ask: Ask::Propose(Box::new(command)) });
    }

    fn load_told(&mut self, index: NodeIndex, from: NodeIndex, number: u64, told: Told) {
        let now_us = self.now_us;
        let Some(load) = self.load(index) else { return };
        match told {
            Told::NotLeader(leader) => {
                let Some(open) = load.open.get_mut(&number) else { return };
                // The server did not propose it, so that request does not count.
                open.asked = open.asked.saturating_sub(1);
                let hint = usize::try_from(leader).unwrap_or(0).checked_sub(1);
                match hint.filter(|hint| *hint != from && self.is_up(*hint)) {
                    Some(leader) => {
                        self.load(index).into_iter().for_each(|load| load.target = leader);
                        self.load_ask(index, number);
                    }
                    None => self.load_retry(index, number, from, RETRY_AFTER_US),
                }
            }
            Told::Overloaded(Some(refusal)) => {
                load.refused(number, &refusal);
                let after_us =
                    refusal.refusal.retry_after_ms.map_or(RETRY_AFTER_US, |after_ms| after_ms * 1_000);
                self.load_retry(index, number, from, after_us);
            }
            Told::Unknown | Told::Overloaded(None) => self.load_retry(index, number, from, RETRY_AFTER_US),
            Told::Read(_) => {}
            Told::Applied(result) => {
                let Some(open) = load.open.remove(&number) else { return };
                let took_us = now_us - open.due_us;
                match (&open.wish, &result) {
                    (Wish::Submit { .. }, Ok(Answer::Submitted { job, .. })) => {
                        load.report.acknowledged.push((open.due_us, took_us));
                        load.report.jobs.push(*job);
                    }
                    (Wish::Cancel(_), _) => load.report.cancelled.push(took_us),
                    _ => load.report.unknown += 1,
                }
                let client = load.client;
                let told = fact::Told::Applied(result);
                self.tell(&Fact::Answered { client, operation: number, wish: &open.wish, told: &told });
            }
        }
    }
}

impl Load {
    /// The report so far.
    pub fn reported(&self) -> LoadReport {
        let open = self.open.keys().filter(|number| !self.cancels.contains(number)).count() as u64;
        LoadReport { open, ..self.report.clone() }
    }
}
