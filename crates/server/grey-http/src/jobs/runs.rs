//! The tasks of several jobs with their metrics, for a table of runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::Extension;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use grey_api::comparison::is_parameter;
use grey_api::metrics::{self, MetricsFiles};
use grey_api::{ErrorCode, Problem, Right, Run, RunList, RunsRequest, Subject};
use grey_core::{JobId, JobInfo, TaskId};
use grey_request::{COMMIT_LABELS, DATA_LABEL_PREFIX, refuse};
use grey_server::auth::{self, Principal};
use grey_server::history::reports::LastReport;
use grey_server::node::StoredWork;
use grey_server::views::task_item::TaskItems;
use grey_server::views::{self, TaskFacts};

use super::run_outputs::with_outputs;
use super::{ANSWER_BYTES, listed_bytes};
use crate::part::Part;
use crate::reply::{Refusal, json, parse, value, whole};

pub(crate) const PATH: &str = "/v1/runs";
const PAGE_RUNS: usize = 1_000;
/// A page ends after this time, because it may have to read large logs, or files in a bucket.
const PAGE_TIME: Duration = Duration::from_secs(2);
/// Tasks whose files are read at the same time.
const CONCURRENT_TASKS: usize = 8;

/// The place at which a page begins.
#[derive(Clone, Copy, Default)]
struct Cursor {
    job: JobId,
    task: TaskId,
}

impl Cursor {
    fn of(text: &str) -> Result<Cursor, Refusal> {
        let (job, task) = text.split_once('/').unwrap_or((text, ""));
        Ok(Cursor { job: value("cursor", job)?, task: value("cursor", task)? })
    }
}

/// The facts that the runs of a job share.
struct JobFacts {
    commit: Option<String>,
    differs_from_commit: bool,
    data: BTreeMap<String, String>,
    shows_variables: bool,
    files: Arc<MetricsFiles>,
}

impl JobFacts {
    fn of(info: &JobInfo, principal: &Principal, patterns: &[String]) -> Result<JobFacts, Problem> {
        let label = |wanted: &str| info.labels.iter().find(|(key, _)| key == wanted).map(|(_, value)| value);
        let [commit, files_label] = COMMIT_LABELS.map(label);
        let mut files = MetricsFiles::of_labels(info.labels.iter().map(|(key, value)| (key, value)));
        for pattern in patterns {
            files.add(pattern).map_err(|error| refuse("metrics", format!("`metrics`: {error}")))?;
        }
        let mut data = BTreeMap::new();
        for (key, versions) in &info.labels {
            data.extend(key.strip_prefix(DATA_LABEL_PREFIX).map(|name| (name.to_owned(), versions.clone())));
        }
        Ok(JobFacts {
            data,
            commit: commit.cloned(),
            differs_from_commit: files_label.is_some_and(|files| !files.starts_with("same")),
            // A bundle with variables needs the same right.
            shows_variables: principal.clone().acting_for(Some(info.tenant)).may(Right::ChangeWork),
            files: Arc::new(files),
        })
    }
}

struct Page<'a> {
    stored: &'a StoredWork,
    runs: Vec<Run>,
    size_bytes: usize,
    begun: Instant,
    reports: LastReport,
}

impl Page<'_> {
    fn is_full(&self) -> bool {
        self.runs.len() >= PAGE_RUNS
            || self.size_bytes > ANSWER_BYTES
            || (!self.runs.is_empty() && self.begun.elapsed() > PAGE_TIME)
    }

    /// Adds tasks of one job. Returns the first one for which the page has no room.
    async fn add(&mut self, tasks: &[TaskFacts], job: &JobFacts) -> Result<Option<TaskId>, Refusal> {
        let stored = self.stored;
        let mut items = TaskItems::default();
        for part in tasks.chunks(CONCURRENT_TASKS) {
            if self.is_full() {
                return Ok(part.first().map(|facts| facts.task));
            }
            let mut reading = Vec::new();
            for facts in part {
                let (mut task, attempt) = views::status_and_attempt(stored, facts, &mut self.reports)?;
                task.item = items.of(stored, facts).await;
                let variables = facts.spec.environment.iter();
                let shown =
                    variables.filter(|(name, value)| job.shows_variables && is_parameter(name, value));
                let run = Run {
                    task,
                    commit: job.commit.clone(),
                    differs_from_commit: job.differs_from_commit,
                    variables: shown.cloned().collect(),
                    data: job.data.clone(),
                    metrics: Vec::new(),
                    problems: Vec::new(),
                    output: None,
                };
                reading.push(with_outputs(run, stored, facts, attempt, job.files.clone()));
            }
            let runs: Vec<Run> = stream::iter(reading).buffered(CONCURRENT_TASKS).collect().await;
            for run in runs {
                let variables = run.variables.iter().map(|(name, value)| name.len() + value.len());
                let metrics = run.metrics.iter().map(|metric| metric.name.len() + metric.value.len() + 24);
                self.size_bytes += listed_bytes(&run.task) + variables.chain(metrics).sum::<usize>();
                self.runs.push(run);
            }
        }
        Ok(None)
    }
}

fn jobs_of(request: &RunsRequest) -> Result<BTreeSet<JobId>, Refusal> {
    let lists =
        [("jobs", &request.jobs, RunsRequest::MAX_JOBS), ("metrics", &request.metrics, metrics::MAX_FILES)];
    for (field, list, limit) in lists {
        if list.len() > limit {
            let problem =
                Problem::new(ErrorCode::OutOfBounds, format!("`{field}` has more than {limit} entries"));
            return Err(Refusal(problem.field(field).limit(limit as u64)));
        }
    }
    request.jobs.iter().map(|job| value("jobs", job)).collect()
}

/// `POST /v1/runs`.
pub(crate) async fn list(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let request: RunsRequest = parse(&whole(body)?, "the list of jobs")?;
    let cursor = request.cursor.as_deref().map(Cursor::of).transpose()?.unwrap_or_default();
    let visible = principal.visible();
    let mut page = Page {
        stored: &stored,
        runs: Vec::new(),
        size_bytes: 0,
        begun: Instant::now(),
        reports: LastReport::default(),
    };
    let mut next = None;
    for job in jobs_of(&request)?.split_off(&cursor.job) {
        // Another tenant's job must look like one that does not exist.
        let missing = || auth::not_there(Subject::Job, &job.to_string());
        let from = if job == cursor.job { cursor.task } else { TaskId::default() };
        // With one more part than a page takes, a job that continues always leaves a task for the cursor.
        let limit = PAGE_RUNS.saturating_sub(page.runs.len()) + CONCURRENT_TASKS + 1;
        let found = views::facts_of_job(&stored, job, from, limit).await;
        let tasks =
            found.map_err(|problem| if problem.code == ErrorCode::NotFound { missing() } else { problem })?;
        let Some(first) = tasks.first() else { continue };
        if !visible.has(first.info.tenant) {
            return Err(Refusal(missing()));
        }
        let facts = JobFacts::of(&first.info, &principal, &request.metrics)?;
        if let Some(task) = page.add(&tasks, &facts).await? {
            next = Some(format!("{job}/{task}"));
            break;
        }
    }
    let mut runs = page.runs;
    let mut running = Vec::from_iter(runs.iter_mut().filter(|run| run.task.state == "running"));
    let mut statuses = Vec::from_iter(running.iter().map(|run| run.task.clone()));
    views::add_running_times(&stored, &mut statuses).await?;
    for (run, status) in running.iter_mut().zip(statuses) {
        run.task = status;
    }
    json(&RunList { runs, next })
}
