//! Random pasts that end with a cluster on which nobody waits. No past may decide the shares that follow.

use grey_core::QuotaResource;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::pools::on_gpu;
use super::starvation::{HOUR_MS, gpus, long};
use super::*;

/// A job of the past.
#[derive(Debug, Clone, Copy)]
struct Burst {
    tenant: usize,
    needs_gpu: bool,
    /// The number of tasks, and the duration of each.
    work: (u32, u64),
    /// The time until the next job.
    pause_ms: u64,
}

#[derive(Debug, Clone)]
struct Case {
    weights: [u32; 3],
    bursts: Vec<Burst>,
    /// This tenant runs 2 tasks at most in the past.
    limited: Option<usize>,
    /// This tenant has a small task that never ends.
    resident: Option<usize>,
    /// Tenants 0 and 1 then submit their queues this far apart.
    gap_ms: u64,
    needs_gpu: bool,
}

fn cases() -> impl Strategy<Value = Case> {
    let work = select(&[(1, 300), (1, 90_000), (8, 60_000), (40, 12_000), (600, 1_000)][..]);
    let burst = (0..3usize, any::<bool>(), work, select(&[0, 3_000, 200_000][..]))
        .prop_map(|(tenant, needs_gpu, work, pause_ms)| Burst { tenant, needs_gpu, work, pause_ms });
    let (weights, tenant) =
        ([(); 3].map(|()| select(&[1, 1, 3][..])), || proptest::option::weighted(0.3, 0..3usize));
    (weights, vec(burst, 1..4), tenant(), tenant(), select(&[0, 1_000, 30_000][..]), any::<bool>()).prop_map(
        |(weights, bursts, limited, resident, gap_ms, needs_gpu)| Case {
            weights,
            bursts,
            limited,
            resident,
            gap_ms,
            needs_gpu,
        },
    )
}

/// The share of tenant 0 in the 100 s after both queues have come, and the share of its weight, in thousandths.
fn share_after(case: &Case) -> (u64, u64) {
    let mut cluster = Cluster { devices: gpus(4), ..Cluster::new(&[]) };
    cluster.add_worker(if case.needs_gpu { 9 } else { 5 });
    let tenants = case.weights.map(|weight| cluster.add_tenant(weight, 1_000));
    let spec = |needs_gpu| long(if needs_gpu { on_gpu(1_000) } else { task(1) });
    if let Some(resident) = case.resident {
        let mut small = long(task(0));
        small.resources.cpu_millicores = 10;
        cluster.submit_lasting(tenants[resident], small, 1, HOUR_MS);
    }
    let limit = |cluster: &mut Cluster, most| {
        case.limited
            .iter()
            .for_each(|limited| cluster.limit(tenants[*limited], QuotaResource::ConcurrentTasks, most));
    };
    limit(&mut cluster, Some(2));
    for burst in &case.bursts {
        cluster.submit_lasting(tenants[burst.tenant], spec(burst.needs_gpu), burst.work.0, burst.work.1);
        cluster.run(cluster.now_ms + burst.pause_ms);
    }
    while cluster.state.jobs().len() > usize::from(case.resident.is_some()) {
        cluster.run(cluster.now_ms + 10_000);
    }
    limit(&mut cluster, None);
    cluster.submit(tenants[0], spec(case.needs_gpu), 20_000);
    cluster.run(cluster.now_ms + case.gap_ms);
    cluster.submit(tenants[1], spec(case.needs_gpu), 20_000);
    let [first, second, _] = case.weights.map(u64::from);
    (cluster.next_share(tenants[0], tenants[1]), first * 1_000 / (first + second))
}

#[test]
fn use_of_a_cluster_on_which_nobody_waits_is_neither_debt_nor_credit() {
    let mut runner = TestRunner::deterministic();
    let cases = (0..150).map(|_| cases().new_tree(&mut runner).unwrap().current());
    let unfair: Vec<_> = cases
        .map(|case| (share_after(&case), case))
        .filter(|((measured, expected), _)| measured.abs_diff(*expected) > 60)
        .map(|unfair| format!("{unfair:?}"))
        .collect();
    assert!(unfair.is_empty(), "{} case(s):\n{}", unfair.len(), unfair.join("\n"));
}

#[test]
fn long_attempts_are_no_lead_in_a_pool_over_a_tenant_that_comes_just_before_their_end() {
    let mut cluster = Cluster { devices: gpus(4), ..Cluster::new(&[]) };
    cluster.add_worker(9);
    let [early, late, stuck] = [(); 3].map(|()| cluster.add_tenant(1, 1_000));
    // No worker has so many devices, so this tenant waits for no pool.
    cluster.submit(stuck, TaskSpec { devices: gpus(8), ..task(1) }, 1);
    cluster.submit_lasting(early, long(on_gpu(1_000)), 4, 600_000);
    cluster.run(598_000);
    cluster.submit(late, on_gpu(1_000), 20_000);
    cluster.run(603_000);
    cluster.submit(early, on_gpu(1_000), 20_000);
    assert_near(cluster.next_share(early, late), 500, 30);
}

#[test]
fn newcomer_beside_long_attempts_is_not_behind_one_that_comes_later() {
    let mut cluster = Cluster::new(&[4]);
    let [early, first, second] = [(); 3].map(|()| cluster.add_tenant(1, 1_000));
    cluster.submit_lasting(early, long(task(1)), 4, 600_000);
    cluster.run(598_000);
    for tenant in [first, early, second] {
        cluster.submit(tenant, task(1), 20_000);
    }
    assert_near(cluster.next_share(first, second), 500, 30);
}
