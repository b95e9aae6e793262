//! Quotas of what a tenant's tasks hold: in plans, placements, submissions and formats.

use std::collections::BTreeMap;

use grey_core::{
    Answer, AttemptId, Command, Devices, Entry, Epoch, OLDEST_FEATURE_LEVEL, Outcome, QuotaResource,
    RateRefusal, Rejection, Resources, SetResourceQuota, State, Submit, TaskId, TaskRange, TaskSpec,
    TenantId, WorkerId, limits, plan,
};

use crate::support::{
    TENANT, applied, finished, founded, founded_at_newest, pass, register, report, spec, submit,
};

const OTHER: TenantId = TenantId(1);
const MIB: u64 = 1 << 20;

fn quota(tenant: Option<TenantId>, limits: &[(QuotaResource, Option<u64>)]) -> Command {
    let limits = limits.iter().cloned().collect();
    Command::SetResourceQuota(SetResourceQuota { tenant, limits })
}

fn set(state: &mut State, tenant: Option<TenantId>, limited: QuotaResource, amount: Option<u64>) {
    applied(state, quota(tenant, &[(limited, amount)])).answer.unwrap();
}

/// A cluster with a worker for 10 tasks at once.
fn cluster() -> State {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    state
}

fn submitted(state: &mut State, tenant: TenantId, groups: Vec<(TaskSpec, u32)>) -> Result<Answer, Rejection> {
    applied(state, Command::Submit(Submit { tenant, ..submit(groups) })).answer
}

/// Applies plans until nothing more can be placed. Returns the number of placed and of stale tasks.
fn place(state: &mut State) -> (u64, u64) {
    let mut sum = (0, 0);
    loop {
        let planned = plan(state, 100);
        if planned.placements.is_empty() {
            return sum;
        }
        let Ok(Answer::Planned { placed, stale }) = applied(state, Command::Plan(planned)).answer else {
            panic!("a plan is applied")
        };
        assert!(placed > 0, "a plan without effect would be repeated for ever");
        sum = (sum.0 + placed, sum.1 + stale);
    }
}

fn held(state: &State, tenant: TenantId) -> u64 {
    state.tenants()[&tenant].held_tasks
}

/// Reports the end of a task in its first attempt.
fn end(state: &mut State, task: u64) {
    let ended = finished(TaskRange::single(TaskId(task)), Epoch(1), Outcome::Exited(0));
    let body = report(state, WorkerId(1), Vec::new(), vec![ended]);
    applied(state, Command::Report(body)).answer.unwrap();
}

#[test]
fn tenant_holds_no_more_than_its_quota_and_others_go_on() {
    let bytes = |amount| spec("large").resources.memory_bytes * amount;
    for (limited, amount) in
        [(QuotaResource::ConcurrentTasks, 3), (QuotaResource::Memory, bytes(3)), (QuotaResource::Cpu, 399)]
    {
        let mut state = cluster();
        set(&mut state, Some(TENANT), limited.clone(), Some(amount));
        submitted(&mut state, TENANT, vec![(spec("a"), 20)]).unwrap();
        submitted(&mut state, OTHER, vec![(spec("b"), 5)]).unwrap();
        assert_eq!(place(&mut state), (8, 0), "{limited:?}");
        assert_eq!((held(&state, TENANT), held(&state, OTHER)), (3, 5), "{limited:?}");
        // The next task follows each confirmed end.
        end(&mut state, 1);
        assert_eq!(place(&mut state), (1, 0), "{limited:?}");
        assert_eq!(held(&state, TENANT), 3, "{limited:?}");
        set(&mut state, Some(TENANT), limited, None);
        assert!(place(&mut state).0 > 1);
        assert!(state.resource_quota(Some(TENANT)).is_none(), "a quota that says nothing is not kept");
    }
}

