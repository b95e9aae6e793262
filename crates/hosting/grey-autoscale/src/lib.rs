//! Starts machines for the tasks that wait for a worker, and stops those whose worker has left.

mod config;
mod machines;
mod provider;
mod record;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

use grey_api::{
    Client, JoinTokenList, MachinePool, MachinePools, NodeList, NodeStatus, WorkerTokenRequest, calls,
};
use grey_client::clock::wall_ms;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::random::fresh_key;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless, units};

use self::config::{Config, Pool};
use self::machines::{Allocation, Machine, Machines, Phase, is_lost_with_tasks};
use self::record::{Record, lack};

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Slurm asks its users not to poll it more often.
const SLURM_INTERVAL: Duration = Duration::from_secs(10);
const STOP_RETRY: Duration = Duration::from_secs(30);
/// The most machines that a round stops.
const MAX_STOPS: usize = 16;

/// The numbers of a pool's machines.
#[derive(Debug, Clone, Copy, Default)]
struct Census {
    all: u32,
    starting: u32,
    idle: u32,
    staying: u32,
}

impl Census {
    fn to_start(self, pool: &Pool, wanted: u32, most_starting: u32) -> u32 {
        let missing =
            wanted.saturating_sub(self.starting + self.idle).max(pool.min.saturating_sub(self.staying));
        missing.min(pool.max.saturating_sub(self.all)).min(most_starting.saturating_sub(self.starting))
    }
}

struct Autoscaler<'a> {
    config: &'a Config,
    client: Client,
    reporter: &'a dyn Reporter,
    machines: Machines,
    records: BTreeMap<String, Record>,
    slurm_asked: Option<Instant>,
}

/// Runs a function for all items at the same time.
fn at_once<T: Sync>(items: &[T], run: impl Fn(&T) -> Result<(), String> + Sync) -> Vec<Result<(), String>> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| run(item))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| Err("its thread has ended".to_owned())))
            .collect()
    })
}

impl<'a> Autoscaler<'a> {
    fn log(&self, text: &str) {
        self.reporter.note(&format!("{} {}", grey_proof::utc(wall_ms()).unwrap_or_default(), harmless(text)));
    }

