//! A simulation of the next attempts on a copy of the state, to compare weights, quotas and workers before an operator
//! changes them. It uses the planner and `apply` as the cluster does, so it follows the same rules.
//!
//! Each attempt takes the mean duration of its job's earlier attempts, and succeeds. One that has run longer takes as
//! long again. Nothing is submitted, and no worker fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use grey_proof::Digest;

use super::plan;
use super::preemption::preempt;
use super::steal::steal;
use crate::command::{Command, Entry};
use crate::fair_share::expected_us;
use crate::jobs::{Phase, Submit};
use crate::model::{
    Answer, Applied, Assignment, AttemptId, AttemptResult, Content, Effect, Finished, JobId, Outcome,
    Rejection, Resources, SandboxLevel, SignedRoot, StatementVersion, TaskId, TaskRange, TenantId, Usage,
    UsageSource, WorkerId, limits,
};
use crate::state::{State, apply_entry};
use crate::workers::{Report, Revoked, Worker, WorkerDevices};

/// A search for attempts to revoke or to preempt costs as much as a plan, so it does not follow every step.
const REVOKE_INTERVAL_MS: u64 = 10_000;

/// The next attempts of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TenantOutlook {
    /// Attempts that start.
    pub started: u64,
    /// Tasks that still wait at the end.
    pub waiting: u64,
    /// The time from now to these starts, summed, in milliseconds.
    pub waited_ms: u64,
    /// The time from now to the last start, in milliseconds.
    pub last_start_ms: Option<u64>,
    /// Attempts that are preempted.
    pub preempted: u64,
}

/// The result of a simulation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outlook {
    /// The simulated time, in milliseconds. It is shorter than requested if nothing is left to do, or if the
    /// simulation is cut.
    pub simulated_ms: u64,
    /// Whether the caller's limit ended the simulation.
    pub is_cut: bool,
    /// Tenants with waiting or running tasks.
    pub tenants: BTreeMap<TenantId, TenantOutlook>,
}

/// Short attempts that finish within this time of each other are reported together.
const REPORT_INTERVAL_MS: u64 = 50;

struct Attempt {
    id: AttemptId,
    group: TaskId,
    tenant: TenantId,
    resources: Resources,
    duration_us: u64,
    outcome: Outcome,
}

/// The attempts of a worker.
struct Held {
    free: Resources,
    /// Attempts that have not started, in the order of their assignment.
    prefetched: VecDeque<Attempt>,
}

pub(super) struct Simulation {
    pub(super) state: State,
    begun_ms: u64,
    workers: BTreeMap<WorkerId, Held>,
    /// Workers that may have room for a prefetched attempt.
    startable: BTreeSet<WorkerId>,
    /// Running attempts whose start the state does not have yet.
    unreported: BTreeSet<(WorkerId, AttemptId)>,
    /// Running attempts by the cluster time of their end.
    running: BTreeMap<(u64, AttemptId), (WorkerId, Attempt)>,
    /// For jobs without an ended attempt: the duration of the attempt that has run longest.
    guessed_us: BTreeMap<JobId, u64>,
    /// The cluster time from which the next search for attempts to revoke is due.
    revoke_at_ms: u64,
    /// The cluster time from which the next search for attempts to preempt is due.
    preempt_at_ms: u64,
    /// The cluster time of the last start or submission. Only these events lead to preemptions, so searches stop some
    /// time after the last one.
    active_at_ms: u64,
    /// The run time that interrupted tasks have saved in checkpoints, in microseconds.
    saved_us: BTreeMap<TaskId, u64>,
    /// Jobs whose duration is known, in microseconds, each with the cluster time of its last start.
    pub(super) known: BTreeMap<JobId, (u64, Option<u64>)>,
    /// The work that interrupted attempts have lost, in millicores times microseconds.
    pub(super) lost_work: u128,
    pub(super) outlook: Outlook,
}

