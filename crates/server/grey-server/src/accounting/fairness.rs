//! The fair shares of tenants: what each was owed and got.

use std::collections::BTreeMap;

use grey_api::{FairnessReport, Problem, TenantFairness};
use grey_core::{Counts, JobId, JobInfo, Outcome, Presence, Resources, State, TaskId, TenantId};
use tokio::runtime::Handle;

use super::attempts::ended_attempts;
use super::jobs::{JobFinder, Waits};
use super::timeline::Timeline;
use super::{Period, damaged, incomplete_before, narrow};
use crate::control_client::ControlClient;
use crate::history::records::{LastBlock, Records};

/// The index leaves out a tenant that was owed less than this, and less than 1 % of the largest amount. The start of a
/// single short task would decide its part.
const NEGLIGIBLE_MILLICORE_MS: u128 = 1_000 * 10_000;
/// Rows that are read at once. The control thread does nothing else meanwhile.
const ROWS_READ: usize = 2_500;
/// Records of jobs that are decoded at once.
const JOBS_READ: usize = 64;
/// The search for tasks without a report ends at jobs that were submitted this long before the period.
const MAX_ABANDONED_AGE_MS: u64 = 24 * 3_600_000;
const MIB: u128 = 1 << 20;

/// The present tenants and workers.
struct Present {
    tenants: BTreeMap<TenantId, PresentTenant>,
    capacity: Resources,
    /// Cluster time, in milliseconds.
    time_ms: u64,
}

struct PresentTenant {
    name: String,
    weight_milli: u32,
    is_active: bool,
}

impl Present {
    fn of(state: &State, time_ms: u64) -> Present {
        let tenants = state.tenants().iter().map(|(id, tenant)| {
            let is_active = tenant.queued_tasks > 0 || tenant.held_tasks > 0;
            let name = tenant.name.as_ref().to_owned();
            (*id, PresentTenant { name, weight_milli: tenant.weight_milli, is_active })
        });
        let workers = state.workers().values();
        let available = workers.filter(|worker| worker.presence == Presence::Present && !worker.cordoned);
        let capacity = available.fold(Resources::default(), |sum, worker| Resources {
            cpu_millicores: sum.cpu_millicores.saturating_add(worker.capacity.cpu_millicores),
            memory_bytes: sum.memory_bytes.saturating_add(worker.capacity.memory_bytes),
            disk_bytes: sum.disk_bytes.saturating_add(worker.capacity.disk_bytes),
        });
        Present { tenants: tenants.collect(), capacity, time_ms }
    }

    /// A tenant's share of an amount among the active tenants.
    fn share(&self, tenant: &PresentTenant, amount: u64) -> u64 {
        let active = self.tenants.values().filter(|tenant| tenant.is_active);
        let weights: u128 = active.map(|tenant| u128::from(tenant.weight_milli)).sum();
        if !tenant.is_active || weights == 0 {
            return 0;
        }
        u64::try_from(u128::from(amount) * u128::from(tenant.weight_milli) / weights).unwrap_or(u64::MAX)
    }
}

/// Equal live tasks of a tenant.
struct LiveTasks {
    tenant: TenantId,
    resources: Resources,
    count: u64,
    /// Cluster time since which they ask for resources, in milliseconds.
    queued_at_ms: u64,
    /// Cluster time at which they started, if they run.
    started_ms: Option<u64>,
}

/// Waiting tasks that were never assigned, and the group after the last one read.
fn waiting(state: &State, from: TaskId) -> (Vec<LiveTasks>, Option<TaskId>) {
    let mut next = None;
    let mut found = Vec::new();
    for (read, (first, group)) in state.groups().range(from..).enumerate() {
        if read == ROWS_READ {
            next = Some(*first);
            break;
        }
        let job =
            state.jobs().get(&group.job).filter(|_| !Waits::of_live(state, group.job).for_others(*first));
        let (Some(job), Some(spec)) = (job, state.spec(*first)) else { continue };
        found.push(LiveTasks {
            tenant: job.info.tenant,
            resources: spec.resources,
            count: group.pending.count(),
            queued_at_ms: group.queued_at_ms,
            started_ms: None,
        });
    }
    (found, next)
}

