//! Clients of several tenants: the operations that they choose, and their retries.

use std::collections::VecDeque;

use grey_core::{
    Answer, Bootstrap, Cancel, ChangeTimeout, Command, FlowSubmission, GroupSubmission, IdempotencyKey,
    JobId, Rejection, Resources, Retries, StageSubmission, Submit, Target, TaskDefaults, TaskOptions,
    TaskRange, TaskSpec, TenantId, TenantRecord,
};
use grey_proof::Digest;

use crate::fact::{self, Wish};
use crate::faults::{Counters, Fault};
use crate::message::{Ask, Told};
use crate::mixed_tenants::MixedTenants;
use crate::random::Stream;
use crate::swarm::Plan;

/// A client's reads, cancels and changes concern its last jobs, of this number.
const RECENT: usize = 12;
/// Number of tenants.
pub const TENANTS: u32 = 3;
/// Timeout after which a client retries a request, in microseconds.
pub const REQUEST_TIMEOUT_US: u64 = 2_000_000;
/// The wall clock at the start of a run.
pub const WALL_MS: u64 = 1_795_512_600_000;
/// Jobs with more tasks than this never end by themselves: their clients cancel them.
const LARGE: u32 = 400;
/// The share of the operations for tenants that come and go that concern jobs of others, in millionths.
const FOREIGN_CANCELS: u64 = 150_000;
/// The source of random numbers for quick tasks.
const QUICK: u64 = 1 << 40;

/// The defaults of every tenant.
pub const DEFAULTS: TaskDefaults = TaskDefaults {
    resources: Resources { cpu_millicores: 500, memory_bytes: 1 << 20, disk_bytes: 0 },
    timeout_ms: 60_000,
    output_limit_bytes: 1 << 20,
    priority: 100,
};

/// The first command of every run.
pub fn bootstrap(cluster: Digest) -> Command {
    let defaults = DEFAULTS;
    let tenants = (1..=TENANTS).map(|number| TenantRecord { name: format!("tenant-{number}"), defaults });
    Command::Bootstrap(Bootstrap { cluster, wall_ms: WALL_MS, tenants: tenants.collect() })
}

/// A job that a client may read, cancel or change.
#[derive(Debug, Clone, Copy)]
struct Known {
    tenant: TenantId,
    job: JobId,
    tasks: TaskRange,
    /// Whether the client must cancel it, because it would not end.
    endless: bool,
    cancelled: bool,
}

/// An operation of a client without a final answer.
#[derive(Debug)]
pub struct Open {
    pub operation: u64,
    pub wish: Wish,
    /// The number of its present request.
    pub number: u64,
    pub attempts: u32,
}

/// The operations that a client chooses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientRole {
    /// It submits and changes the jobs of its tenant.
    Tenant,
    /// It only reads, and reads the jobs of all clients.
    Reader,
    /// It submits for tenants that come and go. It has this number among such clients.
    Mixed(u32),
}

#[derive(Debug)]
pub struct Client {
    pub number: usize,
    tenant: TenantId,
    seed: u64,
    role: ClientRole,
    pub open: Option<Open>,
    known: Vec<Known>,
    next_operation: u64,
    next_request: u64,
    /// Operations to begin without a pause.
    hurry: VecDeque<u64>,
    pub leader: u64,
    servers: u64,
    wall_offset_ms: i64,
    /// Capacity of the largest worker at the start of the run.
    pub largest_millicores: u64,
}

/// A client's next step.
pub enum Step {
    /// Send a request to a server.
    Ask { server: u64, number: u64, ask: Ask },
    /// Pause, in microseconds.
    Rest(u64),
    /// Begin no further operation.
    Done,
}

fn spec(chance: &mut Stream, plan: &Plan, counters: &mut Counters) -> (TaskSpec, bool) {
    let due = plan.due.contains(&Fault::Huge) && counters.of(Fault::Huge) == 0;
    let huge = plan.has(Fault::Huge) && (chance.chance(50_000) || due);
    if huge {
        counters.count(Fault::Huge);
    }
    let cpu_millicores = if huge { 500_000 } else { 250 * chance.between(1, 8) };
    let failing = if chance.chance(150_000) { chance.between(1, 4) } else { 0 };
    // Tasks that fail repeatedly must still end within the minute after the storm.
    let duration_us = chance.between(1_000, plan.attempt_us * 2) / (1 + failing);
    let short = chance.chance(60_000);
    let timeout_ms = if short { (duration_us / 2_000).max(1) } else { 60_000 };
    let spec = TaskSpec {
        command: vec!["simulated".to_owned(), duration_us.to_string(), failing.to_string()],
        resources: Resources { cpu_millicores, memory_bytes: chance.between(1, 64) << 20, disk_bytes: 0 },
        priority: u8::try_from(chance.between(98, 102)).unwrap_or(100),
        retries: Retries { failure: u16::try_from(chance.between(0, 4)).unwrap_or(0), infrastructure: 5 },
        timeout_ms,
        options: TaskOptions {
            stop_grace_ms: short.then_some(5_000),
            disconnect_ms: duration_us.is_multiple_of(8).then_some(7_000),
            ..TaskOptions::default()
        }
        .into(),
        ..grey_fixtures::task_spec()
    };
    (spec, !huge)
}