#[test]
fn stale_plan_cannot_take_tenant_above_its_quota() {
    let mut state = cluster();
    let gpu = QuotaResource::Devices("gpu".to_owned());
    let mut with_gpu = spec("a");
    with_gpu.devices = vec![Devices { name: "gpu".to_owned(), count: 1 }];
    for (limited, before, after, task) in [
        (QuotaResource::ConcurrentTasks, None, 1, spec("a")),
        (QuotaResource::Memory, Some(100 * MIB), MIB, spec("a")),
        (gpu, None, 0, with_gpu),
    ] {
        if let Some(before) = before {
            set(&mut state, Some(TENANT), limited.clone(), Some(before));
        }
        let held_before = held(&state, TENANT);
        submitted(&mut state, TENANT, vec![(task.clone(), 1), (spec("other"), 1)]).unwrap();
        let planned = plan(&state, 100);
        assert!(!planned.placements.is_empty());
        set(&mut state, Some(TENANT), limited.clone(), Some(after));
        applied(&mut state, Command::Plan(planned)).answer.unwrap();
        let usage = state.limits_of(TENANT);
        let used = usage.iter().find(|usage| *usage.limited == limited).unwrap().used;
        assert!(used <= after.max(held_before * MIB), "{limited:?}: {used}");
        applied(&mut state, quota(Some(TENANT), &[(limited, None)])).answer.unwrap();
    }
}

#[test]
fn one_plan_does_not_exceed_quota_of_devices() {
    let (mut state, _) = founded_at_newest();
    // These two workers have 2 devices each.
    for node in [2, 5] {
        applied(&mut state, register(node, 1, 64, Vec::new())).answer.unwrap();
    }
    let mut with_gpu = spec("a");
    with_gpu.devices = vec![Devices { name: "gpu".to_owned(), count: 1 }];
    submitted(&mut state, TENANT, vec![(with_gpu, 4)]).unwrap();
    let planned = plan(&state, 100);
    assert_eq!(planned.placements.iter().map(|placement| placement.tasks.count).sum::<u32>(), 4);
    set(&mut state, Some(TENANT), QuotaResource::Devices("gpu".to_owned()), Some(3));
    let within = plan(&state, 100);
    assert_eq!(within.placements.iter().map(|placement| placement.tasks.count).sum::<u32>(), 3);
    // The plan without the quota is applied as far as the quota allows.
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    assert_eq!(held(&state, TENANT), 2, "the second run of 2 tasks does not fit");
    assert_eq!(state.limits_of(TENANT)[0].used, 2);
    end(&mut state, 1);
    assert_eq!(state.limits_of(TENANT)[0].used, 1);
}

#[test]
fn lower_quota_ends_nothing_and_starts_nothing_new() {
    let mut state = cluster();
    submitted(&mut state, TENANT, vec![(spec("a"), 20)]).unwrap();
    place(&mut state);
    let before = held(&state, TENANT);
    assert!(before > 5);
    set(&mut state, Some(TENANT), QuotaResource::ConcurrentTasks, Some(2));
    assert_eq!((place(&mut state), held(&state, TENANT)), ((0, 0), before));
    (1..before).for_each(|task| end(&mut state, task));
    assert_eq!((held(&state, TENANT), place(&mut state)), (1, (1, 0)));
}

#[test]
fn large_task_is_not_overtaken_for_ever_within_its_tenants_quota() {
    let mut state = cluster();
    set(&mut state, Some(TENANT), QuotaResource::Memory, Some(4 * MIB));
    let memory = |name: &str, mib: u64, priority| TaskSpec {
        resources: Resources { cpu_millicores: 100, memory_bytes: mib * MIB, disk_bytes: 0 },
        priority,
        ..spec(name)
    };
    submitted(&mut state, TENANT, vec![(memory("small", 1, 100), 3)]).unwrap();
    assert_eq!(place(&mut state).0, 3);
    // The large task needs the whole quota, so the small ones behind it wait too. One without memory does not.
    let groups =
        vec![(memory("large", 4, 200), 1), (memory("small", 1, 100), 9), (memory("none", 0, 100), 1)];
    submitted(&mut state, TENANT, groups).unwrap();
    assert_eq!(place(&mut state).0, 1);
    let held_back = |task| state.quota_held_back(TaskId(task)).map(|(usage, earlier)| (usage.used, earlier));
    assert_eq!([held_back(4), held_back(7)], [None, Some((3 * MIB, TaskId(4)))]);
    (1..=3).for_each(|task| end(&mut state, task));
    place(&mut state);
    assert!(state.live().contains_key(&TaskId(4)), "the large task is placed");
    // A task that exceeds a lowered quota by itself holds nothing back.
    set(&mut state, Some(TENANT), QuotaResource::Memory, Some(3 * MIB));
    end(&mut state, 4);
    assert_eq!(place(&mut state).0, 3);
}

