//! Tasks and tenants that must not wait for hours while others run.

use grey_core::{QuotaResource, SetResourceQuota, SetTenantQuota};

use super::*;

pub(super) const HOUR_MS: u64 = 3_600_000;

pub(super) fn gpus(count: u32) -> Vec<Devices> {
    vec![Devices { name: "gpu".to_owned(), count }]
}

pub(super) fn long(spec: TaskSpec) -> TaskSpec {
    TaskSpec { timeout_ms: 2 * HOUR_MS, ..spec }
}

pub(super) fn urgent(spec: TaskSpec) -> TaskSpec {
    TaskSpec { priority: 255, ..spec }
}

impl Cluster {
    pub(super) fn with_gpu(size: u64) -> Cluster {
        let mut cluster = Cluster { devices: gpus(1), ..Cluster::new(&[]) };
        cluster.add_worker(size);
        cluster
    }

    pub(super) fn submit_lasting(&mut self, tenant: TenantId, spec: TaskSpec, count: u32, duration_ms: u64) {
        let first = self.submit(tenant, spec, count);
        self.group_duration_ms.insert(first, duration_ms);
    }

    pub(super) fn limit(&mut self, tenant: TenantId, limited: QuotaResource, most: Option<u64>) {
        let limits = BTreeMap::from([(limited, most)]);
        self.apply(Command::SetResourceQuota(SetResourceQuota { tenant: Some(tenant), limits }));
    }

    /// The share of `first` in the CPU time that both tenants get in the next 100 s, in thousandths.
    pub(super) fn next_share(&mut self, first: TenantId, second: TenantId) -> u64 {
        let used = |cluster: &Cluster| [first, second].map(|id| cluster.used.get(&id).copied().unwrap_or(0));
        let before = used(self);
        self.run(self.now_ms + 100_000);
        let [first, second] = [0, 1].map(|place| used(self)[place] - before[place]);
        first * 1_000 / (first + second)
    }

    #[track_caller]
    pub(super) fn assert_starts_within(&mut self, task: TaskId, time_ms: u64) {
        self.run(self.now_ms + time_ms);
        assert!(self.starts.contains_key(&task), "{task} has not started within {time_ms} ms");
    }
}

#[test]
fn long_attempts_count_before_they_end() {
    let mut cluster = Cluster::new(&[8]);
    let (short, slow) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, HOUR_MS));
    cluster.submit(slow, long(task(1)), 5);
    cluster.submit(short, task(1), 20_000);
    cluster.run(100_000);
    cluster.submit(slow, long(task(1)), 100);
    let before = cluster.used[&short];
    cluster.run(200_000);
    assert_eq!(cluster.used[&short] - before, 3 * 100_000, "it keeps its 3 cores");
}

#[test]
fn urgent_task_does_not_wait_behind_long_attempts_while_another_worker_starts_tasks() {
    let mut cluster = Cluster::new(&[2]);
    let tenant = cluster.add_tenant(1, 2_000);
    cluster.submit_lasting(tenant, long(task(1)), 2, HOUR_MS);
    cluster.run(100);
    cluster.add_worker(2);
    cluster.submit(tenant, task(1), 20_000);
    for _ in 0..5 {
        let first = cluster.submit(tenant, urgent(task(1)), 1);
        cluster.assert_starts_within(first, 10_000);
    }
}

#[test]
fn task_with_1_device_and_many_cores_starts_among_small_ones() {
    let mut cluster = Cluster::with_gpu(8);
    let tenant = cluster.add_tenant(1, 4_100);
    cluster.submit_lasting(tenant, TaskSpec { priority: 200, devices: gpus(1), ..task(1) }, 20_000, 900);
    for duration_ms in [3_100, 3_700, 4_300, 4_900] {
        cluster.submit_lasting(tenant, task(1), 2, duration_ms);
    }
    cluster.submit(tenant, task(2), 20_000);
    cluster.run(20_000);
    let large = cluster.submit(tenant, urgent(TaskSpec { devices: gpus(1), ..task(8) }), 1);
    cluster.assert_starts_within(large, 15_000);
}

#[test]
fn newcomer_gets_no_credit_from_a_tenant_that_waits_for_a_device() {
    let mut cluster = Cluster::with_gpu(3);
    let bystander = cluster.add_tenant(1, HOUR_MS);
    let (steady, newcomer) = (cluster.add_tenant(1, 300), cluster.add_tenant(1, 300));
    cluster.submit(bystander, long(TaskSpec { devices: gpus(1), ..task(1) }), 2);
    assert_equal_shares_after_arrival(cluster, steady, newcomer);
}

