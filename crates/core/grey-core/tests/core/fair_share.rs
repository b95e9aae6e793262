//! Fair share by service over time, measured on started attempts: the planner, revocation and simple workers on
//! virtual time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use grey_core::{
    Abilities, AttemptId, Command, CreateTenant, Devices, Effect, Entry, Epoch, ExecutorKind, LoadError,
    LoseWorker, Meta, Outcome, RegisterWorker, Rejection, Resources, Revoked, SandboxLevel,
    SetServiceHalfLife, State, TaskId, TaskRange, TaskSpec, TenantId, WorkerId, apply_entry,
    expected_wait_us, limits, plan, steal,
};
use grey_proof::Digest;

use crate::support::{applied, finished, founded, founded_at_newest, report, spec, submit};

mod mixes;
mod pools;
mod prefetch;
mod returns;
mod starvation;

/// The interval at which the leader selects attempts to revoke, in milliseconds.
const REVOKE_INTERVAL_MS: u64 = 100;

struct Worker {
    id: WorkerId,
    capacity: Resources,
    waiting: VecDeque<AttemptId>,
    /// Running attempts with the time of their end.
    running: BTreeSet<(u64, AttemptId)>,
    started: Vec<AttemptId>,
}

struct Cluster {
    state: State,
    now_ms: u64,
    workers: Vec<Worker>,
    /// The duration of a tenant's tasks, in milliseconds.
    duration_ms: BTreeMap<TenantId, u64>,
    /// Other durations for the tasks of some groups.
    group_duration_ms: BTreeMap<TaskId, u64>,
    /// The devices of workers that are added from now on.
    devices: Vec<Devices>,
    /// Their labels.
    labels: Vec<(String, String)>,
    /// The run time of the ended tasks of each group, in milliseconds.
    group_used_ms: BTreeMap<TaskId, u64>,
    /// CPU time of each tenant, in milliseconds of a core.
    used: BTreeMap<TenantId, u64>,
    /// The first start of each task.
    starts: BTreeMap<TaskId, u64>,
}

fn cores(cores: u64) -> Resources {
    Resources { cpu_millicores: cores * 1_000, memory_bytes: 0, disk_bytes: 0 }
}

fn task(size: u64) -> TaskSpec {
    TaskSpec { resources: cores(size), ..spec("work") }
}

impl Cluster {
    /// A cluster of workers with this many cores each.
    fn new(workers: &[u64]) -> Cluster {
        Cluster::of(founded_at_newest().0, workers)
    }

    fn of(state: State, workers: &[u64]) -> Cluster {
        let mut cluster = Cluster {
            state,
            now_ms: 0,
            workers: Vec::new(),
            duration_ms: BTreeMap::new(),
            group_duration_ms: BTreeMap::new(),
            devices: Vec::new(),
            labels: Vec::new(),
            group_used_ms: BTreeMap::new(),
            used: BTreeMap::new(),
            starts: BTreeMap::new(),
        };
        for size in workers {
            cluster.add_worker(*size);
        }
        cluster
    }

    fn add_worker(&mut self, size: u64) {
        // Workers that run many short attempts announce this many slots.
        self.add_worker_with_slots(size, 2_048);
    }

    fn add_worker_with_slots(&mut self, size: u64, slots: u32) {
        let node = u8::try_from(self.workers.len() + 1).unwrap();
        let capacity = Resources { memory_bytes: 1 << 40, ..cores(size) };
        self.apply(Command::RegisterWorker(RegisterWorker {
            node: Digest([node; 32]),
            name: format!("worker-{node}"),
            incarnation: 1,
            session: 1,
            capacity,
            slots,
            sandbox: SandboxLevel::PidNamespace,
            labels: self.labels.clone(),
            devices: self.devices.clone(),
            certificate: Digest([node; 32]),
            holding: Vec::new(),
            abilities: Abilities::default(),
        }));
        let (id, waiting) = (WorkerId(node.into()), VecDeque::new());
        let (running, started) = (BTreeSet::new(), Vec::new());
        self.workers.push(Worker { id, capacity, waiting, running, started });
    }

    fn lose_worker(&mut self, at: usize) {
        let worker = self.workers.remove(at).id;
        self.apply(Command::LoseWorker(LoseWorker { worker, incarnation: 1, session: 1 }));
    }

