//! Tenants that wait for a part of the cluster: its devices, or its workers with a label.

use grey_core::{
    FlowSubmission, NEWEST_FEATURE_LEVEL, QuotaResource, RaiseFeatureLevel, SetTenantQuota, StageSubmission,
};

use super::starvation::{HOUR_MS, gpus, long, urgent};
use super::*;

const BACKLOG: u32 = 20_000;

pub(super) fn zone(name: &str) -> Vec<(String, String)> {
    vec![("zone".to_owned(), name.to_owned())]
}

pub(super) fn in_zone(name: &str, mut spec: TaskSpec) -> TaskSpec {
    spec.constraints.labels = zone(name);
    spec
}

pub(super) fn on_gpu(cpu_millicores: u64) -> TaskSpec {
    TaskSpec { devices: gpus(1), resources: Resources { cpu_millicores, ..cores(0) }, ..task(1) }
}

impl Cluster {
    /// 2 workers of 2 cores. The second one is in the zone `a`.
    fn with_zone() -> Cluster {
        let mut cluster = Cluster::new(&[2]);
        cluster.labels = zone("a");
        cluster.add_worker(2);
        cluster
    }

    /// Submits a job of 2 stages, and returns its first task.
    fn submit_stages(&mut self, tenant: TenantId, groups: [(TaskSpec, u32); 2]) -> TaskId {
        let first = TaskId(self.state.meta().tasks_submitted + 1);
        let stage = |after| StageSubmission { groups: 1, after, inputs: Vec::new(), items: None };
        let flow =
            FlowSubmission { stages: vec![stage(vec![]), stage(vec![0])], ..FlowSubmission::default() };
        self.apply(Command::Submit(grey_core::Submit { tenant, flow, ..submit(groups.into()) }));
        first
    }

    /// The run time that the tasks of some groups get in the next 100 s, in seconds.
    fn next_seconds<const N: usize>(&mut self, groups: [TaskId; N]) -> [u64; N] {
        self.group_used_ms.clear();
        self.run(self.now_ms + 100_000);
        self.state.check().unwrap();
        groups.map(|group| self.group_used_ms.get(&group).map_or(0, |used_ms| used_ms / 1_000))
    }

    #[track_caller]
    fn assert_next_seconds<const N: usize>(&mut self, expected: [(TaskId, u64); N]) {
        let measured = self.next_seconds(expected.map(|(group, _)| group));
        let is_near = |(measured, (_, expected)): (&u64, &(TaskId, u64))| {
            measured.abs_diff(*expected) <= 3 + expected / 10
        };
        assert!(measured.iter().zip(&expected).all(is_near), "{measured:?} s instead of {expected:?}");
    }
}

/// A cluster in which `steady` has had the plain worker for 5 min, and a tenant of weight 3 the one in the zone.
fn after_5_min_in_zone() -> (Cluster, [TenantId; 2], [TaskId; 2]) {
    let mut cluster = Cluster::with_zone();
    let (steady, confined) = (cluster.add_tenant(1, 300), cluster.add_tenant(3, 300));
    let groups =
        [cluster.submit(steady, task(1), BACKLOG), cluster.submit(confined, in_zone("a", task(1)), BACKLOG)];
    cluster.run(300_000);
    (cluster, [steady, confined], groups)
}

#[test]
fn tenant_with_a_queue_for_processors_gets_its_weight_of_the_devices() {
    for (weight, expected_s) in [(1, 50), (3, 25)] {
        let mut cluster = Cluster::with_gpu(4);
        let (mixed, other) = (cluster.add_tenant(1, 700), cluster.add_tenant(weight, 1_000));
        cluster.submit(mixed, task(1), BACKLOG);
        let of_other = cluster.submit(other, on_gpu(250), BACKLOG);
        cluster.run(300_000);
        let own = cluster.submit(mixed, on_gpu(250), BACKLOG);
        cluster.assert_starts_within(own, 2_100);
        cluster.assert_next_seconds([(own, expected_s), (of_other, 100 - expected_s)]);
    }
}

