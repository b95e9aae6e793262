//! Starts machines for the tasks that wait for a worker, and stops those that no task can use.

mod autoscaler;
mod command;
mod config;
mod machines;
mod provider;
mod record;
mod script;
mod size;
mod slurm;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

use grey_api::Client;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless};

use self::autoscaler::Autoscaler;
use self::config::Config;
pub use self::config::POOL_LABEL;
use self::machines::Machines;
pub use self::size::Size;
use self::slurm::Allocation;
pub use self::slurm::site;

/// Slurm kills the processes of a cancelled job after 30 s by default.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(150);
const MAX_CANCEL_POLL_INTERVAL: Duration = Duration::from_secs(10);

fn open(file: &Path) -> Result<(Config, Machines), Error> {
    let config = Config::read(file)?;
    let machines = Machines::open(&config.state)?;
    if let Some(orphan) = machines.all.iter().find(|machine| config.pool(&machine.pool).is_none()) {
        let error =
            Error::usage(format!("the pool `{}` is not in the file, and still has machines", orphan.pool));
        return Err(error.hint("keep it with `max = 0` until they are stopped"));
    }
    Ok((config, machines))
}

/// Runs the pools of a file until a signal ends the process.
pub fn run(file: &Path, target: &Target, reporter: &dyn Reporter) -> Result<Infallible, Error> {
    let (config, machines) = open(file)?;
    let log = |text: &str| {
        let time = grey_proof::utc(grey_client::clock::wall_ms()).unwrap_or_default();
        reporter.note(&format!("{time} {}", harmless(text)));
    };
    block_on(async { Autoscaler::new(&config, machines, connect(target, reporter).await?, &log).run().await })
}

/// Like [`run`], beside a server in the same process.
pub fn run_with(file: &Path, client: Client, log: &dyn Fn(&str)) -> Result<Infallible, Error> {
    let (config, machines) = open(file)?;
    block_on(Autoscaler::new(&config, machines, client, &|text| log(&harmless(text))).run())
}

/// The pools of a file that still have machines.
pub fn pools_in_use(file: &Path) -> Result<BTreeSet<String>, Error> {
    Ok(Machines::read(&Config::read(file)?.state)?.into_iter().map(|machine| machine.pool).collect())
}

/// Stops all machines of an autoscaler that does not run, and waits until Slurm has its allocations back. They stay in
/// its list, so that its next run removes their workers from the cluster.
pub fn stop_all(file: &Path) -> Result<(), Error> {
    let (config, machines) = open(file)?;
    for machine in &machines.all {
        let Some(pool) = config.pool(&machine.pool) else { continue };
        provider::stop(pool, machine.job()).map_err(|error| Error::failed(error.to_string()))?;
    }
    let begun = Instant::now();
    loop {
        let (mut jobs, errors) = provider::jobs(&config, &machines.all);
        if let Some(error) = errors.first() {
            return Err(Error::failed(error.to_string()));
        }
        jobs.retain(|_, job| matches!(job.allocation, Allocation::Exists | Allocation::Stuck));
        let Some(job) = jobs.values().next() else { return Ok(()) };
        if begun.elapsed() >= CANCEL_TIMEOUT {
            return Err(Error::failed(format!("{}, although it was cancelled", job.progress)));
        }
        std::thread::sleep(begun.elapsed().clamp(Duration::from_secs(2), MAX_CANCEL_POLL_INTERVAL));
    }
}