/// Replaces the groups by one with many short tasks that need no resources, so that workers end dozens of them at once.
fn quick(groups: Vec<GroupSubmission>, chance: &mut Stream) -> Vec<GroupSubmission> {
    let mut groups = groups;
    groups.truncate(1);
    for group in &mut groups {
        group.count = u32::try_from(chance.between(50, u64::from(LARGE))).unwrap_or(LARGE);
        group.spec.resources = Resources::default();
        (group.spec.timeout_ms, group.spec.retries.failure) = (60_000, 0);
        group.spec.command = vec!["simulated".to_owned(), chance.below(2_000).to_string(), "0".to_owned()];
    }
    groups
}

/// Shortens the tasks of a job that runs few at a time, so that all of them end in time, with every retry.
fn shorten(groups: &mut [GroupSubmission], parallel: u32) {
    let tries: u64 =
        groups.iter().map(|group| u64::from(group.count) * (1 + u64::from(group.spec.retries.failure))).sum();
    let longest_us = 10_000_000 * u64::from(parallel) / tries.max(1);
    for group in groups {
        if let Some(word) = group.spec.command.get_mut(1) {
            let duration_us = word.parse::<u64>().unwrap_or(0).min(longest_us);
            *word = duration_us.to_string();
        }
    }
}

impl Client {
    /// Creates a client, by its number.
    pub fn new(number: usize, seed: u64, servers: u64, role: ClientRole) -> Client {
        let tenant = TenantId(1 + u32::try_from(number).unwrap_or(0) % TENANTS);
        let leader = 1 + number as u64 % servers;
        Client {
            number,
            tenant,
            seed,
            role,
            open: None,
            known: Vec::new(),
            next_operation: 0,
            next_request: 0,
            hurry: VecDeque::new(),
            leader,
            servers,
            wall_offset_ms: 0,
            largest_millicores: 1_000,
        }
    }

    /// Adds operations to begin without a pause.
    pub fn hurry(&mut self, operations: u64) {
        let operations = if self.role == ClientRole::Tenant { operations } else { 0 };
        self.hurry.extend(0..operations);
    }

    pub fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    /// Whether it has no open operation and no job left to cancel.
    pub fn is_idle(&self) -> bool {
        self.open.is_none()
            && self.hurry.is_empty()
            && !self.known.iter().any(|job| job.endless && !job.cancelled)
    }

    fn chance(&self, operation: u64) -> Stream {
        Stream::new(self.seed, 1_000_000 * (1 + self.number as u64) + operation)
    }

    /// Begins the next operation, if one is due. `calm` is set after the storm. `skipped` returns whether to leave out
    /// an operation.
    pub fn begin(
        &mut self,
        plan: &Plan,
        calm: bool,
        skipped: &dyn Fn(usize, u64) -> bool,
        published: &[JobId],
        counters: &mut Counters,
    ) -> Step {
        let endless = self.known.iter_mut().find(|job| calm && job.endless && !job.cancelled);
        if let Some(known) = endless {
            known.cancelled = true;
            let (tenant, target) = (known.tenant, Target::Job(known.job));
            let operation = self.next_operation;
            self.next_operation += 1;
            return self.open(operation, Wish::Cancel(Cancel { tenant, target, wall_ms: self.wall_ms() }));
        }
        if calm && self.hurry.is_empty() {
            return Step::Done;
        }
        let operation = self.next_operation;
        self.next_operation += 1;
        let mut chance = self.chance(operation);
        let hurried = self.hurry.pop_front().is_some();
        let rest_us = chance.below(2 * self.think_us(plan));
        if skipped(self.number, operation) {
            return Step::Rest(rest_us);
        }
        if let ClientRole::Mixed(number) = self.role {
            let wish = self.visit(number, operation, &mut chance, plan, published);
            counters.count(Fault::MixedTenants);
            return self.open(operation, wish);
        }
        if self.role == ClientRole::Reader {
            let recent = published.get(published.len().saturating_sub(RECENT)..).unwrap_or_default();
            return match chance.pick(recent) {
                Some(job) => self.open(operation, Wish::Read(*job)),
                None => Step::Rest(rest_us),
            };
        }
        let wish = if hurried { None } else { self.about_known(&mut chance, plan, counters) };
        let wish = wish.unwrap_or_else(|| self.submission(operation, &mut chance, plan, counters));
        self.open(operation, wish)
    }

