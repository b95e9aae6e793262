//! `grey autoscale`: starts machines for the tasks that wait for a worker, and stops those whose worker has left.

mod config;
mod machines;
mod provider;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use grey_api::{
    Client, JoinTokenList, MachinePool, MachinePools, NodeList, NodeStatus, WorkerTokenRequest, calls,
};

use self::config::{Config, Pool};
use self::machines::{Machine, Machines, Phase};
use crate::cli::clock::wall_ms;
use crate::cli::connection::session::{Target, connect};
use crate::cli::error::CliError;
use crate::cli::output::{Output, harmless};
use crate::cli::random::fresh_key;
use crate::cli::system::block_on;
use crate::cli::units;

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
/// Slurm asks its users not to poll it more often.
const SLURM_INTERVAL: Duration = Duration::from_secs(10);
/// The pause of a pool after a failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(10 * 60);
const STOP_RETRY: Duration = Duration::from_secs(30);
/// The most machines that a round stops.
const MAX_STOPS: usize = 16;

pub const EXAMPLES: &str = "\
Examples:
  grey autoscale --config pools.toml

A file with 1 pool of Slurm allocations:
  [[pool]]
  name = \"batch\"
  cpus = 16
  memory = \"64GiB\"
  max = 20
  time = \"4h\"
  slurm = [\"--partition=batch\"]

It needs an operator's token, and runs until it is stopped. It can be stopped at any time: the next start continues with
the same machines.";

/// Arguments of `grey autoscale`.
#[derive(clap::Args)]
pub struct AutoscaleArguments {
    /// File with the pools of machines
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

/// The failures of a pool since one of its machines has joined.
#[derive(Default)]
struct Backoff {
    failures: u32,
    until: Option<Instant>,
}

impl Backoff {
    /// Machines that fail during a pause do not prolong it.
    fn fail(&mut self, now: Instant) -> Duration {
        if self.until.is_none_or(|until| until <= now) {
            self.until = Some(now + FIRST_PAUSE.saturating_mul(1 << self.failures.min(16)).min(MAX_PAUSE));
            self.failures += 1;
        }
        self.until.map_or(Duration::ZERO, |until| until - now)
    }

    /// The most machines that may be starting. After a pause, a single one tries.
    fn most_starting(&self, pool: &Pool, now: Instant) -> u32 {
        match self.until {
            None => pool.max_starting,
            Some(until) => (until <= now).into(),
        }
    }
}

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
    output: &'a Output,
    machines: Machines,
    backoffs: BTreeMap<String, Backoff>,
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
        self.output.note(&format!("{} {}", grey_proof::utc(wall_ms()).unwrap_or_default(), harmless(text)));
    }

    fn pool_of(&self, machine: &Machine) -> Option<&'a Pool> {
        self.config.pools.iter().find(|pool| pool.name == machine.pool)
    }

    /// The allocations that exist, if it is time to ask and Slurm answers.
    fn allocations(&mut self) -> Option<BTreeSet<String>> {
        let has_any = self
            .machines
            .all
            .iter()
            .filter_map(|machine| self.pool_of(machine))
            .any(|pool| pool.slurm.is_some());
        if !has_any || self.slurm_asked.is_some_and(|asked| asked.elapsed() < SLURM_INTERVAL) {
            return None;
        }
        self.slurm_asked = Some(Instant::now());
        provider::allocations().inspect_err(|error| self.log(error)).ok()
    }

    async fn round(&mut self) -> Result<(), CliError> {
        let allocations = self.allocations();
        // A node replaces its token in 1 step. In this order, a machine that joins meanwhile is in at least 1 list.
        let JoinTokenList { tokens } = self.client.call(calls::list_join_tokens()).await?;
        let NodeList { nodes } = self.client.call(calls::list_nodes()).await?;
        let by_token: BTreeMap<&str, &NodeStatus> =
            nodes.iter().filter_map(|node| Some((node.join_token.as_deref()?, node))).collect();
        let (mut censuses, mut seen) = (BTreeMap::<String, Census>::new(), Vec::new());
        for machine in &mut self.machines.all {
            let is_allocation =
                self.config.pools.iter().any(|pool| pool.name == machine.pool && pool.slurm.is_some());
            let has_ended =
                is_allocation && allocations.as_ref().is_some_and(|names| !names.contains(&machine.name));
            let (token, node) =
                (tokens.iter().find(|token| token.id == machine.token), by_token.get(machine.token.as_str()));
            let phase = machine.phase(token, node.copied(), has_ended, Instant::now());
            let has_just_joined = matches!(phase, Phase::Idle | Phase::Taken)
                && !std::mem::replace(&mut machine.has_joined, true);
            let census = censuses.entry(machine.pool.clone()).or_default();
            census.all += 1;
            census.starting += u32::from(phase == Phase::Starting);
            census.idle += u32::from(phase == Phase::Idle);
            census.staying += u32::from(machine.stays);
            seen.push((machine.clone(), phase, has_just_joined));
        }
        let mut gone = Vec::new();
        for (machine, phase, has_just_joined) in seen {
            match phase {
                Phase::Failed(reason) => self.give_up(&machine, reason).await?,
                Phase::Lost(node) => {
                    self.log(&format!("{} is lost", machine.name));
                    self.client.call(calls::remove_node(&node)).await?;
                }
                Phase::Gone if machine.stop_again_at.is_none_or(|at| at <= Instant::now()) => {
                    gone.push(machine)
                }
                _ if has_just_joined => {
                    self.log(&format!("{} has joined", machine.name));
                    self.backoffs.remove(&machine.pool);
                }
                _ => {}
            }
        }
        gone.truncate(MAX_STOPS);
        self.stop(&gone)?;
        let mut servers = self.config.servers.clone();
        if servers.is_empty() {
            servers.extend(nodes.iter().filter_map(|node| node.address.clone()));
        }
        self.grow(&censuses, &servers).await
    }

    /// Revokes the token of a machine that has not joined. The next round stops it, unless it has joined meanwhile.
    async fn give_up(&mut self, machine: &Machine, reason: &str) -> Result<(), CliError> {
        let pause = self.backoffs.entry(machine.pool.clone()).or_default().fail(Instant::now());
        let pause = units::shown_span(pause.as_secs() * 1_000);
        self.log(&format!("{} has not started: {reason}; the pool pauses for {pause}", machine.name));
        match self.client.call(calls::revoke_join_token(&machine.token)).await {
            Err(error) if error.problem().is_none_or(|problem| problem.status != 404) => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn stop(&mut self, gone: &[Machine]) -> Result<(), CliError> {
        let stops: Vec<(&Pool, &str)> =
            gone.iter().filter_map(|machine| Some((self.pool_of(machine)?, machine.name.as_str()))).collect();
        for ((_, name), outcome) in
            stops.iter().zip(at_once(&stops, |(pool, name)| provider::stop(pool, name)))
        {
            match outcome {
                Ok(()) => {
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
    async fn grow(
        &mut self,
        censuses: &BTreeMap<String, Census>,
        servers: &[String],
    ) -> Result<(), CliError> {
        let (config, now) = (self.config, Instant::now());
        let census_of = |pool: &Pool| censuses.get(&pool.name).copied().unwrap_or_default();
        let offer = |pool: &Pool| {
            let Census { all, starting, idle, .. } = census_of(pool);
            // While a pool pauses, later ones get its tasks.
            let is_paused =
                self.backoffs.get(&pool.name).is_some_and(|backoff| backoff.most_starting(pool, now) == 0);
            let new = if is_paused { 0 } else { pool.max.saturating_sub(all) };
            MachinePool {
                name: pool.name.clone(),
                shape: pool.shape(),
                owner: pool.owner.clone(),
                available: new.saturating_add(starting + idle),
                starting,
            }
        };
        let request = MachinePools { pools: config.pools.iter().map(offer).collect() };
        let wanted = self.client.call(calls::report_pools(&request)).await?;
        for (pool, wanted) in config.pools.iter().zip(wanted.machines) {
            let most_starting = self
                .backoffs
                .get(&pool.name)
                .map_or(pool.max_starting, |backoff| backoff.most_starting(pool, now));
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
    ) -> Result<(), CliError> {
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

/// Runs `grey autoscale` until a signal ends it.
pub fn autoscale(arguments: &AutoscaleArguments, target: &Target, output: &Output) -> Result<u8, CliError> {
    let config = Config::read(&arguments.config)?;
    let machines = Machines::open(&config.state)?;
    if let Some(orphan) =
        machines.all.iter().find(|machine| config.pools.iter().all(|pool| pool.name != machine.pool))
    {
        let error =
            CliError::usage(format!("the pool `{}` is not in the file, and still has machines", orphan.pool));
        return Err(error.hint("keep it with `max = 0` until they are stopped"));
    }
    block_on(async {
        let client = connect(target, output).await?;
        let mut autoscaler = Autoscaler {
            config: &config,
            client,
            output,
            machines,
            backoffs: BTreeMap::new(),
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

    fn pool() -> Pool {
        let text = "[[pool]]\nname = 'a'\ncpus = 4\nmemory = '8GiB'\nmin = 1\nmax = 10\nstart = ['x']";
        Config::parse(text).unwrap().pools.remove(0)
    }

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
            assert_eq!(census.to_start(&pool(), wanted, 4), expected, "{census:?}");
        }
    }

    #[test]
    fn pause_doubles_up_to_its_limit_and_then_a_single_machine_tries() {
        let (mut backoff, mut now) = (Backoff::default(), Instant::now());
        for seconds in [10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!([backoff.fail(now).as_secs(), backoff.fail(now).as_secs()], [seconds; 2]);
            assert_eq!(backoff.most_starting(&pool(), now), 0);
            now += Duration::from_secs(seconds);
            assert_eq!(backoff.most_starting(&pool(), now), 1);
        }
    }
}
