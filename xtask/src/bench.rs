//! Thresholds of performance, comparison with another revision, and the report about costs.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::load::load;
use crate::pipeline::Pipeline;
use crate::process::{cargo, output_of, read_text, results, root, run, text_of, write};
use crate::profile::DIST;
use crate::upgrade::{self, WITH_BENCHMARKS};

/// A threshold, and the benchmark that measures its figure.
struct Threshold {
    name: &'static str,
    /// The name in the file of figures, with its unit.
    figure: &'static str,
    limit: f64,
    /// Whether the figure must be above the limit, and not below it.
    is_minimum: bool,
}

const THRESHOLDS: [Threshold; 4] = [
    Threshold { name: "consensus", figure: "consensus_p99_ms", limit: 100.0, is_minimum: false },
    Threshold { name: "scheduler", figure: "scheduler_placements_per_s", limit: 10_000.0, is_minimum: true },
    Threshold { name: "network", figure: "network_p999_ms", limit: 500.0, is_minimum: false },
    Threshold { name: "memory", figure: "memory_growth_mb_per_hour", limit: 50.0, is_minimum: false },
];

/// Caches and the open segment of history fill in this time. Growth is measured in an equal time after it.
const WARM_UP: Duration = Duration::from_secs(15 * 60);
/// A slower median is a regression when even the upper end of its confidence interval is below this ratio.
const TOLERATED_RATIO: f64 = 0.95;
/// Load for the report, in seconds.
const REPORT_LOAD: Duration = Duration::from_secs(120);

fn figures_file() -> PathBuf {
    results().join("figures.txt")
}

/// Runs a benchmark that adds to the file of figures.
fn run_bench(bench: &str, only: &str) -> Result<(), String> {
    let mut command = cargo();
    command
        .args(["bench", "--locked", "--profile", DIST, "--bench", bench])
        .env("GREY_BENCH_FIGURES", figures_file());
    run(command.env("GREY_BENCH_ONLY", only))
}

fn dist_binary() -> Result<PathBuf, String> {
    run(cargo().args(["build", "--locked", "--profile", DIST, "--bin", "grey"]).args(WITH_BENCHMARKS))?;
    crate::package::target_directory().map(|target| target.join(DIST).join("grey"))
}

fn measure(name: &str, warm_up: Duration) -> Result<(), String> {
    match name {
        "consensus" => run_bench("cluster", "commits"),
        "scheduler" => run_bench("scheduler", ""),
        "network" => run_bench("network", ""),
        _ => {
            let growth = load(&dist_binary()?, 2 * warm_up)?.growth_mb_per_hour(warm_up);
            let file = figures_file();
            let known = fs::read_to_string(&file).unwrap_or_default();
            write(&file, format!("{known}memory_growth_mb_per_hour {growth}\n").as_bytes())
        }
    }
}

/// Compares the last figure of this name with its threshold.
fn judge(threshold: &Threshold, figures: &str) -> Result<String, String> {
    let mut values =
        figures.lines().filter_map(|line| line.strip_prefix(threshold.figure)?.trim().parse::<f64>().ok());
    let value =
        values.next_back().ok_or_else(|| format!("the benchmark measured no {}", threshold.figure))?;
    let is_met = if threshold.is_minimum { value > threshold.limit } else { value < threshold.limit };
    let sign = if threshold.is_minimum { '>' } else { '<' };
    let text = format!("{} = {value:.1} (must be {sign} {})", threshold.figure, threshold.limit);
    if is_met { Ok(text) } else { Err(text) }
}

/// Measures one figure, or all, and fails beyond a threshold. `warm_up` replaces the usual one of the memory's growth.
pub fn check(only: Option<&str>, warm_up: Option<Duration>) -> Result<(), String> {
    let chosen: Vec<&Threshold> =
        THRESHOLDS.iter().filter(|threshold| only.is_none_or(|only| only == threshold.name)).collect();
    if chosen.is_empty() {
        let names: Vec<&str> = THRESHOLDS.iter().map(|threshold| threshold.name).collect();
        return Err(format!("no such figure; there are {}", names.join(", ")));
    }
    write(&figures_file(), b"")?;
    let mut pipeline = Pipeline::new("benchmark");
    for threshold in chosen {
        pipeline.stage(threshold.name, || {
            measure(threshold.name, warm_up.unwrap_or(WARM_UP))?;
            println!("{}", judge(threshold, &read_text(&figures_file())?)?);
            Ok(())
        });
    }
    pipeline.finish()
}