impl State {
    /// Advances cluster time, which stands still while nothing happens. Only for simulations.
    pub fn pass_time_until(&mut self, time_ms: u64) {
        while self.meta.time_ms < time_ms {
            let (term, index) = (self.applied_term, self.applied_index.saturating_add(1));
            apply_entry(self, term, index, Entry { time_ms, command: Command::Tick });
        }
    }

    /// Adds an empty, healthy copy of a worker. This is only for simulations, because no real node stands behind the
    /// copy.
    pub fn add_worker_like(&mut self, worker: WorkerId) -> Option<WorkerId> {
        let row = self.workers.get(&worker)?.clone();
        let number = self.meta.workers_registered.checked_add(1)?;
        let devices =
            row.devices.iter().map(|devices| WorkerDevices { charged: 0, ..devices.clone() }).collect();
        let added = Worker {
            node: Digest::of(&number.to_be_bytes()),
            charged: Resources::default(),
            held: 0,
            // A worker that drains or has a full disk offers 0 slots, and the copy must not inherit that.
            slots: if row.slots == 0 { limits::WORKER_SLOTS } else { row.slots },
            devices,
            cordoned: false,
            presence: crate::workers::Presence::Present,
            quarantine: crate::workers::Quarantine::default(),
            ..row
        };
        self.meta.workers_registered = number;
        self.workers.load(WorkerId(number), added);
        self.index_worker(WorkerId(number), true);
        Some(WorkerId(number))
    }

    /// Cordons a worker, which need not belong to a node. Only for simulations.
    pub fn cordon_worker(&mut self, worker: WorkerId) -> Option<()> {
        let row = self.workers.get(&worker)?.clone();
        self.index_worker(worker, false);
        self.workers.set(worker, Some(Worker { cordoned: true, ..row }));
        self.index_worker(worker, true);
        Some(())
    }
}

fn fits(free: &Resources, wanted: &Resources) -> bool {
    free.cpu_millicores >= wanted.cpu_millicores
        && free.memory_bytes >= wanted.memory_bytes
        && free.disk_bytes >= wanted.disk_bytes
}

fn without(free: &Resources, taken: &Resources) -> Resources {
    Resources {
        cpu_millicores: free.cpu_millicores.saturating_sub(taken.cpu_millicores),
        memory_bytes: free.memory_bytes.saturating_sub(taken.memory_bytes),
        disk_bytes: free.disk_bytes.saturating_sub(taken.disk_bytes),
    }
}

impl Simulation {
    pub(super) fn new(state: State) -> Simulation {
        let held = |row: &Worker| Held { free: row.capacity, prefetched: VecDeque::new() };
        let workers: BTreeMap<WorkerId, Held> =
            state.workers.iter().map(|(id, row)| (*id, held(row))).collect();
        let (startable, begun_ms) = (workers.keys().copied().collect(), state.meta.time_ms);
        let (unreported, running, outlook) = (BTreeSet::new(), BTreeMap::new(), Outlook::default());
        let guessed_us = BTreeMap::new();
        let mut simulation = Simulation {
            state,
            begun_ms,
            workers,
            startable,
            unreported,
            running,
            guessed_us,
            revoke_at_ms: 0,
            preempt_at_ms: 0,
            active_at_ms: begun_ms,
            saved_us: BTreeMap::new(),
            known: BTreeMap::new(),
            lost_work: 0,
            outlook,
        };
        let mut live: Vec<(u64, TaskId)> = simulation
            .state
            .live
            .iter()
            .map(|(task, live)| (live.clock.map_or(u64::MAX, |clock| clock.started_ms), *task))
            .collect();
        // Oldest first, because a job's longest-running attempt sets `guessed_us` for the others.
        live.sort_unstable();
        for (_, task) in live {
            simulation.take_over(task);
        }
        simulation
    }

    fn now_ms(&self) -> u64 {
        self.state.meta.time_ms
    }

