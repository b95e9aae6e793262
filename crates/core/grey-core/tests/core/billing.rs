//! Prices, the meter of stored content, cancelled attempts in bills, and the caps that quotas give.

use grey_core::{
    Answer, Cancel, Command, Effect, Epoch, HistoryRecord, JobId, MeterStorage, Outcome, QuotaResource,
    RaiseFeatureLevel, Rejection, ReportRecord, Resources, SandboxLevel, SetIsolation, SetPrices,
    SetQuotaCaps, SetResourceQuota, State, Target, TaskId, TaskLimits, TaskRange, TaskSpec, WorkerId, plan,
};
use grey_proof::PriceList;

use crate::support::{
    TENANT, applied, blob, finished, founded, founded_at_newest, register, report, spec, submit,
};

const MIB: u64 = 1 << 20;
const DAY_MS: u64 = 86_400_000;

fn set_prices(
    state: &mut State,
    (from_ms, wall_ms): (u64, u64),
    name: &str,
    micros: u64,
) -> Result<Answer, Rejection> {
    let list = PriceList { from_ms, currency: "EUR".to_owned(), micros: [(name.to_owned(), micros)].into() };
    applied(state, Command::SetPrices(SetPrices { list, wall_ms })).answer
}

fn starts(state: &State) -> Vec<u64> {
    state.price_lists().map(|list| list.from_ms).collect()
}

#[test]
fn only_the_first_prices_may_start_in_the_past() {
    let mut state = founded_at_newest().0;
    set_prices(&mut state, (0, 100), "cpu_hour", 1).unwrap();
    let refused = set_prices(&mut state, (99, 100), "cpu_hour", 2).unwrap_err();
    assert!(refused.to_string().contains("in the past"), "{refused}");
    set_prices(&mut state, (500, 100), "cpu_hour", 3).unwrap();
    assert_eq!(starts(&state), [0, 500]);
    set_prices(&mut state, (200, 150), "cpu_hour", 4).unwrap();
    assert_eq!(starts(&state), [0, 200], "it replaces the later list");
    assert_eq!([199, 200].map(|time_ms| state.prices_at(time_ms).unwrap().micros["cpu_hour"]), [1, 4]);
    assert!(set_prices(&mut state, (900, 150), "cpus_hour", 4).is_err());
}

#[test]
fn stored_content_is_metered_by_day_while_it_has_a_price() {
    let mut state = founded_at_newest().0;
    let with_input = TaskSpec { stdin: Some(blob(1, 10 * MIB)), ..spec("a") };
    applied(&mut state, Command::Submit(submit(vec![(with_input, 1)]))).answer.unwrap();
    let meter =
        |state: &mut State, wall_ms| applied(state, Command::MeterStorage(MeterStorage { wall_ms })).answer;
    meter(&mut state, DAY_MS - 60_000).unwrap();
    set_prices(&mut state, (DAY_MS - 9_000, DAY_MS - 9_000), "storage_gib_month", 1).unwrap();
    for wall_ms in [DAY_MS - 5_000, DAY_MS - 1_000, DAY_MS + 1_000] {
        meter(&mut state, wall_ms).unwrap();
    }
    set_prices(&mut state, (DAY_MS + 2_000, DAY_MS + 2_000), "cpu_hour", 1).unwrap();
    meter(&mut state, DAY_MS + 60_000).unwrap();
    let mib_s = |from_ms, until_ms, tenant| -> Vec<u64> {
        state.storage_days(from_ms, until_ms, tenant).iter().map(|day| day.mib_s).collect()
    };
    assert_eq!(mib_s(0, 2 * DAY_MS, None), [80, 30]);
    assert_eq!([mib_s(0, DAY_MS, None), mib_s(DAY_MS, 2 * DAY_MS, None)], [[80], [30]]);
    assert!(mib_s(0, 2 * DAY_MS, Some("another")).is_empty());
}

#[test]
fn jump_of_the_clock_bills_storage_for_15_minutes() {
    let mut state = founded_at_newest().0;
    crate::clocks::read(&mut state, crate::clocks::agreed(DAY_MS));
    let with_input = TaskSpec { stdin: Some(blob(1, MIB)), ..spec("a") };
    applied(&mut state, Command::Submit(submit(vec![(with_input, 1)]))).answer.unwrap();
    set_prices(&mut state, (DAY_MS, DAY_MS), "storage_gib_month", 1).unwrap();
    applied(&mut state, Command::MeterStorage(MeterStorage { wall_ms: 41 * DAY_MS })).answer.unwrap();
    assert_eq!(state.storage_days(0, 99 * DAY_MS, None).iter().map(|day| day.mib_s).sum::<u64>(), 900);
}

/// The record of a report that ends a cancelled task and another one.
fn report_after_cancel(mut state: State, outcome: Outcome) -> ReportRecord {
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 2)]))).answer.unwrap();
    let planned = plan(&state, 10);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let cancel = Cancel { tenant: TENANT, target: Target::Task(TaskId(2)), wall_ms: 1 };
    applied(&mut state, Command::Cancel(cancel)).answer.unwrap();
    let ended = finished(TaskRange { first: TaskId(1), count: 2 }, Epoch(1), outcome);
    let body = report(&state, WorkerId(1), Vec::new(), vec![ended]);
    let mut effects = applied(&mut state, Command::Report(body)).effects.into_iter();
    let record = effects.find_map(|effect| match effect {
        Effect::History(HistoryRecord::Report(record)) => Some(*record),
        _ => None,
    });
    record.unwrap()
}