#[test]
fn task_that_needs_a_device_and_a_busy_processor_starts_beside_a_queue_for_the_device() {
    for duration_ms in [700, 20_000] {
        let mut cluster = Cluster::with_gpu(4);
        let (mixed, other) = (cluster.add_tenant(1, duration_ms), cluster.add_tenant(1, 1_100));
        cluster.submit(mixed, task(1), BACKLOG);
        cluster.submit(other, on_gpu(250), BACKLOG);
        cluster.run(306_000);
        let own = cluster.submit(mixed, on_gpu(2_000), 1);
        cluster.assert_starts_within(own, 2 * duration_ms + 2_500);
    }
}

#[test]
fn devices_are_shared_by_their_number_and_not_by_processors() {
    let mut cluster = Cluster { devices: gpus(4), ..Cluster::new(&[]) };
    cluster.add_worker(32);
    let tenants = [(); 3].map(|()| cluster.add_tenant(1, 1_000));
    let specs = [on_gpu(250), on_gpu(4_000), TaskSpec { devices: gpus(2), ..task(1) }];
    let [small, large, double] = [0, 1, 2].map(|at| cluster.submit(tenants[at], specs[at].clone(), BACKLOG));
    cluster.assert_next_seconds([(small, 133), (large, 133), (double, 66)]);
}

#[test]
fn long_attempts_on_devices_count_before_they_end() {
    let mut cluster = Cluster { devices: gpus(4), ..Cluster::new(&[]) };
    cluster.add_worker(32);
    let (slow, short) = (cluster.add_tenant(1, HOUR_MS), cluster.add_tenant(1, 1_000));
    cluster.submit(slow, long(on_gpu(250)), 3);
    let of_short = cluster.submit(short, on_gpu(4_000), BACKLOG);
    cluster.run(100_000);
    cluster.submit(slow, long(on_gpu(250)), 100);
    cluster.assert_next_seconds([(of_short, 100)]);
}

#[test]
fn use_of_one_model_of_devices_does_not_count_for_another() {
    let mut cluster = Cluster { devices: gpus(4), labels: zone("a"), ..Cluster::new(&[]) };
    cluster.add_worker(8);
    (cluster.devices, cluster.labels) = (gpus(1), zone("b"));
    cluster.add_worker(8);
    let (large, small) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    cluster.submit(large, in_zone("a", on_gpu(1_000)), BACKLOG);
    let of_small = cluster.submit(small, in_zone("b", on_gpu(1_000)), BACKLOG);
    cluster.run(300_000);
    let of_large = cluster.submit(large, in_zone("b", on_gpu(1_000)), BACKLOG);
    cluster.assert_next_seconds([(of_large, 50), (of_small, 50)]);
}

#[test]
fn tasks_with_and_without_a_label_share_the_same_devices() {
    let mut cluster = Cluster { devices: gpus(1), labels: zone("a"), ..Cluster::new(&[]) };
    cluster.add_worker(4);
    let (mixed, other) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    cluster.submit(mixed, task(1), BACKLOG);
    let of_other = cluster.submit(other, on_gpu(250), BACKLOG);
    cluster.run(300_000);
    let own = cluster.submit(mixed, in_zone("a", on_gpu(250)), BACKLOG);
    cluster.assert_next_seconds([(own, 50), (of_other, 50)]);
}

#[test]
fn labelled_workers_are_shared_by_the_weights_of_the_tenants_that_need_them() {
    let (mut cluster, [steady, _], [plain, confined]) = after_5_min_in_zone();
    let labelled = cluster.submit(steady, in_zone("a", task(1)), BACKLOG);
    cluster.assert_next_seconds([(plain, 200), (labelled, 50), (confined, 150)]);
}

#[test]
fn task_in_a_borrowed_turn_is_not_revoked_again_and_again() {
    for size in [1, 4] {
        let mut cluster = Cluster::new(&[8]);
        cluster.labels = zone("a");
        cluster.add_worker(4);
        let [mixed, plain, confined] =
            [3_700, 3_900, 4_100].map(|duration_ms| cluster.add_tenant(1, duration_ms));
        cluster.submit(mixed, task(1), BACKLOG);
        cluster.submit(plain, task(1), BACKLOG);
        cluster.submit(mixed, in_zone("a", task(1)), BACKLOG);
        for _ in 0..200 {
            if cluster.state.tenants()[&confined].queued_tasks == 0 {
                cluster.submit(confined, in_zone("a", task(size)), 4 / u32::try_from(size).unwrap());
            }
            cluster.run(cluster.now_ms + 1_000);
            let epochs = cluster.state.live().values().map(|live| live.epoch.0).max();
            assert!(epochs <= Some(8), "epoch {epochs:?} at {} ms beside tasks of {size}", cluster.now_ms);
        }
    }
}

