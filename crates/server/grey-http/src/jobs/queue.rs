//! The outlines of unfinished jobs. It is the only answer that may show a tenant the work of others.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::Response;
use grey_api::{Queue, QueuedJob, RunningTask};
use grey_core::{Job, JobId, Phase};
use grey_server::auth::Principal;
use grey_server::node::Node;
use grey_server::views;

use super::range_text;
use crate::query::Parameters;
use crate::reply::{Refusal, json, value};

/// The jobs and the tasks after which a page ends. The control thread does nothing else while it reads them.
const MAX_JOBS: usize = 1_000;
const MAX_TASKS: usize = 10_000;
const MAX_RANGES: usize = 1_000;

fn outline(state: &grey_core::State, id: JobId, job: &Job, now_ms: u64) -> Option<QueuedJob> {
    let tasks = job.info.tasks;
    let spec = state.spec(tasks.first)?;
    let running = state.live().range(tasks.first..tasks.end()).filter_map(|(task, live)| {
        let Phase::Running { worker } = live.phase else { return None };
        Some(RunningTask {
            id: task.to_string(),
            node: state.workers().get(&worker)?.name.to_string(),
            running_ms: live.clock.map_or(0, |clock| now_ms.saturating_sub(clock.started_ms)),
        })
    });
    let [waiting, _] = views::waiting_ranges(state, id)?;
    let labels = job.info.labels.iter().filter(|(key, _)| QueuedJob::LABELS.contains(&key.as_str()));
    Some(QueuedJob {
        id: id.to_string(),
        first_task: tasks.first.to_string(),
        user: spec.options.run_as.as_ref().map_or(&job.info.submitter, |user| &user.name).clone(),
        labels: labels.cloned().collect(),
        counts: views::counts(&job.counts),
        created_at_ms: job.info.created_at_ms,
        awaited_jobs: state.job_wait(id).map(|wait| wait.after.len() as u64),
        cpu_millicores: spec.resources.cpu_millicores,
        memory_bytes: spec.resources.memory_bytes,
        devices: spec.devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect(),
        timeout_ms: spec.timeout_ms,
        waiting: waiting.iter().take(MAX_RANGES).map(range_text).collect(),
        running: running.take(MAX_TASKS).collect(),
    })
}

/// `GET /v1/queue`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let from = query.get("from").map(|text| value("from", text)).transpose()?.unwrap_or(JobId(0));
    let only_others = query.get("others").map(|text| value("others", text)).transpose()?.unwrap_or(false);
    let own = principal.visible();
    let page = node.live.control.read_linearizable(move |replica| {
        let state = replica.state();
        let mut page = Queue { jobs: Vec::new(), next: None };
        let mut tasks = 0;
        let is_shown =
            |job: &Job| if own.has(job.info.tenant) { !only_others } else { state.has_public_queue() };
        if only_others && !state.has_public_queue() {
            return page;
        }
        for (id, job) in state.jobs().range(from..).filter(|(_, job)| is_shown(job)) {
            if page.jobs.len() == MAX_JOBS || tasks >= MAX_TASKS {
                page.next = Some(id.to_string());
                break;
            }
            let found = outline(state, *id, job, replica.cluster_ms());
            tasks += found.as_ref().map_or(0, |job| job.running.len() + job.waiting.len());
            page.jobs.extend(found);
        }
        page
    });
    json(&page.await?)
}