    fn add_tenant(&mut self, weight: u32, duration_ms: u64) -> TenantId {
        let tenant = TenantId(3 + u32::try_from(self.duration_ms.len()).unwrap());
        let defaults = self.state.tenants()[&TenantId(2)].defaults;
        let name = format!("tenant-{}", tenant.0);
        self.apply(Command::CreateTenant(CreateTenant { name, defaults, weight_milli: weight * 1_000 }));
        self.duration_ms.insert(tenant, duration_ms);
        tenant
    }

    /// Submits equal tasks and returns the first one.
    fn submit(&mut self, tenant: TenantId, spec: TaskSpec, count: u32) -> TaskId {
        let first = TaskId(self.state.meta().tasks_submitted + 1);
        self.apply(Command::Submit(grey_core::Submit { tenant, ..submit(vec![(spec, count)]) }));
        first
    }

    fn apply(&mut self, command: Command) {
        let index = self.state.applied_index() + 1;
        let applied = apply_entry(&mut self.state, 1, index, Entry { time_ms: self.now_ms, command });
        applied.answer.unwrap();
        for effect in applied.effects {
            if let Effect::Assign(assignment) = effect {
                let placement = assignment.placement;
                let worker = self.workers.iter_mut().find(|worker| worker.id == placement.worker).unwrap();
                let attempts = placement.tasks.tasks().map(|task| AttemptId { task, epoch: placement.epoch });
                worker.waiting.extend(attempts);
            }
        }
    }

    fn spec_of(&self, task: TaskId) -> (TenantId, Resources) {
        let (group, row) = self.state.group_of(task).unwrap();
        (self.state.jobs()[&row.job].info.tenant, self.state.spec(group).unwrap().resources)
    }

    fn duration_of(&self, task: TaskId) -> u64 {
        let of_group = self.group_duration_ms.get(&self.state.group_of(task).unwrap().0);
        *of_group.unwrap_or(&self.duration_ms[&self.spec_of(task).0])
    }

    fn place(&mut self) {
        loop {
            let planned = plan(&self.state, 16_384);
            if planned.placements.is_empty() {
                break;
            }
            self.apply(Command::Plan(planned));
        }
        for at in 0..self.workers.len() {
            while let Some(attempt) = self.workers[at].waiting.front().copied() {
                let (needs, duration_ms) = (self.spec_of(attempt.task).1, self.duration_of(attempt.task));
                let used = self.workers[at].running.iter().map(|(_, one)| self.spec_of(one.task).1);
                let used = used.fold(needs, |sum, next| sum.checked_add(&next).unwrap());
                if !used.fits(&self.workers[at].capacity) {
                    break;
                }
                self.starts.entry(attempt.task).or_insert(self.now_ms);
                let worker = &mut self.workers[at];
                worker.waiting.pop_front();
                worker.started.push(attempt);
                worker.running.insert((self.now_ms + duration_ms, attempt));
            }
        }
    }

    /// Runs the cluster until this time.
    fn run(&mut self, until_ms: u64) {
        self.place();
        loop {
            let ends = self.workers.iter().filter_map(|worker| worker.running.first().map(|(at, _)| *at));
            let revokes_ms = (self.now_ms / REVOKE_INTERVAL_MS + 1) * REVOKE_INTERVAL_MS;
            let next_ms = ends.chain([revokes_ms]).min().unwrap();
            if next_ms > until_ms {
                self.now_ms = until_ms;
                return;
            }
            self.now_ms = next_ms;
            for at in 0..self.workers.len() {
                self.report(at);
            }
            if next_ms == revokes_ms {
                self.revoke();
            }
            self.place();
        }
    }

    fn report(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        let later =
            worker.running.split_off(&(self.now_ms + 1, AttemptId { task: TaskId(0), epoch: Epoch(0) }));
        let ended = core::mem::replace(&mut worker.running, later);
        let (id, started) = (worker.id, core::mem::take(&mut worker.started));
        if ended.is_empty() && started.is_empty() {
            return;
        }
        let mut runs = Vec::new();
        for (_, attempt) in ended {
            let (tenant, needs) = self.spec_of(attempt.task);
            let duration_ms = self.duration_of(attempt.task);
            *self.used.entry(tenant).or_default() += duration_ms * needs.cpu_millicores / 1_000;
            *self.group_used_ms.entry(self.state.group_of(attempt.task).unwrap().0).or_default() +=
                duration_ms;
            let mut run = finished(TaskRange::single(attempt.task), attempt.epoch, Outcome::Exited(0));
            run.usage[0].duration_us = duration_ms * 1_000;
            runs.push(run);
        }
        let body = report(&self.state, id, started, runs);
        self.apply(Command::Report(body));
    }