#[test]
fn tenant_with_more_processors_for_each_device_is_not_ahead_of_those_without_devices() {
    let mut cluster = Cluster::with_gpu(8);
    let [steady, light, heavy] = [700, 1_000, 1_000].map(|duration_ms| cluster.add_tenant(1, duration_ms));
    cluster.submit(steady, task(1), BACKLOG);
    cluster.submit(light, on_gpu(250), BACKLOG);
    cluster.submit(heavy, on_gpu(2_000), BACKLOG);
    cluster.run(600_000);
    let first = cluster.submit(heavy, urgent(task(1)), 1);
    cluster.assert_starts_within(first, 3_000);
}

#[test]
fn devices_whose_long_attempts_end_together_do_not_wait_for_processors() {
    let mut cluster = Cluster { devices: gpus(4), ..Cluster::new(&[]) };
    cluster.add_worker(16);
    for duration_ms in [1_300, 1_700] {
        let tenant = cluster.add_tenant(1, duration_ms);
        cluster.submit(tenant, task(1), BACKLOG);
    }
    let tenant = cluster.add_tenant(1, 202_000);
    let first = cluster.submit(tenant, on_gpu(1_000), BACKLOG);
    cluster.assert_starts_within(TaskId(first.0 + 7), 210_000);
}

#[test]
fn short_tasks_keep_their_device_busy_beside_long_ones_without_devices() {
    for cpu_millicores in [250, 1_000] {
        let mut cluster = Cluster::new(&[2]);
        cluster.devices = gpus(1);
        cluster.add_worker(2);
        let (steady, short) = (cluster.add_tenant(1, 12_100), cluster.add_tenant(1, 1_000));
        let first = cluster.submit(short, on_gpu(cpu_millicores), BACKLOG);
        cluster.run(5_000);
        cluster.submit(steady, task(1), BACKLOG);
        cluster.run(30_000);
        cluster.assert_next_seconds([(first, 100)]);
    }
}

#[test]
fn tenant_at_its_quota_keeps_no_credit_on_large_workers() {
    let mut cluster = Cluster::new(&[2, 2, 2, 2, 2, 2, 2, 4, 4]);
    let [plain, heavy, capped] = [1, 3, 1].map(|weight| cluster.add_tenant(weight, 2_000));
    cluster.limit(capped, QuotaResource::ConcurrentTasks, Some(1));
    cluster.submit(plain, task(1), BACKLOG);
    let [first, second] = [heavy, capped].map(|tenant| cluster.submit(tenant, task(4), BACKLOG));
    cluster.run(100_000);
    cluster.assert_next_seconds([(first, 150), (second, 50)]);
}

#[test]
fn newcomer_gets_no_credit_from_a_tenant_that_waits_for_labelled_workers() {
    let (mut cluster, _, [plain, confined]) = after_5_min_in_zone();
    let newcomer = cluster.add_tenant(1, 300);
    let new = cluster.submit(newcomer, task(1), BACKLOG);
    cluster.assert_starts_within(new, 500);
    cluster.assert_next_seconds([(plain, 100), (new, 100), (confined, 200)]);
}

#[test]
fn newcomer_gets_no_credit_from_a_tenant_that_waits_for_large_workers() {
    let mut cluster = Cluster::new(&[2, 4]);
    let (steady, confined) = (cluster.add_tenant(1, 300), cluster.add_tenant(9, 300));
    let plain = cluster.submit(steady, task(1), BACKLOG);
    cluster.submit(confined, task(4), BACKLOG);
    cluster.run(300_000);
    let newcomer = cluster.add_tenant(1, 300);
    let new = cluster.submit(newcomer, task(1), BACKLOG);
    let [plain, new] = cluster.next_seconds([plain, new]);
    assert_near(plain * 1_000 / (plain + new), 500, 30);
}