fn sorted(mut values: Vec<f64>) -> Vec<f64> {
    values.sort_by(f64::total_cmp);
    values
}

/// The median, and the ends of its confidence interval of at least 95 %, from the binomial distribution of ranks. It
/// assumes nothing about the distribution of the values.
fn median_interval(values: Vec<f64>) -> Option<(f64, f64, f64)> {
    let values = sorted(values);
    let count = values.len();
    let (mut tail, mut chance, mut rank) = (0.0, 0.5f64.powi(i32::try_from(count).ok()?), 0);
    // `rank` values can be left out at each end, as long as the tails have at most 5 %.
    while 2.0 * (tail + chance) <= 0.05 {
        tail += chance;
        chance *= (count - rank) as f64 / (rank + 1) as f64;
        rank += 1;
    }
    let low = values.get(rank.checked_sub(1)?)?;
    let median = (values.get((count - 1) / 2)? + values.get(count / 2)?) / 2.0;
    Some((median, *low, *values.get(count - rank)?))
}

/// Runs both builds in turn and compares their throughput, pair by pair.
pub fn compare(revision: &str, pairs: usize, tasks: u32) -> Result<(), String> {
    let mut pipeline = Pipeline::new("comparison");
    let mut binaries = None;
    pipeline.stage("build", || {
        binaries = Some((upgrade::build_release(revision)?, dist_binary()?));
        Ok(())
    });
    if let Some((old, new)) = binaries {
        pipeline.stage("measure", || {
            let raw = results().join("comparison");
            let mut script = Command::new(root().join("benches/compare.sh"));
            script.env("GREY_BENCH_RUNS", &raw).arg(old).arg(new);
            run(script.args([pairs.to_string(), tasks.to_string(), (tasks / 50).max(1).to_string()]))
        });
        pipeline.stage("judge", || {
            let mut slower = Vec::new();
            for kind in ["equal", "different", "processes"] {
                let read = |side: &str| -> Result<Vec<f64>, String> {
                    let text = read_text(&results().join(format!("comparison/{kind}.{side}")))?;
                    Ok(text.lines().filter_map(|line| line.parse().ok()).collect())
                };
                let ratios = read("new")?.into_iter().zip(read("old")?).map(|(new, old)| new / old).collect();
                let (median, low, high) =
                    median_interval(ratios).ok_or("an interval of 95 % needs at least 6 pairs")?;
                println!("{kind:10} {median:.3} times as fast (95 % interval: {low:.3} to {high:.3})");
                if high < TOLERATED_RATIO {
                    slower.push(kind);
                }
            }
            if slower.is_empty() {
                Ok(())
            } else {
                Err(format!("slower than {revision}: {}", slower.join(", ")))
            }
        });
    }
    pipeline.finish()
}

/// Throughput of different tasks, and the node's CPU time for each, on so many CPUs.
fn throughput(binary: &std::path::Path, processors: usize) -> Result<(f64, f64), String> {
    let mut bench = Command::new("taskset");
    bench.args(["--cpu-list", &format!("0-{}", processors - 1)]).arg(binary);
    bench.args(["bench", "--quiet", "--json", "--only", "throughput", "--tasks", "100000"]);
    for variable in ["GREY_ADDR", "GREY_CONTEXT"] {
        bench.env_remove(variable);
    }
    let report: Value = serde_json::from_slice(&output_of(&mut bench)?).map_err(|error| error.to_string())?;
    let figure = |name: &str| report["noop_distinct"][name].as_f64().unwrap_or(0.0);
    Ok((figure("tasks_per_s"), figure("node_cpu_us_per_task")))
}