#[test]
fn task_for_no_worker_holds_nothing_back() {
    let mut state = cluster();
    set(&mut state, Some(TENANT), QuotaResource::Memory, Some(2 * MIB));
    submitted(&mut state, TENANT, vec![(spec("first"), 1)]).unwrap();
    assert_eq!(place(&mut state).0, 1);
    let mut nowhere = spec("nowhere");
    nowhere.resources.memory_bytes = 2 * MIB;
    nowhere.priority = 255;
    nowhere.constraints.labels = vec![("zone".to_owned(), "nowhere".to_owned())];
    submitted(&mut state, TENANT, vec![(nowhere, 1), (spec("next"), 1)]).unwrap();
    assert_eq!(place(&mut state).0, 1);
}

#[test]
fn job_at_its_parallel_limit_holds_nothing_back() {
    let mut state = cluster();
    set(&mut state, Some(TENANT), QuotaResource::Memory, Some(3 * MIB));
    let mut large = spec("large");
    large.resources.memory_bytes = 2 * MIB;
    let mut limited = submit(vec![(large, 5)]);
    limited.flow.parallel = Some(1);
    applied(&mut state, Command::Submit(limited)).answer.unwrap();
    assert_eq!(place(&mut state).0, 1);
    submitted(&mut state, TENANT, vec![(spec("small"), 1)]).unwrap();
    assert_eq!(place(&mut state).0, 1);
}

#[test]
fn task_above_a_lowered_storage_quota_does_not_block_one_with_a_lower_output_limit() {
    let mut state = cluster();
    let writing = |output_limit_bytes| (TaskSpec { output_limit_bytes, ..spec("a") }, 1);
    submitted(&mut state, TENANT, vec![writing(64 * MIB), writing(MIB)]).unwrap();
    set(&mut state, Some(TENANT), QuotaResource::Storage, Some(8 * MIB));
    assert_eq!(place(&mut state).0, 1);
}

#[test]
fn task_with_several_devices_is_not_overtaken_for_ever() {
    let (mut state, _) = founded_at_newest();
    // This worker has 2 devices.
    applied(&mut state, register(2, 1, 64, Vec::new())).answer.unwrap();
    let with_gpus = |count, priority| {
        let devices = vec![Devices { name: "gpu".to_owned(), count }];
        TaskSpec { devices, priority, ..spec("a") }
    };
    submitted(&mut state, TENANT, vec![(with_gpus(1, 100), 20)]).unwrap();
    assert_eq!(place(&mut state).0, 2);
    let started = [1, 2].map(|task| AttemptId { task: TaskId(task), epoch: Epoch(1) });
    let body = report(&state, WorkerId(1), started.to_vec(), Vec::new());
    applied(&mut state, Command::Report(body)).answer.unwrap();
    pass(&mut state, 5_000);
    submitted(&mut state, TENANT, vec![(with_gpus(2, 200), 1), (spec("without"), 1)]).unwrap();
    end(&mut state, 1);
    assert_eq!(place(&mut state).0, 1);
    assert!(state.live().contains_key(&TaskId(22)), "the task without devices runs meanwhile");
    end(&mut state, 2);
    assert_eq!(place(&mut state).0, 1);
    assert!(state.live().contains_key(&TaskId(21)));
}

#[test]
fn task_that_waits_for_the_devices_of_one_attempt_reserves_no_processor() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(2, 1, 64, Vec::new())).answer.unwrap();
    let task = |count, cpu_millicores| {
        let devices = (count > 0).then(|| Devices { name: "gpu".to_owned(), count }).into_iter().collect();
        let resources = Resources { cpu_millicores, ..Resources::default() };
        (TaskSpec { devices, resources, ..spec("a") }, 1)
    };
    submitted(&mut state, TENANT, vec![task(2, 100)]).unwrap();
    assert_eq!(place(&mut state).0, 1);
    let body = report(&state, WorkerId(1), vec![AttemptId { task: TaskId(1), epoch: Epoch(1) }], Vec::new());
    applied(&mut state, Command::Report(body)).answer.unwrap();
    pass(&mut state, 5_000);
    submitted(&mut state, TENANT, vec![task(2, 800), task(0, 500)]).unwrap();
    assert_eq!(place(&mut state).0, 1);
}

#[test]
fn rate_counts_a_quiet_period_in_full() {
    let mut state = cluster();
    set(&mut state, None, QuotaResource::TasksPerSecond, Some(1));
    set(&mut state, None, QuotaResource::BurstTasks, Some(60));
    for time_ms in [0, 60_000] {
        let entry = Entry { time_ms, command: Command::Submit(submit(vec![(spec("a"), 60)])) };
        let index = state.applied_index() + 1;
        grey_core::apply_entry(&mut state, 1, index, entry).answer.unwrap();
    }
    let queued_at_ms = state.group_of(TaskId(61)).unwrap().1.queued_at_ms;
    assert_eq!(queued_at_ms, 60_000, "the first tasks are 1 min older");
}

