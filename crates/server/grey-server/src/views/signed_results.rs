//! Finds the results that some workers have signed, by a search of history. An index by worker would cost every report
//! a write, for a question that is asked after a rare incident. The search blocks its thread.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use grey_api::{ErrorCode, Problem, SignedResult, VERIFIES_LABEL};
use grey_core::{AttemptPointer, JobId, Outcome, ReportRecord, TaskId, TaskRange, Verdict};
use grey_proof::Digest;
use tokio::runtime::Handle;

use super::jobs::groups;
use super::task_filter::SEARCH_TIME;
use crate::history::records::LastBlock;
use crate::node::{Node, StoredWork};
use crate::problems::unreadable;

/// Reports that are read at once.
const REPORTS_READ: usize = 16;

/// The question of one page.
pub struct Search {
    pub workers: BTreeSet<Digest>,
    /// `None` for all tenants.
    pub tenant: Option<String>,
    pub from: AttemptPointer,
    pub limit: usize,
}

struct Found {
    /// The task, and then the one that computed the result of a cache hit.
    tasks: Vec<TaskId>,
    result: SignedResult,
}

struct Page<'a> {
    node: &'a Node,
    search: &'a Search,
    found: Vec<Found>,
    /// The answers of [`repeatable_tasks`].
    jobs: BTreeMap<JobId, Option<Vec<TaskRange>>>,
    block: LastBlock,
}

/// The tasks of a job that declare themselves safe to run again. `None` if the job has expired, or only checks others.
fn repeatable_tasks(stored: &StoredWork, job: JobId) -> Result<Option<Vec<TaskRange>>, Problem> {
    let (info, groups) = match Handle::current().block_on(groups(stored, job)) {
        Err(problem) if matches!(problem.code, ErrorCode::NotRetained | ErrorCode::NotFound) => {
            return Ok(None);
        }
        found => found?,
    };
    let declared = groups.iter().filter(|(_, spec)| {
        spec.options.reproducible.is_some()
            || spec.options.reexecutions.is_some()
            || spec.options.cache.is_some()
    });
    let is_check = info.labels.iter().any(|(name, _)| name == VERIFIES_LABEL);
    Ok((!is_check).then(|| declared.map(|(tasks, _)| *tasks).collect()))
}

