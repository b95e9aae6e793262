//! Runs tasks of a job again: the failed ones, all, or some.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Extension, Path, Query, State};
use axum::http::HeaderMap;
use axum::response::Response;
use grey_api::{ErrorCode, JobStatus, Problem};
use grey_core::{
    Flow, FlowSubmission, GroupSubmission, Items, JobId, JobInfo, Submit, TaskId, TaskRange, TaskSpec, limits,
};
use grey_proof::Digest;
use grey_request::ranges;

use super::reply::{Refusal, value};
use super::submit::{created, given_key, key, keyed_behalf, propose, refuse};
use super::{flow, task_filter, task_ranges, views};
use crate::auth::{Principal, Scope};
use crate::clock::wall_ms;
use crate::node::Node;
use crate::reports::LastReport;
use crate::retention::Class;

/// Tasks that are read at once.
const PAGE_TASKS: u32 = 1_000;
/// The advice for a selection that is too large: each of its tasks has a copy of the spec.
const FEWER_TASKS: &str =
    "name fewer tasks (`--task`, or `tasks` in the API), or rerun the whole job (`--all`)";

/// The tasks of a job that are run again.
enum Which {
    /// Tasks that failed or were cancelled.
    Failed,
    /// All tasks, as they were submitted.
    All,
    /// Tasks in these ranges, which ascend and do not overlap.
    Only(Vec<TaskRange>),
}

impl Which {
    fn of(query: &HashMap<String, String>) -> Result<Which, Refusal> {
        match (query.get("which").map(String::as_str), query.get("tasks")) {
            (None | Some("failed"), None) => Ok(Which::Failed),
            (Some("all"), None) => Ok(Which::All),
            (None, Some(tasks)) => Ok(Which::Only(task_ranges::disjoint(ranges(tasks)?))),
            (Some(_), Some(_)) => Err(refuse("which", "`which` and `tasks` exclude one another")),
            (Some(_), None) => Err(refuse("which", "`which` must be `failed` or `all`")),
        }
    }

    /// The tasks of a job that may run again, from `from` on, and the task at which the next page begins.
    async fn page(
        &self,
        node: &Node,
        job: TaskRange,
        from: TaskId,
    ) -> Result<(Vec<TaskId>, TaskId), Problem> {
        if let Which::Only(ranges) = self {
            let rest = ranges.iter().skip(ranges.partition_point(|range| range.end() <= from));
            let tasks = rest.flat_map(|range| range.first.max(from).0..range.end().min(job.end()).0);
            let tasks: Vec<TaskId> = tasks.take(PAGE_TASKS as usize).map(TaskId).collect();
            let next = tasks.last().map_or(job.end(), |last| TaskId(last.0.saturating_add(1)));
            return Ok((tasks, next));
        }
        let left = u32::try_from(job.end().0.saturating_sub(from.0)).unwrap_or(u32::MAX);
        let part = TaskRange { first: from, count: left.min(PAGE_TASKS) };
        Ok((task_filter::candidates(node, part, "failed").await?, part.end()))
    }

    /// Whether a task of a page runs again. Named tasks must have ended, with any result.
    fn takes(&self, task: TaskId, state: &str) -> Result<bool, Refusal> {
        let Which::Only(_) = self else { return Ok(matches!(state, "failed" | "cancelled")) };
        if !matches!(state, "completed" | "failed" | "cancelled") {
            let problem = Problem::new(ErrorCode::NotEnded, format!("task {task} is {state}"));
            return Err(Refusal(problem.hint(format!("`grey task wait {task}` waits for it"))));
        }
        Ok(true)
    }
}