    fn revoke(&mut self) {
        if self.state.needs_tick(self.now_ms) {
            self.apply(Command::Tick);
        }
        for (worker, attempts) in steal(&self.state, 1_024) {
            let row = self.workers.iter_mut().find(|row| row.id == worker).unwrap();
            let given_back: Vec<AttemptId> =
                attempts.into_iter().filter(|attempt| row.waiting.contains(attempt)).collect();
            row.waiting.retain(|attempt| !given_back.contains(attempt));
            if !given_back.is_empty() {
                self.apply(Command::Revoked(Revoked { worker, incarnation: 1, attempts: given_back }));
            }
        }
    }

    /// A tenant's share of the used CPU time, in thousandths.
    fn share(&self, tenant: TenantId) -> u64 {
        self.used.get(&tenant).copied().unwrap_or(0) * 1_000 / self.used.values().sum::<u64>().max(1)
    }

    /// The utilisation of all CPUs, in thousandths.
    fn busy(&self) -> u64 {
        let all = self.workers.iter().map(|worker| worker.capacity.cpu_millicores / 1_000).sum::<u64>();
        self.used.values().sum::<u64>() * 1_000 / (all * self.now_ms)
    }
}

#[track_caller]
fn assert_near(measured: u64, expected: u64, off_by: u64) {
    assert!(measured.abs_diff(expected) <= off_by, "{measured} is not {expected} by {off_by} at most");
}

/// Runs 2 tenants with a backlog, each with the weight, duration and size of its tasks. Returns the second tenant's
/// share and the utilisation, in thousandths.
fn shares(workers: &[u64], tenants: [(u32, u64, u64); 2]) -> (u64, u64) {
    let mut cluster = Cluster::new(workers);
    let ids = tenants.map(|(weight, duration_ms, size)| {
        let tenant = cluster.add_tenant(weight, duration_ms);
        cluster.submit(tenant, task(size), 20_000);
        tenant
    });
    cluster.run(1_000_000);
    (cluster.share(ids[1]), cluster.busy())
}

#[test]
fn shares_follow_weights_on_few_processors() {
    for workers in [&[2][..], &[3], &[1, 1]] {
        let (second, busy) = shares(workers, [(1, 300, 1), (2, 300, 1)]);
        assert_near(second, 667, 5);
        assert!(busy >= 990, "{workers:?} were busy {busy}");
    }
}

#[test]
fn long_tasks_get_no_more_than_short_ones() {
    let (second, busy) = shares(&[2], [(1, 300, 1), (2, 60_000, 1)]);
    assert_near(second, 667, 60);
    assert!(busy >= 900, "{busy}");
}

#[test]
fn a_task_of_a_whole_machine_gets_its_share_beside_small_ones() {
    let (second, busy) = shares(&[4], [(1, 1_100, 4), (1, 900, 1)]);
    assert_near(second, 500, 50);
    assert!(busy >= 650, "{busy}");
}

#[test]
fn thousand_tenants_that_come_and_go_get_equal_shares_and_leave_nothing() {
    let mut cluster = Cluster::new(&[16, 16]);
    let tenants: Vec<TenantId> = (0..1_000).map(|_| cluster.add_tenant(1, 100)).collect();
    for active in tenants.chunks(100) {
        let begun_ms = cluster.now_ms;
        for tenant in active {
            cluster.submit(*tenant, task(1), 40);
        }
        // 32 cores run 3,200 of the 4,000 tasks in 10 s.
        cluster.run(begun_ms + 10_000);
        for tenant in active {
            assert_near(cluster.used[tenant], 3_200, 200);
        }
        cluster.run(begun_ms + 15_000);
    }
    let state = &cluster.state;
    assert!(state.jobs().is_empty() && state.live().is_empty() && state.ready().is_empty());
    for tenant in &tenants {
        let row = &state.tenants()[tenant];
        assert_eq!((row.queued_tasks, row.held_tasks, row.usage), (0, 0, Resources::default()));
        assert_eq!(cluster.used[tenant], 4_000);
    }
    state.check().unwrap();
}

