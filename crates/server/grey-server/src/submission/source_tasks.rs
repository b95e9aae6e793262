//! Checks of the tasks of earlier jobs whose output files a submission uses.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{ErrorCode, Problem};
use grey_core::{Broken, Content, JobId, Source, Submit, TaskId, TaskRange, TenantId};
use grey_request::{TaskGroup, earlier_job};

use super::flow::without;
use crate::auth::Scope;
use crate::history::reports::{LastReport, Results};
use crate::node::{Node, StoredWork};
use crate::problems::unreadable;
use crate::retention::Class;
use crate::{task_ranges, views};

/// The most tasks of earlier jobs whose output files a submission can use.
const EARLIER_TASKS: usize = 1_000;

/// Refuses tasks of earlier jobs whose output files cannot be inputs: foreign, unfinished and failed ones. The
/// ascending ranges in `checked` are known to be none of these.
pub(super) async fn check_source_tasks(
    stored: &StoredWork,
    scope: Scope,
    submission: &Submit,
    checked: &[TaskRange],
) -> Result<(), Problem> {
    let unchecked: Vec<TaskRange> =
        earlier(submission).into_iter().flat_map(|range| without(range, checked)).collect();
    let Some(tasks) = task_ranges::at_most(unchecked, EARLIER_TASKS) else {
        let detail = format!("`inputs_from` names more than {EARLIER_TASKS} tasks of earlier jobs");
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("inputs_from");
        return Err(problem.limit(EARLIER_TASKS as u64).hint("name their job instead, as in `j7/split`"));
    };
    if tasks.is_empty() {
        return Ok(());
    }
    let tasks: Vec<TaskId> = tasks.into_iter().collect();
    let (ended, mut reports) =
        (views::facts_of_ended(stored, &tasks, tasks.len(), scope.into()).await?, LastReport::default());
    if let Some(task) = tasks.iter().find(|task| ended.iter().all(|facts| facts.task != **task)) {
        let problem = Problem::new(ErrorCode::NotEnded, format!("task {task} has not ended"));
        return Err(problem.field("inputs_from").hint(format!("`grey task wait {task}` waits for it")));
    }
    for facts in &ended {
        let state = views::task_status(stored, facts, &mut reports)?.state;
        if state != "completed" {
            let detail = format!("task {} is {state}, so its output files are incomplete", facts.task);
            return Err(Problem::new(ErrorCode::Conflict, detail).field("inputs_from"));
        }
    }
    Ok(())
}

/// The tasks of earlier jobs whose output files a submission uses.
pub(super) fn earlier(submission: &Submit) -> Vec<TaskRange> {
    let inputs = submission.flow.stages.iter().flat_map(|stage| &stage.inputs);
    task_ranges::disjoint(inputs.flat_map(|input| &input.sources).filter_map(|source| match source {
        Source::Tasks(range) => Some(*range),
        Source::Stage(_) | Source::Part { .. } => None,
    }))
}

/// Refuses earlier tasks whose output files may have been removed. The ranges ascend, so each job is read once: its
/// record can have megabytes.
pub(crate) async fn check_outputs_retained(
    stored: &StoredWork,
    ranges: Vec<TaskRange>,
) -> Result<(), Problem> {
    let (mut job_end, mut ended_at_ms) = (TaskId(0), None);
    for range in ranges {
        let mut first = range.first;
        while first < range.end() {
            let expired =
                || stored.retention.not_retained(format!("the output of task {first}"), Class::Results);
            if first >= job_end {
                (job_end, ended_at_ms) = job_of(stored, first).await?.ok_or_else(expired)?;
            }
            let end = job_end.min(range.end());
            let tasks =
                TaskRange { first, count: u32::try_from(end.0.saturating_sub(first.0)).unwrap_or(u32::MAX) };
            let are_kept = |are_small| {
                ended_at_ms.is_none_or(|ended_at_ms| {
                    stored.retention.may_be_named(&stored.records, ended_at_ms, are_small)
                })
            };
            if !(are_kept(false) || (are_kept(true) && have_small_files(stored, tasks).await?)) {
                return Err(expired());
            }
            first = end;
        }
    }
    Ok(())
}

/// The task that follows the job of a task, and the time of the job's end, unless it is live.
async fn job_of(stored: &StoredWork, task: TaskId) -> Result<Option<(TaskId, Option<u64>)>, Problem> {
    let live =
        move |state: &grey_core::State| Some(state.jobs().get(&state.group_of(task)?.1.job)?.info.tasks);
    if let Some(tasks) = stored.live.control.find_live(live).await? {
        return Ok(Some((tasks.end(), None)));
    }
    let found = stored.records.job_of(task).map_err(|error| unreadable(&error))?;
    Ok(found.map(|(_, record)| (record.info.tasks.end(), Some(record.ended_at_ms))))
}

