//! Deletion of the content of ended jobs.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use grey_api::{ContentDeleted, ErrorCode, Problem};
use grey_core::{
    Command, DeleteContent, DeleteFields, INPUTS_LEVEL, JobId, JobInfo, JobInputs, JobRecord, Rejection,
    StoredBytes, TaskId, TaskRange,
};
use grey_request::rejected;

use super::filter::{JobFilter, LabelFilter};
use crate::accounting::VERIFIES_LABEL;
use crate::auth::Scope;
use crate::history::records::Records;
use crate::http::reply::{Refusal, blocking, json, value};
use crate::leader::verification::reexecution_name;
use crate::node::Node;
use crate::problems::unreadable;
use crate::views::{self, TASKS_READ};

/// Re-executions whose content is deleted at the same time.
const CONCURRENT_DELETIONS: usize = 16;
/// Re-executions that are read at once.
const JOBS_READ: usize = 1_000;

/// `DELETE /v1/jobs/{id}/content`.
pub(crate) async fn delete(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let job: JobId = value("id", &id)?;
    let (info, mut deleted_bytes) = delete_of_job(&node, job).await?;
    // A re-execution has written the same output. A repeated request finds those that have ended since.
    let deleting =
        stream::iter(ended_reexecutions(&node, job, &info).await?).map(|job| delete_of_job(&node, job));
    let mut deleting = deleting.buffer_unordered(CONCURRENT_DELETIONS);
    while let Some(deleted) = deleting.next().await {
        match deleted {
            Ok((_, bytes)) => deleted_bytes = deleted_bytes.saturating_add(bytes),
            Err(Refusal(problem)) if problem.code == ErrorCode::NotRetained => {}
            Err(refusal) => return Err(refusal),
        }
    }
    json(&ContentDeleted { job: job.to_string(), deleted_bytes })
}

/// Deletes the content of an ended job. Returns its facts, and the bytes for which its tenant was charged.
async fn delete_of_job(node: &Node, job: JobId) -> Result<(JobInfo, u64), Refusal> {
    let is_live = node.control.find_live(move |state| state.jobs().contains_key(&job).then_some(())).await?;
    if is_live.is_some() {
        return Err(Refusal(rejected(&Rejection::ContentInUse { job, by: job })));
    }
    let record = views::ended_job(node, job).await?;
    let (info, ended_at_ms) = (record.info.clone(), record.ended_at_ms);
    if node.retention.applied.is_deleted(job) {
        return Ok((info, 0));
    }
    let flow = views::flow(node, job).await?;
    let records = node.records.clone();
    let inputs = JobInputs::of_job(record.groups.iter().map(|(_, spec)| spec), flow.as_ref());
    let stored = blocking(move || output_of(&records, job, &record)).await?.plus(inputs.stored());
    let is_shared = |inputs: &Vec<_>| !inputs.is_empty() && node.membership().feature_level >= INPUTS_LEVEL;
    let added = DeleteFields { inputs: Some(inputs.blobs().collect()).filter(is_shared) };
    let deleted_bytes = stored.total();
    let command = DeleteContent { tenant: info.tenant, job, tasks: info.tasks, ended_at_ms, stored, added };
    node.control.propose(Command::DeleteContent(command)).await?;
    Ok((info, deleted_bytes))
}

/// The job before which all re-executions of a job's tasks were submitted. `None` if no task was verified.
async fn end_of_reexecutions(node: &Node, job: JobId, tasks: TaskRange) -> Result<Option<JobId>, Problem> {
    let mut end = None;
    for first in (tasks.first.0..tasks.end().0).step_by(TASKS_READ) {
        let read = node.control.read_with_history(move |state| {
            state.verdicts_of(job)?;
            let part = (first..tasks.end().0).take(TASKS_READ).map(TaskId);
            // A verification that has not started may have replaced one that has.
            let ends = part.filter_map(|task| state.verification(task)).map(|verification| {
                JobId(verification.started.map_or(u64::MAX, |started| started.0.saturating_add(1)))
            });
            Some(ends.max())
        });
        let Some(of_part) = read.await? else { break };
        end = end.max(of_part);
    }
    Ok(end)
}

/// The ended jobs of all verifications of a job's tasks. The state has only the latest verification of each task, so
/// their labels identify them.
async fn ended_reexecutions(node: &Node, job: JobId, info: &JobInfo) -> Result<Vec<JobId>, Refusal> {
    let (mut found, mut before) = (Vec::new(), end_of_reexecutions(node, job, info.tasks).await?);
    while let Some(end) = before.filter(|end| *end > job) {
        let (scope, labels) = (Scope::Only(info.tenant), vec![LabelFilter::of(VERIFIES_LABEL)?]);
        let filter = JobFilter { since_ms: 0, scope, name: None, labels, state: None, search: None };
        let (page, next) = filter.page(node, end, JOBS_READ).await?;
        for other in page.iter().filter(|other| other.ended) {
            let task = other.labels.get(VERIFIES_LABEL).and_then(|task| task.parse::<TaskId>().ok());
            // Users can set the label, too.
            if task.is_some_and(|task| info.tasks.contains(task) && other.name == reexecution_name(task)) {
                found.push(value("id", &other.id)?);
            }
        }
        before = next;
    }
    Ok(found)
}

/// The output for which a job's tenant was charged, from the job's records.
fn output_of(records: &Records, job: JobId, record: &JobRecord) -> Result<StoredBytes, Problem> {
    let mut stored = StoredBytes::default();
    let positions = records.report_positions(record.info.tasks).map_err(|error| unreadable(&error))?;
    for position in positions {
        let Some(report) = records.report(position).map_err(|error| unreadable(&error))? else { continue };
        let is_charged =
            |leaf: &u32| report.origin(*leaf).is_none_or(|origin| origin.charged_at_ms.is_none());
        for (_, run) in (0..).zip(&report.runs).filter(|(leaf, _)| is_charged(leaf)) {
            let is_of_job = run.context.as_ref().is_some_and(|context| context.job == job);
            let Some(spec) = record.spec(run.finished.tasks.first).filter(|_| is_of_job) else { continue };
            let one = StoredBytes::of_result(&run.finished.result, spec.output_limit_bytes);
            stored = stored.plus(one.times(run.finished.tasks.count));
        }
    }
    Ok(stored)
}
