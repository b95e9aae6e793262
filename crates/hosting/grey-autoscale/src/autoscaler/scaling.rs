//! Asks the cluster which machines the waiting tasks would use. Starts the missing ones, and gives back those that are
//! in the way or not needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use grey_api::{
    MachinePool, MachinePools, NodeStatus, PoolMachine, PoolPlan, WorkerShape, WorkerTokenRequest, calls,
};
use grey_client::error::Error;
use grey_client::random::fresh_key;

use super::Autoscaler;
use crate::config::Pool;
use crate::machines::Machine;
use crate::provider::{self, at_once};
use crate::script::{Traces, script};
use crate::size::Size;

/// The time for which a machine keeps its place in a queue without a task, such as between 2 stages.
const UNNEEDED_TIMEOUT: Duration = Duration::from_secs(10);
/// The time in which the cluster gives an idle worker a task that suits it.
const PLACEMENT_TIME: Duration = Duration::from_secs(1);

/// A machine that is idle or starting.
pub(super) struct Free {
    name: String,
    /// The node of an idle one.
    node: Option<String>,
    offer: PoolMachine,
}

impl Free {
    pub(super) fn starting(pool: &Pool, machine: &Machine) -> Free {
        let size = machine.size(pool);
        let offer = PoolMachine {
            shape: pool.shape(size),
            starting: true,
            // Tasks without GPUs can have a smaller part.
            devices_only: pool.is_for_devices || (!pool.is_whole && size.gpus() > 0),
            progress: machine.progress.clone(),
        };
        Free { name: machine.name.clone(), node: None, offer }
    }

    pub(super) fn idle(pool: &Pool, machine: &Machine, node: &NodeStatus) -> Option<Free> {
        let real = node.shape.as_ref()?;
        let shape = WorkerShape { time_left_ms: real.time_left_ms, ..pool.shape(&Size::of(real)) };
        let offer = PoolMachine { shape, starting: false, devices_only: false, progress: None };
        Some(Free { name: machine.name.clone(), node: Some(node.id.clone()), offer })
    }
}

/// The machines of a pool.
#[derive(Default)]
pub(super) struct Census {
    pub(super) all: u32,
    pub(super) staying: u32,
    pub(super) free: Vec<Free>,
}

fn count<T>(items: impl IntoIterator<Item = T>) -> u32 {
    u32::try_from(items.into_iter().count()).unwrap_or(u32::MAX)
}

impl Census {
    fn starting(&self) -> u32 {
        count(self.free.iter().filter(|free| free.offer.starting))
    }

    /// The number of machines to start, if the tasks need `new` further ones.
    fn to_start(&self, pool: &Pool, new: u32, most_starting: u32) -> u32 {
        let missing = new.max(pool.min.saturating_sub(self.staying));
        missing.min(pool.max.saturating_sub(self.all)).min(most_starting.saturating_sub(self.starting()))
    }
}