/// Tasks that were assigned at least once, and the task after the last one read.
fn assigned(state: &State, from: TaskId) -> (Vec<LiveTasks>, Option<TaskId>) {
    let mut next = None;
    let mut found = Vec::new();
    for (read, (task, live)) in state.live().range(from..).enumerate() {
        if read == ROWS_READ {
            next = Some(*task);
            break;
        }
        let group = state.groups().get(&live.group);
        let job = group.and_then(|group| state.jobs().get(&group.job));
        let (Some(group), Some(job), Some(spec)) = (group, job, state.spec(live.group)) else { continue };
        let started_ms = live.clock.map(|clock| clock.started_ms);
        // The failed attempts of a task count from their reports.
        let is_owed_from_start = live.failures > 0 || Waits::of_live(state, group.job).for_others(*task);
        let queued_at_ms = match started_ms {
            Some(started_ms) if is_owed_from_start => started_ms,
            None if is_owed_from_start => continue,
            _ => group.queued_at_ms,
        };
        found.push(LiveTasks {
            tenant: job.info.tenant,
            resources: spec.resources,
            count: 1,
            queued_at_ms,
            started_ms,
        });
    }
    (found, next)
}

/// The resources that the tasks of a tenant reserved while they ran.
#[derive(Default)]
struct Account {
    got_millicore_ms: u128,
    got_byte_ms: u128,
}

/// The demand of tenants over a period, and their accounts.
struct Accounts {
    period: Period,
    cpu: Timeline,
    memory: Timeline,
    tenants: BTreeMap<TenantId, Account>,
}

impl Accounts {
    fn new(period: Period) -> Accounts {
        Accounts {
            period,
            cpu: Timeline::new(period),
            memory: Timeline::new(period),
            tenants: BTreeMap::new(),
        }
    }

    /// Adds tasks that asked for resources from `queued_ms` on and ran from `started_ms` on, both until `until_ms`.
    fn add(
        &mut self,
        tenant: TenantId,
        resources: &Resources,
        count: u64,
        queued_ms: u64,
        started_ms: Option<u64>,
        until_ms: u64,
    ) {
        let account = self.tenants.entry(tenant).or_default();
        let millicores = u128::from(resources.cpu_millicores) * u128::from(count);
        let bytes = u128::from(resources.memory_bytes) * u128::from(count);
        self.cpu.add(tenant, queued_ms, until_ms, millicores);
        self.memory.add(tenant, queued_ms, until_ms, bytes);
        if let Some(started_ms) = started_ms {
            let running_ms = u128::from(self.period.overlap_ms(started_ms, until_ms));
            account.got_millicore_ms += millicores * running_ms;
            account.got_byte_ms += bytes * running_ms;
        }
    }
}

/// Jain's index of fairness.
fn fairness_index(parts: &[f64]) -> Option<f64> {
    let (sum, squares) =
        parts.iter().fold((0.0, 0.0), |(sum, squares), part| (sum + part, squares + part * part));
    (squares > 0.0).then(|| sum * sum / (parts.len() as f64 * squares))
}

/// The received part of what was owed, if anything was.
#[allow(clippy::cast_precision_loss)]
fn received(got: u128, owed: u128) -> Option<f64> {
    (owed > 0).then(|| got as f64 / owed as f64)
}

fn live_tasks(
    control: &ControlClient,
    runtime: &Handle,
    page: fn(&State, TaskId) -> (Vec<LiveTasks>, Option<TaskId>),
    mut each: impl FnMut(&LiveTasks),
) -> Result<(), Problem> {
    let mut next = Some(TaskId(0));
    while let Some(from) = next {
        let read = control.read_local(move |replica| page(replica.state(), from));
        let (found, after) = runtime.block_on(read)?;
        found.iter().for_each(&mut each);
        next = after;
    }
    Ok(())
}

