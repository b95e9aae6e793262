//! The first page: jobs, newest first, with a search and filters.

use std::collections::BTreeSet;

use askama::Template;
use axum::response::{IntoResponse, Redirect, Response};
use grey_api::{ErrorCode, JobStatus, Right, calls};
use grey_io::escapes::plain;

use crate::bar::{Bar, progress};
use crate::chrome::{Chrome, page};
use crate::filters::Filters;
use crate::query::{Parameters, address};
use crate::session::{Failure, Session, filled, id};
use crate::text::{Moment, count, duration, grey_with, now_ms, number};
use crate::{labels, tasks};

/// Jobs on a page.
const JOBS_SHOWN: usize = 50;
/// Labels that a row shows.
const LABELS_SHOWN: usize = 4;
/// The most tenants to choose from.
const MAX_TENANTS: usize = 200;
/// Jobs with the same name and the same value of this label share a row.
const GROUP_LABEL: &str = "group";
/// The label that names what a job builds. A row shows the targets of its jobs.
const TARGET_LABEL: &str = "target";
/// The label that says that each task is a call. Such jobs share no row with jobs of processes that serve many calls.
const UNIT_LABEL: &str = "unit";
/// The jobs of each further request for a page whose groups leave rows free.
const JOBS_READ: usize = 1_000;
/// The most jobs of a page. A larger group goes on in the next one.
const MAX_GROUPED_JOBS: usize = 20_000;

/// The states to choose from, with their names.
const STATES: [(&str, &str); 5] = [
    ("", "All"),
    ("active", "Active"),
    ("failed", "Failed"),
    ("completed", "Completed"),
    ("cancelled", "Cancelled"),
];

/// The state of a job as an icon's name and a word.
pub(crate) fn state_of(job: &JobStatus) -> (&'static str, &'static str) {
    match job.state.as_str() {
        "completed" => ("ok", "Completed"),
        "failed" => ("bad", "Failed"),
        "cancelled" => ("off", "Cancelled"),
        _ if job.counts.running > 0 => ("run", "Running"),
        // Short tasks count as assigned until they end.
        _ if job.counts.assigned > 0 && job.counts.completed + job.counts.failed > 0 => ("run", "Running"),
        _ => ("wait", "Waiting"),
    }
}

/// The name of a job, or else its command, or else its id.
pub(crate) fn title_of(job: &JobStatus) -> String {
    plain(job.title().unwrap_or(&job.id))
}

/// A job without the tasks that its submitter did not need.
pub(crate) fn without_spares(mut job: JobStatus) -> JobStatus {
    let spare = job.spare_tasks();
    job.counts.cancelled -= spare;
    job.tasks = job.tasks.saturating_sub(u32::try_from(spare).unwrap_or(u32::MAX));
    job
}

/// The work that a job has done, by its submitter's count if there is one.
pub(crate) fn summary(job: &JobStatus) -> String {
    // Users may have a label `unit` with a meaning of their own.
    let unit = if job.labels.get(UNIT_LABEL).is_some_and(|unit| unit == "call") { "call" } else { "task" };
    let (done, failed) = match (&job.tally, job.tasks) {
        (Some(tally), _) => (count(tally.totals().0, &tally.unit), tally.totals().1),
        (None, 1) => (count(1, unit), 0),
        (None, tasks) => {
            (format!("{} of {}", number(job.counts.completed), count(tasks.into(), unit)), job.counts.failed)
        }
    };
    if failed > 0 { format!("{done}, {} failed", number(failed)) } else { done }
}

/// Adds an earlier job to the status of its group.
fn add_to_group(group: &mut JobStatus, job: &JobStatus) {
    let (sum, counts) = (&mut group.counts, &job.counts);
    sum.pending += counts.pending;
    sum.assigned += counts.assigned;
    sum.running += counts.running;
    sum.completed += counts.completed;
    sum.failed += counts.failed;
    sum.cancelled += counts.cancelled;
    match (&mut group.tally, &job.tally) {
        (Some(sum), Some(tally)) => sum.parts.extend_from_slice(&tally.parts),
        (sum @ None, tally) => sum.clone_from(tally),
        (Some(_), None) => {}
    }
    group.tasks = group.tasks.saturating_add(job.tasks);
    group.created_at_ms = group.created_at_ms.min(job.created_at_ms);
    group.ended_at_ms = group.ended_at_ms.zip(job.ended_at_ms).map(|(own, other)| own.max(other));
    // A client cancels the jobs that its group does not need.
    let rank = |job: &JobStatus| (!job.ended, job.state == "failed", job.state == "completed");
    if rank(job) > rank(group) {
        (group.state, group.ended) = (job.state.clone(), job.ended);
    }
}