#[test]
fn a_newcomer_waits_for_one_task_and_not_for_a_backlog() {
    for (workers, duration_ms) in [(&[2][..], 300), (&[2, 2], 5_000), (&[4], 60_000)] {
        let mut cluster = Cluster::new(workers);
        let (busy, newcomer) = (cluster.add_tenant(1, duration_ms), cluster.add_tenant(1, 10));
        cluster.submit(busy, task(1), 20_000);
        cluster.run(3 * duration_ms + duration_ms / 2);
        let submitted_ms = cluster.now_ms;
        let first = cluster.submit(newcomer, task(1), 1);
        cluster.run(submitted_ms + 3 * duration_ms);
        let waited_ms = cluster.starts[&first] - submitted_ms;
        assert!(
            waited_ms <= duration_ms + REVOKE_INTERVAL_MS,
            "it waited {waited_ms} ms behind tasks of {duration_ms}"
        );
    }
}

#[test]
fn a_long_task_starts_beside_a_stream_of_short_ones() {
    let mut cluster = Cluster::new(&[2]);
    let (short, long) = (cluster.add_tenant(1, 5), cluster.add_tenant(1, 10_000));
    cluster.submit(short, task(1), 50_000);
    cluster.run(2_000);
    let first = cluster.submit(long, task(1), 1);
    cluster.run(4_000);
    let waited_ms = cluster.starts[&first] - 2_000;
    assert!(waited_ms <= 2 * REVOKE_INTERVAL_MS, "it waited {waited_ms} ms behind tasks of 5 ms");
}

#[test]
fn a_long_task_behind_many_unplaceable_ones_starts_beside_short_ones() {
    let mut cluster = Cluster::new(&[2]);
    let (short, long) = (cluster.add_tenant(1, 5), cluster.add_tenant(1, 10_000));
    cluster.submit(short, task(1), 50_000);
    cluster.run(2_000);
    for cores in 3..100 {
        cluster.submit(long, task(cores), 1);
    }
    let first = cluster.submit(long, task(1), 1);
    cluster.run(4_000);
    let waited_ms = cluster.starts[&first] - 2_000;
    assert!(waited_ms <= 2 * REVOKE_INTERVAL_MS, "it waited {waited_ms} ms behind tasks of 5 ms");
}

#[test]
fn a_task_of_high_priority_starts_before_the_backlog_of_its_tenant() {
    let mut cluster = Cluster::new(&[2]);
    let tenant = cluster.add_tenant(1, 500);
    cluster.submit(tenant, task(1), 20_000);
    cluster.run(2_750);
    let urgent = cluster.submit(tenant, TaskSpec { priority: 255, ..task(1) }, 1);
    cluster.run(5_000);
    let waited_ms = cluster.starts[&urgent] - 2_750;
    assert!(waited_ms <= 500 + REVOKE_INTERVAL_MS, "it waited {waited_ms} ms");
}

#[test]
fn full_worker_prefetches_one_long_task_or_several_short_ones() {
    let mut cluster = Cluster::new(&[2]);
    let tenant = cluster.add_tenant(1, 400);
    cluster.submit(tenant, task(1), 1_000);
    cluster.run(5_000);
    assert_eq!(cluster.state.workers()[&WorkerId(1)].held, 3, "two run, one is prefetched");
    let mut cluster = Cluster::new(&[2]);
    let tenant = cluster.add_tenant(1, 5);
    cluster.submit(tenant, task(1), 10_000);
    cluster.run(2_000);
    let held = cluster.state.workers()[&WorkerId(1)].held;
    assert!((12..=22).contains(&held), "50 ms of tasks of 5 ms on two cores: {held}");
    let all = cluster.used[&tenant];
    assert!(all >= 3_900, "{all} ms of 4,000 were used");
}

/// Runs short tasks on a worker with 1 CPU until it has prefetched many, and then a long one. Returns the number of
/// tasks that it holds before and after.
fn held_beside_a_long_task(slots: u32) -> [u32; 2] {
    let mut cluster = Cluster::new(&[]);
    cluster.add_worker_with_slots(1, slots);
    let (short, long) = (cluster.add_tenant(1, 5), cluster.add_tenant(1, 10_000));
    cluster.submit(short, task(1), 10_000);
    let held = |cluster: &Cluster| cluster.state.workers()[&WorkerId(1)].held;
    cluster.run(1_000);
    let before = held(&cluster);
    cluster.submit(long, task(1), 1);
    cluster.run(1_500);
    // The next entry advances the cluster's time.
    cluster.apply(Command::Tick);
    cluster.run(2_000);
    [before, held(&cluster)]
}

#[test]
fn worker_with_a_long_attempt_returns_short_tasks() {
    let [before, after] = held_beside_a_long_task(2_048);
    assert!(before >= 10, "it prefetches for 50 ms: {before}");
    assert_eq!(after, 2, "one runs, one is prefetched");
}