#[test]
fn result_that_comes_after_a_cancel_is_refused_and_marked_for_the_bill() {
    for outcome in [Outcome::Cancelled, Outcome::Exited(0)] {
        let record = report_after_cancel(founded_at_newest().0, outcome);
        assert_eq!((record.refused, record.added.cancelled), (vec![1], Some(vec![1])));
    }
    assert_eq!(report_after_cancel(founded().0, Outcome::Cancelled).added.cancelled, None);
}

fn with_quota(memory_bytes: u64, cpu_millicores: u64) -> State {
    let mut state = founded_at_newest().0;
    let limits =
        [(QuotaResource::Memory, Some(memory_bytes)), (QuotaResource::Cpu, Some(cpu_millicores))].into();
    applied(&mut state, Command::SetResourceQuota(SetResourceQuota { tenant: Some(TENANT), limits }))
        .answer
        .unwrap();
    state
}

/// A task that names no amounts.
fn plain(state: &State) -> TaskSpec {
    TaskSpec { resources: state.tenants()[&TENANT].defaults.resources, ..spec("a") }
}

fn limited(state: &State) -> TaskSpec {
    let mut spec = plain(state);
    spec.demand(SandboxLevel::Limits);
    spec
}

/// The memory and the CPUs that a submitted task reserves, and its caps of both.
fn amounts(state: &mut State, spec: TaskSpec) -> ([u64; 2], [Option<u64>; 2]) {
    let Ok(Answer::Submitted { tasks, .. }) = applied(state, Command::Submit(submit(vec![(spec, 1)]))).answer
    else {
        panic!("the task is refused")
    };
    let spec = state.spec(tasks.first).unwrap();
    let (Resources { memory_bytes, cpu_millicores, .. }, caps) =
        (spec.resources, spec.options.limits.unwrap_or_default());
    ([memory_bytes, cpu_millicores], [caps.memory_bytes, caps.cpu_millicores])
}

fn equal(memory_bytes: u64, cpu_millicores: u64) -> ([u64; 2], [Option<u64>; 2]) {
    ([memory_bytes, cpu_millicores], [Some(memory_bytes), Some(cpu_millicores)])
}

#[test]
fn task_without_amounts_is_capped_at_a_part_of_the_quota() {
    let usual = plain(&with_quota(1, 1)).resources;
    for (quota, part) in [
        ((2_048 * MIB, 64_000), (512 * MIB, usual.cpu_millicores)),
        ((1 << 40, 64_000), (1_024 * MIB, usual.cpu_millicores)),
        ((8 * MIB, 100), (usual.memory_bytes.clamp(4 * MIB, 8 * MIB), 100)),
    ] {
        let mut state = with_quota(quota.0, quota.1);
        let unreserved = TaskSpec { resources: Resources::default(), ..limited(&state) };
        for spec in [limited(&state), unreserved] {
            assert_eq!(amounts(&mut state, spec), equal(part.0, part.1), "{quota:?}");
        }
    }
}

#[test]
fn named_amounts_stay_and_become_caps_under_a_demanded_level() {
    let mut state = with_quota(2_048 * MIB, 64_000);
    let resources = Resources { memory_bytes: 7 * MIB, cpu_millicores: 3_000, disk_bytes: 0 };
    let mut named = TaskSpec { resources, ..limited(&state) };
    named.options.limits = Some(TaskLimits { memory_bytes: Some(7 * MIB), ..TaskLimits::default() });
    assert_eq!(amounts(&mut state, named), equal(7 * MIB, 3_000));
    let below = TaskSpec { resources, ..spec("a") };
    assert_eq!(amounts(&mut state, below.clone()).1, [None, None], "nothing enforces a cap below `limits`");
    let isolation = SetIsolation { tenant: None, least: Some(SandboxLevel::Limits) };
    applied(&mut state, Command::SetIsolation(isolation)).answer.unwrap();
    assert_eq!(amounts(&mut state, below), equal(7 * MIB, 3_000));
}

#[test]
fn caps_are_on_in_a_new_cluster_and_off_in_one_that_has_had_jobs() {
    let mut state = with_quota(2_048 * MIB, 64_000);
    assert!(state.has_quota_caps());
    applied(&mut state, Command::SetQuotaCaps(SetQuotaCaps { is_on: false })).answer.unwrap();
    let task = limited(&state);
    assert_eq!(amounts(&mut state, task).1, [None, None]);

    let mut state = founded().0;
    applied(&mut state, Command::Submit(submit(vec![(spec("a"), 1)]))).answer.unwrap();
    assert!(state.jobs().contains_key(&JobId(1)));
    for level in state.feature_level() + 1..=35 {
        applied(&mut state, Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level))).answer.unwrap();
    }
    assert!(!state.has_quota_caps());
}