impl Page<'_> {
    /// Adds the results of a report from a leaf on. Returns the first leaf for which the page has no room.
    fn add(&mut self, report: &ReportRecord, from_leaf: u32) -> Result<Option<u32>, Problem> {
        let mut next_leaf = 0u32;
        for run in &report.runs {
            let (tasks, outcome, first_leaf) = (run.finished.tasks, run.finished.result.outcome, next_leaf);
            next_leaf = next_leaf.saturating_add(tasks.count);
            let Some(context) = &run.context else { continue };
            if next_leaf <= from_leaf
                || self.search.tenant.as_deref().is_some_and(|tenant| *tenant != *context.tenant)
                || matches!(outcome, Outcome::Infrastructure | Outcome::Cancelled | Outcome::Interrupted)
            {
                continue;
            }
            let repeatable = match self.jobs.entry(context.job) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => place.insert(repeatable_tasks(&self.node.stored, context.job)?),
            };
            let Some(repeatable) = repeatable else { continue };
            for (task, leaf) in
                tasks.tasks().zip(first_leaf..next_leaf).filter(|(_, leaf)| *leaf >= from_leaf)
            {
                let origin = report.origin(leaf).map(|origin| origin.attempt.task);
                // In a record of hits, `refused` has leaves of the original report.
                if origin.is_none() && report.refused.binary_search(&leaf).is_ok() {
                    continue;
                }
                let last = self
                    .node
                    .stored
                    .records
                    .last_attempt(task, &mut self.block)
                    .map_err(|error| unreadable(&error))?;
                if last.is_some_and(|last| last.epoch > run.finished.epoch.0) {
                    continue;
                }
                if self.found.len() >= self.search.limit {
                    return Ok(Some(leaf));
                }
                let result = SignedResult {
                    task: task.to_string(),
                    job: context.job.to_string(),
                    tenant: context.tenant.to_string(),
                    worker: report.node.to_string(),
                    node: self.node.live.worker_name(&report.node),
                    exit_code: outcome.exit_code(),
                    cached_from: origin.map(|origin| origin.to_string()),
                    repeatable: repeatable.iter().any(|tasks| tasks.contains(task)),
                    verified_task: None,
                    verdict: None,
                };
                self.found.push(Found { tasks: [task].into_iter().chain(origin).collect(), result });
            }
        }
        Ok(None)
    }

    /// Searches until the page is full or the time is over. Returns where the next page begins.
    fn fill(&mut self) -> Result<Option<AttemptPointer>, Problem> {
        let (begun, mut next) = (Instant::now(), self.search.from);
        loop {
            let first_hit = next.position.checked_sub(AttemptPointer::FIRST_OF_HITS);
            let reports = match first_hit {
                Some(task) => self.node.stored.records.hits_from(task, REPORTS_READ),
                None => (self.node.stored.records.reports_from(next.position, REPORTS_READ))
                    .map(|reports| reports.into_iter().map(|report| (report.position, report)).collect()),
            };
            let reports = reports.map_err(|error| unreadable(&error))?;
            if reports.is_empty() {
                // Hits begin a page. So a client that verifies page by page sees that their origins are verified.
                let hits = AttemptPointer { position: AttemptPointer::FIRST_OF_HITS, leaf: 0 };
                return Ok(first_hit.is_none().then_some(hits));
            }
            for (position, report) in reports {
                let from_leaf = if position == next.position { next.leaf } else { 0 };
                if self.search.workers.contains(&report.node)
                    && let Some(leaf) = self.add(&report, from_leaf)?
                {
                    return Ok(Some(AttemptPointer { position, leaf }));
                }
                next = AttemptPointer { position: position.saturating_add(1), leaf: 0 };
                if begun.elapsed() >= SEARCH_TIME {
                    return Ok(Some(next));
                }
            }
        }
    }
}

/// Adds the verdicts. The state has contradictions and open verifications, and history has the rest.
fn with_verdicts(stored: &StoredWork, found: Vec<Found>) -> Result<Vec<SignedResult>, Problem> {
    let tasks: Vec<TaskId> = found.iter().flat_map(|found| found.tasks.iter().copied()).collect();
    let read = stored.live.control.read_with_history(move |state| {
        let verdict = |task| match state.is_contradicted(task) {
            true => Some((task, Some(Verdict::NotReproducible))),
            false if state.is_deferred(task) => Some((task, None)),
            false => state.verification(task).map(|row| (task, row.verdict)),
        };
        tasks.into_iter().filter_map(verdict).collect::<BTreeMap<_, _>>()
    });
    let (in_state, mut results) = (Handle::current().block_on(read)?, Vec::new());
    for Found { tasks, result } in found {
        let mut verified = Vec::new();
        for task in tasks {
            verified.extend(match in_state.get(&task) {
                Some(verdict) => Some((task, *verdict)),
                None => {
                    let own = stored.records.verdicts(task)?.into_iter().rfind(|leaf| leaf.task == task);
                    own.map(|leaf| (task, Some(leaf.verdict)))
                }
            });
        }
        let contradicted = verified.iter().find(|(_, verdict)| *verdict == Some(Verdict::NotReproducible));
        let chosen = contradicted.or(verified.first());
        results.push(SignedResult {
            verified_task: chosen.map(|(task, _)| task.to_string()),
            verdict: chosen.and_then(|(_, verdict)| *verdict).map(|verdict| verdict.name().to_owned()),
            ..result
        });
    }
    Ok(results)
}

/// A page of results, and where the next one begins.
pub fn page(node: &Node, search: &Search) -> Result<(Vec<SignedResult>, Option<AttemptPointer>), Problem> {
    if search.workers.is_empty() {
        return Ok((Vec::new(), None));
    }
    let mut page =
        Page { node, search, found: Vec::new(), jobs: BTreeMap::new(), block: LastBlock::default() };
    let next = page.fill()?;
    Ok((with_verdicts(&node.stored, page.found)?, next))
}