#[test]
fn newcomer_with_devices_is_compared_with_the_tenant_that_waits_for_them() {
    let mut cluster = Cluster::with_gpu(16);
    let [steady, first, newcomer] = [(); 3].map(|()| cluster.add_tenant(1, 1_000));
    let with_gpu = TaskSpec { devices: gpus(1), ..task(1) };
    cluster.submit(steady, task(1), 20_000);
    cluster.submit(first, with_gpu.clone(), 20_000);
    cluster.run(100_000);
    cluster.submit(newcomer, with_gpu, 20_000);
    assert_near(cluster.next_share(first, newcomer), 500, 30);
}

#[test]
fn task_for_a_worker_that_takes_none_holds_no_quota_back() {
    let mut cluster = Cluster::new(&[2]);
    cluster.add_worker_with_slots(4, 0);
    let tenant = cluster.add_tenant(1, HOUR_MS);
    cluster.limit(tenant, QuotaResource::Cpu, Some(4_000));
    cluster.submit(tenant, long(task(1)), 1);
    cluster.run(1_000);
    cluster.submit(tenant, task(4), 1);
    let small = cluster.submit(tenant, task(1), 1);
    cluster.assert_starts_within(small, 1_000);
}

#[test]
fn large_task_keeps_its_quota_while_it_has_a_reservation() {
    let mut cluster = Cluster::new(&[4, 4]);
    let (other, tenant) = (cluster.add_tenant(1, 1_700), cluster.add_tenant(1, 1_100));
    cluster.limit(tenant, QuotaResource::Cpu, Some(4_000));
    cluster.submit(other, task(1), 20_000);
    cluster.submit(tenant, task(1), 20_000);
    cluster.run(10_000);
    let large = cluster.submit(tenant, urgent(task(4)), 1);
    cluster.assert_starts_within(large, 10_000);
}

#[test]
fn pause_by_a_quota_earns_no_credit() {
    for is_default in [false, true] {
        let mut cluster = Cluster::new(&[2]);
        let (steady, paused) = (cluster.add_tenant(1, 300), cluster.add_tenant(1, 300));
        cluster.submit(steady, task(1), 20_000);
        cluster.submit(paused, task(1), 20_000);
        cluster.limit(steady, QuotaResource::ConcurrentTasks, Some(100));
        let limit = |cluster: &mut Cluster, most| {
            let (tenant, limits) =
                ((!is_default).then_some(paused), [(QuotaResource::ConcurrentTasks, most)].into());
            cluster.apply(Command::SetResourceQuota(SetResourceQuota { tenant, limits }));
        };
        limit(&mut cluster, Some(0));
        cluster.run(300_000);
        assert!(!cluster.used.contains_key(&paused));
        limit(&mut cluster, None);
        assert_near(cluster.next_share(steady, paused), 500, 20);
    }
}

#[test]
fn higher_weight_also_counts_for_the_lead_of_a_tenant() {
    let mut cluster = Cluster::new(&[2]);
    let (steady, corrected) = (cluster.add_tenant(1, 300), cluster.add_tenant(1, 300));
    let weigh = |cluster: &mut Cluster, weight_milli| {
        let weight_milli = Some(weight_milli);
        let body = SetTenantQuota { tenant: corrected, weight_milli, queued_tasks: None, rate: None };
        cluster.apply(Command::SetTenantQuota(body));
    };
    weigh(&mut cluster, 2);
    cluster.submit(steady, task(1), 20_000);
    cluster.run(300_000);
    cluster.submit(corrected, task(1), 20_000);
    cluster.run(310_000);
    weigh(&mut cluster, 2_000);
    assert_near(cluster.next_share(corrected, steady), 667, 20);
}

#[test]
fn tenant_at_its_quota_earns_no_credit() {
    for (limited, most) in [(QuotaResource::ConcurrentTasks, 1), (QuotaResource::Cpu, 1_000)] {
        let mut cluster = Cluster::new(&[8]);
        let (steady, capped) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, 700));
        cluster.limit(capped, limited.clone(), Some(most));
        cluster.submit(steady, task(1), 20_000);
        cluster.submit(capped, task(1), 20_000);
        cluster.run(300_000);
        cluster.limit(capped, limited, None);
        assert_near(cluster.next_share(steady, capped), 500, 30);
    }
}