/// The jobs of 1 row.
struct Group {
    /// The newest job, with the sums of all.
    job: JobStatus,
    jobs: u64,
    /// The first of their different targets, newest first.
    targets: Vec<String>,
    all_targets: BTreeSet<String>,
}

impl Group {
    fn new(job: JobStatus) -> Group {
        let targets = Vec::from_iter(job.labels.get(TARGET_LABEL).cloned());
        Group { job, jobs: 1, all_targets: targets.iter().cloned().collect(), targets }
    }

    /// Whether a job shares this row.
    fn has(&self, job: &JobStatus) -> bool {
        let own = &self.job;
        own.labels.contains_key(GROUP_LABEL)
            && own.tenant == job.tenant
            && own.name == job.name
            && [GROUP_LABEL, UNIT_LABEL].iter().all(|key| own.labels.get(*key) == job.labels.get(*key))
    }

    fn add(&mut self, job: &JobStatus) {
        add_to_group(&mut self.job, job);
        self.jobs += 1;
        if let Some(target) = job.labels.get(TARGET_LABEL)
            && self.all_targets.insert(target.clone())
            && self.targets.len() < LABELS_SHOWN
        {
            self.targets.push(target.clone());
        }
    }

    /// The filters that find its jobs among those that pass the given ones.
    fn filters(&self, given: &Filters) -> Filters {
        let job = &self.job;
        let mut filters =
            Filters { name: Some(job.name.clone()), tenant: job.tenant.clone(), ..given.clone() };
        for key in [GROUP_LABEL, UNIT_LABEL] {
            if let Some(value) = job.labels.get(key) {
                filters = filters.with_label(&format!("{key}={value}"));
            }
        }
        filters
    }
}

/// A row for each job, or for each group unless the filters name one, and the job before which the next page begins.
async fn rows(
    session: &Session,
    filters: &Filters,
    before: Option<&str>,
) -> Result<(Vec<JobRow>, Option<String>), Failure> {
    let is_grouped = !filters.labels.iter().any(|label| label.starts_with(&format!("{GROUP_LABEL}=")));
    let mut groups = Vec::<Group>::new();
    let mut read = 0;
    let mut next = before.map(str::to_owned);
    'pages: loop {
        let limit = if read == 0 { JOBS_SHOWN } else { JOBS_READ };
        let list = session.call(filters.jobs().limit(limit as u64).before(next.as_deref())).await?;
        let is_last = list.next.is_none() || list.jobs.is_empty();
        for job in list.jobs.into_iter().map(without_spares) {
            let id = job.id.clone();
            if is_grouped && let Some(group) = groups.iter_mut().find(|group| group.has(&job)) {
                group.add(&job);
            } else if groups.len() < JOBS_SHOWN && read < 2 * JOBS_READ {
                groups.push(Group::new(job));
            } else {
                break 'pages;
            }
            next = Some(id);
            read += 1;
        }
        next = list.next;
        if is_last || read == groups.len() || read >= MAX_GROUPED_JOBS {
            break;
        }
    }
    Ok((groups.into_iter().map(|group| JobRow::new(group, filters)).collect(), next))
}

struct JobRow {
    /// The job, or the newest one of a group with the sums of all.
    job: JobStatus,
    is_group: bool,
    address: String,
    /// The id of the job, or the number of jobs.
    which: String,
    icon: &'static str,
    state: &'static str,
    bar: Bar,
    /// How many tasks have succeeded, and what else matters.
    summary: String,
    took: String,
    created: Moment,
    labels: Vec<(String, String)>,
    /// The labels that the row has no room for, in words.
    more_labels: Option<String>,
}