/// Adds the demand of tasks without a report: those that were cancelled while they waited, or failed with their worker.
/// History has no times of them, so they count as the last tasks of their job, until its end. `reported` has the
/// numbers of each job's cancelled and lost tasks that do have a report.
fn add_abandoned(
    records: &Records,
    jobs: &mut JobFinder,
    reported: &BTreeMap<JobId, u64>,
    accounts: &mut Accounts,
) -> Result<(), Problem> {
    let (period, mut before) = (accounts.period, JobId(u64::MAX));
    let earliest_ms = period.from_ms.saturating_sub(MAX_ABANDONED_AGE_MS);
    loop {
        let ended = records.jobs_before(before, JOBS_READ).map_err(damaged)?;
        for (id, record) in &ended {
            let Counts { cancelled, failed, .. } = record.counts;
            if record.ended_at_ms <= period.from_ms || cancelled + failed == 0 {
                continue;
            }
            let lost = records.failed_by_loss(record.info.tasks).map_err(damaged)?;
            let mut left = (lost + cancelled).saturating_sub(reported.get(id).copied().unwrap_or(0));
            let Some(job) = jobs.job(*id)? else { continue };
            for (tasks, spec) in record.groups.iter().rev() {
                let count = left.min(tasks.count.into());
                left -= count;
                if count > 0 && !job.waits.for_others(tasks.first) {
                    let JobInfo { tenant, created_at_ms, .. } = record.info;
                    accounts.add(tenant, &spec.resources, count, created_at_ms, None, record.ended_at_ms);
                }
            }
        }
        match ended.last() {
            Some((id, record)) if record.info.created_at_ms >= earliest_ms => before = *id,
            _ => return Ok(()),
        }
    }
}

/// Computes the fair shares over a period that ends now. Only for threads that may block.
pub fn fairness(
    records: &Records,
    mut jobs: JobFinder,
    control: &ControlClient,
    runtime: &Handle,
    period: Period,
) -> Result<FairnessReport, Problem> {
    let present = runtime
        .block_on(control.read_linearizable(|replica| Present::of(replica.state(), replica.cluster_ms())))?;
    // The tasks of a job whose reports are removed would count as never started.
    let incomplete_before_ms = incomplete_before(records, period);
    let from_ms =
        incomplete_before_ms.map_or(period.from_ms, |time_ms| time_ms.min(period.until_ms.saturating_sub(1)));
    let period = Period { from_ms, ..period };
    let mut accounts = Accounts::new(period);
    let (mut block, mut reported) = (LastBlock::default(), BTreeMap::new());
    ended_attempts(records, period, |attempt| {
        let is_last_loss = attempt.finished.result.outcome == Outcome::Infrastructure
            && records
                .lost_attempt(attempt.task)
                .map_err(damaged)?
                .is_some_and(|lost| lost.epoch == attempt.finished.epoch);
        if attempt.is_cancelled || is_last_loss {
            *reported.entry(attempt.context.job).or_default() += 1;
        }
        let Some(job) = jobs.job(attempt.context.job)? else { return Ok(()) };
        let started_ms = attempt.usage.started_at_ms;
        // A repeated attempt, and one with dependencies, waited for something else before.
        let waited_for_room = !job.waits.for_others(attempt.task)
            && records.is_first_attempt(attempt.task, attempt.finished.epoch, &mut block).map_err(damaged)?;
        let queued_ms = if waited_for_room { job.info.created_at_ms.min(started_ms) } else { started_ms };
        let (resources, until_ms) = (job.resources(attempt.task), attempt.usage.completed_at_ms());
        accounts.add(job.info.tenant, &resources, 1, queued_ms, Some(started_ms), until_ms);
        Ok(())
    })?;
    add_abandoned(records, &mut jobs, &reported, &mut accounts)?;
    // Cluster time and the wall clock have different beginnings.
    let wall_ms = |time_ms: u64| period.until_ms.saturating_sub(present.time_ms.saturating_sub(time_ms));
    let mut add = |tasks: &LiveTasks| {
        let LiveTasks { tenant, resources, count, queued_at_ms, started_ms } = tasks;
        if *count > 0 {
            let started_ms = started_ms.map(wall_ms);
            accounts.add(*tenant, resources, *count, wall_ms(*queued_at_ms), started_ms, period.until_ms);
        }
    };
    live_tasks(control, runtime, waiting, &mut add)?;
    live_tasks(control, runtime, assigned, &mut add)?;
    Ok(FairnessReport { incomplete_before_ms, ..report(&present, &accounts, period) })
}