#[test]
fn worker_without_free_slot_returns_short_tasks() {
    assert_eq!(held_beside_a_long_task(6), [6, 2]);
}

#[test]
fn returned_attempt_has_an_event_only_if_it_had_started() {
    let mut cluster = Cluster::new(&[1]);
    let tenant = cluster.add_tenant(1, 10_000);
    let first = cluster.submit(tenant, task(1), 2);
    cluster.run(1_000);
    let attempts = [first, TaskId(first.0 + 1)].map(|task| AttemptId { task, epoch: Epoch(1) }).into();
    let command = Command::Revoked(Revoked { worker: WorkerId(1), incarnation: 1, attempts });
    let applied = applied(&mut cluster.state, command);
    assert_eq!(applied.answer, Ok(grey_core::Answer::Revoked { revoked: 2 }));
    let lost =
        grey_core::EventKind::AttemptEnded { task: first, outcome: "lost", exit_code: None, retry: true };
    assert!(
        matches!(&applied.effects[..], [Effect::Event(event)] if event.kind == lost),
        "{:?}",
        applied.effects
    );
}

#[test]
fn unplaceable_tasks_do_not_delay_placeable_ones() {
    let mut cluster = Cluster::new(&[2]);
    let (stuck, other) = (cluster.add_tenant(1, 10), cluster.add_tenant(1, 10));
    let mut nowhere = task(1);
    nowhere.constraints.labels = vec![("zone".to_owned(), "nowhere".to_owned())];
    for tenant in [stuck, other] {
        for _ in 0..4 {
            let groups = (0..10_000).map(|number| {
                (TaskSpec { environment: vec![("X".to_owned(), number.to_string())], ..nowhere.clone() }, 1)
            });
            let body = grey_core::Submit { tenant, ..submit(groups.collect()) };
            cluster.apply(Command::Submit(body));
        }
    }
    for tenant in [stuck, other] {
        let now_ms = cluster.now_ms;
        let first = cluster.submit(tenant, task(1), 1);
        cluster.run(now_ms + 100);
        assert_eq!(cluster.starts.get(&first), Some(&now_ms), "{tenant} waits behind tasks that fit nowhere");
    }
}

#[test]
fn noop_tasks_fit_a_worker_whose_processors_are_taken() {
    let mut cluster = Cluster::new(&[2]);
    let (busy, other) = (cluster.add_tenant(1, 60_000), cluster.add_tenant(1, 1));
    cluster.submit(busy, task(1), 100);
    cluster.run(1_000);
    let noop = TaskSpec {
        executor: ExecutorKind::Noop,
        command: Vec::new(),
        resources: Resources::default(),
        ..spec("noop")
    };
    cluster.submit(other, noop, 1_000);
    cluster.place();
    assert_eq!(cluster.state.tenants()[&other].held_tasks, 1_000);
}

#[test]
fn prefetched_tasks_move_to_a_worker_that_has_room() {
    let mut cluster = Cluster::new(&[2]);
    let tenant = cluster.add_tenant(1, 10);
    // The tenant's tasks are short at first, so the worker prefetches many. Then they are long.
    cluster.submit(tenant, task(1), 400);
    cluster.run(500);
    cluster.duration_ms.insert(tenant, 10_000);
    cluster.run(800);
    cluster.add_worker(4);
    cluster.run(1_200);
    assert_eq!(cluster.workers[1].running.len(), 4);
}

/// `late` submits its queue 5 min after `steady`. Both get half of the next 100 s.
#[track_caller]
fn assert_equal_shares_after_arrival(mut cluster: Cluster, steady: TenantId, late: TenantId) {
    cluster.submit(steady, task(1), 20_000);
    cluster.run(300_000);
    let before = cluster.used[&steady];
    cluster.submit(late, task(1), 20_000);
    cluster.run(400_000);
    let (first, second) = (cluster.used[&steady] - before, cluster.used[&late]);
    assert_near(first * 1_000 / (first + second), 500, 20);
}

#[test]
fn a_tenant_that_returns_gets_no_credit_for_its_pause() {
    let mut cluster = Cluster::new(&[2]);
    let (steady, pausing) = (cluster.add_tenant(1, 300), cluster.add_tenant(1, 300));
    assert_equal_shares_after_arrival(cluster, steady, pausing);
}