    fn attempt(&self, group: TaskId, id: AttemptId) -> Option<Attempt> {
        let (job, spec) = (self.state.groups.get(&group)?.job, self.state.spec(group)?);
        let tenant = self.state.jobs.get(&job)?.info.tenant;
        let longest_us = spec.timeout_ms.saturating_mul(1_000);
        let guessed_us = self.guessed_us.get(&job).copied().unwrap_or(0);
        let duration_us = match self.known.get(&job) {
            Some((duration_us, _)) => *duration_us,
            None => expected_us(&self.state.job_service(job)).max(guessed_us),
        };
        let duration_us =
            duration_us.saturating_sub(self.saved_us.get(&id.task).copied().unwrap_or(0)).min(longest_us);
        Some(Attempt {
            id,
            group,
            tenant,
            resources: spec.resources,
            duration_us,
            outcome: Outcome::Exited(0),
        })
    }

    /// Adds to the simulation an attempt that a worker already holds.
    fn take_over(&mut self, task: TaskId) -> Option<()> {
        let live = self.state.live.get(&task)?;
        let (phase, clock) = (live.phase, live.clock);
        let mut attempt = self.attempt(live.group, AttemptId { task, epoch: live.epoch })?;
        let timeout_ms = live.timeout_ms.unwrap_or(self.state.spec(live.group)?.timeout_ms);
        let held = self.workers.get_mut(&phase.worker()?)?;
        let (Phase::Running { worker } | Phase::Stopping { worker }) = phase else {
            held.prefetched.push_back(attempt);
            return Some(());
        };
        held.free = without(&held.free, &attempt.resources);
        let started_ms = clock.map_or(self.begun_ms, |clock| clock.started_ms);
        let ran_us = self.begun_ms.saturating_sub(started_ms).saturating_mul(1_000);
        if phase == (Phase::Stopping { worker }) || self.state.interruptions.contains_key(&task) {
            // Assume that it exits at once, as most attempts do at the first signal.
            (attempt.duration_us, attempt.outcome) = (ran_us, Outcome::Interrupted);
        } else if ran_us > attempt.duration_us {
            attempt.duration_us = ran_us.saturating_mul(2).min(timeout_ms.saturating_mul(1_000));
            let job = self.state.groups.get(&attempt.group)?.job;
            if self.state.job_service(job).known_duration_us().is_none() {
                self.guessed_us.entry(job).or_insert(attempt.duration_us);
            }
        }
        let end_ms = started_ms.saturating_add(attempt.duration_us.div_ceil(1_000)).max(self.begun_ms + 1);
        self.running.insert((end_ms, attempt.id), (worker, attempt));
        Some(())
    }

    /// Applies a command, and does what it asks of workers.
    fn apply(&mut self, command: Command) -> Result<Answer, Rejection> {
        let (term, index) = (self.state.applied_term, self.state.applied_index.saturating_add(1));
        let entry = Entry { time_ms: self.now_ms(), command };
        let Applied { answer, effects } = apply_entry(&mut self.state, term, index, entry);
        for effect in effects {
            match effect {
                Effect::Assign(assignment) => self.assign(&assignment),
                Effect::Revoke { worker, attempts } => drop(self.give_back(worker, &attempts)),
                Effect::Interrupt { worker, attempt, .. } if !self.give_back(worker, &[attempt]) => {
                    self.interrupt(attempt);
                }
                _ => {}
            }
        }
        answer
    }

    /// Submits a job whose attempts take this long.
    pub(super) fn submit(&mut self, body: Submit, duration_us: u64) -> Result<Answer, Rejection> {
        let answer = self.apply(Command::Submit(body));
        if let Ok(Answer::Submitted { job, .. }) = answer {
            self.known.insert(job, (duration_us, None));
            self.active_at_ms = self.now_ms();
        }
        answer
    }