fn report(present: &Present, accounts: &Accounts, period: Period) -> FairnessReport {
    let weight = |id: TenantId| present.tenants.get(&id).map_or(0, |tenant| tenant.weight_milli);
    let Resources { cpu_millicores, memory_bytes, .. } = present.capacity;
    let cpu = accounts.cpu.owed(cpu_millicores, weight);
    let memory = accounts.memory.owed(memory_bytes, weight);
    let (mut tenants, mut parts) = (Vec::new(), Vec::new());
    let negligible = cpu.values().max().map_or(0, |most| most / 100).min(NEGLIGIBLE_MILLICORE_MS);
    for (id, account) in &accounts.tenants {
        let Some(tenant) = present.tenants.get(id) else { continue };
        let [owed_cpu, owed_memory] = [&cpu, &memory].map(|owed| owed.get(id).copied().unwrap_or_default());
        // A tenant's scarcest resource bounds its tasks, and the part of the other one is smaller.
        let of_cpu = received(account.got_millicore_ms, owed_cpu);
        let of_memory = received(account.got_byte_ms, owed_memory);
        if !(1..negligible).contains(&owed_cpu) {
            parts.extend(of_cpu.into_iter().chain(of_memory).reduce(f64::max));
        }
        tenants.push(TenantFairness {
            name: tenant.name.clone(),
            weight_milli: tenant.weight_milli,
            is_active: tenant.is_active,
            share_cpu_millicores: present.share(tenant, cpu_millicores),
            share_memory_bytes: present.share(tenant, memory_bytes),
            owed_cpu_ms: narrow(owed_cpu / 1_000),
            got_cpu_ms: narrow(account.got_millicore_ms / 1_000),
            owed_memory_mib_s: narrow(owed_memory / MIB / 1_000),
            got_memory_mib_s: narrow(account.got_byte_ms / MIB / 1_000),
        });
    }
    tenants.sort_by(|left, right| left.name.cmp(&right.name));
    FairnessReport {
        from_ms: period.from_ms,
        until_ms: period.until_ms,
        cpu_millicores,
        memory_bytes,
        fairness_index: fairness_index(&parts),
        incomplete_before_ms: None,
        tenants,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CORE: Resources = Resources { cpu_millicores: 1_000, memory_bytes: 1 << 20, disk_bytes: 0 };

    fn present(weights: &[u32]) -> Present {
        let tenant = |(id, weight): (u32, &u32)| {
            let tenant = PresentTenant { name: format!("t{id}"), weight_milli: *weight, is_active: true };
            (TenantId(id), tenant)
        };
        let capacity = Resources { cpu_millicores: 3_000, memory_bytes: 1 << 30, disk_bytes: 0 };
        Present { tenants: (0..).zip(weights).map(tenant).collect(), capacity, time_ms: 0 }
    }

    #[test]
    fn tenants_with_weights_1_and_2_are_owed_a_third_and_two_thirds() {
        let period = Period { from_ms: 1_000_000, until_ms: 1_060_000 };
        let mut accounts = Accounts::new(period);
        // On 3 CPUs, the first runs 1 task and the second 2, while 10 more of each wait.
        for (tenant, running) in [(TenantId(0), 1), (TenantId(1), 2)] {
            accounts.add(tenant, &CORE, running, 0, Some(0), u64::MAX);
            accounts.add(tenant, &CORE, 10, 0, None, u64::MAX);
        }
        let fair = report(&present(&[1_000, 2_000]), &accounts, period);
        let found: Vec<(u64, u64, u64)> = fair
            .tenants
            .iter()
            .map(|tenant| (tenant.share_cpu_millicores, tenant.owed_cpu_ms, tenant.got_cpu_ms))
            .collect();
        assert_eq!(found, [(1_000, 60_000, 60_000), (2_000, 120_000, 120_000)]);
        assert_eq!(fair.fairness_index, Some(1.0));
    }

    #[test]
    fn fairness_index_leaves_out_a_tenant_with_a_single_short_wait() {
        let period = Period { from_ms: 1_000_000, until_ms: 1_060_000 };
        let mut accounts = Accounts::new(period);
        accounts.add(TenantId(0), &CORE, 3, 0, Some(0), u64::MAX);
        accounts.add(TenantId(1), &CORE, 1, 1_030_000, Some(1_030_500), 1_030_503);
        assert_eq!(report(&present(&[1_000, 1_000]), &accounts, period).fairness_index, Some(1.0));
    }

    #[test]
    fn fairness_index_falls_when_one_tenant_gets_everything() {
        let period = Period { from_ms: 1_000_000, until_ms: 1_060_000 };
        let mut accounts = Accounts::new(period);
        accounts.add(TenantId(0), &CORE, 3, 0, Some(0), u64::MAX);
        accounts.add(TenantId(1), &CORE, 3, 0, None, u64::MAX);
        let fair = report(&present(&[1_000, 1_000]), &accounts, period);
        assert_eq!(fair.fairness_index, Some(0.5));
        let idle = Accounts::new(period);
        assert_eq!(report(&present(&[1_000]), &idle, period).fairness_index, None);
    }
}
