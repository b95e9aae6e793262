//! Starts and stops machines, with the commands of the operator or with those of Slurm.

use std::collections::BTreeMap;

use crate::command::{CommandError, run};
use crate::config::{Config, Pool};
use crate::machines::Machine;
use crate::slurm::{self, Allocation, Job, Request};

/// Starts a machine, whose command gets its script as standard input, or the machines of one allocation. Returns the
/// progress so far.
pub fn start(pool: &Pool, machines: &[(String, Machine)]) -> Result<Option<String>, CommandError> {
    let Some((script, machine)) = machines.first() else { return Ok(None) };
    let Some(options) = &pool.slurm else { return run(&pool.start, &machine.name, script).map(|_| None) };
    let request = Request {
        size: machine.size(pool),
        gpu_type: pool.gpu_type.as_deref(),
        time_ms: pool.time_ms.unwrap_or(0),
        options,
    };
    request.submit(machine.job(), &Vec::from_iter(machines.iter().map(|(script, _)| script.as_str())))
}

/// Stops a machine. It may have ended already, or never have started.
pub fn stop(pool: &Pool, name: &str) -> Result<(), CommandError> {
    match &pool.slurm {
        Some(options) => slurm::cancel(options, name),
        None if pool.stop.is_empty() => Ok(()),
        None => run(&pool.stop, name, "").map(drop),
    }
}

/// The jobs of those machines that Slurm lends, by their names, and the failures of Slurm's clusters to answer.
pub fn jobs(config: &Config, machines: &[Machine]) -> (BTreeMap<String, Job>, Vec<CommandError>) {
    let mut clusters = BTreeMap::new();
    let mut found = BTreeMap::new();
    for machine in machines {
        let Some(options) = config.pool(&machine.pool).and_then(|pool| pool.slurm.as_ref()) else { continue };
        let listed = clusters
            .entry(slurm::cluster_option(options))
            .or_insert_with_key(|option| slurm::jobs(option.clone()));
        if let Ok(listed) = listed {
            let forgotten =
                || Job { allocation: Allocation::Abandoned, progress: "Slurm has no job for it".to_owned() };
            found.insert(machine.name.clone(), listed.get(machine.job()).cloned().unwrap_or_else(forgotten));
        }
    }
    (found, clusters.into_values().filter_map(Result::err).collect())
}

/// Runs a function for all items at the same time.
pub fn at_once<T: Sync, R: Send>(items: &[T], run: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| run(item))));
        let outcomes = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        outcomes.map(|outcome| outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