/// `POST /v1/jobs/{id}/rerun`: a new job of tasks of another.
pub(crate) async fn rerun(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<HashMap<String, String>>,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let id: JobId = value("id", &id)?;
    let which = Which::of(&query)?;
    let job = views::job(&node, id).await?;
    let (info, groups, flow) = match &which {
        Which::All => whole(&node, id).await?,
        which => part(&node, id, &job, which).await?,
    };
    let mut selection: Vec<&str> = query.iter().flat_map(|(name, value)| [name.as_str(), value]).collect();
    selection.sort_unstable();
    let body = format!("{id} {}", selection.join(" "));
    let named = matches!(principal.scope(), Scope::All).then_some(job.tenant.as_str());
    let behalf = keyed_behalf(&node, &principal, named, given_key(&headers)?).await?;
    let submission = Submit {
        tenant: info.tenant,
        submitter: behalf.submitter.clone(),
        name: job.name.clone(),
        labels: info.labels.clone(),
        key: key(&headers, &job.tenant, &job.name, body.trim_end().as_bytes())?,
        groups,
        flow,
        wall_ms: wall_ms(),
        within_quota: false,
    };
    let proposed = propose(&node, behalf.scope, submission, &[], Some(id)).await;
    let advised = |Refusal(problem)| {
        match problem.code {
        ErrorCode::TooLarge => Refusal(problem.hint(FEWER_TASKS)),
        ErrorCode::OutOfBounds if problem.limit == Some(limits::STAGE_LINKS as u64) && problem.field.as_deref() == Some("after") => {
            Refusal(problem.hint(format!(
                "the tasks that succeeded are too scattered to gather their files; `grey job rerun {id} --all` runs all"
            )))
        }
        _ => Refusal(problem),
    }
    };
    created(&node, &headers, proposed.map_err(advised)?)
}

type Again = (Arc<JobInfo>, Vec<GroupSubmission>, FlowSubmission);

/// The whole job as it was submitted: arrays stay arrays.
async fn whole(node: &Node, id: JobId) -> Result<Again, Refusal> {
    let (info, groups) = views::groups(node, id).await?;
    let flow = views::flow(node, id).await?;
    let ranges: Vec<TaskRange> = groups.iter().map(|(tasks, _)| *tasks).collect();
    let flow = flow.map_or_else(FlowSubmission::default, |flow| flow::as_submitted(&flow, &ranges));
    let group =
        |(tasks, spec): (TaskRange, TaskSpec)| GroupSubmission { spec: anywhere(spec), count: tasks.count };
    Ok((info, groups.into_iter().map(group).collect(), flow))
}

/// Some tasks, each as a group of its own.
async fn part(node: &Node, id: JobId, job: &JobStatus, which: &Which) -> Result<Again, Refusal> {
    let (mut groups, mut again, mut reports) = (Vec::new(), Vec::new(), LastReport::default());
    let flow = views::flow(node, id).await?;
    // `flow::again` takes the stages that do not run again for finished.
    let has_dependencies = flow.iter().flat_map(|flow| &flow.stages).any(|stage| !stage.after.is_empty());
    if has_dependencies && !job.ended {
        let problem = Problem::new(
            ErrorCode::NotEnded,
            format!("{id} has not ended, and the rerun of a job with dependencies needs its end"),
        );
        return Err(Refusal(problem.hint(format!("`grey job wait {id}` waits for it"))));
    }
    let (tasks, _) = views::tasks_of_job(node, id).await?;
    let head = views::facts(node, tasks.first).await?;
    let (mut from, mut size_bytes) = (tasks.first, 0);
    while from < tasks.end() {
        let page;
        (page, from) = which.page(node, tasks, from).await?;
        if page.is_empty() {
            continue;
        }
        for facts in &views::facts_of_tasks(node, id, page).await? {
            let state = views::task_status(node, facts, &mut reports)?.state;
            if !which.takes(facts.task, &state)? {
                continue;
            }
            size_bytes += least_bytes(&facts.spec);
            if size_bytes > limits::SUBMISSION_BYTES {
                let limit = limits::SUBMISSION_BYTES;
                let detail = format!("the selected tasks of {id} take more than {limit} bytes");
                return Err(Refusal(
                    Problem::new(ErrorCode::TooLarge, detail).limit(limit as u64).hint(FEWER_TASKS),
                ));
            }
            groups.push(GroupSubmission { spec: alone(node, facts, flow.as_ref()).await?, count: 1 });
            again.push(facts.task);
        }
        if groups.len() > limits::BATCH_TASKS {
            let detail = format!("the request selects more than {} tasks of {id}", limits::BATCH_TASKS);
            let problem = Problem::new(ErrorCode::OutOfBounds, detail).limit(limits::BATCH_TASKS as u64);
            return Err(Refusal(problem.hint(FEWER_TASKS)));
        }
    }
    if let Which::Only(ranges) = which {
        let named: u64 = ranges.iter().map(|range| u64::from(range.count)).sum();
        if named != again.len() as u64 {
            let detail =
                format!("`tasks` names {named} task(s), but only {} of them belong to {id}", again.len());
            return Err(refuse("tasks", detail));
        }
    }
    let Some(first) = groups.first_mut() else {
        let problem =
            Problem::new(ErrorCode::NotFound, format!("no task of {id} has failed or was cancelled"));
        return Err(Refusal(
            problem.hint(format!("`grey job rerun {id} --all` runs all of its tasks again")),
        ));
    };
    first.spec.options.webhook = head.spec.options.webhook.clone();
    let flow = flow.map_or_else(FlowSubmission::default, |flow| flow::again(&flow, &again));
    Ok((head.info, groups, flow))
}