/// Whether the records of ended tasks contain all their output files. More than [`EARLIER_TASKS`] are not read.
async fn have_small_files(stored: &StoredWork, tasks: TaskRange) -> Result<bool, Problem> {
    if tasks.count as usize > EARLIER_TASKS {
        return Ok(false);
    }
    for task in tasks.tasks() {
        let (_, attempt) = views::ended_attempt(stored, task, None).await?;
        let mut files = attempt.run().into_iter().flat_map(|(run, _)| &run.finished.result.files);
        if files.any(|file| !matches!(file.content, Content::Inline(_))) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Replaces the names of earlier jobs, such as `j7/split`, by their tasks. Returns these, ascending: they are the
/// tenant's own, and have succeeded.
pub(super) async fn name_tasks_of_earlier_jobs(
    node: &Node,
    tenant: TenantId,
    groups: &mut [TaskGroup],
) -> Result<Vec<TaskRange>, Problem> {
    let own: BTreeSet<String> = groups.iter().filter_map(|group| group.request.name.clone()).collect();
    let (mut known, mut all) = (BTreeMap::<String, String>::new(), Vec::new());
    for request in groups.iter_mut().map(|group| &mut group.request) {
        for name in request.inputs_from.iter_mut().map(|input| &mut input.task).chain(&mut request.items_from)
        {
            let Some((job, stage)) = earlier_job(name).filter(|_| !own.contains(name.as_str())) else {
                continue;
            };
            if !known.contains_key(name.as_str()) {
                let found = succeeded_tasks(node, tenant, job, stage)
                    .await
                    .map_err(|problem| problem.field("inputs_from"))?;
                known.insert(name.clone(), text_of(&found));
                all.extend(found);
            }
            *name = known.get(name.as_str()).cloned().unwrap_or_default();
            // A short name can stand for thousands of ranges, which are parsed and copied later.
            grey_node::memory::take(8 * name.len())?;
        }
    }
    Ok(task_ranges::disjoint(all))
}

fn text_of(ranges: &[TaskRange]) -> String {
    let text = |range: &TaskRange| format!("{}..t{}", range.first, range.end().0 - 1);
    ranges.iter().map(text).collect::<Vec<_>>().join(",")
}

/// The tasks of an ended job that have this name, or all of them. Each must have succeeded.
pub(crate) async fn succeeded_tasks(
    node: &Node,
    tenant: TenantId,
    job: JobId,
    name: Option<&str>,
) -> Result<Vec<TaskRange>, Problem> {
    if views::tenant_of_job(&node.stored, job).await? != Some(tenant) {
        return Err(views::no_such("job", job));
    }
    let status = views::job(&node.stored, job).await?;
    if !status.ended {
        let problem = Problem::new(ErrorCode::NotEnded, format!("job {job} has not ended"));
        return Err(problem.hint(format!("`grey job wait {job}` waits for it")));
    }
    let (_, groups) = views::groups(&node.stored, job).await?;
    let named = groups.iter().filter(|(_, spec)| name.is_none_or(|name| spec.name == name));
    let mut reruns = named.clone().filter_map(|(_, spec)| spec.options.partial_rerun);
    let whole_job = reruns.find(|rerun| rerun.lacks_tasks || name.is_none()).map(|rerun| rerun.of);
    let with_results = named.clone().filter(|(_, spec)| !spec.job_facts().was_empty);
    let ranges = task_ranges::disjoint(with_results.map(|(tasks, _)| *tasks));
    if ranges.is_empty() && named.count() > 0 {
        let detail =
            format!("`{}` of job {job} had no items, so it has no output files", name.unwrap_or_default());
        return Err(Problem::new(ErrorCode::Conflict, detail));
    }
    if ranges.is_empty() {
        let names: BTreeSet<&str> = groups.iter().map(|(_, spec)| spec.name.as_str()).take(20).collect();
        let detail = format!("job {job} has no task with the name `{}`", name.unwrap_or_default());
        let problem = Problem::new(ErrorCode::InvalidRequest, detail);
        return Err(problem.hint(format!("its names are {}", Vec::from_iter(names).join(", "))));
    }
    if let Some(whole_job) = whole_job {
        let detail = format!(
            "job {job} repeats only some of these tasks of {whole_job}, so their output files are incomplete"
        );
        return Err(Problem::new(ErrorCode::Conflict, detail).hint(format!(
            "`grey job rerun {whole_job} --all` runs all of them; for only the repeated ones, write `{}`",
            text_of(&ranges)
        )));
    }
    if status.counts.completed == u64::from(status.tasks) {
        return Ok(ranges);
    }
    let record = node.stored.records.flow(job).map_err(|error| unreadable(&error))?;
    for (stage, broken) in record.iter().flat_map(|record| record.flow.stages.iter().zip(&record.broken)) {
        if matches!(broken, Some(Broken::Partial(_)))
            && ranges.iter().any(|range| range.contains(stage.tasks.first))
        {
            let detail = format!(
                "these tasks of job {job} lack the items of failed ones, so their output files are incomplete"
            );
            return Err(Problem::new(ErrorCode::Conflict, detail)
                .hint(format!("`grey job rerun {job}` completes them")));
        }
    }
    let mut results = Results::new(node.stored.records.clone());
    let check = grey_node::memory::read_history(move || {
        for task in ranges.iter().flat_map(|range| range.tasks()) {
            if results.success(task)?.is_none() {
                let detail =
                    format!("task {task} of job {job} has not succeeded, so its output files are incomplete");
                return Err(Problem::new(ErrorCode::Conflict, detail));
            }
        }
        Ok(ranges)
    });
    check.await?
}