    /// The pause after an operation, in microseconds.
    pub fn rest_us(&self, plan: &Plan) -> u64 {
        let think_us = self.think_us(plan);
        if self.hurry.is_empty() { self.chance(self.next_operation).below(2 * think_us) } else { 1_000 }
    }

    /// The mean pause between two operations, in microseconds. The client that only reads does so more often.
    fn think_us(&self, plan: &Plan) -> u64 {
        match self.role {
            ClientRole::Tenant => plan.think_us,
            ClientRole::Reader => plan.think_us / 10,
            ClientRole::Mixed(_) => plan.mixed.pause_us(),
        }
    }

    /// The next operation for a tenant that comes and goes: a submission, or a cancel of another tenant's job.
    fn visit(
        &self,
        client: u32,
        operation: u64,
        chance: &mut Stream,
        plan: &Plan,
        published: &[JobId],
    ) -> Wish {
        let number = plan.mixed.number(client, operation);
        let (tenant, wall_ms) = (MixedTenants::tenant(number), self.wall_ms());
        let foreign = published.iter().rev().take(RECENT).copied();
        let foreign: Vec<JobId> =
            foreign.filter(|job| self.known.iter().all(|known| known.job != *job)).collect();
        if chance.chance(FOREIGN_CANCELS)
            && let Some(job) = chance.pick(&foreign)
        {
            return Wish::CancelForeign(Cancel { tenant, target: Target::Job(*job), wall_ms });
        }
        let (group, feasible) = plan.mixed.job(number, chance, self.largest_millicores);
        let encoded = postcard::to_vec(&group).unwrap_or_default();
        let key =
            IdempotencyKey { key: format!("client-{}-{operation}", self.number), body: Digest::of(&encoded) };
        let submitter = format!("client-{}", self.number);
        let body = Submit {
            tenant,
            submitter,
            key: Some(key),
            groups: vec![group],
            wall_ms,
            ..grey_fixtures::submit([])
        };
        Wish::Submit { body: Box::new(body), feasible }
    }

    fn open(&mut self, operation: u64, wish: Wish) -> Step {
        self.open = Some(Open { operation, wish, number: 0, attempts: 0 });
        self.ask()
    }

    /// A read, a cancel or a change of the timeout of one of its jobs.
    fn about_known(&mut self, chance: &mut Stream, plan: &Plan, counters: &mut Counters) -> Option<Wish> {
        let choice = chance.below(100);
        let draw = chance.next();
        let recent = self.known.len().saturating_sub(RECENT);
        let known = self.known.get(recent..)?;
        let position = recent + usize::try_from(draw % known.len().max(1) as u64).unwrap_or(0);
        let known = self.known.get_mut(position)?;
        let task = grey_core::TaskId(known.tasks.first.0 + chance.below(u64::from(known.tasks.count)));
        let target = if chance.chance(500_000) { Target::Job(known.job) } else { Target::Task(task) };
        let is_due = |fault| plan.due.contains(&fault) && counters.of(fault) == 0;
        let choice = match choice {
            _ if is_due(Fault::Huge) => 99,
            _ if is_due(Fault::Cancel) => 20,
            _ if is_due(Fault::TimeoutChange) => 35,
            drawn => drawn,
        };
        match choice {
            0..20 => Some(Wish::Read(known.job)),
            20..35 if plan.has(Fault::Cancel) => {
                counters.count(Fault::Cancel);
                known.cancelled |= target == Target::Job(known.job);
                Some(Wish::Cancel(Cancel { tenant: self.tenant, target, wall_ms: self.wall_ms() }))
            }
            35..45 if plan.has(Fault::TimeoutChange) => {
                counters.count(Fault::TimeoutChange);
                let timeout_ms = chance.between(100, 20_000);
                Some(Wish::ChangeTimeout(ChangeTimeout { tenant: self.tenant, target, timeout_ms }))
            }
            _ => None,
        }
    }

    fn wall_ms(&self) -> u64 {
        WALL_MS.saturating_add_signed(self.wall_offset_ms)
    }

