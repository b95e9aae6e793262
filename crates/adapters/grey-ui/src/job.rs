//! One job: progress, failures by cause, the graph of its stages, a timeline, output, tasks and results.

mod results;
mod table;
mod workers;

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use grey_api::reruns::JobSet;
use grey_api::{Contradiction, JobStages, JobStatus, TaskList, calls};
use serde::Deserialize;

use self::results::Results;
use self::table::FirstRuns;
use self::workers::Workers;
use crate::bar::{Bar, progress};
use crate::chart::{self, Chart};
use crate::chrome::{Chrome, page};
use crate::failures::{self, Failures};
use crate::gpus::{self, GpuGroup};
use crate::graph::Graph;
use crate::jobs::{state_of, summary, title_of, without_spares};
use crate::output::Shown;
use crate::query::Query;
use crate::session::{Failure, Session, filled, id};
use crate::tasks::TaskRow;
use crate::text::{Moment, duration, encoded, grey, now_ms, number};

/// Tasks on a page.
const TASKS_SHOWN: usize = 50;
/// Contradicted results on a page.
const CONTRADICTIONS_SHOWN: u64 = 5;

/// States of tasks to choose from: the API's word, and the name.
const STATES: [(&str, &str); 7] = [
    ("", "All"),
    ("failed", "Failed"),
    ("running", "Running"),
    ("assigned", "Assigned"),
    ("pending", "Waiting"),
    ("completed", "Completed"),
    ("cancelled", "Cancelled"),
];

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct JobQuery {
    /// Only tasks in this state.
    state: String,
    /// The first task of the page.
    from: String,
}

#[derive(Template)]
#[template(path = "job.html")]
struct JobPage {
    /// The other jobs of its set of results.
    others: Vec<String>,
    chrome: Chrome,
    job: JobStatus,
    icon: &'static str,
    state: &'static str,
    bar: Bar,
    chart: Option<Chart>,
    /// Numbers of tasks by state: class, number, name, and the address of these tasks.
    legend: Vec<(&'static str, String, &'static str, String)>,
    created: Moment,
    took: String,
    /// Why no task runs.
    waits: Option<String>,
    failures: Failures,
    contradictions: Vec<Contradiction>,
    gpus: Vec<GpuGroup>,
    graph: Option<Graph>,
    /// The number of stages, if they are too many to draw.
    undrawn: Option<String>,
    may_cancel: bool,
    may_rerun_part: bool,
    shown: Option<Shown>,
    /// Filters of the list of tasks: address, name and whether it is chosen.
    states: Vec<(String, &'static str, bool)>,
    rows: Vec<TaskRow>,
    next: Option<String>,
    results: Results,
    runs: Option<FirstRuns>,
    workers: Option<Workers>,
    /// The idempotency key of this page's forms.
    key: String,
    tasks_command: String,
}

impl JobPage {
    fn title(&self) -> String {
        title_of(&self.job)
    }

    fn summary(&self) -> String {
        summary(&self.job)
    }

    fn left(&self) -> u64 {
        let counts = &self.job.counts;
        counts.pending + counts.assigned + counts.running
    }

    fn failed(&self) -> String {
        number(self.job.counts.failed)
    }

    fn unsuccessful(&self) -> u64 {
        self.job.counts.failed + self.job.counts.cancelled
    }

