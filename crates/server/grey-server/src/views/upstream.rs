//! The tasks of earlier jobs whose files have reached a job, directly or through other tasks.

use std::collections::BTreeSet;

use grey_api::{ErrorCode, Problem};
use grey_core::{InputRole, JobId, Stage, TaskId, TaskRange, TaskSpec};

use super::jobs::flow;
use super::task_facts::facts;
use crate::node::StoredWork;
use crate::task_ranges::disjoint;

/// The most steps whose own sources are followed. Each needs the record of its job.
const MAX_STEPS: usize = 256;

/// The tasks whose files some tasks of a stage got.
fn sources(stage: &Stage, spec: &TaskSpec, tasks: TaskRange) -> Vec<TaskRange> {
    let shared = stage.inputs_as(spec, InputRole::All).chain(stage.inputs_as(spec, InputRole::Items));
    let mut found: Vec<TaskRange> = shared.flat_map(|input| input.tasks.iter().copied()).collect();
    for input in stage.inputs_as(spec, InputRole::SameItem) {
        let (mut skipped, mut left) = (tasks.first.0.saturating_sub(stage.tasks.first.0), tasks.count);
        for range in &input.tasks {
            if let Some(rest) = TaskRange::between(TaskId(range.first.0 + skipped), range.end()) {
                found.push(TaskRange { count: rest.count.min(left), ..rest });
                left = left.saturating_sub(rest.count);
            }
            skipped = skipped.saturating_sub(range.count.into());
        }
    }
    found
}

/// Ascending ranges, all before the job's first task.
pub(super) async fn of_job(
    stored: &StoredWork,
    job: JobId,
    first_own: TaskId,
) -> Result<Vec<TaskRange>, Problem> {
    let stages = flow(stored, job).await?.map(|flow| flow.stages).unwrap_or_default();
    let named = stages.iter().flat_map(|stage| &stage.inputs).flat_map(|input| &input.tasks);
    let mut found = disjoint(named.copied().filter(|range| range.first < first_own));
    let (mut followed, mut next) = (BTreeSet::new(), 0);
    while let Some(range) = found.get(next).copied().filter(|_| followed.len() < MAX_STEPS) {
        next += 1;
        if range.count == 0 || !followed.insert((range.first, range.count)) {
            continue;
        }
        let facts = match facts(stored, range.first).await {
            Err(problem) if matches!(problem.code, ErrorCode::NotRetained | ErrorCode::NotFound) => continue,
            facts => facts?,
        };
        let end = facts.group.end().min(range.end());
        found.extend(TaskRange::between(end, range.end()));
        if let Some((flow, tasks)) = flow(stored, facts.job).await?.zip(TaskRange::between(range.first, end))
            && let Some((_, stage)) = flow.stage_of(range.first)
        {
            found.extend(sources(stage, &facts.spec, tasks));
        }
    }
    Ok(disjoint(found))
}