#[test]
fn task_above_quota_is_refused_with_field_and_limit() {
    let mut state = cluster();
    set(&mut state, Some(TENANT), QuotaResource::Memory, Some(MIB));
    let mut large = spec("large");
    large.resources.memory_bytes = 2 * MIB;
    let refused = submitted(&mut state, TENANT, vec![(spec("a"), 1), (large, 1)]).unwrap_err();
    let expected = "`tasks[1].memory_bytes` is 2097152; the tenant's quota `max_memory_bytes` is 1048576";
    assert_eq!(refused.to_string(), expected);
    set(&mut state, Some(TENANT), QuotaResource::ConcurrentTasks, Some(0));
    assert!(matches!(
        submitted(&mut state, TENANT, vec![(spec("a"), 1)]),
        Err(Rejection::AboveQuota { limit: 0, .. })
    ));
    assert_eq!(state.tenants()[&TENANT].queued_tasks, 0);
}

#[test]
fn submission_within_quota_is_refused_instead_of_waiting() {
    let mut state = cluster();
    set(&mut state, Some(TENANT), QuotaResource::ConcurrentTasks, Some(5));
    let within = |state: &mut State, tasks| {
        let body = Submit { within_quota: true, ..submit(vec![(spec("a"), tasks)]) };
        applied(state, Command::Submit(body)).answer
    };
    within(&mut state, 2).unwrap();
    place(&mut state);
    within(&mut state, 2).unwrap();
    // 2 run and 2 wait.
    let refused = within(&mut state, 2).unwrap_err();
    let quota = "max_concurrent_tasks".to_owned();
    assert_eq!(refused, Rejection::QuotaInUse { quota, needed: 2, used: 4, limit: 5, retry_after_ms: None });
    within(&mut state, 1).unwrap();
    submitted(&mut state, TENANT, vec![(spec("a"), 50)]).unwrap();
}

#[test]
fn submission_within_quota_needs_room_only_for_its_parallel_tasks() {
    for (parallel, is_accepted) in [(2, true), (3, false)] {
        let mut state = cluster();
        set(&mut state, Some(TENANT), QuotaResource::ConcurrentTasks, Some(2));
        let mut body = Submit { within_quota: true, ..submit(vec![(spec("a"), 5)]) };
        body.flow.parallel = Some(parallel);
        let answer = applied(&mut state, Command::Submit(body)).answer;
        assert_eq!(answer.is_ok(), is_accepted, "{answer:?}");
    }
}

#[test]
fn cluster_default_applies_to_tenants_without_their_own_limit() {
    let mut state = cluster();
    set(&mut state, None, QuotaResource::ConcurrentTasks, Some(2));
    set(&mut state, Some(OTHER), QuotaResource::ConcurrentTasks, Some(4));
    set(&mut state, Some(OTHER), QuotaResource::Memory, Some(100 * MIB));
    for tenant in [TENANT, OTHER] {
        submitted(&mut state, tenant, vec![(spec("a"), 9)]).unwrap();
    }
    place(&mut state);
    assert_eq!((held(&state, TENANT), held(&state, OTHER)), (2, 4));
    assert_eq!(state.limit_of(TENANT, &QuotaResource::ConcurrentTasks), Some(2));
    assert_eq!(state.limit_of(TENANT, &QuotaResource::Memory), None);
    assert_eq!(state.limits_of(OTHER).len(), 2);
}

#[test]
fn cluster_default_limits_queue_and_rate() {
    let mut state = cluster();
    set(&mut state, None, QuotaResource::QueuedTasks, Some(5));
    let full = submitted(&mut state, TENANT, vec![(spec("a"), 6)]).unwrap_err();
    assert_eq!(full, Rejection::QueueFull { what: "queued tasks".to_owned(), limit: 5 });
    set(&mut state, None, QuotaResource::TasksPerSecond, Some(2));
    submitted(&mut state, TENANT, vec![(spec("a"), 2)]).unwrap();
    let early = submitted(&mut state, TENANT, vec![(spec("a"), 1)]).unwrap_err();
    let Rejection::RateExceeded { refusal: RateRefusal::TooSoon { retry_after_ms: 500 }, .. } = early else {
        panic!("{early:?}")
    };
    pass(&mut state, 500);
    submitted(&mut state, TENANT, vec![(spec("a"), 1)]).unwrap();
    set(&mut state, None, QuotaResource::BurstTasks, Some(3));
    pass(&mut state, 10_000);
    assert!(submitted(&mut state, TENANT, vec![(spec("a"), 3)]).is_err(), "3 of 5 tasks wait already");
    set(&mut state, None, QuotaResource::QueuedTasks, None);
    submitted(&mut state, TENANT, vec![(spec("a"), 3)]).unwrap();
    let rows = state.all_rows();
    let read = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(read == state);
}