    fn submission(&self, operation: u64, chance: &mut Stream, plan: &Plan, counters: &mut Counters) -> Wish {
        let kind = chance.below(100);
        let (mut groups, mut feasible, mut flow) = (Vec::new(), true, FlowSubmission::default());
        let mut own = Stream::new(self.seed, QUICK + 1_000_000 * self.number as u64 + operation);
        let is_quick = own.chance(60_000);
        let count = match kind {
            0..50 => 1,
            50..90 => chance.between(2, 8),
            90..97 => chance.between(9, 30),
            _ => chance.between(u64::from(LARGE) + 1, 200_000),
        };
        let stages = if (60..85).contains(&kind) { chance.between(2, 3) } else { 1 };
        for _ in 0..stages {
            let (spec, fits) = spec(chance, plan, counters);
            feasible &= fits;
            let count = u32::try_from(count.div_ceil(stages)).unwrap_or(1);
            groups.push(GroupSubmission { spec, count });
        }
        if stages > 1 {
            let stage = |number: u32| StageSubmission {
                groups: 1,
                after: number.checked_sub(1).into_iter().collect(),
                inputs: Vec::new(),
                items: None,
            };
            flow.stages = (0..u32::try_from(stages).unwrap_or(1)).map(stage).collect();
        }
        if chance.chance(100_000) {
            let parallel = u32::try_from(chance.between(1, 4)).unwrap_or(1);
            flow.parallel = Some(parallel);
            shorten(&mut groups, parallel);
        }
        if chance.chance(100_000) {
            flow.max_failures = Some(u32::try_from(chance.below(3)).unwrap_or(0));
        }
        if is_quick && feasible {
            (groups, flow) = (quick(groups, &mut own), FlowSubmission::default());
        }
        let encoded = postcard::to_vec(&(&groups, &flow)).unwrap_or_default();
        let key =
            IdempotencyKey { key: format!("client-{}-{operation}", self.number), body: Digest::of(&encoded) };
        Wish::Submit {
            body: Box::new(Submit {
                tenant: self.tenant,
                submitter: format!("client-{}", self.number),
                key: Some(key),
                groups,
                flow,
                wall_ms: self.wall_ms(),
                ..grey_fixtures::submit([])
            }),
            feasible,
        }
    }

    /// Sends the request of the open operation, for the first time or again.
    pub fn ask(&mut self) -> Step {
        let Some(open) = &mut self.open else { return Step::Done };
        self.next_request += 1;
        open.number = self.next_request;
        open.attempts += 1;
        let ask = match &open.wish {
            Wish::Submit { body, .. } => Ask::Propose(Box::new(Command::Submit(body.as_ref().clone()))),
            Wish::Cancel(body) | Wish::CancelForeign(body) => {
                Ask::Propose(Box::new(Command::Cancel(body.clone())))
            }
            Wish::ChangeTimeout(body) => Ask::Propose(Box::new(Command::ChangeTimeout(body.clone()))),
            Wish::Read(job) => Ask::Read(*job),
        };
        Step::Ask { server: self.leader, number: open.number, ask }
    }

    /// Selects another server after a timeout. The outcome of the request is unknown.
    pub fn look_elsewhere(&mut self) {
        self.leader = self.leader % self.servers + 1;
    }

    /// Handles an answer to a request. Returns the operation if this is its final answer, and `None` if the client must
    /// retry.
    pub fn told(&mut self, number: u64, told: Told) -> Option<(Open, fact::Told)> {
        if self.open.as_ref().is_none_or(|open| open.number != number) {
            return None;
        }
        let told = match told {
            // Retry: an earlier request may still be accepted when the tenant is resumed or has quota again.
            Told::Applied(Err(
                Rejection::TenantSuspended(_)
                | Rejection::QueueFull { .. }
                | Rejection::RateExceeded { .. }
                // The operator creates the tenant soon.
                | Rejection::UnknownTenant(_)
                | Rejection::AboveQuota { .. },
            )) => return None,
            Told::Applied(result) => fact::Told::Applied(result),
            Told::Read(counts) => fact::Told::Read(counts),
            Told::NotLeader(leader) => {
                if leader == 0 {
                    self.look_elsewhere()
                } else {
                    self.leader = leader
                }
                return None;
            }
            Told::Unknown | Told::Overloaded(_) => return None,
        };
        let open = self.open.take()?;
        self.learn(&open, &told);
        Some((open, told))
    }

    fn learn(&mut self, open: &Open, told: &fact::Told) {
        match (&open.wish, told) {
            (
                Wish::Submit { feasible, body },
                fact::Told::Applied(Ok(Answer::Submitted { job, tasks, .. })),
            ) => {
                let endless = !feasible || tasks.count > LARGE;
                let tenant = body.tenant;
                self.known.push(Known { tenant, job: *job, tasks: *tasks, endless, cancelled: false });
            }
            // The job has ended.
            (_, fact::Told::Applied(Err(Rejection::UnknownJob(ended)))) => {
                self.known.iter_mut().filter(|job| job.job == *ended).for_each(|job| job.cancelled = true);
            }
            _ => {}
        }
    }
}
