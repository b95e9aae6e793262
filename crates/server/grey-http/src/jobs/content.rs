//! Deletion of the content of ended jobs.

mod files;

use std::time::Duration;

use axum::extract::Path;
use axum::response::Response;
use files::Files;
use futures_util::{StreamExt, stream};
use grey_api::{ContentDeleted, ErrorCode, Problem, VERIFIES_LABEL};
use grey_core::{
    Cancel, Command, DeleteContent, DeleteFields, JobId, JobInfo, JobInputs, JobRecord, Rejection,
    StoredBytes, Target, TaskId, TenantId,
};
use grey_node::clock::wall_ms;
use grey_request::rejected;
use grey_server::auth::Scope;
use grey_server::history::records::Records;
use grey_server::leader::verification::reexecution_name;
use grey_server::node::StoredWork;
use grey_server::problems::unreadable;
use grey_server::submission::claims;
use grey_server::views;

use super::filter::{JobFilter, LabelFilter};
use crate::part::Part;
use crate::reply::{Refusal, json, value};

/// Re-executions whose content is deleted at the same time.
const CONCURRENT_DELETIONS: usize = 16;
/// Re-executions that are read at once.
const JOBS_READ: usize = 1_000;
/// The longest wait for the end of a cancelled re-execution.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// `DELETE /v1/jobs/{id}/content`.
pub(crate) async fn delete(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let job: JobId = value("id", &id)?;
    let (info, mut deleted_bytes) = delete_of_job(&stored, job).await?;
    // A re-execution writes the same output.
    let deleting = stream::iter(reexecutions(&stored, job, &info).await?)
        .map(|other| delete_reexecution(&stored, info.tenant, other));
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
pub(super) async fn delete_of_job(stored_work: &StoredWork, job: JobId) -> Result<(JobInfo, u64), Refusal> {
    let is_live = stored_work
        .live
        .control
        .find_live(move |state| state.jobs().contains_key(&job).then_some(()))
        .await?;
    if is_live.is_some() {
        return Err(Refusal(rejected(&Rejection::ContentInUse { job, by: job })));
    }
    let record = views::ended_job(stored_work, job).await?;
    let (info, ended_at_ms) = (record.info.clone(), record.ended_at_ms);
    if stored_work.retention.applied.is_deleted(job) {
        return Ok((info, 0));
    }
    let flow = views::flow(stored_work, job).await?;
    let records = stored_work.records.clone();
    let inputs = JobInputs::of_job(record.groups.iter().map(|(_, spec)| spec), flow.as_ref());
    let mut listed = Files::default();
    record.groups.iter().flat_map(|(_, spec)| spec.indexes()).for_each(|index| listed.add_list(index));
    flow.iter()
        .flat_map(|flow| &flow.stages)
        .filter_map(|stage| stage.items?.list())
        .for_each(|list| listed.add_list(list));
    let (stored, outputs) =
        grey_node::memory::read_history(move || output_of(&records, job, &record)).await??;
    let stored = stored.plus(inputs.stored());
    let files = (&inputs, listed.with_listed(stored_work).await?, outputs.with_listed(stored_work).await?);
    let (_deleting, times) = claims::deleting(stored_work, info.tenant).await;
    let files = Some(Box::new(files::forget(stored_work, (info.tenant, job), files, times)));
    let added = DeleteFields {
        inputs: Some(inputs.blobs().collect()).filter(|inputs: &Vec<_>| !inputs.is_empty()),
        files,
    };
    let deleted_bytes = stored.total();
    let command = DeleteContent { tenant: info.tenant, job, tasks: info.tasks, ended_at_ms, stored, added };
    stored_work.live.control.propose(Command::DeleteContent(command)).await?;
    Ok((info, deleted_bytes))
}

/// Deletes the content of a re-execution, after stopping it if it has not ended.
async fn delete_reexecution(
    stored: &StoredWork,
    tenant: TenantId,
    (job, has_ended): (JobId, bool),
) -> Result<(JobInfo, u64), Refusal> {
    if !has_ended {
        // It may have just ended. The deletion below tells.
        drop(
            stored
                .live
                .control
                .propose(Command::Cancel(Cancel { tenant, target: Target::Job(job), wall_ms: wall_ms() }))
                .await,
        );
        stored.live.control.wait_ended(job, None, STOP_TIMEOUT).await;
    }
    delete_of_job(stored, job).await.map_err(|Refusal(problem)| match problem.code {
        ErrorCode::NotEnded => {
            let detail = format!(
                "the job is deleted, but its re-execution {job} has the same files and has not stopped yet"
            );
            Refusal(
                Problem::new(ErrorCode::Unavailable, detail)
                    .hint("delete the job again")
                    .retry_after_ms(1_000),
            )
        }
        _ => Refusal(problem),
    })
}

/// The job before which all re-executions of a job's tasks were submitted. `None` if no task can have been verified.
async fn end_of_reexecutions(stored: &StoredWork, job: JobId) -> Result<Option<JobId>, Refusal> {
    let read = stored
        .live
        .control
        .read_with_history(move |state| (state.last_check_of(job), state.verdicts_of(job).is_some()));
    let (last, has_verdicts) = read.await?;
    if let Some(last) = last {
        return Ok(Some(JobId(last.0.saturating_add(1))));
    }
    let record = views::ended_job(stored, job).await?;
    let may_be_sampled = record.groups.iter().any(|(_, spec)| spec.options.reproducible.is_some());
    Ok((has_verdicts || may_be_sampled).then_some(JobId(u64::MAX)))
}

/// The jobs of all verifications of a job's tasks, and whether each has ended. The state does not keep them, so their
/// labels identify them.
async fn reexecutions(
    stored: &StoredWork,
    job: JobId,
    info: &JobInfo,
) -> Result<Vec<(JobId, bool)>, Refusal> {
    let (mut found, mut before) = (Vec::new(), end_of_reexecutions(stored, job).await?);
    while let Some(end) = before.filter(|end| *end > job) {
        let (scope, labels) = (Scope::Only(info.tenant), vec![LabelFilter::of(VERIFIES_LABEL)?]);
        let filter =
            JobFilter { since_ms: 0, scope: scope.into(), name: None, labels, state: None, search: None };
        let (page, next) = filter.page(stored, end, JOBS_READ).await?;
        for other in &page {
            let task = other.labels.get(VERIFIES_LABEL).and_then(|task| task.parse::<TaskId>().ok());
            // Users can set the label, too.
            if task.is_some_and(|task| info.tasks.contains(task) && other.name == reexecution_name(task)) {
                found.push((value("id", &other.id)?, other.ended));
            }
        }
        before = next;
    }
    Ok(found)
}

/// The output for which a job's tenant was charged, and its files, from the job's records.
fn output_of(records: &Records, job: JobId, record: &JobRecord) -> Result<(StoredBytes, Files), Problem> {
    let (mut stored, mut files) = (StoredBytes::default(), Files::default());
    let positions = records.report_positions(record.info.tasks).map_err(|error| unreadable(&error))?;
    for position in positions {
        let Some(report) = records.report(position).map_err(|error| unreadable(&error))? else { continue };
        for (leaf, run) in (0..).zip(&report.runs) {
            let is_of_job = run.context.as_ref().is_some_and(|context| context.job == job);
            let Some(spec) = record.spec(run.finished.tasks.first).filter(|_| is_of_job) else { continue };
            files.add_result(&run.finished.result);
            if report.origin(leaf).is_none_or(|origin| origin.charged_at_ms.is_none()) {
                let one = StoredBytes::of_result(&run.finished.result, spec.output_limit_bytes);
                stored = stored.plus(one.times(run.finished.tasks.count));
            }
        }
    }
    Ok((stored, files))
}
