//! `grey job queue`.

use std::collections::BTreeSet;

use grey_api::{Client, QueuedJob, calls};
use grey_client::error::Error;
use grey_client::{harmless, units};
use grey_request::amount;

use crate::cli::output::{Output, table};

const HEADER: [&str; 10] =
    ["JOB", "USER", "WAITING", "RUNNING", "CPUS", "MEMORY", "DEVICES", "TIME", "LIMIT", "NODES"];

fn row(job: &QueuedJob) -> Vec<String> {
    let devices = Vec::from_iter(job.devices.iter().map(|(kind, count)| format!("{kind}={count}")));
    let longest_ms = job.running.iter().map(|task| task.running_ms).max();
    let nodes = BTreeSet::from_iter(job.running.iter().map(|task| task.node.as_str()));
    vec![
        job.id.clone(),
        harmless(&job.user),
        (job.counts.pending + job.counts.assigned).to_string(),
        job.counts.running.to_string(),
        units::shown_cores(job.cpu_millicores),
        amount::size(job.memory_bytes),
        harmless(&devices.join(",")),
        longest_ms.map(units::shown_span).unwrap_or_default(),
        units::shown_span(job.timeout_ms),
        harmless(&Vec::from_iter(nodes).join(",")),
    ]
}

pub(super) async fn show(client: &Client, output: &Output) -> Result<u8, Error> {
    let mut jobs = Vec::new();
    let mut from = Some("j0".to_owned());
    while let Some(first) = from {
        let page = client.call(calls::get_queue().from(first.as_str())).await?;
        jobs.extend(page.jobs);
        from = page.next;
    }
    output.results(&jobs, || table(&HEADER, &Vec::from_iter(jobs.iter().map(row))))?;
    Ok(0)
}
