//! The choice of victims, and what becomes of them.

use grey_core::{Effect, EventKind, Outcome, QuotaResource, TaskId, TaskSpec, TenantId};
use proptest::prelude::*;

use super::{Cluster, HOUR_MS, MINUTE_MS, SECOND_MS, gpus, task, with};

/// 4 cores that tenant 1 has filled, 1 task every second, and its backlog.
fn filled() -> Cluster {
    let mut cluster = Cluster::new(&[(4, 0)]).preempting();
    for _ in 0..4 {
        cluster.submit(1, task(1), 1);
        cluster.wait(SECOND_MS);
    }
    cluster.submit(1, task(1), 100);
    cluster
}

#[test]
fn newcomer_stops_only_the_youngest_attempt_after_its_wait_and_gets_its_room() {
    let mut cluster = filled();
    cluster.wait(5 * MINUTE_MS);
    let newcomer = cluster.submit(2, task(1), 1);
    cluster.wait(MINUTE_MS - 1);
    assert_eq!(cluster.interrupted(), []);
    cluster.wait(1);
    cluster.wait(SECOND_MS);
    assert_eq!((cluster.interrupted(), cluster.runs(newcomer)), (vec![TaskId(4)], false));
    cluster.obey();
    assert!(cluster.runs(newcomer));
    let told = cluster.effects.iter().find_map(|effect| match effect {
        Effect::Event(grey_core::Event { kind: EventKind::Preempted { by, lost_ms, .. }, .. }) => {
            Some((*by, *lost_ms))
        }
        _ => None,
    });
    assert_eq!(told, Some(((newcomer, TenantId(2)), 6 * MINUTE_MS + 2 * SECOND_MS)));
    // The victim has no retry, and goes before the backlog.
    cluster.end(newcomer, Outcome::Exited(0));
    assert!(cluster.runs(TaskId(4)) && cluster.interrupted().len() == 1);
}

#[test]
fn newcomer_that_is_prefetched_behind_a_long_task_is_revoked_so_that_it_can_preempt() {
    let mut cluster = Cluster::new(&[(1, 0)]).preempting();
    cluster.submit(1, task(1), 1);
    let newcomer = cluster.submit(2, task(1), 1);
    assert!(cluster.state.is_prefetched(newcomer) && cluster.state.needs_tick(MINUTE_MS));
    cluster.wait(MINUTE_MS);
    let revoked: Vec<_> =
        grey_core::steal(&cluster.state, 10).into_values().flatten().map(|one| one.task).collect();
    assert_eq!(revoked, [newcomer]);
}

#[test]
fn nothing_is_stopped_while_preemption_is_off() {
    let mut cluster = Cluster::new(&[(2, 0)]);
    cluster.submit(1, task(1), 2);
    cluster.submit(2, task(1), 1);
    cluster.wait(10 * MINUTE_MS);
    assert_eq!(cluster.interrupted(), []);
}

#[test]
fn backlog_of_a_newcomer_takes_its_share_and_no_more() {
    let mut cluster = filled();
    cluster.submit(2, task(1), 100);
    for _ in 0..10 {
        cluster.wait(MINUTE_MS);
        cluster.obey();
    }
    assert_eq!((cluster.running(), cluster.interrupted().len()), ([2, 2, 0, 0, 0], 2));
}

#[test]
fn none_is_stopped_for_a_task_that_would_not_fit_or_hold_more_than_its_victims() {
    let mut cluster = filled();
    cluster.submit(2, task(3), 1);
    cluster.submit(3, TaskSpec { devices: gpus(1), ..task(1) }, 1);
    cluster.wait(10 * MINUTE_MS);
    assert_eq!(cluster.interrupted(), []);
}

#[test]
fn only_a_guarantee_stops_an_attempt_above_the_maximum_age() {
    let mut cluster = filled();
    cluster.wait(2 * HOUR_MS);
    let large = cluster.submit(2, task(3), 1);
    cluster.submit(3, task(1), 1);
    cluster.wait(2 * MINUTE_MS);
    assert_eq!(cluster.interrupted(), []);
    cluster.limit(2, QuotaResource::GuaranteedCpu, 3_000);
    cluster.wait(SECOND_MS);
    cluster.obey();
    assert!(cluster.runs(large) && cluster.interrupted().len() == 3);
}

#[test]
fn task_that_is_not_preemptible_needs_a_guarantee_and_stays_within_it() {
    let (mut cluster, safe) =
        (Cluster::new(&[(4, 0)]).preempting(), with(task(1), |it| it.non_preemptible = Some(())));
    let refusal = cluster.try_submit(1, safe.clone(), 4).unwrap_err().to_string();
    assert!(refusal.contains("--guarantee cpu=N"), "{refusal}");
    cluster.limit(1, QuotaResource::GuaranteedCpu, 3_000);
    cluster.submit(1, safe, 4);
    assert_eq!(cluster.running()[0], 3);
    cluster.limit(1, QuotaResource::NonPreemptibleTasks, 4);
    cluster.settle();
    cluster.limit(2, QuotaResource::GuaranteedCpu, 1_000);
    cluster.submit(2, task(1), 1);
    cluster.wait(10 * MINUTE_MS);
    assert_eq!((cluster.running()[0], cluster.interrupted()), (4, vec![]));
}

#[test]
fn higher_priority_preempts_its_own_tenant_only_on_request() {
    let (mut cluster, urgent) = (filled(), TaskSpec { priority: 200, ..task(1) });
    cluster.submit(1, urgent.clone(), 1);
    cluster.wait(5 * MINUTE_MS);
    assert_eq!(cluster.interrupted(), []);
    let asking = cluster.submit(1, with(urgent, |it| it.preempts = Some(())), 1);
    cluster.wait(MINUTE_MS);
    assert!(cluster.interrupted().iter().all(|task| !cluster.state.interruption(*task).unwrap().is_free));
    cluster.obey();
    assert!(cluster.runs(asking) && cluster.interrupted().len() == 1);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// Tenant, cores, thousandths of a GPU, members, tasks, and the minutes until the next submission.
    #[test]
    fn preemptions_among_endless_tasks_come_to_rest(
        has_guarantee in any::<bool>(),
        jobs in prop::collection::vec((1u32..6, 1u64..5, 0u16..5, 1u32..4, 1u32..12, 1u64..8), 5..16),
    ) {
        let mut cluster = Cluster::new(&[(8, 2), (8, 2), (8, 0), (8, 0)]).preempting();
        if has_guarantee {
            cluster.limit(1, QuotaResource::GuaranteedCpu, 6_000);
            cluster.limit(1, QuotaResource::GuaranteedDevices("gpu".to_owned()), 1);
        }
        let run = |cluster: &mut Cluster, minutes| (0..minutes).for_each(|_| {
            cluster.wait(MINUTE_MS);
            cluster.obey();
        });
        for (tenant, cores, cards, members, count, minutes) in jobs {
            let is_gang = members == 3 && cards != 4;
            let spec = with(TaskSpec { devices: gpus((cards > 2).into()), ..task(cores) }, |options| {
                options.card_part = (cards == 4).then_some(grey_core::CardPart { tenant: TenantId(tenant), milli: 500 });
                options.gang = is_gang.then_some(2);
            });
            cluster.submit(tenant, spec, if is_gang { 2 } else { count });
            run(&mut cluster, minutes);
        }
        run(&mut cluster, 15);
        let before = cluster.interrupted().len();
        run(&mut cluster, 15);
        prop_assert_eq!(cluster.interrupted().len(), before);
    }
}
