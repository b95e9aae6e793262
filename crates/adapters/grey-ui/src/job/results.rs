//! The output files on a job's page. Those of the last stages come first, because a pipeline ends with its results.

use std::cmp::Reverse;

use grey_api::{JobStatus, StageStatus, TaskStatus, calls};
use grey_io::escapes::plain;

use crate::graph::columns;
use crate::session::{Failure, Session};
use crate::tasks::File;
use crate::text::count;

/// Files that are visible at once, and files on the page.
const FILES_OPEN: usize = 12;
const MAX_FILES: usize = 200;
/// Stages whose first tasks are read, and the number of these tasks.
const STAGES_READ: usize = 6;
const TASKS_READ: u64 = 50;

#[derive(Default)]
pub(super) struct Results {
    /// Each file with the name of its task.
    pub(super) first: Vec<(File, String)>,
    pub(super) folded: Vec<(File, String)>,
    /// The files that are not on the page, in words.
    pub(super) more: Option<String>,
}

fn number_of(task: &str) -> u64 {
    task.trim_start_matches('t').parse().unwrap_or_default()
}

impl Results {
    /// `listed` are the tasks that the page has read already.
    pub(super) async fn of(
        session: &Session,
        job: &JobStatus,
        stages: &[StageStatus],
        listed: &[TaskStatus],
    ) -> Result<Results, Failure> {
        if job.content_deleted {
            return Ok(Results::default());
        }
        let mut last_first: Vec<(usize, &StageStatus)> =
            columns(stages).into_iter().zip(stages).rev().collect();
        last_first.sort_by_key(|(column, _)| Reverse(*column));
        let (tasks, mut read) = (u64::from(job.tasks), Vec::new());
        if (listed.len() as u64) < tasks && job.counts.completed > 0 {
            let has_run = |stage: &&StageStatus| {
                stage.state == "failed" || stage.completed.is_some_and(|done| done > 0)
            };
            let with_results = last_first.iter().map(|(_, stage)| *stage).filter(has_run).take(STAGES_READ);
            let mut pages = Vec::from_iter(with_results.map(|stage| (stage.first_task.clone(), stage.tasks)));
            if stages.is_empty() {
                pages.push((
                    format!("t{}", number_of(&job.first_task) + tasks.saturating_sub(TASKS_READ)),
                    tasks,
                ));
            }
            for (from, tasks) in pages {
                let page =
                    calls::list_job_tasks(&job.id).from(from.as_str()).limit(tasks.clamp(1, TASKS_READ));
                read.extend(session.call(page).await?.tasks);
            }
        }
        let mut known: Vec<&TaskStatus> = listed.iter().chain(&read).collect();
        known.sort_by_cached_key(|task| {
            let number = number_of(&task.id);
            let has_it =
                |stage: &StageStatus| number.wrapping_sub(number_of(&stage.first_task)) < stage.tasks;
            (last_first.iter().position(|(_, stage)| has_it(stage)), number)
        });
        known.dedup_by(|one, other| one.id == other.id);
        let finished = job.counts.completed + job.counts.failed + job.counts.cancelled;
        Ok(Results::new(&known, known.iter().filter(|task| task.ended()).count() as u64 >= finished))
    }

    fn new(tasks: &[&TaskStatus], are_all: bool) -> Results {
        let results = || {
            tasks.iter().filter_map(|task| Some((task.kept.as_deref().or(task.result.as_ref())?, &task.name)))
        };
        let mut files =
            results().flat_map(|(result, name)| File::all_of(result).map(|file| (file, plain(name))));
        let first: Vec<_> = files.by_ref().take(FILES_OPEN).collect();
        let folded = files.by_ref().take(MAX_FILES - FILES_OPEN).collect();
        // A result with very many files has only their number.
        let unlisted = results().filter_map(|(result, _)| Some(result.directory.as_ref()?.files));
        let more = match (unlisted.fold(files.count() as u64, u64::saturating_add), are_all) {
            (0, true) => None,
            (0, _) if first.is_empty() => Some("Tasks that are not on this page may have files".to_owned()),
            (0, _) => Some("Other tasks may have more files".to_owned()),
            (hidden, true) => Some(format!("{} not listed here", count(hidden, "file"))),
            (hidden, false) => Some(format!("At least {} not listed here", count(hidden, "file"))),
        };
        Results { first, folded, more }
    }
}
