//! Finds the earlier task with which a cache miss is compared. It blocks the thread.

use std::sync::Arc;

use grey_api::Problem;
use grey_core::{JobId, TaskId, TaskRange, TaskSpec, TenantId};
use tokio::runtime::Handle;

use crate::node::StoredWork;
use crate::problems::unreadable;
use crate::provenance::JobGroups;
use crate::views::TaskFacts;

/// The most ended jobs that are searched, and how many are read at once.
const MAX_JOBS_SEARCHED: usize = 2_000;
const JOBS_READ: usize = 20;
/// The most items of an earlier array that are searched.
const MAX_ITEMS_SEARCHED: usize = 100_000;

/// A task that the cache has no result for.
pub(super) struct Miss<'a> {
    /// Unset in a dry run.
    pub(super) id: Option<(JobId, TaskId)>,
    pub(super) tenant: TenantId,
    pub(super) job_name: &'a str,
    pub(super) job_labels: &'a [(String, String)],
    pub(super) spec: &'a Arc<TaskSpec>,
    /// The number of groups before its own that are alike. Nothing else tells them apart.
    pub(super) order: usize,
    pub(super) index: u32,
    pub(super) item: Option<String>,
}

pub(super) fn is_alike(other: &TaskSpec, own: &TaskSpec) -> bool {
    other.name == own.name && other.options.cache.is_some()
}

/// The build target of a job. All jobs of a build tool have the same name, and all its actions of one kind do, too.
fn target(labels: &[(String, String)]) -> Option<&str> {
    labels.iter().find(|(key, _)| key == "target").map(|(_, value)| value.as_str())
}

impl<'a> Miss<'a> {
    pub(super) fn of(
        stored: &StoredWork,
        facts: &'a TaskFacts,
        own: &mut JobGroups,
    ) -> Result<Miss<'a>, Problem> {
        let before = own.groups.iter().filter(|(tasks, _)| tasks.end() <= facts.task);
        Ok(Miss {
            id: Some((facts.job, facts.task)),
            tenant: facts.info.tenant,
            job_name: &facts.info.name,
            job_labels: &facts.info.labels,
            spec: &facts.spec,
            order: before.filter(|(_, spec)| is_alike(spec, &facts.spec)).count(),
            index: facts.index.unwrap_or(0),
            item: own.group(facts.task)?.item_text(stored, facts.task),
        })
    }
}

/// The latest cached task of an ended job that has the names and the target of this one, and its item or else its index.
/// Work without names, and each action of a target, is recognised by its command, if that has run before.
pub(super) fn last_run(stored: &StoredWork, miss: &Miss<'_>) -> Result<Option<(JobId, TaskId)>, Problem> {
    let (index, item, order) = (miss.index, miss.item.clone(), miss.order);
    let task_of = |job, (tasks, spec): &(TaskRange, TaskSpec)| {
        let with_item = item.as_ref().and_then(|_| {
            let mut groups = Handle::current().block_on(JobGroups::of(stored, job)).ok()?;
            let group = groups.group(tasks.first).ok()?;
            let same_place = tasks.tasks().nth(index as usize).into_iter();
            same_place
                .chain(tasks.tasks().take(MAX_ITEMS_SEARCHED))
                .find(|task| group.item_text(stored, *task) == item)
        });
        let task =
            with_item.or_else(|| tasks.tasks().find(|task| spec.index_of(tasks.first, *task) == index));
        task.map(|task| (job, task))
    };
    let own_target = target(miss.job_labels);
    let has_name = own_target.is_none() && (!miss.spec.name.is_empty() || !miss.job_name.is_empty());
    let (mut before, mut with_other_command) = (miss.id.map_or(JobId(u64::MAX), |(job, _)| job), None);
    for _ in 0..MAX_JOBS_SEARCHED / JOBS_READ {
        let jobs = stored.records.jobs_before(before, JOBS_READ).map_err(|error| unreadable(&error))?;
        let Some((oldest, _)) = jobs.last() else { break };
        before = *oldest;
        for (job, record) in &jobs {
            let counts = record.ended_at_ms > stored.records.horizons().history_ms
                && (record.info.tenant, record.info.name.as_str()) == (miss.tenant, miss.job_name)
                && target(&record.info.labels) == own_target;
            match record.groups.iter().filter(|(_, spec)| counts && is_alike(spec, miss.spec)).nth(order) {
                // A rerun has only some tasks of its array.
                Some(group) if has_name || group.1.command == miss.spec.command => {
                    match task_of(*job, group) {
                        None if group.1.options.array_part.is_some() || group.0.count == 1 => {}
                        found => return Ok(found),
                    }
                }
                Some(group) if with_other_command.is_none() => {
                    with_other_command = Some(task_of(*job, group))
                }
                _ => {}
            }
        }
    }
    Ok(with_other_command.flatten())
}