/// The last reports, one line each, newest last.
fn trend(history: &str) -> String {
    let mut text = "revision       tasks/s  CPU µs/task    memory MiB  scaling\n".to_owned();
    let lines: Vec<&str> = history.lines().collect();
    for line in lines.iter().rev().take(30).rev() {
        let _ = writeln!(text, "{line}");
    }
    text
}

/// Writes the report about CPU time, memory, costs, scaling and the busiest thread. Earlier reports in
/// `target/trends` show the trend.
pub fn report() -> Result<(), String> {
    let mut pipeline = Pipeline::new("report");
    pipeline.stage("measure", || {
        let binary = dist_binary()?;
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let (single, _) = throughput(&binary, 1)?;
        let (all, cpu_us) = throughput(&binary, processors)?;
        let loaded = load(&binary, REPORT_LOAD)?;
        let scaling = all / single / processors as f64;
        let used: f64 = loaded.threads.values().sum();
        let mut threads: BTreeMap<u64, &str> = BTreeMap::new();
        threads.extend(loaded.threads.iter().map(|(name, seconds)| ((seconds * 1e3) as u64, name.as_str())));
        let (busiest_ms, busiest) = threads.pop_last().unwrap_or_default();
        let revision = text_of(Command::new("git").current_dir(root()).args(["rev-parse", "--short", "HEAD"]))?;
        let memory = loaded.last_allocated_mib();
        let history = root().join("target/trends/reports.txt");
        let known = fs::read_to_string(&history).unwrap_or_default();
        let line = format!("{revision:12} {all:>9.0} {cpu_us:>12.0} {memory:>13.1} {scaling:>8.2}\n");
        write(&history, format!("{known}{line}").as_bytes())?;
        let hour_usd = std::env::var("GREY_CI_USD_PER_MINUTE").ok().and_then(|text| text.parse::<f64>().ok());
        let cost = hour_usd.map_or_else(
            || "cost: set GREY_CI_USD_PER_MINUTE to the price of this machine".to_owned(),
            |usd| format!("cost: {:.4} USD for 1,000,000 tasks at full load", usd / 60.0 / all * 1e6),
        );
        let text = format!(
            "{}\n{cost}\nscaling: {processors} CPUs run {:.2} times as many tasks as 1\nconstant load: {:.1} % of \
             a CPU for {} tasks in {} s\nnext bottleneck: thread `{busiest}`, {:.0} % of that CPU time\n",
            trend(&read_text(&history)?),
            all / single,
            100.0 * used / REPORT_LOAD.as_secs_f64(),
            loaded.tasks,
            REPORT_LOAD.as_secs(),
            busiest_ms as f64 / 10.0 / used,
        );
        print!("{text}");
        write(&results().join("report.txt"), text.as_bytes())
    });
    pipeline.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_beyond_their_threshold_are_refused() {
        let [consensus, scheduler, ..] = &THRESHOLDS;
        assert!(judge(consensus, "consensus_p99_ms 120\nconsensus_p99_ms 99.9\n").is_ok());
        assert!(judge(consensus, "consensus_p99_ms 100").is_err());
        assert!(judge(scheduler, "scheduler_placements_per_s 10001").is_ok());
        assert!(judge(scheduler, "scheduler_placements_per_s 10000").is_err());
        assert!(judge(scheduler, "consensus_p99_ms 1").unwrap_err().contains("measured no"));
    }

    #[test]
    fn interval_of_the_median_leaves_out_as_many_values_as_the_binomial_distribution_allows() {
        let values = |count: u32| (1..=count).map(f64::from).rev().collect::<Vec<_>>();
        assert_eq!(median_interval(values(5)), None);
        assert_eq!(median_interval(values(6)), Some((3.5, 1.0, 6.0)));
        assert_eq!(median_interval(values(10)), Some((5.5, 2.0, 9.0)));
        assert_eq!(median_interval(values(20)), Some((10.5, 6.0, 15.0)));
    }
}