    fn pool_of(&self, machine: &Machine) -> Option<&'a Pool> {
        self.config.pools.iter().find(|pool| pool.name == machine.pool)
    }

    fn record(&mut self, pool: &str) -> &mut Record {
        self.records.entry(pool.to_owned()).or_default()
    }

    /// The allocations of machines by their names, if it is time to ask, and as far as Slurm answers.
    fn allocations(&mut self) -> BTreeMap<String, Allocation> {
        let (mut clusters, mut found) = (BTreeMap::new(), BTreeMap::new());
        if self.slurm_asked.is_some_and(|asked| asked.elapsed() < SLURM_INTERVAL) {
            return found;
        }
        for machine in &self.machines.all {
            let Some(pool) = self.pool_of(machine).filter(|pool| pool.slurm.is_some()) else { continue };
            self.slurm_asked = Some(Instant::now());
            let listed = clusters.entry(provider::cluster_option(pool)).or_insert_with_key(|option| {
                provider::allocations(option.clone()).inspect_err(|error| self.log(error))
            });
            if let Ok(listed) = listed {
                found.insert(
                    machine.name.clone(),
                    listed.get(&machine.name).copied().unwrap_or(Allocation::Abandoned),
                );
            }
        }
        found
    }

    /// Notes that the worker of a machine has joined, or is lost with its tasks. `before` is from the last round.
    fn note_change(&mut self, pool: &Pool, before: &Machine, node: &NodeStatus) {
        let name = &before.name;
        if let Some(offer) = node.shape.as_ref().filter(|_| !before.has_joined) {
            self.log(&format!("{name} has joined"));
            if let Some((lack, pause)) = self.record(&pool.name).has_joined(pool, offer, Instant::now()) {
                let pause = units::shown_span(pause.as_secs() * 1_000);
                self.log(&format!(
                    "{name} has only {lack}; for {pause}, the pool starts no machine for tasks that need more"
                ));
            }
        }
        if is_lost_with_tasks(node) && !before.is_missed {
            let next = match pool.stop.is_empty() {
                true => format!("if it is off, `grey node declare-off {name}` lets them run elsewhere"),
                false => format!("it has {} to return", units::shown_span(pool.lost_timeout_ms)),
            };
            self.log(&format!("{name} is lost with its tasks; {next}"));
        }
    }

    async fn round(&mut self) -> Result<(), Error> {
        let (config, allocations) = (self.config, self.allocations());
        // A node replaces its token in 1 step. In this order, a machine that joins meanwhile is in at least 1 list.
        let listed = async {
            let tokens = self.client.call(calls::list_join_tokens()).await?;
            Ok::<_, Error>((tokens, self.client.call(calls::list_nodes()).await?))
        };
        let listed = listed.await;
        if listed.is_err() {
            // No worker can return while the servers are away.
            self.machines.all.iter_mut().for_each(|machine| machine.lost_since = None);
        }
        let (JoinTokenList { tokens }, NodeList { nodes }) = listed?;
        let by_token: BTreeMap<&str, &NodeStatus> =
            nodes.iter().filter_map(|node| Some((node.join_token.as_deref()?, node))).collect();
        let (mut seen, now) = (Vec::new(), Instant::now());
        for machine in &mut self.machines.all {
            let Some(pool) = config.pools.iter().find(|pool| pool.name == machine.pool) else { continue };
            let token = tokens.iter().find(|token| token.id == machine.token);
            let node = by_token.get(machine.token.as_str()).copied();
            let phase = machine.phase(pool, token, node, allocations.get(&machine.name).copied(), now);
            seen.push((pool, machine.clone(), node, phase));
            machine.has_joined |= node.is_some_and(|node| node.shape.is_some());
            machine.is_missed = node.is_some_and(is_lost_with_tasks);
        }
        for (pool, machine, node, _) in &seen {
            node.iter().for_each(|node| self.note_change(pool, machine, node));
        }
        let (mut censuses, mut stops) = (BTreeMap::<String, Census>::new(), Vec::new());
        for (pool, machine, node, phase) in seen {
            let census = censuses.entry(pool.name.clone()).or_default();
            census.all += 1;
            census.staying += u32::from(machine.stays);
            match phase {
                Phase::Starting => census.starting += 1,
                Phase::Idle => {
                    // A worker with less than the next one would have cannot stand in for it.
                    let expected = self.record(&pool.name).expected(pool, now);
                    census.idle +=
                        u32::from(node.and_then(|node| lack(&expected, node.shape.as_ref()?)).is_none());
                }
                Phase::Taken => {}
                Phase::Failed(reason) => self.give_up(&machine, reason).await?,
                Phase::Lost(node) => {
                    self.log(&format!("{} is lost", machine.name));
                    self.client.call(calls::remove_node(&node)).await?;
                }
                _ if machine.stop_again_at.is_some_and(|at| now < at) => {}
                Phase::Vanished(node) => stops.push((pool, machine.name, Some(node))),
                Phase::Gone => stops.push((pool, machine.name, None)),
            }
        }
        stops.truncate(MAX_STOPS);
        self.stop(&stops).await?;
        let mut servers = self.config.servers.clone();
        if servers.is_empty() {
            servers.extend(nodes.iter().filter_map(|node| node.address.clone()));
        }
        self.grow(&censuses, &servers).await
    }

    /// Revokes the token of a machine that has not joined. The next round stops it, unless it has joined meanwhile.
    async fn give_up(&mut self, machine: &Machine, reason: &str) -> Result<(), Error> {
        let failure = format!("{} has not started: {reason}", machine.name);
        let pause = self.record(&machine.pool).has_not_started(failure.clone(), Instant::now());
        self.log(&format!("{failure}; the pool pauses for {}", units::shown_span(pause.as_secs() * 1_000)));
        match self.client.call(calls::revoke_join_token(&machine.token)).await {
            Err(error) if error.problem().is_none_or(|problem| problem.status != 404) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Stops machines by their names. One that still has a node stays in the list until that is gone.
    async fn stop(&mut self, stops: &[(&Pool, String, Option<String>)]) -> Result<(), Error> {
        let outcomes = at_once(stops, |(pool, name, _)| provider::stop(pool, name));
        for ((_, name, node), outcome) in stops.iter().zip(outcomes) {
            match outcome.map(|()| node) {
                Ok(Some(node)) => {
                    let off = self.client.call(calls::declare_node_off(node)).await?;
                    self.log(&format!("{name} is declared off; its tasks can run elsewhere"));
                    if off.standing == "admitted" {
                        self.client.call(calls::remove_node(node)).await?;
                    }
                }
                Ok(None) => {
                    self.log(&format!("{name} is stopped"));
                    self.machines.all.retain(|machine| machine.name != *name);
                }
                Err(error) => {
                    self.log(&format!("{name} is not stopped yet: {error}"));
                    let failed = self.machines.all.iter_mut().filter(|machine| machine.name == *name);
                    failed.for_each(|machine| machine.stop_again_at = Some(Instant::now() + STOP_RETRY));
                }
            }
        }
        if stops.is_empty() { Ok(()) } else { self.machines.save() }
    }

    /// Asks the cluster how many machines the waiting tasks would fill, and starts the missing ones.
    async fn grow(&mut self, censuses: &BTreeMap<String, Census>, servers: &[String]) -> Result<(), Error> {
        let (config, now) = (self.config, Instant::now());
        let census_of = |pool: &Pool| censuses.get(&pool.name).copied().unwrap_or_default();
        let offer = |pool: &Pool| {
            let Census { all, starting, idle, .. } = census_of(pool);
            // While a pool pauses, later ones get its tasks.
            let record = self.record(&pool.name);
            let is_paused = record.most_starting(pool, now) == 0;
            let new = if is_paused { 0 } else { pool.max.saturating_sub(all) };
            MachinePool {
                name: pool.name.clone(),
                shape: record.expected(pool, now),
                owner: pool.owner.clone(),
                available: new.saturating_add(starting + idle),
                starting,
                failure: record.failure(starting, now),
            }
        };
        let request = MachinePools { pools: config.pools.iter().map(offer).collect() };
        let wanted = self.client.call(calls::report_pools(&request)).await?;
        for (pool, wanted) in config.pools.iter().zip(wanted.machines) {
            let most_starting = self.record(&pool.name).most_starting(pool, now);
            let census = census_of(pool);
            self.start(pool, census.to_start(pool, wanted, most_starting), census.staying, servers).await?;
        }
        Ok(())
    }

    async fn start(
        &mut self,
        pool: &Pool,
        count: u32,
        staying: u32,
        servers: &[String],
    ) -> Result<(), Error> {
        let (shape, mut new) = (pool.shape(), Vec::new());
        let request = WorkerTokenRequest {
            valid_ms: pool.start_timeout_ms(),
            uses: Some(1),
            labels: shape.labels,
            tenants: shape.tenants,
            owner: pool.owner.clone(),
            exact_labels: false,
        };
        for number in 0..count {
            let created = self.client.call(calls::create_worker_token(&request)).await?;
            let name = format!("{}-{}", pool.name, fresh_key()?.get(..10).unwrap_or_default());
            let machine = Machine::new(name, pool.name.clone(), created.id, staying + number < pool.min);
            new.push((provider::script(pool, &machine, servers, &created.token), machine));
        }
        if new.is_empty() {
            return Ok(());
        }
        let known = self.machines.all.len();
        self.machines.all.extend(new.iter().map(|(_, machine)| machine.clone()));
        self.machines.save().inspect_err(|_| self.machines.all.truncate(known))?;
        let outcomes = at_once(&new, |(script, machine)| provider::start(pool, &machine.name, script));
        for ((_, machine), outcome) in new.iter().zip(outcomes) {
            match outcome {
                Ok(()) => self.log(&format!("{} is starting", machine.name)),
                Err(error) => self.give_up(machine, &error).await?,
            }
        }
        Ok(())
    }
}

/// Runs the pools of a file until a signal ends the process.
pub fn run(file: &Path, target: &Target, reporter: &dyn Reporter) -> Result<Infallible, Error> {
    let config = Config::read(file)?;
    let machines = Machines::open(&config.state)?;
    if let Some(orphan) =
        machines.all.iter().find(|machine| config.pools.iter().all(|pool| pool.name != machine.pool))
    {
        let error =
            Error::usage(format!("the pool `{}` is not in the file, and still has machines", orphan.pool));
        return Err(error.hint("keep it with `max = 0` until they are stopped"));
    }
    block_on(async {
        let client = connect(target, reporter).await?;
        let mut autoscaler = Autoscaler {
            config: &config,
            client,
            reporter,
            machines,
            records: BTreeMap::new(),
            slurm_asked: None,
        };
        // A wrong token or tenant ends the command at its start. Later errors pass.
        autoscaler.round().await?;
        let mut last_error = None;
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            let error = autoscaler.round().await.err().map(|error| error.message);
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                autoscaler.log(&format!("{error}; trying again"));
            }
            last_error = error;
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starting_and_idle_machines_count_for_the_demand_within_the_limits() {
        for ([all, starting, idle, staying], wanted, expected) in [
            ([0, 0, 0, 0], 0, 1),
            ([1, 0, 1, 1], 0, 0),
            ([3, 2, 1, 1], 5, 2),
            ([9, 0, 0, 1], 5, 1),
            ([3, 3, 0, 1], 9, 1),
        ] {
            let census = Census { all, starting, idle, staying };
            assert_eq!(
                census.to_start(&Pool::with("min = 1\nstart = ['x']"), wanted, 4),
                expected,
                "{census:?}"
            );
        }
    }
}