#[test]
fn wait_for_labelled_workers_earns_no_credit_on_the_others() {
    let (mut cluster, [_, confined], [plain, _]) = after_5_min_in_zone();
    cluster.submit(confined, task(1), BACKLOG);
    cluster.assert_next_seconds([(plain, 100)]);
}

#[test]
fn newcomer_whose_first_task_needs_a_device_gets_no_credit_for_processors() {
    let mut cluster = Cluster::with_gpu(5);
    let [steady, other, newcomer] = [(); 3].map(|()| cluster.add_tenant(1, 300));
    let plain = cluster.submit(steady, task(1), BACKLOG);
    cluster.submit(other, on_gpu(250), BACKLOG);
    cluster.run(300_000);
    cluster.submit(newcomer, on_gpu(250), 1);
    let new = cluster.submit(newcomer, task(1), BACKLOG);
    cluster.assert_next_seconds([(plain, 200), (new, 200)]);
}

#[test]
fn later_stage_gets_no_credit_from_the_wait_of_an_earlier_one() {
    let mut cluster = Cluster::with_zone();
    let (steady, staged) = (cluster.add_tenant(1, 300), cluster.add_tenant(3, 300));
    let plain = cluster.submit(steady, task(1), BACKLOG);
    let first = cluster.submit_stages(staged, [(in_zone("a", task(1)), 2_000), (task(1), BACKLOG)]);
    cluster.run(305_000);
    cluster.assert_next_seconds([(plain, 100), (TaskId(first.0 + 2_000), 300)]);
}

#[test]
fn tenant_whose_worker_is_lost_gets_its_share_of_the_labelled_one() {
    let (mut cluster, _, [plain, confined]) = after_5_min_in_zone();
    cluster.lose_worker(0);
    cluster.assert_next_seconds([(plain, 50), (confined, 150)]);
}

#[test]
fn borrowed_turns_do_not_delay_more_urgent_tasks_of_their_tenant() {
    let mut cluster = Cluster::with_gpu(8);
    let [steady, other, mixed] = [(); 3].map(|()| cluster.add_tenant(1, 1_000));
    cluster.submit(steady, task(1), BACKLOG);
    cluster.submit(other, on_gpu(250), BACKLOG);
    cluster.submit(mixed, on_gpu(8_000), BACKLOG);
    cluster.run(10_000);
    let first = cluster.submit(mixed, urgent(task(1)), 1);
    cluster.assert_starts_within(first, 10_000);
}

#[test]
fn borrowed_turns_do_not_starve_earlier_tasks_of_their_tenant() {
    let mut cluster = Cluster { labels: zone("a"), ..Cluster::new(&[]) };
    cluster.add_worker(4);
    let (other, mixed) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, 900));
    cluster.submit(other, in_zone("a", task(1)), BACKLOG);
    let earlier = cluster.submit(mixed, task(1), 100);
    cluster.submit(mixed, in_zone("a", task(1)), BACKLOG);
    cluster.assert_starts_within(TaskId(earlier.0 + 99), 120_000);
    assert_near(cluster.share(other), 500, 30);
}

#[test]
fn turns_that_a_tenant_leaves_to_its_urgent_tasks_earn_no_credit() {
    let mut cluster = Cluster { labels: zone("a"), ..Cluster::new(&[]) };
    cluster.add_worker(4);
    let (other, mixed) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, 1_000));
    cluster.submit(mixed, urgent(task(1)), 600);
    let [first, second] = [other, mixed].map(|tenant| cluster.submit(tenant, in_zone("a", task(1)), BACKLOG));
    cluster.run(305_000);
    cluster.assert_next_seconds([(first, 200), (second, 200)]);
}

#[test]
fn tenants_that_wait_for_large_workers_keep_their_weights_also_after_a_small_task() {
    for duration_ms in [1_000, 12_500] {
        let mut cluster = Cluster::new(&[2, 2, 2, 2, 2, 2, 2, 4]);
        let plain = cluster.add_tenant(1, 2_000);
        let tenants = [1, 3].map(|weight| cluster.add_tenant(weight, duration_ms));
        cluster.submit(plain, task(1), BACKLOG);
        let groups = tenants.map(|tenant| cluster.submit(tenant, task(4), BACKLOG));
        cluster.run(300_000);
        cluster.submit_lasting(tenants[0], task(1), 1, 100);
        let seconds = [(); 3].map(|()| cluster.next_seconds(groups));
        let [light, heavy] = [0, 1].map(|at| seconds.iter().map(|of| of[at]).sum::<u64>());
        assert_near(light * 1_000 / (light + heavy), 250, 50);
    }
}