#[test]
fn tenant_with_a_small_long_task_earns_no_credit_and_pays_once() {
    let mut cluster = Cluster::new(&[8]);
    let (steady, modest) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, HOUR_MS));
    cluster.submit(modest, long(task(1)), 1);
    cluster.submit(steady, task(1), 20_000);
    cluster.run(300_000);
    cluster.submit(modest, task(4), 1);
    let [steady, modest] = [steady, modest].map(|tenant| cluster.state.service_so_far(tenant));
    assert_near(u64::try_from(modest * 1_000 / steady).unwrap(), 1_000, 20);
}

#[test]
fn stream_of_equal_tasks_does_not_backfill_a_reserved_worker_for_ever() {
    let mut cluster = Cluster::new(&[4]);
    let (small, large) = (cluster.add_tenant(1, 150), cluster.add_tenant(1, 1_000));
    // Each attempt ends when the start of another one is reported.
    for begin_ms in [0, 50, 100] {
        cluster.run(begin_ms);
        cluster.submit(small, task(1), 1);
    }
    cluster.run(150);
    cluster.submit(small, task(1), 20_000);
    cluster.run(1_000);
    let first = cluster.submit(large, task(4), 1);
    cluster.assert_starts_within(first, 1_000);
}

#[test]
fn large_task_keeps_its_reservation_beside_the_last_long_attempt() {
    let mut cluster = Cluster::new(&[4]);
    let (small, large) = (cluster.add_tenant(1, 60_000), cluster.add_tenant(1, 1_000));
    for begin_ms in [0, 15_000, 30_000, 45_000] {
        cluster.run(begin_ms);
        cluster.submit(small, long(task(1)), 1);
    }
    cluster.submit(small, long(task(1)), 20_000);
    cluster.run(100_000);
    let first = cluster.submit(large, task(4), 1);
    cluster.assert_starts_within(first, 61_000);
}

/// A cluster whose 2 tenants have been at their quotas of 1 and 5 tasks for 5 min. No tenant has waited for room.
fn after_5_min_at_quotas(workers: &[u64]) -> (Cluster, [TenantId; 2]) {
    let mut cluster = Cluster::new(workers);
    let tenants = [1, 5].map(|most| {
        let tenant = cluster.add_tenant(1, 700);
        cluster.limit(tenant, QuotaResource::ConcurrentTasks, Some(most));
        cluster.submit(tenant, task(1), 20_000);
        tenant
    });
    cluster.run(300_000);
    (cluster, tenants)
}

#[test]
fn tenants_that_are_all_at_their_quotas_earn_no_credit() {
    for lifted in [&[0][..], &[0, 1], &[1, 0]] {
        let (mut cluster, tenants) = after_5_min_at_quotas(&[8]);
        assert_near(cluster.share(tenants[0]), 167, 5);
        lifted.iter().for_each(|at| cluster.limit(tenants[*at], QuotaResource::ConcurrentTasks, None));
        assert_near(cluster.next_share(tenants[0], tenants[1]), 500, 30);
    }
}

#[test]
fn newcomer_gets_no_credit_from_the_tenant_with_the_lowest_quota() {
    let (mut cluster, [_, steady]) = after_5_min_at_quotas(&[8]);
    let newcomer = cluster.add_tenant(1, 700);
    cluster.submit(newcomer, task(1), 20_000);
    assert_near(cluster.next_share(newcomer, steady), 500, 30);
}

#[test]
fn quota_that_no_longer_binds_after_the_loss_of_a_worker_has_earned_no_credit() {
    let mut cluster = Cluster::new(&[2, 14]);
    let (steady, capped) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, 700));
    cluster.limit(capped, QuotaResource::ConcurrentTasks, Some(2));
    cluster.submit(steady, task(1), 20_000);
    cluster.submit(capped, task(1), 20_000);
    cluster.run(300_000);
    cluster.lose_worker(1);
    assert_near(cluster.next_share(steady, capped), 500, 150);
}

#[test]
fn tenant_with_long_tasks_keeps_its_whole_quota_below_its_share() {
    let mut cluster = Cluster::new(&[16]);
    let (steady, capped) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, 20_000));
    cluster.limit(capped, QuotaResource::ConcurrentTasks, Some(6));
    cluster.submit(steady, task(1), 20_000);
    cluster.submit(capped, task(1), 20_000);
    cluster.run(300_000);
    assert_near(cluster.next_share(capped, steady), 375, 20);
}

