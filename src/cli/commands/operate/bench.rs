//! `grey bench`: measures a temporary cluster in an empty data directory, or a given cluster.

use std::path::PathBuf;
use std::time::Duration;

use grey_api::calls;
use grey_client::Reporter;
use grey_client::benchmark::{
    Bench, Kind, Latency, Load, Throughput, commit, has_exited, one_at_a_time, throughput,
};
use grey_client::connection::session::{Remote, Target};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::Error;
use grey_client::random::fresh_key;
use grey_client::system::block_on;
use serde::Serialize;

use crate::cli::output::Output;
use crate::cli::start::start;

/// Arguments of `grey bench`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey bench                                    all figures, about half a minute
  grey bench --tasks 1000000 --only throughput  one figure, longer
  grey bench --dir /mnt/fast --json             on another disk
  grey bench --addr https://10.0.0.1:7654       the cluster at that URL, with your token

Without --addr, --context or their variables, it starts a cluster of its own and removes it afterwards.
If you name a cluster, the tasks run there as yours, alongside its other work, and stay in its history.")]
pub struct BenchArguments {
    /// Directory for the temporary cluster, removed afterwards [default: the system's temporary directory]
    #[arg(long, value_name = "DIR", help_heading = "Selection")]
    dir: Option<PathBuf>,
    /// Measure only this figure
    #[arg(long, value_enum, help_heading = "Selection")]
    only: Option<Figure>,
    /// Number of tasks for the throughput figures
    #[arg(long, default_value_t = 200_000, help_heading = "Load")]
    tasks: u32,
    /// Tasks per request
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000), help_heading = "Load")]
    batch: u32,
    /// Maximum requests in flight
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=64), help_heading = "Load")]
    connections: u32,
    /// Number of samples for the latency figures
    #[arg(long, default_value_t = 2_000, help_heading = "Load")]
    samples: u32,
    /// Number of processes for the process figure
    #[arg(long, default_value_t = 2_000, help_heading = "Load")]
    processes: u32,
}

/// Figures that `--only` selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Figure {
    /// Latency of a submission, one at a time
    Commit,
    /// Latency of a `noop` task from submission to finish, one at a time
    OneAtATime,
    /// Throughput of `noop` tasks
    Throughput,
    /// Throughput of `true` processes
    Processes,
}

/// The results of all measurements.
#[derive(Debug, Default, Serialize)]
struct Report {
    /// Address of the measured cluster; `None` for a temporary one.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    version: &'static str,
    optimized: bool,
    commit: Option<Latency>,
    one_at_a_time: Option<Latency>,
    /// Equal tasks, which are kept as runs.
    noop_equal: Option<Throughput>,
    /// Tasks that all differ.
    noop_distinct: Option<Throughput>,
    processes: Option<Throughput>,
}

/// Measures the given cluster, or a temporary one.
pub fn bench(arguments: &BenchArguments, named: Option<Remote>, output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let report = match named {
        Some(remote) => {
            if arguments.dir.is_some() {
                let message = format!(
                    "--dir sets the directory of a temporary cluster, and cannot be used with the cluster at \
                     {remote}"
                );
                return Err(Error::usage(message).hint(
                    "leave out --dir, or leave out --addr and --context and unset GREY_ADDR and GREY_CONTEXT",
                ));
            }
            output.note(&format!("measuring the cluster at {remote}"));
            let (shown, target) = (remote.to_string(), Target::Remote(Box::new(remote)));
            let bench = Bench::new(&target, target.tenant(), None, output);
            let report = block_on(async {
                let mut signals = StopSignals::watch()?;
                let report = until_signal(&bench, arguments, &mut signals, output).await?;
                tokio::select! {
                    cancelled = bench.cancel() => cancelled?,
                    () = signals.recv() => {}
                }
                Ok::<_, Error>(report)
            })?;
            report.map(|report| Report { cluster: Some(shown), ..report })
        }
        None => measure_own(arguments, output)?,
    };
    let report = match report {
        Ok(report) => report,
        Err(Stopped { exit_status }) => return Ok(exit_status),
    };
    output.result(&report, || shown(&report))?;
    Ok(0)
}

/// A signal has ended the benchmark.
struct Stopped {
    exit_status: u8,
}