    /// Stops a running attempt at once. A task that can resume is assumed to have checkpointed all its work.
    fn interrupt(&mut self, id: AttemptId) -> Option<()> {
        let (now_ms, key) = (self.now_ms(), *self.running.keys().find(|(_, other)| *other == id)?);
        let (worker, attempt) = self.running.remove(&key)?;
        let duration_us =
            attempt.duration_us.saturating_sub(key.0.saturating_sub(now_ms).saturating_mul(1_000));
        if self.state.spec(attempt.group).is_some_and(|spec| spec.options.resume.is_some()) {
            *self.saved_us.entry(id.task).or_default() += duration_us;
        } else {
            self.lost_work += u128::from(duration_us) * u128::from(attempt.resources.cpu_millicores);
        }
        self.outlook.tenants.entry(attempt.tenant).or_default().preempted += 1;
        self.running.insert(
            (now_ms, id),
            (worker, Attempt { duration_us, outcome: Outcome::Interrupted, ..attempt }),
        );
        Some(())
    }

    /// The cluster time of the next search for victims, if one could find any.
    fn next_search_ms(&self) -> Option<u64> {
        let setting = self.state.preemption().filter(|_| !self.state.ready.is_empty())?;
        let until_ms =
            self.active_at_ms.saturating_add(setting.wait_ms.max(setting.min_run_ms) + REVOKE_INTERVAL_MS);
        Some(self.preempt_at_ms.max(self.now_ms() + 1)).filter(|next_ms| *next_ms <= until_ms)
    }

    /// Preempts as the leader would. Returns whether a task has made a claim.
    fn preempt(&mut self) -> bool {
        if self.now_ms() < self.preempt_at_ms {
            return false;
        }
        self.preempt_at_ms = self.now_ms().saturating_add(REVOKE_INTERVAL_MS);
        let body = preempt(&self.state, self.now_ms());
        !body.claims.is_empty() && self.apply(Command::Preempt(body)).is_ok()
    }

    /// Places waiting tasks until no more can be placed.
    fn place(&mut self) {
        // First release the jobs that were waiting for a job that has now finished.
        while !self.state.ended_jobs.is_empty() {
            drop(self.apply(Command::Tick));
        }
        loop {
            let next = plan(&self.state, limits::PLAN_TASKS);
            if next.placements.is_empty() {
                return;
            }
            if !matches!(self.apply(Command::Plan(next)), Ok(Answer::Planned { placed: 1.., .. })) {
                return;
            }
        }
    }

    fn assign(&mut self, assignment: &Assignment) {
        let placement = &assignment.placement;
        for task in placement.tasks.tasks() {
            let attempt = self.attempt(assignment.group, AttemptId { task, epoch: placement.epoch });
            if let (Some(attempt), Some(held)) = (attempt, self.workers.get_mut(&placement.worker)) {
                held.prefetched.push_back(attempt);
                self.startable.insert(placement.worker);
            }
        }
    }

    /// Starts the attempts for which a worker has room. Returns their number.
    fn start_on(&mut self, worker: WorkerId, at_ms: u64) -> usize {
        let Some(held) = self.workers.get_mut(&worker) else { return 0 };
        let after_ms = at_ms.saturating_sub(self.begun_ms);
        let mut started = 0;
        while let Some(attempt) = held.prefetched.pop_front_if(|next| fits(&held.free, &next.resources)) {
            held.free = without(&held.free, &attempt.resources);
            let tenant = self.outlook.tenants.entry(attempt.tenant).or_default();
            tenant.started += 1;
            tenant.waited_ms = tenant.waited_ms.saturating_add(after_ms);
            tenant.last_start_ms = tenant.last_start_ms.max(Some(after_ms));
            let end_ms = at_ms.saturating_add(attempt.duration_us.div_ceil(1_000).max(1));
            let job = self.state.groups.get(&attempt.group).map(|group| group.job);
            if let Some((_, started_ms)) = job.and_then(|job| self.known.get_mut(&job)) {
                *started_ms = Some(at_ms);
            }
            self.active_at_ms = at_ms;
            self.unreported.insert((worker, attempt.id));
            self.running.insert((end_ms, attempt.id), (worker, attempt));
            started += 1;
        }
        started
    }

