//! The simulation of the next attempts, with other weights and workers.

use grey_core::{Command, Epoch, Outcome, SetTenantQuota, State, TenantId, WorkerId, plan, simulate};

use crate::support::{TENANT, applied, finished, founded_at_newest, register, report, spec, submit};

const OTHER: TenantId = TenantId(1);

/// A worker for 10 tasks at once, and 200 tasks of 1 s for each of two tenants.
fn busy() -> State {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    for tenant in [OTHER, TENANT] {
        let mut job = submit(vec![(spec("long"), 200)]);
        job.tenant = tenant;
        applied(&mut state, Command::Submit(job)).answer.unwrap();
    }
    state
}

fn started(state: &State, length_ms: u64) -> [u64; 2] {
    let outlook = simulate(state.clone(), length_ms, &|_| false);
    [OTHER, TENANT].map(|tenant| outlook.tenants[&tenant].started)
}

#[test]
fn simulation_follows_changed_weights_and_leaves_the_state_alone() {
    let mut state = busy();
    let before = state.clone();
    let [other, tenant] = started(&state, 9_500);
    assert!(other.abs_diff(tenant) <= 2 && other + tenant == 100, "{other} {tenant}");
    assert_eq!(state, before);
    let weight = SetTenantQuota { tenant: TENANT, weight_milli: Some(3_000), queued_tasks: None, rate: None };
    applied(&mut state, Command::SetTenantQuota(weight)).answer.unwrap();
    let [other, tenant] = started(&state, 9_500);
    assert!((23..=27).contains(&other) && other + tenant == 100, "{other} {tenant}");
}

#[test]
fn another_worker_halves_the_time_and_a_cordoned_one_starts_nothing() {
    let state = busy();
    let last = |state: State| {
        let outlook = simulate(state, 3_600_000, &|_| false);
        assert!(!outlook.is_cut && outlook.tenants.values().all(|tenant| tenant.waiting == 0));
        outlook.tenants[&TENANT].last_start_ms.unwrap()
    };
    assert_eq!(last(state.clone()), 39_000);
    let mut larger = state.clone();
    larger.add_worker_like(WorkerId(1)).unwrap();
    assert_eq!(last(larger), 19_000);
    let mut replaced = state.clone();
    let lose = grey_core::LoseWorker { worker: WorkerId(1), incarnation: 1, session: 1 };
    applied(&mut replaced, Command::LoseWorker(lose)).answer.unwrap();
    replaced.add_worker_like(WorkerId(1)).unwrap();
    assert!(last(replaced) < 45_000, "the new worker is not lost");
    let mut drained = state.clone();
    let report = grey_core::Report { slots: 0, ..report(&drained, WorkerId(1), Vec::new(), Vec::new()) };
    applied(&mut drained, Command::Report(report)).answer.unwrap();
    drained.add_worker_like(WorkerId(1)).unwrap();
    assert!(last(drained) < 45_000, "the new worker does not drain");
    let mut smaller = state.clone();
    smaller.cordon_worker(WorkerId(1)).unwrap();
    let outlook = simulate(smaller, 3_600_000, &|_| false);
    assert_eq!(outlook.tenants[&TENANT].started, 0);
    assert_eq!(outlook.tenants[&TENANT].waiting, 200);
    assert!(simulate(state, 3_600_000, &|started| started >= 50).is_cut);
}

#[test]
fn short_tasks_leave_no_time_between_them() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("short"), 50_010)]))).answer.unwrap();
    let planned = plan(&state, 10);
    let first = planned.placements[0].tasks;
    assert_eq!(first.count, 10, "all that the worker has room for");
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let mut run = finished(first, Epoch(1), Outcome::Exited(0));
    run.usage.iter_mut().for_each(|usage| usage.duration_us = 2_000);
    let ended = report(&state, WorkerId(1), Vec::new(), vec![run]);
    applied(&mut state, Command::Report(ended)).answer.unwrap();
    let outlook = simulate(state, 3_600_000, &|_| false).tenants[&TENANT];
    assert_eq!((outlook.started, outlook.waiting), (50_000, 0));
    assert_eq!(outlook.last_start_ms, Some(9_998), "5,000 tasks of 2 ms in each of 10 places");
}

#[test]
fn cancelled_attempts_do_not_start_again() {
    let mut state = busy();
    let planned = plan(&state, 100);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let jobs: Vec<_> = state.jobs().iter().map(|(id, job)| (*id, job.info.tenant)).collect();
    for (job, tenant) in jobs {
        let cancel = grey_core::Cancel { tenant, target: grey_core::Target::Job(job), wall_ms: 1 };
        applied(&mut state, Command::Cancel(cancel)).answer.unwrap();
    }
    assert!(!state.live().is_empty(), "attempts are stopping");
    assert!(simulate(state, 3_600_000, &|_| false).tenants.values().all(|tenant| tenant.started == 0));
}

#[test]
fn tasks_of_a_job_without_an_ended_one_take_twice_the_time_so_far() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    let long = grey_core::TaskSpec { timeout_ms: 3_600_000, ..spec("long") };
    applied(&mut state, Command::Submit(submit(vec![(long, 30)]))).answer.unwrap();
    let planned = plan(&state, 10);
    let tasks = planned.placements[0].tasks.tasks();
    let started = tasks.map(|task| grey_core::AttemptId { task, epoch: Epoch(1) }).collect();
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    let started = report(&state, WorkerId(1), started, Vec::new());
    applied(&mut state, Command::Report(started)).answer.unwrap();
    state.pass_time_until(state.meta().time_ms + 300_000);
    let outlook = simulate(state, 3_600_000, &|_| false).tenants[&TENANT];
    assert_eq!((outlook.started, outlook.last_start_ms), (20, Some(300_000 + 600_000)));
}

#[test]
fn prefetched_attempts_move_to_a_new_worker_and_leave_a_cordoned_one() {
    let (mut state, _) = founded_at_newest();
    applied(&mut state, register(1, 1, 64, Vec::new())).answer.unwrap();
    applied(&mut state, Command::Submit(submit(vec![(spec("long"), 11)]))).answer.unwrap();
    let planned = plan(&state, 100);
    applied(&mut state, Command::Plan(planned)).answer.unwrap();
    assert_eq!(state.live().len(), 11, "1 more than the worker has room for");
    let outlook = |state: State| simulate(state, 3_600_000, &|_| false).tenants[&TENANT];
    assert_eq!(outlook(state.clone()).last_start_ms, Some(1_000));
    let mut larger = state.clone();
    larger.add_worker_like(WorkerId(1)).unwrap();
    assert_eq!(outlook(larger).last_start_ms, Some(0));
    state.cordon_worker(WorkerId(1)).unwrap();
    assert_eq!(outlook(state).waiting, 1);
}