#[test]
fn wrong_quota_is_refused() {
    let mut state = cluster();
    let many = (0..limits::QUOTA_LIMITS as u64 + 1)
        .map(|number| (QuotaResource::Devices(format!("d{number}")), Some(number)))
        .collect::<Vec<_>>();
    for wrong in [
        quota(Some(TENANT), &[(QuotaResource::Memory, Some(limits::QUOTA_AMOUNT + 1))]),
        quota(Some(TENANT), &[(QuotaResource::QueuedTasks, Some(1))]),
        quota(None, &[(QuotaResource::TasksPerSecond, Some(0))]),
        quota(Some(TENANT), &[(QuotaResource::Devices("GPU 1".to_owned()), Some(1))]),
        quota(Some(TENANT), &many),
    ] {
        let refused = applied(&mut state, wrong).answer;
        assert!(matches!(refused, Err(Rejection::OutOfBounds { .. })), "{refused:?}");
    }
    let unknown = applied(&mut state, quota(Some(TenantId(99)), &[])).answer;
    assert_eq!(unknown, Err(Rejection::UnknownTenant(TenantId(99))));
    assert!(state.resource_quota(Some(TENANT)).is_none());
    let (mut early, _) = founded();
    let refused = applied(&mut early, quota(None, &[])).answer;
    let expected = Rejection::FeatureLevel { needed: 12, in_force: OLDEST_FEATURE_LEVEL };
    assert_eq!(refused, Err(expected));
}

#[test]
fn held_devices_are_counted_after_a_restart() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(2, 1, 64, Vec::new())).answer.unwrap();
    let mut with_gpu = spec("a");
    with_gpu.devices = vec![Devices { name: "gpu".to_owned(), count: 2 }];
    set(&mut state, Some(TENANT), QuotaResource::Devices("gpu".to_owned()), Some(8));
    submitted(&mut state, TENANT, vec![(with_gpu, 1)]).unwrap();
    place(&mut state);
    let rows = state.all_rows();
    let read = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))).unwrap();
    assert!(read == state);
    assert_eq!(read.limits_of(TENANT)[0].used, 2);
    let started = AttemptId { task: TaskId(1), epoch: Epoch(1) };
    let body = report(&state, WorkerId(1), vec![started], Vec::new());
    applied(&mut state, Command::Report(body)).answer.unwrap();
    assert_eq!(state.limits_of(TENANT)[0].used, 2);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn encodings_of_resource_quotas_are_stable() {
    let limits = [
        (QuotaResource::Memory, Some(7)),
        (QuotaResource::Cpu, Some(1_000)),
        (QuotaResource::ConcurrentTasks, None),
        (QuotaResource::Devices("gpu".to_owned()), Some(1)),
        (QuotaResource::QueuedTasks, Some(5)),
        (QuotaResource::TasksPerSecond, Some(6)),
        (QuotaResource::BurstTasks, Some(8)),
    ];
    let within = Submit { within_quota: true, ..submit(Vec::new()) };
    let found = [quota(None, &limits), quota(Some(TENANT), &[]), Command::Submit(within)].map(|command| {
        let entry = Entry { time_ms: 0x0102_0304, command };
        let bytes = entry.encode().unwrap();
        assert_eq!(Entry::decode(&bytes).unwrap(), entry);
        hex(&bytes)
    });
    let published = [
        "0c0028000403020100000000000701000107020001e80703000004036770750101050001050600010607000108",
        "0c0028000403020100000000010200",
        "0c00290004030201000000000208736f6d65626f647900000000000000d00f00",
    ];
    assert_eq!(found, published);
    let mut state = cluster();
    applied(&mut state, quota(None, &limits)).answer.unwrap();
    let rows: BTreeMap<Vec<u8>, Vec<u8>> = state.all_rows().into_iter().collect();
    let row = "060100070200e807040367707501050005060006070008";
    assert_eq!(hex(&rows[&vec![40, 0, 0, 0, 0]]), row);
}