#[test]
fn newcomer_gets_its_share_of_labelled_workers_beside_a_tenant_that_is_far_ahead() {
    let mut cluster = Cluster::new(&[1]);
    cluster.labels = zone("a");
    cluster.add_worker(9);
    let [confined, newcomer] = [(); 2].map(|()| cluster.add_tenant(1_000, 700));
    let light = cluster.add_tenant(1, 700);
    let old = cluster.submit(confined, in_zone("a", task(1)), BACKLOG);
    cluster.submit(light, task(1), BACKLOG);
    cluster.run(300_000);
    let new = cluster.submit(newcomer, task(1), BACKLOG);
    cluster.assert_next_seconds([(old, 500), (new, 500)]);
}

#[test]
fn wait_for_an_earlier_stage_earns_no_credit() {
    let mut cluster = Cluster::new(&[8]);
    let (steady, staged) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, 700));
    let first = cluster.submit_stages(staged, [(long(task(1)), 1), (task(1), BACKLOG)]);
    cluster.group_duration_ms.insert(first, 500_000);
    cluster.submit_lasting(staged, long(TaskSpec { resources: Resources::default(), ..task(1) }), 1, HOUR_MS);
    let plain = cluster.submit(steady, task(1), BACKLOG);
    cluster.run(500_000);
    cluster.assert_next_seconds([(plain, 400), (TaskId(first.0 + 1), 400)]);
}

#[test]
fn quota_of_devices_earns_no_credit_and_idles_none() {
    let mut cluster = Cluster { devices: gpus(4), ..Cluster::new(&[]) };
    cluster.add_worker(32);
    let (steady, capped) = (cluster.add_tenant(1, 700), cluster.add_tenant(1, 700));
    let limited = QuotaResource::Devices("gpu".to_owned());
    cluster.limit(capped, limited.clone(), Some(1));
    let [first, second] = [steady, capped].map(|tenant| cluster.submit(tenant, on_gpu(1_000), BACKLOG));
    cluster.assert_next_seconds([(first, 300), (second, 100)]);
    cluster.limit(capped, limited, None);
    cluster.assert_next_seconds([(first, 200), (second, 200)]);
}

#[test]
fn higher_weight_also_counts_for_the_lead_in_a_pool() {
    let mut cluster = Cluster::with_gpu(4);
    let (steady, corrected) = (cluster.add_tenant(1, 300), cluster.add_tenant(1, 300));
    let weigh = |cluster: &mut Cluster, weight_milli| {
        let weight_milli = Some(weight_milli);
        let body = SetTenantQuota { tenant: corrected, weight_milli, queued_tasks: None, rate: None };
        cluster.apply(Command::SetTenantQuota(body));
    };
    weigh(&mut cluster, 2);
    let [first, second] = [steady, corrected].map(|tenant| cluster.submit(tenant, on_gpu(1_000), BACKLOG));
    cluster.run(10_000);
    weigh(&mut cluster, 3_000);
    cluster.assert_next_seconds([(first, 25), (second, 75)]);
}

#[test]
fn lead_in_a_pool_fades_with_a_half_life() {
    for (half_life_ms, expected_s) in [(None, 0), (Some(60_000), 50)] {
        let mut cluster = Cluster::with_gpu(4);
        cluster.apply(half_life(half_life_ms));
        let (slow, short) = (cluster.add_tenant(1, 600_000), cluster.add_tenant(1, 1_000));
        cluster.submit(slow, long(on_gpu(1_000)), 1);
        cluster.run(1_000);
        cluster.submit(short, on_gpu(1_000), BACKLOG);
        cluster.run(900_000);
        cluster.duration_ms.insert(slow, 1_000);
        let later = cluster.submit(slow, on_gpu(1_000), BACKLOG);
        cluster.assert_next_seconds([(later, expected_s)]);
    }
}