/// A lower bound for the size of a spec in a submission. It stops the copying of specs that no submission can hold.
fn least_bytes(spec: &TaskSpec) -> usize {
    let environment = spec.environment.iter().map(|(name, value)| name.len() + value.len());
    let inputs = spec.inputs.iter().map(|input| input.path.len() + size_of::<Digest>());
    spec.command.iter().map(String::len).chain(environment).chain(inputs).sum()
}

/// The spec of a task that may run on any node, also if it was a re-execution.
fn anywhere(mut spec: TaskSpec) -> TaskSpec {
    spec.options.avoided_nodes = None;
    // The new job starts at once.
    (spec.options.after_jobs, spec.options.unmet_job) = (None, None);
    spec.options.listed_bytes = None;
    spec
}

/// The spec of a single task. It keeps the index and the item that the task had in its array.
pub(super) async fn alone(
    node: &Node,
    facts: &views::TaskFacts,
    flow: Option<&Flow>,
) -> Result<TaskSpec, Refusal> {
    let mut spec = anywhere(facts.spec.as_ref().clone());
    // The webhook belongs to the job.
    spec.options.webhook = None;
    let mut set = |name: &str, value: String| {
        // The item replaces a variable of its name, as on the worker.
        spec.environment.retain(|(other, _)| name != "GREY_ITEM" || other != name);
        if let Err(place) = spec.environment.binary_search_by(|(other, _)| other.as_str().cmp(name)) {
            spec.environment.insert(place, (name.to_owned(), value));
        }
    };
    if let Some(index) = facts.index {
        set("GREY_INDEX", index.to_string());
    }
    let stage = flow.and_then(|flow| flow.stage_of(facts.task));
    let position = facts.task.0.saturating_sub(stage.map_or(facts.task.0, |(_, stage)| stage.tasks.first.0));
    match stage.and_then(|(_, stage)| stage.items) {
        None => {}
        Some(Items::Numbers(first)) => {
            set("GREY_ITEM", first.saturating_add(i64::try_from(position).unwrap_or(i64::MAX)).to_string());
        }
        Some(Items::Listed(list)) => {
            let index = u32::try_from(position).unwrap_or(u32::MAX);
            drop(node.blobs.ensure(&list.digest).await);
            let item = node.items.item(&node.blobs.local, list, index).await;
            let item = match item {
                Ok(item) => item,
                Err(_)
                    if node.blobs.local.size_bytes(&list.digest).await.is_ok_and(|size| size.is_none()) =>
                {
                    let what = format!("the list of items of task {}", facts.task);
                    return Err(Refusal(node.keeping.not_retained(what, Class::Inputs)));
                }
                Err(error) => return Err(Problem::new(ErrorCode::Internal, error.to_string()).into()),
            };
            set("GREY_ITEM", item.text);
            spec.add_file_of_item(item.file);
        }
    }
    Ok(spec)
}