impl JobRow {
    fn new(group: Group, filters: &Filters) -> JobRow {
        let job = &group.job;
        let is_group = group.jobs > 1;
        let mut labels = labels::shown(job, filters);
        let mut hidden = labels.len().saturating_sub(LABELS_SHOWN);
        let mut noun = "more label";
        labels.truncate(LABELS_SHOWN);
        // The jobs of a build differ in their targets, which say more than the labels that they share.
        if !group.targets.is_empty() && job.labels.contains_key(GROUP_LABEL) {
            labels.clear();
            for target in &group.targets {
                labels
                    .push((filters.with_label(&format!("{TARGET_LABEL}={target}")).address(), plain(target)));
            }
            hidden = group.all_targets.len() - labels.len();
            noun = "more target";
        }
        let (icon, state) = state_of(job);
        let end_ms = job.ended_at_ms.unwrap_or_else(now_ms);
        JobRow {
            is_group,
            address: if is_group { group.filters(filters).address() } else { format!("/ui/jobs/{}", job.id) },
            which: if is_group { count(group.jobs, "job") } else { job.id.clone() },
            icon,
            state,
            bar: progress(&job.counts, job.tasks.into()),
            summary: summary(job),
            took: duration(end_ms.saturating_sub(job.created_at_ms)),
            created: Moment::new(job.created_at_ms),
            labels,
            more_labels: (hidden > 0).then(|| count(hidden as u64, noun)),
            job: group.job,
        }
    }
}

/// The job or the task whose id a search is.
struct Named {
    address: String,
    icon: &'static str,
    title: String,
    /// Such as `Task t5`.
    which: String,
    state: &'static str,
}

/// A text such as `t5` may be an id or a part of a name, so the page offers this beside the jobs that contain it.
async fn named(session: &Session, search: &str) -> Result<Option<Named>, Failure> {
    let found = if id(search, 'j', "job").is_ok() {
        session.call(calls::get_job(search)).await.map(|job| {
            let (icon, state) = state_of(&job);
            let which = format!("Job {}", job.id);
            Named { address: format!("/ui/jobs/{}", job.id), icon, title: title_of(&job), which, state }
        })
    } else if id(search, 't', "task").is_ok() {
        session.call(calls::get_task(search)).await.map(|task| {
            let (icon, state) = tasks::state_of(&task.state);
            let which = format!("Task {}", task.id);
            Named {
                address: format!("/ui/tasks/{}", task.id),
                icon,
                title: tasks::title_of(&task),
                which,
                state,
            }
        })
    } else {
        return Ok(None);
    };
    match found {
        Ok(found) => Ok(Some(found)),
        // No job or task has this id, or none can have it, such as `t007`.
        Err(Failure(problem))
            if matches!(
                problem.code,
                ErrorCode::NotFound | ErrorCode::NotRetained | ErrorCode::InvalidRequest
            ) =>
        {
            Ok(None)
        }
        Err(failure) => Err(failure),
    }
}

#[derive(Template)]
#[template(path = "jobs.html")]
struct JobsPage {
    chrome: Chrome,
    chosen: Filters,
    /// Address, name and whether it is chosen.
    states: Vec<(String, &'static str, bool)>,
    tenants: Vec<String>,
    named: Option<Named>,
    rows: Vec<JobRow>,
    /// The address of the next page.
    next: Option<String>,
    has_filter: bool,
    command: String,
}

/// `GET /ui`.
pub(crate) async fn list(session: Session, parameters: Parameters) -> Result<Response, Failure> {
    let filters = Filters::new(&parameters);
    let before = parameters.last("before").and_then(filled);
    let user = session.user().await?;
    if !user.may(Right::ReadWork) {
        return Ok(Redirect::to("/ui/audit").into_response());
    }
    let ((rows, next), tenants, named) = tokio::try_join!(
        rows(&session, &filters, before),
        session.call(calls::list_tenants()),
        named(&session, &filters.search),
    )?;
    let tenants = Vec::from_iter(tenants.tenants.into_iter().map(|tenant| tenant.name).take(MAX_TENANTS));
    let next = next.map(|before| address("/ui", &[filters.parameters(), vec![("before", &before)]].concat()));
    // Older pages do not change, except for jobs that end.
    let mut chrome = Chrome::new("Jobs", "jobs", user).live("/ui/live");
    chrome.filters = filters.clone();
    Ok(page(&JobsPage {
        states: STATES
            .map(|(state, name)| (filters.with_state(state).address(), name, state == filters.state))
            .to_vec(),
        tenants: if tenants.len() > 1 { tenants } else { Vec::new() },
        named: named.filter(|named| rows.iter().all(|row| row.address != named.address)),
        rows,
        next,
        has_filter: !filters.parameters().is_empty() || before.is_some(),
        command: grey_with(&["job", "list"], filters.options()),
        chrome,
        chosen: filters,
    }))
}
