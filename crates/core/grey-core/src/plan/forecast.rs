//! Estimates when a waiting task starts while other tenants wait too, from the rule in `service_share`.
//!
//! The tenant with the least service goes next. So two groups of tasks are placed before a task: the earlier ones of
//! its own tenant, and as many of every other tenant as bring it to the same service. The wait is the time that the
//! cluster needs for all of these.

use super::prefetch::CONTROL_LOOP_US;
use crate::fair_share::{PARTS, ReadyKey, service};
use crate::model::{Resources, TaskId, TaskSpec, TenantId, limits, times_fitting};
use crate::quotas::QuotaResource;
use crate::state::State;

/// Pairs of a group and a worker that are checked at most, so that the state's thread is not blocked.
const MAX_PAIRS_CHECKED: usize = 20_000;

/// Adds up the work that starts before the task in question.
struct Forecast<'a> {
    state: &'a State,
    totals: [u64; 3],
    /// The CPU and memory of the workers that take tasks. Unlike `totals`, it leaves out cordoned workers.
    usable: [u64; 2],
    /// How long this work would occupy all CPUs, and how long all memory, in units of 1 / [`PARTS`] microseconds.
    needed: [u128; 2],
    /// The longest expected duration of a task.
    longest_us: u64,
    looked_at: usize,
}

/// A run of waiting tasks that can be placed.
struct Waiting<'a> {
    spec: &'a TaskSpec,
    duration_us: u64,
    /// The service that the tenant is charged for 1 task.
    charge: u128,
}

enum Suited {
    All,
    None,
}

impl<'a> Forecast<'a> {
    fn suited(&mut self, tenant: TenantId, spec: &TaskSpec) -> Option<Suited> {
        let workers = &self.state.workers;
        self.looked_at = self.looked_at.saturating_add(workers.len().max(1));
        if self.looked_at > MAX_PAIRS_CHECKED {
            return None;
        }
        let suiting = workers
            .values()
            .filter(|worker| worker.suits(spec) && self.state.permits(tenant, worker.owner()))
            .count();
        match suiting {
            0 => Some(Suited::None),
            // This gang needs particular workers, and total capacity does not tell when those are free at the same
            // time.
            _ if spec.options.gang.is_some() && spec.options.placement.is_some() => None,
            _ if suiting == workers.len() => Some(Suited::All),
            // Only some workers can run the task, so service alone does not decide when it starts.
            _ => None,
        }
    }

    /// The tasks of a key. `None` if service alone does not decide when they are placed.
    fn waiting(&self, key: &ReadyKey, weight_milli: u32) -> Option<Waiting<'a>> {
        let job = self.state.groups.get(&key.group)?.job;
        let is_limited = self.state.flows.get(&job).is_some_and(|flow| flow.parallel.is_some());
        let spec = self.state.spec(key.group)?;
        let duration_us = self.state.job_service(job).known_duration_us()?;
        if is_limited || (spec.needs_room() && duration_us < CONTROL_LOOP_US) {
            return None;
        }
        let charge = service(&spec.resources, duration_us, &self.totals, weight_milli);
        Some(Waiting { spec, duration_us, charge })
    }

    fn add(&mut self, waiting: &Waiting<'_>, count: u128) {
        if count == 0 || !waiting.spec.needs_room() {
            return;
        }
        self.longest_us = self.longest_us.max(waiting.duration_us);
        let resources = &waiting.spec.resources;
        let amounts = [resources.cpu_millicores, resources.memory_bytes];
        for ((needed, amount), total) in self.needed.iter_mut().zip(amounts).zip(self.usable) {
            // This cannot overflow: the factors are below 2^48, 2^42 and 2^20.
            let one =
                u128::from(amount.min(limits::RESOURCE_TOTAL)) * u128::from(waiting.duration_us) * PARTS;
            *needed = needed.saturating_add((one / u128::from(total)).saturating_mul(count));
        }
    }

    /// Adds a tenant's waiting tasks to the forecast, in queue order, until it reaches the service or the task that
    /// `until` names. Returns the tenant's service at that point.
    fn pass(&mut self, tenant: TenantId, until: Until) -> Option<u128> {
        let weight_milli = self.state.tenants.get(&tenant)?.weight_milli;
        let mut total = self.state.service_so_far(tenant);
        let mut line = self.state.ready.get(&tenant)?.iter();
        while let Some(key) = line.peek() {
            let at_end = matches!(until, Until::Service(most) if total >= most);
            if at_end {
                return Some(total);
            }
            let waiting = self.waiting(key, weight_milli);
            let spec = self.state.spec(key.group)?;
            if matches!(self.suited(tenant, spec)?, Suited::None) {
                line.skip_kind();
                continue;
            }
            let waiting = waiting?;
            let (count, is_last) = self.count(key, &waiting, total, until)?;
            self.add(&waiting, count);
            total = total.saturating_add(waiting.charge.saturating_mul(count));
            if is_last {
                return Some(total);
            }
            line.next();
        }
        match until {
            Until::Service(_) => Some(total),
            // The task does not wait, or no worker can run it.
            Until::Task(_) => None,
        }
    }

    /// The number of a key's tasks that start earlier, and whether the walk ends there.
    fn count(
        &self,
        key: &ReadyKey,
        waiting: &Waiting<'_>,
        total: u128,
        until: Until,
    ) -> Option<(u128, bool)> {
        let pending = &self.state.groups.get(&key.group)?.pending;
        let is_alone = self.state.live.contains_key(&key.task);
        let all = if is_alone { 1 } else { u128::from(pending.count()) };
        match until {
            Until::Task(task) if is_alone => Some(if key.task == task { (0, true) } else { (1, false) }),
            Until::Task(task) if pending.contains(task) => {
                let before = pending.ranges().iter().map(|range| {
                    let end = task.0.min(range.end().0);
                    u128::from(end.saturating_sub(range.first.0))
                });
                Some((before.sum(), true))
            }
            Until::Task(_) => Some((all, false)),
            Until::Service(most) => {
                let needed = most.saturating_sub(total).div_ceil(waiting.charge.max(1));
                Some((all.min(needed), needed <= all))
            }
        }
    }
}