#[test]
fn newcomer_gets_no_credit_from_a_tenant_that_does_not_wait_for_room() {
    // The first task of a bystander fits no worker, or runs for ever.
    for size in [99, 1] {
        let mut cluster = Cluster::new(&[3]);
        let bystander = cluster.add_tenant(1, 1_000_000);
        let (steady, newcomer) = (cluster.add_tenant(1, 300), cluster.add_tenant(1, 300));
        cluster.submit(bystander, TaskSpec { timeout_ms: 2_000_000, ..task(size) }, 1);
        assert_equal_shares_after_arrival(cluster, steady, newcomer);
    }
}

#[test]
fn tenant_gets_no_credit_while_its_only_task_fits_no_worker() {
    let mut cluster = Cluster::new(&[2]);
    let (steady, stuck) = (cluster.add_tenant(1, 300), cluster.add_tenant(1, 300));
    cluster.submit(stuck, task(99), 1);
    assert_equal_shares_after_arrival(cluster, steady, stuck);
}

#[test]
fn service_is_halved_for_each_half_life_of_a_quiet_period() {
    let mut cluster = Cluster::new(&[2]);
    cluster.apply(half_life(Some(60_000)));
    let tenant = cluster.add_tenant(1, 1_000);
    cluster.submit(tenant, task(1), 8);
    cluster.run(10_000);
    let before = cluster.state.tenant_service(tenant).settled;
    let newcomer = cluster.add_tenant(1, 1_000);
    cluster.submit(tenant, task(1), 1);
    cluster.now_ms = 190_000;
    cluster.submit(newcomer, task(1), 1);
    assert!(before > 8);
    assert_eq!(
        [tenant, newcomer].map(|tenant| cluster.state.tenant_service(tenant).settled),
        [before / 8; 2]
    );
}

#[test]
fn time_lost_with_a_worker_is_not_charged() {
    // Given: a tenant whose only task runs on one worker, and 2 tenants that share the other one.
    let mut cluster = Cluster::new(&[1, 1]);
    let hit = cluster.add_tenant(1, 1_000_000);
    cluster.submit(hit, task(1), 1);
    cluster.run(1_000);
    for _ in 0..2 {
        let tenant = cluster.add_tenant(1, 100);
        cluster.submit(tenant, task(1), 20_000);
    }
    cluster.run(100_000);
    // When: a new worker replaces the first one, which is lost with the task.
    cluster.add_worker(1);
    let at = cluster.workers.iter().position(|worker| {
        worker.running.first().is_some_and(|(_, attempt)| cluster.spec_of(attempt.task).0 == hit)
    });
    cluster.lose_worker(at.unwrap());
    cluster.duration_ms.insert(hit, 100);
    cluster.submit(hit, task(1), 20_000);
    cluster.run(200_000);
    // Then: the tenant has caught up with the others.
    assert_near(cluster.share(hit), 333, 10);
}

/// Compares the forecast starts of tasks with their real ones. The tasks wait behind others of their tenant.
#[track_caller]
fn assert_foreseen(cluster: &mut Cluster, first: TaskId, places: &[u64]) {
    let now_ms = cluster.now_ms;
    let tasks: Vec<TaskId> = places.iter().map(|place| TaskId(first.0 + place)).collect();
    let foreseen: Vec<Option<u64>> =
        tasks.iter().map(|task| expected_wait_us(&cluster.state, *task)).collect();
    cluster.run(now_ms + 1_500_000);
    for (task, foreseen) in tasks.into_iter().zip(foreseen) {
        let waited_ms = cluster.starts[&task] - now_ms;
        let foreseen_ms = foreseen.expect("there is an estimate") / 1_000;
        let is_near = foreseen_ms <= 2 * waited_ms && waited_ms <= 2 * foreseen_ms;
        assert!(is_near, "{task} waited {waited_ms} ms; {foreseen_ms} ms were foreseen");
    }
}

#[test]
fn expected_wait_is_accurate_beside_other_tenants() {
    for workers in [&[2][..], &[4, 4], &[16]] {
        let mut cluster = Cluster::new(workers);
        let (light, heavy) = (cluster.add_tenant(1, 300), cluster.add_tenant(3, 1_000));
        let first = cluster.submit(light, task(1), 20_000);
        cluster.submit(heavy, task(2), 20_000);
        cluster.run(20_000);
        assert_foreseen(&mut cluster, first, &[500, 1_000, 2_000]);
    }
}