#[test]
fn pools_count_from_their_feature_level_on_and_their_rows_are_stable() {
    let (mut state, _) = founded();
    let raise = |level| Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level));
    for level in state.feature_level() + 1..=30 {
        applied(&mut state, raise(level)).answer.unwrap();
    }
    let mut cluster = Cluster { devices: gpus(1), ..Cluster::of(state, &[]) };
    cluster.add_worker(4);
    let (mixed, other) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, 1_000));
    cluster.submit(mixed, task(1), BACKLOG);
    let of_other = cluster.submit(other, on_gpu(250), BACKLOG);
    cluster.run(100_000);
    let own = cluster.submit(mixed, on_gpu(250), BACKLOG);
    cluster.assert_next_seconds([(own, 0), (of_other, 100)]);
    let of_pools = |state: &State| -> Vec<String> {
        let rows = state.all_rows().into_iter().filter(|(key, _)| key[0] == 17);
        rows.map(|(key, value)| key.iter().chain(&value).map(|byte| format!("{byte:02x}")).collect())
            .collect()
    };
    assert_eq!(of_pools(&cluster.state), [""; 0]);

    (31..=NEWEST_FEATURE_LEVEL).for_each(|level| cluster.apply(raise(level)));
    cluster.assert_next_seconds([(own, 50), (of_other, 50)]);
    let stable = [
        "110000000301adf596476fdbe7ab018080e4f5ba018080a4e803018080e4f5ba01",
        "110000000401adf596476fdbe7ab01808088debe0100008080e4f5ba01",
    ];
    assert_eq!(of_pools(&cluster.state), stable);
    let rows = cluster.state.all_rows();
    let loaded = State::load(rows.iter().map(|(key, value)| (key.as_slice(), value.as_slice())));
    assert!(loaded.unwrap() == cluster.state);
}

#[test]
fn short_tasks_do_not_overtake_a_task_whose_tenant_also_waits_for_a_device() {
    for duration_ms in [40, 150] {
        let mut cluster = Cluster::with_gpu(2);
        let (mixed, other) = (cluster.add_tenant(1, 1_000), cluster.add_tenant(1, duration_ms));
        cluster.submit_lasting(mixed, long(on_gpu(250)), 10, HOUR_MS);
        cluster.submit(other, task(1), BACKLOG);
        cluster.run(10_000);
        let mut spec = task(1);
        spec.resources.memory_bytes = 1 << 20;
        let first = cluster.submit(mixed, spec, 1);
        cluster.assert_starts_within(first, 1_000);
    }
}

#[test]
fn borrowed_turns_for_devices_do_not_starve_an_earlier_task_of_a_whole_worker() {
    let mut cluster = Cluster::with_gpu(4);
    cluster.devices.clear();
    cluster.add_worker(8);
    let (steady, other) = (cluster.add_tenant(6, 60_000), cluster.add_tenant(1, 1_000));
    cluster.submit(steady, long(task(8)), BACKLOG);
    cluster.submit(other, on_gpu(250), BACKLOG);
    cluster.run(121_000);
    let mixed = cluster.add_tenant(1, 1_000);
    let first = cluster.submit(mixed, task(8), 1);
    cluster.submit(mixed, on_gpu(4_000), BACKLOG);
    cluster.assert_starts_within(first, 130_000);
}

#[test]
fn task_for_labelled_workers_starts_beside_a_queue_for_their_devices_that_takes_all_processors() {
    let mut cluster = Cluster::new(&[8]);
    (cluster.devices, cluster.labels) = (gpus(1), zone("a"));
    cluster.add_worker(2);
    let [steady, with_gpu, confined] = [(); 3].map(|()| cluster.add_tenant(1, 12_000));
    cluster.submit(steady, task(1), BACKLOG);
    cluster.submit(with_gpu, on_gpu(2_000), BACKLOG);
    cluster.run(35_000);
    let first = cluster.submit(confined, in_zone("a", task(1)), 1);
    cluster.assert_starts_within(first, 25_000);
}

