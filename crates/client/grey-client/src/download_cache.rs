//! Removes the caller's download caches from the workers.

use grey_api::{Client, ConstraintsRequest, JobRequest, TaskRequest, calls};

use crate::error::Error;
use crate::{NoticeKind, Reporter, harmless};

/// A job with a task for each worker that takes one now.
pub async fn purge_job(
    client: &Client,
    tenant: Option<String>,
    reporter: &dyn Reporter,
) -> Result<JobRequest, Error> {
    let capacity = client.call(calls::get_capacity().tenant(tenant.as_deref())).await?;
    let mut tasks = Vec::new();
    for workers in &capacity.workers {
        if !workers.present || !workers.open {
            let text = format!(
                "these workers take no tasks now, and keep your downloads: {}",
                workers.names.join(", ")
            );
            reporter.notify(NoticeKind::Failure, &harmless(&text));
            continue;
        }
        tasks.extend(workers.names.iter().map(|name| TaskRequest {
            name: Some(name.clone()),
            command: vec!["true".to_owned()],
            purge_download_cache: true,
            // A busy worker has room for this.
            cpu_millicores: Some(0),
            memory_bytes: Some(0),
            constraints: Some(ConstraintsRequest {
                workers: vec![name.clone()],
                partition: workers.labels.get("partition").cloned(),
                ..ConstraintsRequest::default()
            }),
            ..TaskRequest::default()
        }));
    }
    if tasks.is_empty() {
        return Err(Error::failed("no worker takes tasks now, so nothing was purged"));
    }
    Ok(JobRequest { name: "purge the download cache".to_owned(), tenant, tasks, ..JobRequest::default() })
}
