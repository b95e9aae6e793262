//! Long tasks of several tenants: preemption, guarantees, gangs, parts of GPUs and checkpoints.

mod access;
mod cards;
mod entering;
mod gangs;
mod owners;
mod partitions;
mod people;
mod persons;
mod placement;
mod preemption;
mod requeues;
mod saved_states;
mod users;

use grey_core::{
    Abilities, Ability, Answer, Assignment, AttemptId, Command, CreateTenant, Devices, Effect, Outcome,
    Phase, PreemptionSetting, QuotaResource, Rejection, Resources, Retries, Revoked, SetPreemption,
    SetResourceQuota, State, Submit, TaskId, TaskOptions, TaskRange, TaskSpec, TenantId, WorkerId, plan,
    preempt,
};

use crate::support::{applied, finished, founded_at_newest, register, report, spec, submit};

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// A task of so many cores, without retries.
fn task(cores: u64) -> TaskSpec {
    let resources = Resources { cpu_millicores: 1_000 * cores, memory_bytes: 1 << 20, disk_bytes: 0 };
    let retries = Retries { failure: 0, infrastructure: 0 };
    TaskSpec { resources, retries, timeout_ms: 700 * HOUR_MS, ..spec("long") }
}

fn with(mut spec: TaskSpec, change: impl FnOnce(&mut TaskOptions)) -> TaskSpec {
    change(&mut spec.options);
    spec
}

fn gpus(count: u32) -> Vec<Devices> {
    Vec::from_iter((count > 0).then(|| Devices { name: "gpu".to_owned(), count }))
}

/// A state with 5 tenants, and workers that do what it asks.
struct Cluster {
    state: State,
    /// All effects so far.
    effects: Vec<Effect>,
}

impl Cluster {
    /// Workers with these numbers of cores and GPUs.
    fn new(workers: &[(u64, u32)]) -> Cluster {
        Cluster::at_sites(workers, &[])
    }

    /// The first workers have these sites.
    fn at_sites(workers: &[(u64, u32)], sites: &[&str]) -> Cluster {
        let mut sites = sites.iter().map(|site| (grey_core::SITE_LABEL.to_owned(), (*site).to_owned()));
        let mut cluster = Cluster { state: founded_at_newest().0, effects: Vec::new() };
        let defaults = cluster.state.tenants()[&TenantId(1)].defaults;
        for name in ["c", "d", "e"].map(str::to_owned) {
            cluster
                .apply(Command::CreateTenant(CreateTenant { name, weight_milli: 1_000, defaults }))
                .unwrap();
        }
        for (node, (cores, cards)) in (1..).zip(workers) {
            let Command::RegisterWorker(mut body) = register(node, 1, 64, Vec::new()) else { panic!() };
            (body.capacity.cpu_millicores, body.devices) = (1_000 * cores, gpus(*cards));
            body.labels.extend(sites.next());
            body.labels.sort();
            body.abilities =
                Abilities::for_all_options().with([Ability::Interruption, Ability::TrackEntering]);
            cluster.apply(Command::RegisterWorker(body)).unwrap();
        }
        cluster
    }

    fn preempting(mut self) -> Cluster {
        self.apply(Command::SetPreemption(SetPreemption { setting: Some(PreemptionSetting::default()) }))
            .unwrap();
        self
    }

    fn apply(&mut self, command: Command) -> Result<Answer, Rejection> {
        let applied = applied(&mut self.state, command);
        self.effects.extend(applied.effects);
        applied.answer
    }

    fn limit(&mut self, tenant: u32, limited: QuotaResource, amount: u64) {
        let limits = [(limited, Some(amount))].into();
        self.apply(Command::SetResourceQuota(SetResourceQuota { tenant: Some(TenantId(tenant)), limits }))
            .unwrap();
    }