    /// Starts the attempts for which their workers have room, and reports them.
    fn start(&mut self) {
        for worker in core::mem::take(&mut self.startable) {
            self.start_on(worker, self.now_ms());
        }
        let mut started: BTreeMap<WorkerId, Vec<AttemptId>> = BTreeMap::new();
        for (worker, attempt) in core::mem::take(&mut self.unreported) {
            started.entry(worker).or_default().push(attempt);
        }
        for (worker, started) in started {
            let parts = started.chunks(limits::WORKER_SLOTS as usize);
            parts.for_each(|part| self.report(worker, part.to_vec(), &[]));
        }
    }

    /// Whether to search for attempts to revoke: either [`REVOKE_INTERVAL_MS`] has passed since the last search, or
    /// no attempt finishes for that long.
    fn is_revocation_due(&self) -> bool {
        let next_step_ms = self.running.first_key_value().map_or(u64::MAX, |((end_ms, _), _)| *end_ms);
        self.now_ms() >= self.revoke_at_ms || next_step_ms.saturating_sub(self.now_ms()) >= REVOKE_INTERVAL_MS
    }

    /// Takes back the prefetched attempts that the leader would ask for. Returns whether there were any.
    fn revoke(&mut self) -> bool {
        self.revoke_at_ms = self.now_ms().saturating_add(REVOKE_INTERVAL_MS);
        let asked = steal(&self.state, limits::PLAN_TASKS).into_iter();
        asked.filter(|(worker, asked)| self.give_back(*worker, asked)).count() > 0
    }

    /// Sends the attempts in `asked` that have not started back to the queue. Returns whether there were any.
    fn give_back(&mut self, worker: WorkerId, asked: &[AttemptId]) -> bool {
        let (Some(held), Some(row)) = (self.workers.get_mut(&worker), self.state.workers.get(&worker)) else {
            return false;
        };
        let mut attempts = Vec::new();
        held.prefetched.retain(|attempt| {
            attempts.extend(asked.contains(&attempt.id).then_some(attempt.id));
            attempts.last() != Some(&attempt.id)
        });
        if attempts.is_empty() {
            return false;
        }
        let revoked = Revoked { worker, incarnation: row.incarnation, attempts };
        self.startable.insert(worker);
        self.apply(Command::Revoked(revoked)).is_ok()
    }

    /// Reports what a worker's attempts did, as the worker would.
    fn report(&mut self, worker: WorkerId, started: Vec<AttemptId>, ended: &[Attempt]) {
        let Some(row) = self.state.workers.get(&worker) else { return };
        let finished: Vec<Finished> = ended.chunk_by(is_next).filter_map(finished).collect();
        let signed = (!finished.is_empty()).then(|| SignedRoot {
            root: Digest::ZERO,
            salt: [0; 32],
            signature: Vec::new(),
            version: StatementVersion::V1,
        });
        let report = Report {
            worker,
            incarnation: row.incarnation,
            session: row.session,
            sequence: row.last_sequence.saturating_add(1),
            slots: row.slots,
            started,
            finished,
            signed,
        };
        drop(self.apply(Command::Report(report)));
    }

    /// Simulates until a cluster time, or until nothing is left to do. See [`simulate`] for `is_enough`.
    pub(super) fn run(&mut self, until_ms: u64, is_enough: &dyn Fn(u64) -> bool) {
        loop {
            self.place();
            self.start();
            if (self.is_revocation_due() && self.revoke()) | self.preempt() {
                self.place();
                self.start();
            }
            self.outlook.is_cut = is_enough(self.outlook.tenants.values().map(|tenant| tenant.started).sum());
            if self.outlook.is_cut || !self.pass(until_ms) {
                return;
            }
            self.end(until_ms);
        }
    }

