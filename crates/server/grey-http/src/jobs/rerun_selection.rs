//! Selects the tasks of a job that run again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use grey_api::{ErrorCode, JobStatus, Problem, RerunRequest};
use grey_core::{Flow, JobId, TaskId, TaskRange, TaskSpec};
use grey_request::{StageRange, ranges};
use grey_server::history::reports::LastReport;
use grey_server::node::StoredWork;
use grey_server::views::task_filter;
use grey_server::{task_ranges, views};

use super::submit::refuse;
use crate::reply::Refusal;

/// Tasks that are read at once.
pub(crate) const PAGE_TASKS: u32 = 1_000;

/// The tasks of a job that are run again.
pub(crate) enum Which {
    /// Tasks that failed or were cancelled.
    Failed,
    /// All tasks, as they were submitted.
    All,
    /// Tasks in these ranges, which ascend and do not overlap.
    Only(Vec<TaskRange>),
    /// All tasks of some stages.
    Stages(StageRange),
}

impl Which {
    pub(crate) fn of(query: &HashMap<String, String>, request: &RerunRequest) -> Result<Which, Refusal> {
        let stages = StageRange { from: request.from_stages.clone(), until: request.until_stages.clone() };
        if !stages.is_everything() {
            if query.contains_key("which") || query.contains_key("tasks") {
                return Err(refuse("which", "`from_stages` and `until_stages` exclude `which` and `tasks`"));
            }
            return Ok(Which::Stages(stages));
        }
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
        stored: &StoredWork,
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
        Ok((task_filter::candidates(stored, part, "failed").await?, part.end()))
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

/// The ascending ranges of the tasks of some stages.
pub(crate) fn tasks_of_stages(
    range: &StageRange,
    groups: &[(TaskRange, TaskSpec)],
    flow: Option<&Flow>,
    job: &JobStatus,
) -> Result<Vec<TaskRange>, Refusal> {
    if !job.ended {
        let problem = Problem::new(ErrorCode::NotEnded, format!("{} has not finished", job.id));
        return Err(Refusal(problem.hint(format!("`grey job wait {}` waits for it", job.id))));
    }
    let mut awaited =
        BTreeMap::from_iter(groups.iter().map(|(_, spec)| (spec.name.clone(), BTreeSet::new())));
    let name_of = |task: TaskId| {
        let (_, spec) = groups.get(groups.partition_point(|(tasks, _)| tasks.end() <= task))?;
        Some(spec.name.clone())
    };
    let stages = flow.map_or(&[][..], |flow| &flow.stages);
    for stage in stages {
        let earlier =
            stage.after.iter().filter_map(|number| name_of(stages.get(*number as usize)?.tasks.first));
        awaited.entry(name_of(stage.tasks.first).unwrap_or_default()).or_default().extend(earlier);
    }
    let names = range.select(&awaited).map_err(|error| refuse("from_stages", error.to_string()))?;
    let selected = groups.iter().filter(|(_, spec)| names.contains(&spec.name));
    Ok(task_ranges::disjoint(selected.map(|(tasks, _)| *tasks)))
}

/// The ascending ranges of the tasks that run again. There is at least 1.
pub(crate) async fn select(
    stored: &StoredWork,
    id: JobId,
    job: &JobStatus,
    which: &Which,
) -> Result<Vec<TaskRange>, Refusal> {
    // In an ended job, each task that has not succeeded has failed or was cancelled. The search for successes can miss
    // some of tasks with very many attempts, which the counts reveal.
    let mut selected = scan(stored, id, which, !job.ended).await?;
    if job.ended
        && matches!(which, Which::Failed)
        && count(&selected) != job.counts.failed + job.counts.cancelled
    {
        selected = scan(stored, id, which, true).await?;
    }
    if let Which::Only(ranges) = which {
        let (named, found) = (count(ranges), count(&selected));
        if named != found {
            return Err(refuse(
                "tasks",
                format!("`tasks` names {named} task(s), but only {found} of them belong to {id}"),
            ));
        }
    }
    if selected.is_empty() {
        let problem =
            Problem::new(ErrorCode::NotFound, format!("no task of {id} has failed or was cancelled"));
        return Err(Refusal(
            problem.hint(format!("`grey job rerun {id} --all` runs all of its tasks again")),
        ));
    }
    Ok(selected)
}

/// Joins the selected tasks to ranges. `reads_states` checks each candidate, which costs a read of its record.
async fn scan(
    stored: &StoredWork,
    id: JobId,
    which: &Which,
    reads_states: bool,
) -> Result<Vec<TaskRange>, Refusal> {
    let (ids, _) = views::TaskIds::of(stored, id).await?;
    let (mut selected, mut reports, mut from) = (Vec::<TaskRange>::new(), LastReport::default(), TaskId(0));
    while let Some(tasks) = ids.starting_at(from).next() {
        let mut page;
        (page, from) = which.page(stored, tasks, tasks.first).await?;
        if reads_states && !page.is_empty() {
            for facts in &views::facts_of_tasks(stored, id, std::mem::take(&mut page)).await? {
                if which.takes(facts.task, &views::task_status(stored, facts, &mut reports)?.state)? {
                    page.push(facts.task);
                }
            }
        }
        for task in page {
            match selected.last_mut() {
                Some(last) if last.end() == task => last.count += 1,
                _ => selected.push(TaskRange::single(task)),
            }
        }
    }
    Ok(selected)
}

/// The number of tasks in ranges that do not overlap.
pub(crate) fn count(ranges: &[TaskRange]) -> u64 {
    ranges.iter().map(|range| u64::from(range.count)).sum()
}