#[test]
fn tenant_without_attempts_gets_a_device_although_a_rival_on_another_worker_raises_the_floor() {
    let mut cluster = Cluster::with_gpu(2);
    cluster.labels = zone("a");
    cluster.add_worker(8);
    cluster.devices.clear();
    cluster.add_worker(2);
    let [steady, small, large] =
        [(1, 1_100), (1, 40), (3, 12_000)].map(|(weight, ms)| cluster.add_tenant(weight, ms));
    cluster.submit(large, in_zone("a", on_gpu(4_000)), BACKLOG);
    cluster.submit(large, task(4), BACKLOG);
    cluster.submit(steady, task(1), BACKLOG);
    cluster.submit(small, on_gpu(2_000), BACKLOG);
    cluster.run(36_000);
    let newcomer = cluster.add_tenant(1, 1_000);
    let first = cluster.submit(newcomer, on_gpu(4_000), 1);
    cluster.assert_starts_within(first, 40_000);
}

#[test]
fn wait_for_a_device_beside_a_long_attempt_earns_no_credit_for_processors() {
    let mut cluster = Cluster::with_gpu(16);
    let [holder, steady, waiter] =
        [HOUR_MS, 1_000, 1_000].map(|duration_ms| cluster.add_tenant(1, duration_ms));
    cluster.submit(holder, long(on_gpu(8_000)), 2);
    cluster.submit(steady, task(1), BACKLOG);
    cluster.submit(waiter, on_gpu(250), 1);
    cluster.run(300_000);
    cluster.submit(waiter, task(1), BACKLOG);
    assert_near(cluster.next_share(waiter, steady), 500, 50);
}

#[test]
fn free_processors_earn_no_credit_beside_a_queue_for_devices() {
    let mut cluster = Cluster::with_gpu(16);
    let [with_gpu, heavy, modest] = [(); 3].map(|()| cluster.add_tenant(1, 1_000));
    cluster.submit(with_gpu, on_gpu(250), BACKLOG);
    for (tenant, most) in [(heavy, 10), (modest, 1)] {
        cluster.limit(tenant, QuotaResource::ConcurrentTasks, Some(most));
        cluster.submit(tenant, task(1), BACKLOG);
    }
    cluster.run(300_000);
    cluster.limit(modest, QuotaResource::ConcurrentTasks, None);
    assert_near(cluster.next_share(modest, heavy), 500, 50);
}

#[test]
fn tenant_with_large_tasks_gets_its_weight_of_a_pool_that_others_backfill() {
    let of_devices = |count| TaskSpec { devices: gpus(count), ..task(1) };
    let cases = [(2, [of_devices(2), of_devices(1)]), (4, [of_devices(4), of_devices(1)])];
    for (size, [large, small]) in cases.into_iter().chain([(2, [2, 1].map(|size| in_zone("a", task(size))))])
    {
        let mut cluster = Cluster::new(&[2]);
        (cluster.devices, cluster.labels) = (gpus(size), zone("a"));
        cluster.add_worker(if large.devices.is_empty() { size.into() } else { 16 });
        let tenants = [(3, 1_000, &large), (1, 9_100, &small), (1, 700, &small)];
        let groups = tenants.map(|(weight, duration_ms, spec)| {
            let tenant = cluster.add_tenant(weight, duration_ms);
            cluster.submit(tenant, spec.clone(), BACKLOG)
        });
        cluster.run(600_000);
        let [of_large, of_long, of_short] = groups.map(|group| cluster.group_used_ms[&group]);
        let of_large = of_large * u64::from(size);
        assert_near(100 * of_large / (of_large + of_long + of_short), 60, 3);
    }
}

#[test]
fn newcomer_with_a_short_timeout_shares_the_backfill_beside_an_endless_attempt() {
    let mut cluster = Cluster { devices: gpus(2), ..Cluster::new(&[]) };
    cluster.add_worker(16);
    let [endless, large, short] =
        [HOUR_MS, 1_000, 1_000].map(|duration_ms| cluster.add_tenant(1, duration_ms));
    cluster.submit(endless, long(on_gpu(250)), 1);
    let of_short = cluster.submit(short, on_gpu(250), BACKLOG);
    cluster.run(10_000);
    cluster.submit(large, TaskSpec { devices: gpus(2), ..task(1) }, 1);
    cluster.run(600_000);
    let newcomer = cluster.add_tenant(1, 1_000);
    let of_newcomer = cluster.submit(newcomer, on_gpu(250), BACKLOG);
    cluster.assert_next_seconds([(of_short, 50), (of_newcomer, 50)]);
}
