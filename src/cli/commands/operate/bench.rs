//! `grey bench`: measures a temporary cluster in an empty data directory, or a given cluster.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use grey_api::{Client, JobCreated, JobRequest, JobStatus, TaskRequest, calls};
use grey_client::Reporter;
use grey_client::connection::session::{Remote, Target};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::Error;
use grey_client::random::fresh_key;
use grey_client::system::block_on;
use serde::Serialize;

use crate::cli::commands::work::job::waiting_reason;
use crate::cli::output::Output;
use crate::cli::start::start;

/// A job that waits for so long gets a note with its reason.
const NOTE_AFTER: Duration = Duration::from_secs(3);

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

/// Quantiles of a latency in microseconds.
#[derive(Debug, Serialize)]
struct Latency {
    samples: usize,
    p50_us: u64,
    p99_us: u64,
    p999_us: u64,
    max_us: u64,
}

/// Tasks over time.
#[derive(Debug, Serialize)]
struct Throughput {
    tasks: u64,
    elapsed_ms: u64,
    tasks_per_s: u64,
    /// CPU time of the node per task, in microseconds; `None` for a remote cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    node_cpu_us_per_task: Option<u64>,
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

fn latency(mut samples_us: Vec<u64>) -> Latency {
    samples_us.sort_unstable();
    let at = |per_mille: usize| {
        let last = samples_us.len().saturating_sub(1);
        samples_us.get((samples_us.len() * per_mille / 1_000).min(last)).copied().unwrap_or(0)
    };
    Latency {
        samples: samples_us.len(),
        p50_us: at(500),
        p99_us: at(990),
        p999_us: at(999),
        max_us: at(1_000),
    }
}

fn micros(begun: Instant) -> u64 {
    u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX)
}

/// The fields of `/proc/PID/stat` from the third on. `None` after the process has ended, even as a zombie.
fn facts(process_id: u32) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{process_id}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(") ")?;
    (!fields.starts_with(['Z', 'X'])).then(|| fields.to_owned())
}

/// CPU time of a process so far, in microseconds (fields 14 and 15, in ticks of 10 ms).
fn cpu_us(process_id: u32) -> u64 {
    let fields = facts(process_id).unwrap_or_default();
    fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum::<u64>()
        * 10_000
}

/// The cluster that is measured.
struct Bench<'a> {
    target: &'a Target,
    output: &'a Output,
    /// Tenant of the tasks; `None` leaves the choice to the cluster.
    tenant: Option<String>,
    /// The node's process; `None` for a remote cluster.
    process_id: Option<u32>,
    open: OpenJobs,
}

/// The submitted jobs that may not have ended.
#[derive(Clone, Default)]
struct OpenJobs(Rc<RefCell<BTreeSet<String>>>);

impl OpenJobs {
    fn add(&self, created: &JobCreated) {
        self.0.borrow_mut().insert(created.job.clone());
    }

    /// Waits until a job has ended.
    async fn ended(&self, client: &Client, job: &str) -> Result<JobStatus, Error> {
        loop {
            let status = client.call(calls::get_job(job).wait_ms(30_000)).await?;
            if status.ended {
                self.0.borrow_mut().remove(job);
                return Ok(status);
            }
        }
    }

    fn first(&self) -> Option<String> {
        self.0.borrow().first().cloned()
    }
}

impl Bench<'_> {
    /// Notes once why a job waits, such as in a cluster without workers. Never ends.
    async fn note_waiting(&self) -> Infallible {
        let client = self.client();
        loop {
            let before = self.open.first();
            tokio::time::sleep(NOTE_AFTER).await;
            if let Some(job) = before.filter(|job| self.open.first().as_ref() == Some(job))
                && let Ok(status) = client.call(calls::get_job(&job)).await
                && let Ok(Some(reason)) = waiting_reason(&client, &status).await
            {
                self.output.note(&format!("{job} waits: {reason}"));
                return core::future::pending().await;
            }
        }
    }

    /// Cancels the open jobs, which would go on in a cluster that stays.
    async fn cancel(&self) -> Result<(), Error> {
        let client = self.client();
        for job in self.open.0.take() {
            client.call(calls::cancel_job(&job)).await?;
        }
        Ok(())
    }

    fn client(&self) -> Client {
        self.target.client(self.output)
    }

    fn cpu_us(&self) -> Option<u64> {
        self.process_id.map(cpu_us)
    }
}

