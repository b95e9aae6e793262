//! Measures the latency and the throughput of a cluster through its API.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use grey_api::{Client, JobCreated, JobRequest, JobStatus, TaskRequest, calls};
use serde::Serialize;

use crate::Reporter;
use crate::connection::session::Target;
use crate::error::Error;
use crate::random::fresh_key;
use crate::waiting::job::waiting_reason;

/// A job that waits for so long gets a note with its reason.
const NOTE_AFTER: Duration = Duration::from_secs(3);

/// Quantiles of a latency in microseconds.
#[derive(Debug, Serialize)]
pub struct Latency {
    pub samples: usize,
    pub p50_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
}

/// Tasks over time.
#[derive(Debug, Serialize)]
pub struct Throughput {
    pub tasks: u64,
    pub elapsed_ms: u64,
    pub tasks_per_s: u64,
    /// CPU time of the node per task, in microseconds; `None` for a remote cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_cpu_us_per_task: Option<u64>,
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

pub fn has_exited(process_id: u32) -> bool {
    facts(process_id).is_none()
}

/// CPU time of a process so far, in microseconds (fields 14 and 15, in ticks of 10 ms).
fn cpu_us(process_id: u32) -> u64 {
    let fields = facts(process_id).unwrap_or_default();
    fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum::<u64>()
        * 10_000
}

/// The cluster that is measured.
pub struct Bench<'a> {
    target: &'a Target,
    reporter: &'a dyn Reporter,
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

impl<'a> Bench<'a> {
    pub fn new(
        target: &'a Target,
        tenant: Option<String>,
        process_id: Option<u32>,
        reporter: &'a dyn Reporter,
    ) -> Bench<'a> {
        Bench { target, reporter, tenant, process_id, open: OpenJobs::default() }
    }

    /// Notes once why a job waits, such as in a cluster without workers. Never ends.
    pub async fn note_waiting(&self) -> Infallible {
        let client = self.client();
        loop {
            let before = self.open.first();
            tokio::time::sleep(NOTE_AFTER).await;
            if let Some(job) = before.filter(|job| self.open.first().as_ref() == Some(job))
                && let Ok(status) = client.call(calls::get_job(&job)).await
                && let Ok(Some(reason)) = waiting_reason(&client, &status).await
            {
                self.reporter.note(&format!("{job} waits: {reason}"));
                core::future::pending::<()>().await;
            }
        }
    }

    /// Cancels the open jobs, which would go on in a cluster that stays.
    pub async fn cancel(&self) -> Result<(), Error> {
        let client = self.client();
        for job in self.open.0.take() {
            client.call(calls::cancel_job(&job)).await?;
        }
        Ok(())
    }

    fn client(&self) -> Client {
        self.target.client(self.reporter)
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

fn noop(bench: &Bench<'_>) -> JobRequest {
    let task = TaskRequest { executor: Some("noop".to_owned()), ..TaskRequest::default() };
    JobRequest { tasks: vec![task], tenant: bench.tenant.clone(), ..JobRequest::default() }
}

pub async fn commit(bench: &Bench<'_>, samples: u32) -> Result<Latency, Error> {
    let client = bench.client();
    let mut taken = Vec::new();
    for _ in 0..samples {
        let request = noop(bench);
        let key = key(bench.process_id.is_some())?;
        let begun = Instant::now();
        let created = client.call(calls::submit_job(&request, key.as_deref())).await?;
        taken.push(micros(begun));
        // Wait for the job, so that samples do not overlap.
        bench.open.add(&created);
        bench.open.ended(&client, &created.job).await?;
    }
    Ok(latency(taken))
}

pub async fn one_at_a_time(bench: &Bench<'_>, samples: u32) -> Result<Latency, Error> {
    let client = bench.client();
    let mut taken = Vec::new();
    for _ in 0..samples {
        let request = noop(bench);
        let key = key(bench.process_id.is_some())?;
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
pub enum Kind {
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

/// The way in which tasks are submitted.
#[derive(Clone, Copy)]
pub struct Load {
    /// Tasks per request.
    pub batch: u32,
    /// Requests in flight.
    pub connections: u32,
}

pub async fn throughput(bench: &Bench<'_>, load: Load, tasks: u32, kind: Kind) -> Result<Throughput, Error> {
    let next = Arc::new(AtomicU32::new(0));
    let begun = Instant::now();
    let cpu_before = bench.cpu_us();
    let mut connections = tokio::task::JoinSet::new();
    let local = tokio::task::LocalSet::new();
    for _ in 0..load.connections {
        let client = bench.client();
        let next = next.clone();
        let tenant = bench.tenant.clone();
        let batch = load.batch;
        let is_own = bench.process_id.is_some();
        let open = bench.open.clone();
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