/// The end of the walk over a tenant's waiting tasks.
#[derive(Clone, Copy)]
enum Until {
    Task(TaskId),
    Service(u128),
}

/// Whether a tenant's waiting tasks could reach its quota before they fill the cluster. A storage quota always could,
/// because finished tasks add to it.
fn may_reach_quota(state: &State, tenant: TenantId) -> bool {
    let [cpu_millicores, memory_bytes, _] = state.totals.divisors();
    let cluster = Resources { cpu_millicores, memory_bytes, disk_bytes: u64::MAX };
    state.limits_of(tenant).iter().any(|usage| {
        let exceeds = |spec: &TaskSpec| {
            let count = times_fitting(&spec.resources, &cluster);
            usage.limited.needed_by(spec).saturating_mul(count.into()) > usage.limit
        };
        *usage.limited == QuotaResource::Storage
            || state.first_of_kinds(tenant).any(|(_, spec)| exceeds(spec))
    })
}

/// The expected wait of a task, in microseconds. `None` if the rule does not decide it:
/// - a task that runs or starts earlier has an unknown duration,
/// - only a part of the workers suits one of the tasks, or a gang has rules for its workers,
/// - a waiting tenant may reach its quota,
/// - the wait is shorter than twice the longest duration. It then depends on which attempt ends first.
pub fn expected_wait_us(state: &State, task: TaskId) -> Option<u64> {
    let (_, group) = state.group_of(task)?;
    let tenant = state.jobs.get(&group.job)?.info.tenant;
    if state.job_services.len() > MAX_PAIRS_CHECKED || state.ready.len() > MAX_PAIRS_CHECKED {
        return None;
    }
    if state.ready.keys().any(|tenant| may_reach_quota(state, *tenant)) {
        return None;
    }
    let mut longest_us = 0;
    for service in state.job_services.values().filter(|service| service.charged > 0) {
        longest_us = longest_us.max(service.known_duration_us()?);
    }
    let totals = state.totals.divisors();
    let workers = state.workers.values().filter(|worker| worker.usable_slots() > 0);
    let usable = workers.fold(Resources::default(), |sum, worker| sum.saturating_add(&worker.capacity));
    let usable = [usable.cpu_millicores, usable.memory_bytes].map(|amount| amount.max(1));
    let mut forecast = Forecast { state, totals, usable, needed: [0; 2], longest_us, looked_at: 0 };
    let level = forecast.pass(tenant, Until::Task(task))?;
    for other in state.ready.keys().filter(|other| **other != tenant) {
        forecast.pass(*other, Until::Service(level))?;
    }
    let needed = forecast.needed.into_iter().max()?;
    let wait_us = u64::try_from(needed / PARTS).ok()?;
    (wait_us >= forecast.longest_us.saturating_mul(2)).then_some(wait_us)
}