    /// Lets time pass until the next attempt ends, at most until `until_ms`. Returns whether one ended.
    fn pass(&mut self, until_ms: u64) -> bool {
        let next_ms = self.running.first_key_value().map(|((end_ms, _), _)| *end_ms);
        // A back-off may end earlier, after which a task can be placed.
        let due_ms = self.state.next_deadline_ms().filter(|due_ms| *due_ms > self.now_ms());
        let Some(next_ms) = next_ms
            .into_iter()
            .chain(due_ms)
            .chain(self.next_search_ms())
            .min()
            .filter(|next_ms| *next_ms <= until_ms)
        else {
            return false;
        };
        self.state.pass_time_until(next_ms);
        true
    }

    /// Finishes the attempts that are due, and starts prefetched ones in their place. While workers stay busy that
    /// way, attempts that finish up to [`REPORT_INTERVAL_MS`] later join the same reports. With one report per short
    /// attempt, reporting would take most of the simulation's time.
    fn end(&mut self, until_ms: u64) {
        let now_ms = self.now_ms();
        let last_ms = now_ms.saturating_add(REPORT_INTERVAL_MS).min(until_ms);
        let (mut ended, mut at_ms, mut are_full) = (BTreeMap::<WorkerId, Vec<Attempt>>::new(), now_ms, true);
        while let Some(next) = self.running.first_entry()
            && (next.key().0 <= at_ms || are_full && next.key().0 <= last_ms)
        {
            let ((end_ms, _), (worker, attempt)) = next.remove_entry();
            at_ms = at_ms.max(end_ms);
            if let Some(held) = self.workers.get_mut(&worker) {
                held.free = held.free.saturating_add(&attempt.resources);
            }
            self.unreported.remove(&(worker, attempt.id));
            ended.entry(worker).or_default().push(attempt);
            are_full &= self.start_on(worker, at_ms) > 0;
        }
        self.state.pass_time_until(at_ms);
        for (worker, mut ended) in ended {
            ended.sort_unstable_by_key(|attempt| attempt.id);
            ended.chunks(limits::REPORT_ATTEMPTS).for_each(|part| self.report(worker, Vec::new(), part));
        }
    }
}

/// Whether an attempt belongs to the same run as the one before.
fn is_next(before: &Attempt, attempt: &Attempt) -> bool {
    before.group == attempt.group
        && before.outcome == attempt.outcome
        && before.id.epoch == attempt.id.epoch
        && before.id.task.0 + 1 == attempt.id.task.0
}

/// The result of equal attempts of neighbouring tasks.
fn finished(run: &[Attempt]) -> Option<Finished> {
    let first = run.first()?.id;
    let usage = |attempt: &Attempt| Usage { duration_us: attempt.duration_us, ..Usage::default() };
    Some(Finished {
        tasks: TaskRange { first: first.task, count: u32::try_from(run.len()).ok()? },
        epoch: first.epoch,
        result: AttemptResult {
            outcome: run.first()?.outcome,
            sandbox: SandboxLevel::None,
            usage_source: UsageSource::None,
            stdout: Content::EMPTY,
            stderr: Content::EMPTY,
            files: Vec::new(),
            message: String::new(),
            added: Default::default(),
        },
        usage: run.iter().map(usage).collect(),
        manifests: Vec::new(),
    })
}

/// Simulates the next `length_ms` milliseconds. After each step, `is_enough` gets the number of starts so far and can
/// end the simulation.
pub fn simulate(state: State, length_ms: u64, is_enough: &dyn Fn(u64) -> bool) -> Outlook {
    let mut simulation = Simulation::new(state);
    let until_ms = simulation.begun_ms.saturating_add(length_ms);
    simulation.run(until_ms, is_enough);
    let Simulation { state, begun_ms, mut outlook, .. } = simulation;
    outlook.simulated_ms = state.meta.time_ms.saturating_sub(begun_ms);
    for (id, tenant) in state.tenants.iter().filter(|(_, tenant)| tenant.queued_tasks > 0) {
        outlook.tenants.entry(*id).or_default().waiting = tenant.queued_tasks;
    }
    outlook
}