/// Measures a temporary cluster, then stops and removes it.
fn measure_own(arguments: &BenchArguments, output: &Output) -> Result<Result<Report, Stopped>, Error> {
    let parent = arguments.dir.clone().unwrap_or_else(std::env::temp_dir);
    // The background process has another working directory.
    let parent = std::path::absolute(&parent).map_err(|error| Error::io("use", "--dir", &error))?;
    let directory = parent.join(format!("grey-bench-{}", fresh_key()?));
    output.note(&format!("measuring a temporary cluster in {}", directory.display()));
    block_on(async {
        let mut signals = StopSignals::watch()?;
        if !start(&directory, output)? {
            return Err(Error::failed(format!("another process uses {}", directory.display())));
        }
        let target = Target::Local(directory.clone(), start);
        let client = target.client(output);
        let status = client.call(calls::get_cluster()).await?;
        let bench = Bench::new(&target, None, Some(status.process_id), output);
        let report = until_signal(&bench, arguments, &mut signals, output).await;
        let ended = client.call(calls::shut_down_cluster()).await;
        if ended.is_ok() {
            for _ in 0..1_000 {
                if has_exited(status.process_id) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        drop(std::fs::remove_dir_all(&directory));
        report
    })
}

async fn until_signal(
    bench: &Bench<'_>,
    arguments: &BenchArguments,
    signals: &mut StopSignals,
    output: &Output,
) -> Result<Result<Report, Stopped>, Error> {
    tokio::select! {
        report = measure(bench, arguments, output) => report.map(Ok),
        never = bench.note_waiting() => match never {},
        () = signals.recv() => Ok(Err(Stopped { exit_status: signals.exit_status })),
    }
}

async fn measure(bench: &Bench<'_>, arguments: &BenchArguments, output: &Output) -> Result<Report, Error> {
    let load = Load { batch: arguments.batch, connections: arguments.connections };
    let wanted = |figure| arguments.only.is_none_or(|only| only == figure);
    let mut report = Report {
        version: env!("CARGO_PKG_VERSION"),
        optimized: !cfg!(debug_assertions),
        ..Report::default()
    };
    if wanted(Figure::Commit) {
        output.note("commit latency");
        report.commit = Some(commit(bench, arguments.samples).await?);
    }
    if wanted(Figure::OneAtATime) {
        output.note("one task at a time");
        report.one_at_a_time = Some(one_at_a_time(bench, arguments.samples).await?);
    }
    if wanted(Figure::Throughput) {
        output.note("noop tasks, equal");
        report.noop_equal = Some(throughput(bench, load, arguments.tasks, Kind::Equal).await?);
        output.note("noop tasks, all different");
        report.noop_distinct = Some(throughput(bench, load, arguments.tasks, Kind::Distinct).await?);
    }
    if wanted(Figure::Processes) {
        output.note("processes");
        report.processes = Some(throughput(bench, load, arguments.processes, Kind::Process).await?);
    }
    Ok(report)
}

fn shown(report: &Report) -> String {
    let mut text = String::new();
    let ms = |us: u64| format!("{}.{:02} ms", us / 1_000, us % 1_000 / 10);
    for (name, found) in [("commit", &report.commit), ("one at a time", &report.one_at_a_time)] {
        if let Some(found) = found {
            text.push_str(&format!(
                "{name:16} p50 {}  p99 {}  p99.9 {}  max {}  ({} samples)\n",
                ms(found.p50_us),
                ms(found.p99_us),
                ms(found.p999_us),
                ms(found.max_us),
                found.samples
            ));
        }
    }
    for (name, found) in [
        ("noop, equal", &report.noop_equal),
        ("noop, different", &report.noop_distinct),
        ("processes", &report.processes),
    ] {
        if let Some(found) = found {
            let cpu = found.node_cpu_us_per_task;
            let cpu =
                cpu.map(|cpu| format!(", {cpu} µs of the node's CPU time per task")).unwrap_or_default();
            text.push_str(&format!(
                "{name:16} {} tasks/s  ({} tasks in {} ms{cpu})\n",
                found.tasks_per_s, found.tasks, found.elapsed_ms
            ));
        }
    }
    if !report.optimized {
        text.push_str("This is a debug build: build with --release for meaningful figures.\n");
    }
    text
}