    fn may_rerun_unsuccessful(&self) -> bool {
        self.unsuccessful() > 0 && self.may_rerun_part
    }
}

/// Whether the API reruns single tasks of a job. A job with dependencies must have ended.
pub(crate) fn may_rerun_part(job: &JobStatus, stages: &JobStages) -> bool {
    job.ended || stages.stages.iter().all(|stage| stage.after.is_empty())
}

fn tasks_address(job: &str, state: &str) -> String {
    if state.is_empty() {
        format!("/ui/jobs/{job}#tasks")
    } else {
        format!("/ui/jobs/{job}?state={state}#tasks")
    }
}

fn legend(job: &JobStatus) -> Vec<(&'static str, String, &'static str, String)> {
    let counts = &job.counts;
    let all = [
        ("ok", counts.completed, "completed", "completed"),
        ("bad", counts.failed, "failed", "failed"),
        ("off", counts.cancelled - job.spare_tasks(), "cancelled", "cancelled"),
        ("wait", job.spare_tasks(), "not needed", "cancelled"),
        ("run", counts.running, "running", "running"),
        ("wait", counts.assigned, "assigned", "assigned"),
        ("wait", counts.pending, "waiting", "pending"),
    ];
    let shown = all.into_iter().filter(|(_, amount, ..)| *amount > 0);
    let entry = |(class, amount, name, state)| (class, number(amount), name, tasks_address(&job.id, state));
    shown.map(entry).collect()
}

/// Why a job waits of which no task runs.
async fn waits(session: &Session, job: &JobStatus) -> Result<Option<String>, Failure> {
    if job.ended || job.counts.running > 0 {
        return Ok(None);
    }
    let list = session.call(job.next_task()).await?;
    Ok(list.tasks.into_iter().find_map(|task| task.reason))
}

/// The task whose output says most about the job now: a running one, else a failed one, else the first one.
async fn shown(session: &Session, job: &JobStatus) -> Result<Option<Shown>, Failure> {
    if job.content_deleted {
        return Ok(None);
    }
    for (state, count) in [("running", job.counts.running), ("failed", job.counts.failed)] {
        if count == 0 || job.tasks == 1 {
            continue;
        }
        let list = session.call(calls::list_job_tasks(&job.id).state(state).limit(1)).await?;
        if let Some(task) = list.tasks.first() {
            return Ok(Some(Shown::new(task)));
        }
    }
    let task = session.call(calls::get_task(&job.first_task)).await?;
    // A task that never began has no output.
    Ok((task.attempt > 0 || !task.ended()).then(|| Shown::new(&task)))
}

/// A page of the tasks of a job, each from its latest run.
async fn listed(
    session: &Session,
    job: &JobStatus,
    set: &JobSet,
    query: &JobQuery,
) -> Result<TaskList, Failure> {
    let state = filled(&query.state);
    let from = filled(&query.from);
    if !set.has_reruns() {
        return session
            .call(calls::list_job_tasks(&job.id).limit(TASKS_SHOWN as u64).state(state).from(from))
            .await;
    }
    let mut tasks = set.tasks(&session.client).await?;
    tasks.retain(|task| state.is_none_or(|state| task.state == state));
    let start = tasks.iter().position(|task| Some(task.id.as_str()) == from).unwrap_or(0);
    let next = tasks.get(start + TASKS_SHOWN).map(|task| task.id.clone());
    Ok(TaskList { tasks: tasks.into_iter().skip(start).take(TASKS_SHOWN).collect(), next })
}

/// `GET /ui/jobs/{id}`.
pub(crate) async fn show(
    session: Session,
    Path(job): Path<String>,
    Query(query): Query<JobQuery>,
) -> Result<Response, Failure> {
    let id_of_job = id(&job, 'j', "job")?;
    let (user, job) = tokio::try_join!(session.user(), session.call(calls::get_job(id_of_job)))?;
    let mut set = JobSet::of(&session.client, &job).await?;
    let (list, stages, failures, waits, shown) = tokio::try_join!(
        listed(&session, &job, &set, &query),
        session.call(calls::list_job_stages(id_of_job)),
        failures::of_job(&session, &job),
        waits(&session, &job),
        shown(&session, &job),
    )?;
    let contradicted =
        session.call(calls::list_contradictions(id_of_job).limit(CONTRADICTIONS_SHOWN)).await?;
    let over_time = session.call(calls::get_job_progress(id_of_job)).await?;
    let timeline = session.call(calls::get_job_timeline(id_of_job)).await?;
    let (icon, state) = state_of(&job);
    let next = list.next.as_ref().map(|from| {
        let state =
            if query.state.is_empty() { String::new() } else { format!("&state={}", encoded(&query.state)) };
        format!("/ui/jobs/{}?from={from}{state}#tasks", job.id)
    });
    let may_cancel = session.may_cancel(&user, &job).await?;
    let mut chrome = Chrome::new(format!("{} {}", title_of(&job), state.to_lowercase()), "jobs", user);
    if !job.ended {
        chrome = chrome.live(format!("/ui/jobs/{}/live", job.id));
    }
    let graph = Graph::new(&stages.stages, &timeline.cached);
    let results = Results::of(&session, &job, &stages.stages, &list.tasks).await?;
    let runs = FirstRuns::of(&session, &job, &set, &list.tasks).await;
    let needed = without_spares(job.clone());
    let tasks_command = match query.state.as_str() {
        "" => grey(&["task", "list", "--job", &job.id]),
        state => grey(&["task", "list", "--job", &job.id, "--state", state]),
    };
    let end_ms = job.ended_at_ms.unwrap_or_else(now_ms);
    set.jobs.retain(|other| *other != job.id);
    Ok(page(&JobPage {
        others: set.jobs,
        icon,
        state,
        bar: progress(&needed.counts, needed.tasks.into()),
        chart: chart::of_job(&over_time, job.tasks.into()),
        legend: legend(&job),
        created: Moment::new(job.created_at_ms),
        took: duration(end_ms.saturating_sub(job.created_at_ms)),
        waits,
        failures,
        contradictions: contradicted.contradictions,
        gpus: gpus::of_job(&session, id_of_job).await,
        undrawn: Some(stages.stages.len())
            .filter(|stages| *stages > 1 && graph.is_none())
            .map(|stages| number(stages as u64)),
        graph,
        may_cancel,
        may_rerun_part: may_rerun_part(&job, &stages),
        shown,
        states: STATES
            .map(|(state, name)| (tasks_address(&job.id, state), name, state == query.state))
            .to_vec(),
        rows: list.tasks.iter().map(TaskRow::new).collect(),
        next,
        results,
        runs,
        workers: Workers::new(&timeline),
        key: format!("page-{}-{}", job.id, now_ms()),
        tasks_command,
        chrome,
        job,
    }))
}