impl Autoscaler<'_> {
    pub(super) fn report(&mut self, censuses: &BTreeMap<String, Census>) -> MachinePools {
        let now = Instant::now();
        let empty = Census::default();
        let mut pools = Vec::new();
        for pool in &self.config.pools {
            let census = censuses.get(&pool.name).unwrap_or(&empty);
            let record = self.records.entry(pool.name.clone()).or_default();
            // While a pool pauses, later ones get its tasks.
            let is_paused = record.most_starting(pool, now) == 0;
            let new = if is_paused { 0 } else { pool.max.saturating_sub(census.all) };
            pools.push(MachinePool {
                name: pool.name.clone(),
                shape: pool.shape(&record.expected(pool, now)),
                owner: pool.owner.clone(),
                available: new.saturating_add(count(&census.free)),
                starting: census.starting(),
                failure: record.failure(census.starting(), now),
                devices_only: pool.is_for_devices,
                most_together: pool.most_together(),
                machines: census.free.iter().map(|free| free.offer.clone()).collect(),
            });
        }
        MachinePools { pools, changed: !self.has_reported }
    }

    pub(super) async fn follow_demand(
        &mut self,
        censuses: &mut BTreeMap<String, Census>,
        servers: &[String],
    ) -> Result<(), Error> {
        let config = self.config;
        let request = self.report(censuses);
        let wanted = self.client.call(calls::report_pools(&request)).await?;
        self.has_reported = true;
        for (pool, plan) in config.pools.iter().zip(wanted.plans) {
            let census = censuses.entry(pool.name.clone()).or_default();
            let most_starting = self.record(&pool.name).most_starting(pool, Instant::now());
            let beyond_max = count(&plan.new).saturating_sub(pool.max.saturating_sub(census.all));
            self.release(census, &plan, if most_starting > 0 { beyond_max } else { 0 }).await?;
            let mut single = plan.new.as_slice();
            for number in plan.together {
                let Some((gang, rest)) = single.split_at_checked(number as usize) else { break };
                single = rest;
                if census.starting() < most_starting && census.all + number <= pool.max {
                    let machines = self.prepare(pool, gang.iter().map(Some), 0, servers).await?;
                    self.start(pool, vec![sharing_a_job(machines)], census).await?;
                }
            }
            let number = census.to_start(pool, count(single), most_starting);
            let used = (0..number).map(|place| single.get(place as usize));
            let machines = self.prepare(pool, used, pool.min.saturating_sub(census.staying), servers).await?;
            self.start(pool, machines.into_iter().map(|machine| vec![machine]).collect(), census).await?;
        }
        Ok(())
    }

    /// Gives up the starting machines that no task needs. `in_the_way` unneeded ones go at once, even if they are idle,
    /// because the pool may not have a further one.
    async fn release(&mut self, census: &Census, plan: &PoolPlan, mut in_the_way: u32) -> Result<(), Error> {
        let now = Instant::now();
        // An allocation of several nodes is too large for a task that needs only some of them.
        let mut spare_jobs = BTreeSet::new();
        for (free, is_needed) in census.free.iter().zip(&plan.needed) {
            if !is_needed && let Some(machine) = self.machines.named(&free.name) {
                spare_jobs.insert(machine.job().to_owned());
            }
        }
        for (free, is_needed) in census.free.iter().zip(&plan.needed) {
            let Some(machine) = self.machines.named(&free.name) else { continue };
            let is_idle = free.node.is_some();
            let is_needed = *is_needed && (is_idle || !spare_jobs.contains(machine.job()));
            machine.passed_over_since =
                (is_needed && is_idle).then(|| machine.passed_over_since.unwrap_or(now));
            machine.is_useless = machine.passed_over_since.is_some_and(|since| now - since >= PLACEMENT_TIME);
            let is_spare = !is_needed && !machine.stays;
            machine.unneeded_since = (is_spare && !is_idle).then(|| machine.unneeded_since.unwrap_or(now));
            let machine = machine.clone();
            self.is_in_a_hurry |= machine.unneeded_since.is_some()
                || (machine.passed_over_since.is_some() && !machine.is_useless);
            let is_overdue = machine.unneeded_since.is_some_and(|since| now - since >= UNNEEDED_TIMEOUT);
            if !is_spare || (!is_overdue && in_the_way == 0) {
                continue;
            }
            in_the_way = in_the_way.saturating_sub(1);
            (self.log)(&format!("{} is given back, because no waiting task can use it", machine.name));
            match &free.node {
                Some(node) => drop(self.client.call(calls::remove_node(node)).await?),
                None => self.revoke(&machine).await?,
            }
        }
        Ok(())
    }

    /// New machines with their scripts, for tasks that would use these resources. The first `staying` ones stay, and are
    /// whole.
    async fn prepare(
        &self,
        pool: &Pool,
        used: impl Iterator<Item = Option<&WorkerShape>>,
        staying: u32,
        servers: &[String],
    ) -> Result<Vec<(String, Machine)>, Error> {
        let shape = pool.shape(&pool.size);
        let request = WorkerTokenRequest {
            valid_ms: pool.start_timeout_ms(),
            uses: Some(1),
            labels: shape.labels,
            tenants: shape.tenants,
            owner: pool.owner.clone(),
            exact_labels: false,
        };
        let mut new = Vec::new();
        for (place, used) in (0..).zip(used) {
            let created = self.client.call(calls::create_worker_token(&request)).await?;
            let stays = place < staying;
            let part = if stays || pool.is_whole { None } else { used };
            let machine = Machine {
                name: format!("{}-{}", pool.name, fresh_key()?.get(..10).unwrap_or_default()),
                pool: pool.name.clone(),
                token: created.id,
                stays,
                part: part.map(|used| pool.size.part_for(used)),
                ..Machine::default()
            };
            let traces = Traces::of(&self.config.state, &machine.name);
            new.push((script(pool, &machine, servers, &created.token, &traces), machine));
        }
        Ok(new)
    }

    /// Starts machines. Each inner list is one request.
    async fn start(
        &mut self,
        pool: &Pool,
        requests: Vec<Vec<(String, Machine)>>,
        census: &mut Census,
    ) -> Result<(), Error> {
        if requests.is_empty() {
            return Ok(());
        }
        let known = self.machines.all.len();
        self.machines.all.extend(requests.iter().flatten().map(|(_, machine)| machine.clone()));
        if let Err(error) = self.machines.save() {
            self.machines.all.truncate(known);
            // Each round would leave further tokens behind.
            for (_, machine) in requests.iter().flatten() {
                self.give_up(machine, &error.message).await?;
            }
            return Ok(());
        }
        let outcomes = at_once(&requests, |machines| provider::start(pool, machines));
        for (machines, outcome) in requests.iter().zip(outcomes) {
            for (_, machine) in machines {
                census.all += 1;
                match (&outcome, self.machines.named(&machine.name)) {
                    (Ok(progress), Some(listed)) => {
                        listed.progress.clone_from(progress);
                        census.free.push(Free::starting(pool, listed));
                        (self.log)(&format!("{} is starting", machine.name));
                    }
                    (Ok(_), None) => {}
                    (Err(error), _) => self.give_up(machine, &error.to_string()).await?,
                }
            }
        }
        if pool.slurm.is_some() {
            self.polls.expect_change(Instant::now());
        }
        Ok(())
    }
}

/// Puts machines into one allocation, which has the name of the first.
fn sharing_a_job(mut machines: Vec<(String, Machine)>) -> Vec<(String, Machine)> {
    let job = machines.first().map(|(_, machine)| machine.name.clone());
    for (_, machine) in &mut machines {
        machine.shared_job.clone_from(&job);
    }
    machines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_machines_stay_within_the_limits_of_their_pool() {
        let pool = Pool::with("min = 1\nstart = ['x']");
        for ([all, starting, staying], new, expected) in
            [([0, 0, 0], 0, 1), ([1, 0, 1], 0, 0), ([3, 2, 1], 2, 2), ([9, 0, 1], 5, 1), ([3, 3, 1], 6, 1)]
        {
            let free = (0..starting).map(|_| Free::starting(&pool, &Machine::default())).collect();
            assert_eq!(
                Census { all, staying, free }.to_start(&pool, new, 4),
                expected,
                "{all} {starting} {new}"
            );
        }
    }
}
