//! Finds the task that has produced a file, by a search of history from its newest report. It blocks the thread.

use std::time::{Duration, Instant};

use grey_api::{Problem, Producer};
use grey_core::{AttemptResult, ReportRecord, TaskId};
use grey_node::blobs::directories;
use grey_proof::Digest;
use grey_proof::provenance::ListedKind;
use tokio::runtime::Handle;

use crate::node::StoredWork;
use crate::problems::unreadable;

/// The time for which 1 request searches.
const SEARCH_TIME: Duration = Duration::from_secs(1);

fn has_file(stored: &StoredWork, result: &AttemptResult, file: Digest) -> bool {
    let Some(directory) = result.directory() else {
        return result.files.iter().any(|listed| listed.content.digest() == file);
    };
    // Expired outputs have no listing.
    let entries =
        Handle::current().block_on(directories::listing(&stored.blobs, directory)).unwrap_or_default();
    entries.iter().any(|entry| matches!(entry.kind, ListedKind::File { digest, .. } if digest == file))
}

fn producer_in(
    stored: &StoredWork,
    report: &ReportRecord,
    tenant: Option<&str>,
    file: Digest,
) -> Option<TaskId> {
    let mut next_leaf = 0;
    report.runs.iter().find_map(|run| {
        let (tasks, result, first_leaf) = (run.finished.tasks, &run.finished.result, next_leaf);
        next_leaf += tasks.count;
        run.context.as_ref().filter(|context| tenant.is_none_or(|tenant| *tenant == *context.tenant))?;
        (result.outcome.is_success() && grey_node::memory::briefly(|| has_file(stored, result, file)))
            .then_some(())?;
        tasks
            .tasks()
            .zip(first_leaf..)
            .find_map(|(task, leaf)| (!report.refused.contains(&leaf)).then_some(task))
    })
}

/// Searches the reports before a position, of 1 tenant or of all.
pub fn find(
    stored: &StoredWork,
    tenant: Option<&str>,
    file: Digest,
    before: u64,
) -> Result<Producer, Problem> {
    let (begun, failed) = (Instant::now(), |error| unreadable(&error));
    let first = stored.records.reports_from(0, 1).map_err(failed)?.pop().map_or(0, |report| report.position);
    let end = stored.records.last_report_position().map_err(failed)?.map_or(0, |last| last + 1);
    for position in (first..end.min(before)).rev() {
        let task = stored
            .records
            .report(position)
            .map_err(failed)?
            .and_then(|report| producer_in(stored, &report, tenant, file));
        if task.is_some() || begun.elapsed() >= SEARCH_TIME {
            return Ok(Producer { task: task.map(|task| task.to_string()), next: Some(position) });
        }
    }
    Ok(Producer { task: None, next: None })
}