#[test]
fn newcomer_on_an_idle_cluster_gets_no_credit_from_service_that_another_tenant_started_at() {
    let mut cluster = Cluster::new(&[2]);
    let [heavy, light, newcomer] = [(); 3].map(|()| cluster.add_tenant(1, 1_000));
    cluster.submit(heavy, task(1), 1_200);
    cluster.run(590_000);
    cluster.submit(light, task(1), 1);
    cluster.run(700_000);
    cluster.submit(newcomer, task(1), 20_000);
    cluster.submit(light, task(1), 20_000);
    assert_near(cluster.next_share(light, newcomer), 500, 30);
}

#[test]
fn large_task_starts_among_long_tasks_of_unknown_duration() {
    let mut cluster = Cluster::new(&[4]);
    let (small, large) = (cluster.add_tenant(1, 60_000), cluster.add_tenant(1, 1_000));
    for number in 0..100 {
        cluster.run(number.min(3) * 15_000);
        cluster.submit(small, long(task(1)), 1);
    }
    cluster.run(100_000);
    let first = cluster.submit(large, task(4), 1);
    cluster.assert_starts_within(first, 3 * 60_000);
}

#[test]
fn worker_is_not_kept_idle_for_a_large_task_beside_1_attempt_that_runs_for_hours() {
    let mut cluster = Cluster::new(&[4]);
    let tenant = cluster.add_tenant(1, 1_000);
    cluster.submit_lasting(tenant, long(task(1)), 1, HOUR_MS);
    let [large, small] = [4, 1].map(|size| {
        cluster.run(cluster.now_ms + 300);
        cluster.submit(tenant, task(size), 1)
    });
    cluster.assert_starts_within(small, 11_000);
    cluster.assert_starts_within(large, HOUR_MS);
}

#[test]
fn short_task_is_not_stuck_behind_a_large_one_that_the_same_plan_has_prefetched() {
    let mut cluster = Cluster::new(&[4]);
    let [first, large, short] = [HOUR_MS, 1_000, 40].map(|duration_ms| cluster.add_tenant(1, duration_ms));
    cluster.submit(short, task(2), 1_000);
    cluster.submit(first, long(task(1)), 1);
    cluster.run(200);
    cluster.submit(large, task(4), 1);
    cluster.run(60_000);
    assert_eq!(cluster.used[&short], 80_000);
}

#[test]
fn one_plan_prefetches_many_short_tasks_of_different_sizes() {
    let mut cluster = Cluster::new(&[16]);
    let tenants = [2, 1].map(|memory_bytes| {
        let spec = TaskSpec { resources: Resources { memory_bytes, ..cores(1) }, ..task(1) };
        let tenant = cluster.add_tenant(1, 2);
        cluster.submit(tenant, spec, 20_000);
        tenant
    });
    cluster.run(50);
    assert!(tenants.iter().all(|tenant| cluster.used.contains_key(tenant)));
    cluster.add_worker(16);
    let placed: u32 = plan(&cluster.state, 16_384).placements.iter().map(|one| one.tasks.count).sum();
    assert!(placed >= 300, "{placed}");
}

#[test]
fn short_tasks_keep_a_worker_busy_while_a_large_one_waits_for_long_attempts() {
    for count in [1, 2] {
        let mut cluster = Cluster::new(&[8]);
        let [holder, steady, large] =
            [600_000, 1_000, 1_000].map(|duration_ms| cluster.add_tenant(1, duration_ms));
        cluster.submit(holder, long(task(1)), count);
        cluster.submit(steady, task(1), 20_000);
        cluster.run(20_000);
        let first = cluster.submit(large, task(8), 1);
        let before = cluster.used[&steady];
        cluster.run(120_000);
        assert_near(cluster.used[&steady] - before, (8 - u64::from(count)) * 100_000, 10_000);
        cluster.assert_starts_within(first, 482_000);
    }
}

#[test]
fn long_task_does_not_overtake_an_urgent_large_one_beside_1_late_attempt() {
    let mut cluster = Cluster::new(&[2]);
    let tenant = cluster.add_tenant(1, 20_000);
    cluster.submit(tenant, task(1), 1);
    cluster.run(1_000);
    let first = cluster.submit(tenant, urgent(task(2)), 1);
    cluster.run(2_000);
    cluster.submit_lasting(tenant, long(task(1)), 1, HOUR_MS);
    cluster.assert_starts_within(first, 18_100);
}