#[test]
fn expected_wait_ignores_a_quota_that_the_cluster_cannot_fill() {
    let mut cluster = Cluster::new(&[4]);
    let (one, other) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    let first = cluster.submit(one, task(1), 20_000);
    cluster.submit(other, task(1), 20_000);
    cluster.limit(other, grey_core::QuotaResource::ConcurrentTasks, Some(1));
    cluster.run(20_000);
    assert_eq!(expected_wait_us(&cluster.state, TaskId(first.0 + 500)), None);
    cluster.limit(other, grey_core::QuotaResource::ConcurrentTasks, Some(4));
    cluster.limit(other, grey_core::QuotaResource::Storage, Some(1 << 40));
    assert_eq!(expected_wait_us(&cluster.state, TaskId(first.0 + 500)), None);
    cluster.limit(other, grey_core::QuotaResource::Storage, None);
    assert_foreseen(&mut cluster, first, &[500]);
}

#[test]
fn expected_wait_leaves_out_cordoned_workers() {
    let mut cluster = Cluster::new(&[2, 2]);
    let (one, other) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    let first = cluster.submit(one, task(1), 20_000);
    cluster.submit(other, task(1), 20_000);
    cluster.run(20_000);
    let wait_s = |state: &State| expected_wait_us(state, TaskId(first.0 + 1_000)).unwrap() / 1_000_000;
    let before_s = wait_s(&cluster.state);
    cluster.state.cordon_worker(WorkerId(1)).unwrap();
    assert_near(wait_s(&cluster.state), 2 * before_s, 2);
}

#[test]
fn expected_wait_counts_short_backlog_only_while_it_lasts() {
    let mut cluster = Cluster::new(&[4]);
    let (long, short) = (cluster.add_tenant(1, 500), cluster.add_tenant(1, 500));
    let first = cluster.submit(long, task(1), 5_000);
    cluster.run(10_000);
    cluster.submit(short, task(1), 100);
    cluster.run(12_000);
    assert_foreseen(&mut cluster, first, &[300, 1_000, 4_000]);
}

#[test]
fn expected_wait_includes_catch_up_of_underserved_tenant() {
    let mut cluster = Cluster::new(&[2]);
    let (early, late) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    cluster.submit(early, task(1), 600);
    cluster.run(302_000);
    cluster.submit(late, task(1), 20_000);
    cluster.run(312_000);
    let first = cluster.submit(early, task(1), 20_000);
    // No task of this job has ended, so their duration is unknown.
    assert_eq!(expected_wait_us(&cluster.state, TaskId(first.0 + 100)), None);
    cluster.run(700_000);
    assert_foreseen(&mut cluster, first, &[400]);
}

#[test]
fn expected_wait_is_unknown_where_fair_share_does_not_decide_start() {
    let mut cluster = Cluster::new(&[2]);
    let (one, other) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    let first = cluster.submit(one, task(1), 1_000);
    let large = cluster.submit(one, task(99), 1);
    let second = cluster.submit(other, task(1), 1_000);
    let foreseen =
        |cluster: &Cluster, first: TaskId, place| expected_wait_us(&cluster.state, TaskId(first.0 + place));
    assert_eq!(foreseen(&cluster, first, 500), None, "nothing has ended");
    cluster.run(10_000);
    assert!(foreseen(&cluster, first, 500).is_some() && foreseen(&cluster, second, 500).is_some());
    assert_eq!(foreseen(&cluster, large, 0), None, "no worker can run it");
    let next = (0..1_000).find(|place| !cluster.starts.contains_key(&TaskId(first.0 + place))).unwrap();
    assert_eq!(foreseen(&cluster, first, next + 1), None, "it depends on which attempt ends first");
    assert_eq!(foreseen(&cluster, first, 0), None, "it has ended");
}

fn half_life(half_life_ms: Option<u64>) -> Command {
    Command::SetServiceHalfLife(SetServiceHalfLife { half_life_ms })
}

/// The share in thousandths that a tenant has in the 100 s after its return. It had the machine for 10 min while
/// another tenant waited, and that tenant had it for the next 5 min.
fn share_after_return(half_life_ms: Option<u64>) -> u64 {
    let mut cluster = Cluster::new(&[2]);
    cluster.apply(half_life(half_life_ms));
    let (early, late) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    cluster.submit_lasting(early, starvation::long(task(1)), 2, 600_000);
    cluster.run(2_000);
    cluster.submit(late, task(1), 20_000);
    cluster.run(902_000);
    let before = [cluster.used[&early], cluster.used[&late]];
    cluster.submit(early, task(1), 20_000);
    cluster.run(1_002_000);
    let [first, second] = [cluster.used[&early] - before[0], cluster.used[&late] - before[1]];
    first * 1_000 / (first + second)
}