    fn try_submit(&mut self, tenant: u32, spec: TaskSpec, count: u32) -> Result<TaskId, Rejection> {
        let first = TaskId(self.state.meta().tasks_submitted + 1);
        self.apply(Command::Submit(Submit { tenant: TenantId(tenant), ..submit(vec![(spec, count)]) }))?;
        self.settle();
        Ok(first)
    }

    /// Returns the first task.
    fn submit(&mut self, tenant: u32, spec: TaskSpec, count: u32) -> TaskId {
        self.try_submit(tenant, spec, count).unwrap()
    }

    fn held(&self) -> Vec<(WorkerId, AttemptId)> {
        let live = self.state.live().iter();
        live.filter_map(|(task, live)| {
            Some((live.phase.worker()?, AttemptId { task: *task, epoch: live.epoch }))
        })
        .collect()
    }

    fn runs(&self, task: TaskId) -> bool {
        self.state.live().get(&task).is_some_and(|live| matches!(live.phase, Phase::Running { .. }))
    }

    /// The attempts that run, for each tenant.
    fn running(&self) -> [u64; 5] {
        [1, 2, 3, 4, 5].map(|tenant| self.state.running_of(TenantId(tenant)).0)
    }

    /// The attempts that were asked to stop so far.
    fn interrupted(&self) -> Vec<TaskId> {
        let tasks = self.effects.iter().filter_map(|effect| match effect {
            Effect::Interrupt { attempt, .. } => Some(attempt.task),
            _ => None,
        });
        tasks.collect()
    }

    fn assignment(&self, task: TaskId) -> &Assignment {
        let mut assignments = self.effects.iter().rev().filter_map(|effect| match effect {
            Effect::Assign(assignment) => Some(assignment),
            _ => None,
        });
        assignments.find(|assignment| assignment.placement.tasks.contains(task)).unwrap()
    }

    /// Plans and preempts as a leader does, and starts what fits.
    fn settle(&mut self) {
        let (claims, known) = (preempt(&self.state, self.state.meta().time_ms), self.effects.len());
        if !claims.claims.is_empty() {
            self.apply(Command::Preempt(claims)).unwrap();
        }
        let effects = self.effects[known..].to_vec();
        for effect in effects {
            if let Effect::Revoke { worker, attempts } = effect {
                self.apply(Command::Revoked(Revoked { worker, incarnation: 1, attempts })).unwrap();
            }
        }
        let planned = plan(&self.state, 1_000);
        if !planned.placements.is_empty() {
            assert!(matches!(self.apply(Command::Plan(planned)), Ok(Answer::Planned { stale: 0, .. })));
        }
        for (worker, attempt) in self.held() {
            if !self.runs(attempt.task) && !self.state.is_prefetched(attempt.task) {
                self.apply(Command::Report(report(&self.state, worker, vec![attempt], Vec::new()))).unwrap();
            }
        }
    }

    fn end(&mut self, task: TaskId, outcome: Outcome) {
        let (worker, attempt) = self.held().into_iter().find(|(_, attempt)| attempt.task == task).unwrap();
        let mut ended = finished(TaskRange::single(task), attempt.epoch, outcome);
        let started_ms = self.state.live()[&task].clock.map_or(0, |clock| clock.started_ms);
        ended.usage[0].duration_us = 1_000 * (self.state.meta().time_ms - started_ms);
        self.apply(Command::Report(report(&self.state, worker, Vec::new(), vec![ended]))).unwrap();
        self.settle();
    }

    /// Ends the attempts that were asked to stop.
    fn obey(&mut self) {
        while let Some((_, attempt)) =
            self.held().into_iter().find(|(_, one)| self.state.interruption(one.task).is_some())
        {
            self.end(attempt.task, Outcome::Interrupted);
        }
    }

    /// Lets time pass. Nothing ends meanwhile.
    fn wait(&mut self, ms: u64) {
        self.state.pass_time_until(self.state.meta().time_ms + ms);
        self.settle();
    }
}