/// A remote cluster may refuse a submission for a moment because it is busy. The client retries only
/// submissions with a key. A temporary cluster needs none.
fn key(is_own: bool) -> Result<Option<String>, Error> {
    (!is_own).then(fresh_key).transpose()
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
            let (tenant, open) = (target.tenant(), OpenJobs::default());
            let bench = Bench { target: &target, output, tenant, process_id: None, open };
            let report = block_on(async {
                let mut signals = StopSignals::watch()?;
                let report = until_signal(&bench, arguments, &mut signals).await?;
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
        let (process_id, open) = (Some(status.process_id), OpenJobs::default());
        let bench = Bench { target: &target, output, tenant: None, process_id, open };
        let report = until_signal(&bench, arguments, &mut signals).await;
        let ended = client.call(calls::shut_down_cluster()).await;
        if ended.is_ok() {
            for _ in 0..1_000 {
                if facts(status.process_id).is_none() {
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
) -> Result<Result<Report, Stopped>, Error> {
    tokio::select! {
        report = measure(bench, arguments) => report.map(Ok),
        never = bench.note_waiting() => match never {},
        () = signals.recv() => Ok(Err(Stopped { exit_status: signals.exit_status })),
    }
}

async fn measure(bench: &Bench<'_>, arguments: &BenchArguments) -> Result<Report, Error> {
    let output = bench.output;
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
        report.noop_equal = Some(throughput(bench, arguments, arguments.tasks, Kind::Equal).await?);
        output.note("noop tasks, all different");
        report.noop_distinct = Some(throughput(bench, arguments, arguments.tasks, Kind::Distinct).await?);
    }
    if wanted(Figure::Processes) {
        output.note("processes");
        report.processes = Some(throughput(bench, arguments, arguments.processes, Kind::Process).await?);
    }
    Ok(report)
}

fn noop(bench: &Bench<'_>) -> JobRequest {
    let task = TaskRequest { executor: Some("noop".to_owned()), ..TaskRequest::default() };
    JobRequest { tasks: vec![task], tenant: bench.tenant.clone(), ..JobRequest::default() }
}

async fn commit(bench: &Bench<'_>, samples: u32) -> Result<Latency, Error> {
    let client = bench.client();
    let mut taken = Vec::new();
    for _ in 0..samples {
        let (request, key) = (noop(bench), key(bench.process_id.is_some())?);
        let begun = Instant::now();
        let created = client.call(calls::submit_job(&request, key.as_deref())).await?;
        taken.push(micros(begun));
        // Wait for the job, so that samples do not overlap.
        bench.open.add(&created);
        bench.open.ended(&client, &created.job).await?;
    }
    Ok(latency(taken))
}

async fn one_at_a_time(bench: &Bench<'_>, samples: u32) -> Result<Latency, Error> {
    let client = bench.client();
    let mut taken = Vec::new();
    for _ in 0..samples {
        let (request, key) = (noop(bench), key(bench.process_id.is_some())?);
        let begun = Instant::now();
        let created = client.call(calls::submit_job(&request, key.as_deref())).await?;
        bench.open.add(&created);
        must_be_completed(&bench.open.ended(&client, &created.job).await?)?;
        taken.push(micros(begun));
    }
    Ok(latency(taken))
}

/// Refuses a measurement with failed or cancelled tasks, which take another time.
fn must_be_completed(job: &grey_api::JobStatus) -> Result<(), Error> {
    if job.counts.completed == u64::from(job.tasks) {
        return Ok(());
    }
    Err(Error::failed(format!("job {} did not complete", job.id)))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Equal,
    Distinct,
    Process,
}

/// One batch as lines of JSON.
fn lines(kind: Kind, first: u32, count: u32) -> Vec<u8> {
    let mut body = Vec::new();
    for number in first..first.saturating_add(count) {
        let line = match kind {
            Kind::Equal => "{\"executor\":\"noop\"}\n".to_owned(),
            Kind::Distinct => format!("{{\"executor\":\"noop\",\"name\":\"n{number}\"}}\n"),
            Kind::Process => "{\"command\":[\"true\"],\"cpu_millicores\":500}\n".to_owned(),
        };
        body.extend_from_slice(line.as_bytes());
    }
    body
}

async fn throughput(
    bench: &Bench<'_>,
    arguments: &BenchArguments,
    tasks: u32,
    kind: Kind,
) -> Result<Throughput, Error> {
    let next = Arc::new(AtomicU32::new(0));
    let (begun, cpu_before) = (Instant::now(), bench.cpu_us());
    let (mut connections, local) = (tokio::task::JoinSet::new(), tokio::task::LocalSet::new());
    for _ in 0..arguments.connections {
        let (client, next, tenant, batch) =
            (bench.client(), next.clone(), bench.tenant.clone(), arguments.batch);
        let (is_own, open) = (bench.process_id.is_some(), bench.open.clone());
        let connection = async move {
            let mut jobs = Vec::new();
            loop {
                let first = next.fetch_add(batch, Ordering::Relaxed);
                if first >= tasks {
                    break;
                }
                let body = lines(kind, first, batch.min(tasks - first)).into();
                let key = key(is_own)?;
                let submit = calls::submit_tasks(key.as_deref()).tenant(tenant.as_deref());
                let created = client.call(submit.with_lines(body)).await?;
                open.add(&created);
                jobs.push(created.job);
            }
            // Others may use the same cluster, so wait only for these jobs. Most have ended before the last one.
            for job in jobs.iter().rev() {
                must_be_completed(&open.ended(&client, job).await?)?;
            }
            Ok::<_, Error>(())
        };
        connections.spawn_local_on(connection, &local);
    }
    let all = local.run_until(async {
        while let Some(joined) = connections.join_next().await {
            joined.map_err(|error| Error::failed(error.to_string()))??;
        }
        Ok::<_, Error>(())
    });
    all.await?;
    let elapsed_us = micros(begun).max(1);
    let cpu = bench.cpu_us().zip(cpu_before).map(|(after, before)| after.saturating_sub(before));
    Ok(Throughput {
        tasks: u64::from(tasks),
        elapsed_ms: elapsed_us / 1_000,
        tasks_per_s: u64::from(tasks) * 1_000_000 / elapsed_us,
        node_cpu_us_per_task: cpu.map(|cpu| cpu / u64::from(tasks.max(1))),
    })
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