#[test]
fn old_service_counts_for_ever_without_a_half_life_and_fades_with_one() {
    assert_near(share_after_return(None), 0, 20);
    assert_near(share_after_return(Some(60_000)), 500, 20);
}

#[test]
fn shares_follow_weights_while_service_fades() {
    let mut cluster = Cluster::new(&[2]);
    cluster.apply(half_life(Some(60_000)));
    let (light, heavy) = (cluster.add_tenant(1, 300), cluster.add_tenant(3, 300));
    cluster.submit(light, task(1), 20_000);
    cluster.submit(heavy, task(1), 20_000);
    cluster.run(1_000_000);
    assert_near(cluster.share(heavy), 750, 20);
}

#[test]
fn all_service_is_halved_by_the_first_entry_after_a_half_life() {
    let mut cluster = Cluster::new(&[2]);
    let (first, second) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(2, 1_000));
    cluster.apply(half_life(Some(60_000)));
    cluster.submit(first, task(1), 20_000);
    cluster.submit(second, task(1), 20_000);
    cluster.run(59_999);
    let services = |cluster: &Cluster| [first, second].map(|id| cluster.state.tenant_service(id));
    let before = services(&cluster);
    cluster.apply(Command::Tick);
    assert_eq!(services(&cluster), before);
    cluster.now_ms = 60_000;
    cluster.apply(Command::Tick);
    for (now, before) in services(&cluster).into_iter().zip(before) {
        assert!(before.settled > 0 && before.charged > 0);
        assert_eq!((now.settled, now.charged), (before.settled / 2, before.charged));
    }
    cluster.apply(Command::Tick);
    assert_eq!(services(&cluster)[0].settled, before[0].settled / 2, "once");
    cluster.state.check().unwrap();
}

#[test]
fn a_half_life_is_refused_out_of_its_bounds_and_before_its_feature_level() {
    let (mut state, _) = founded_at_newest();
    for wrong in [0, limits::MIN_HALF_LIFE_MS - 1, limits::HALF_LIFE_MS + 1] {
        let refused = applied(&mut state, half_life(Some(wrong))).answer;
        assert!(matches!(refused, Err(Rejection::OutOfBounds { .. })), "{refused:?}");
    }
    assert_eq!(state.service_half_life_ms(), None);
    for half_life_ms in [Some(limits::MIN_HALF_LIFE_MS), Some(limits::HALF_LIFE_MS), None, None] {
        applied(&mut state, half_life(half_life_ms)).answer.unwrap();
        assert_eq!(state.service_half_life_ms(), half_life_ms);
    }
    let (mut earlier, _) = founded();
    let refused = applied(&mut earlier, half_life(None)).answer;
    assert!(matches!(refused, Err(Rejection::FeatureLevel { needed: 9, .. })), "{refused:?}");
}

#[test]
fn half_life_encoding_is_stable_and_needs_its_feature_level() {
    let hex = |bytes: &[u8]| -> String { bytes.iter().map(|byte| format!("{byte:02x}")).collect() };
    let entry = Entry { time_ms: 0x0102_0304, command: half_life(Some(86_400_000)) };
    let bytes = entry.encode().unwrap();
    assert_eq!(Entry::decode(&bytes).unwrap(), entry);
    let (mut state, _) = founded_at_newest();
    applied(&mut state, entry.command).answer.unwrap();
    let mut rows: BTreeMap<Vec<u8>, Vec<u8>> = state.all_rows().into_iter().collect();
    let key = [&[12, 8][..], &[0; 32]].concat();
    assert_eq!([hex(&bytes), hex(&rows[&key])], ["0900200004030201000000000180b89929", "0780b89929"]);

    let load = |rows: &BTreeMap<Vec<u8>, Vec<u8>>| {
        State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice())))
    };
    assert_eq!(load(&rows).unwrap().service_half_life_ms(), Some(86_400_000));
    let mut meta: Meta = postcard::from_bytes(&rows[&vec![1]]).unwrap();
    meta.feature_level = 8;
    rows.insert(vec![1], postcard::to_vec(&meta).unwrap());
    let refused = load(&rows).err().unwrap();
    assert!(
        matches!(&refused, LoadError::Invariant(_)) && refused.to_string().contains("half-life"),
        "{refused}"
    );
}
