//! `grey cluster sampling`, `grey node checks` and `grey node clear`.

use grey_api::{Client, SamplingRequest, SamplingStatus, WorkerReputation, calls};
use grey_client::error::Error;
use grey_client::{Reporter, harmless};

use crate::cli::keys::SHOWN_DIGITS;
use crate::cli::output::finding::{in_lines, of_health};
use crate::cli::output::{Output, table};

/// Millionths in 1 %.
const PERCENT_PPM: f64 = 10_000.0;

const SAMPLING_EXAMPLES: &str = "\
Examples:
  grey cluster sampling on
  grey cluster sampling on --floor 5%
  grey node checks

Only tasks with `reproducible` take part. A new worker is checked often and a proven one rarely, always by workers of
other owners. The tenant of a task pays for its checks.";

/// Arguments of `grey cluster sampling`.
#[derive(clap::Args)]
#[command(after_help = SAMPLING_EXAMPLES)]
pub struct SamplingArguments {
    /// Turn it on or off; leave this out to show the current setting
    #[arg(value_parser = ["on", "off"])]
    setting: Option<String>,
    /// Minimum share of each worker's results to check [default: as before, or 2%]
    #[arg(long, value_parser = floor_ppm, value_name = "PERCENT")]
    floor: Option<u32>,
}

/// The sign is required, because `0.5` could mean a half, too.
fn floor_ppm(text: &str) -> Result<u32, String> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0001..=100.0).contains(percent));
    let percent = percent.ok_or("write a share from 0.0001% to 100%, such as 2%")?;
    Ok((percent * PERCENT_PPM).round() as u32)
}

fn percent(ppm: u32) -> String {
    format!("{} %", f64::from(ppm) / PERCENT_PPM)
}

/// The setting in words.
pub fn setting(status: &SamplingStatus) -> String {
    match status.floor_ppm {
        Some(floor_ppm) => {
            format!("on, for at least {} of each worker's reproducible results", percent(floor_ppm))
        }
        None => "off".to_owned(),
    }
}

fn lines(status: &SamplingStatus) -> String {
    let mut health = grey_api::HealthStatus::default();
    status.diagnose(&mut health);
    format!("sampling  {}\n{}", setting(status), in_lines(&of_health(&health)))
}

/// Runs `grey cluster sampling`.
pub async fn sampling(client: &Client, arguments: &SamplingArguments, output: &Output) -> Result<(), Error> {
    let (on, floor_ppm) = (arguments.setting.as_deref() == Some("on"), arguments.floor);
    if floor_ppm.is_some() && !on {
        return Err(Error::usage("--floor needs `on`, as in `grey cluster sampling on --floor 5%`"));
    }
    let now = match arguments.setting {
        Some(_) => client.call(calls::set_sampling(&SamplingRequest { on, floor_ppm })).await?,
        None => client.call(calls::get_sampling()).await?,
    };
    output.result(&now, || lines(&now))
}

/// A worker that has left is shown by its whole identity, which `grey task signed` needs.
fn name(worker: &WorkerReputation) -> String {
    harmless(worker.name.as_deref().unwrap_or(&worker.id))
}

fn listed(workers: &[WorkerReputation]) -> String {
    let row = |worker: &WorkerReputation| {
        let states =
            [(worker.suspected, "suspected"), (worker.blocked, "blocked"), (worker.name.is_none(), "left")];
        let states: Vec<&str> =
            states.into_iter().filter_map(|(is_so, word)| is_so.then_some(word)).collect();
        vec![
            worker.id.chars().take(SHOWN_DIGITS).collect(),
            harmless(worker.name.as_deref().unwrap_or_default()),
            harmless(worker.owner.as_deref().unwrap_or_default()),
            percent(worker.rate_ppm),
            worker.reproduced.to_string(),
            worker.outvoted.to_string(),
            states.join(", "),
        ]
    };
    let rows: Vec<Vec<String>> = workers.iter().map(row).collect();
    let mut text = table(&["NODE", "NAME", "OWNER", "CHECKED", "REPRODUCED", "OUTVOTED", "STATE"], &rows);
    for worker in workers.iter().filter(|worker| !worker.evidence.is_empty()) {
        let rows = worker.evidence.iter().map(|found| {
            vec![harmless(&found.tenant), found.job.clone(), found.count.to_string(), found.task.clone()]
        });
        let evidence = table(&["TENANT", "JOB", "TASKS", "LATEST"], &rows.collect::<Vec<_>>());
        text.push_str(&format!("\n{} was outvoted in:\n{evidence}", name(worker)));
    }
    text
}

fn advise(workers: &[WorkerReputation], output: &Output) {
    let Some(worker) = workers.iter().find(|worker| worker.suspected && !worker.blocked) else { return };
    let Some(first) = worker.evidence.first() else { return };
    let name = name(worker);
    if worker.evidence.iter().all(|found| found.tenant == first.tenant) {
        output.note(&format!(
            "all evidence against {name} comes from 1 tenant, whose program may behave differently on that machine"
        ));
    }
    output.note(&format!(
        "`grey task status {}` shows the results; then `grey node block {name}` or `grey node clear {name}`",
        first.task
    ));
}

/// Runs `grey node checks`.
pub async fn checks(client: &Client, node: Option<&str>, output: &Output) -> Result<u8, Error> {
    let workers = match node {
        Some(node) => vec![client.call(calls::get_reputation(node)).await?],
        None => client.call(calls::list_reputations()).await?.workers,
    };
    output.results(&workers, || listed(&workers))?;
    let status = client.call(calls::get_sampling()).await?;
    if !status.on {
        output.note("sampling is off; `grey cluster sampling on` starts it");
    }
    status.warning.iter().for_each(|warning| output.note(&harmless(warning)));
    advise(&workers, output);
    Ok(0)
}

/// Runs `grey node clear`.
pub async fn clear(client: &Client, node: &str, output: &Output) -> Result<u8, Error> {
    let worker = client.call(calls::clear_node(node)).await?;
    output.result(&worker, || listed(core::slice::from_ref(&worker)))?;
    if worker.blocked {
        output.note(&format!("it stays blocked until `grey node unblock {}`", name(&worker)));
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floor_is_a_percentage_above_zero() {
        assert_eq!(["0.0001%", "0.07%", "2 %", "100%"].map(floor_ppm), [1, 700, 20_000, 1_000_000].map(Ok));
        for wrong in ["0.5", "0%", "-1%", "101%", "NaN%", "%"] {
            assert!(floor_ppm(wrong).is_err(), "{wrong}");
        }
    }
}
