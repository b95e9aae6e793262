//! The first page: jobs, newest first, with a search and filters.

use askama::Template;
use axum::extract::Query;
use axum::response::{IntoResponse, Redirect, Response};
use grey_api::{Call, JobList, JobStatus, Right, calls, queries};
use serde::Deserialize;

use crate::bar::{Bar, progress};
use crate::chrome::{Chrome, page};
use crate::labels::{self, with_label};
use crate::session::{Failure, Session, filled, id};
use crate::text::{Moment, count, duration, encoded, grey, now_ms, number};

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

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct JobsQuery {
    search: String,
    state: String,
    tenant: String,
    label: String,
    before: String,
}

impl JobsQuery {
    /// The chosen filters as parameters of the API, which has the same names.
    fn parameters(&self) -> Vec<(&'static str, &str)> {
        let all = [
            ("search", self.search.trim()),
            ("state", self.state.as_str()),
            ("tenant", self.tenant.as_str()),
            ("label", self.label.as_str()),
        ];
        all.into_iter().filter(|(_, value)| !value.is_empty()).collect()
    }

    /// The request for the jobs that pass the filters.
    fn jobs(&self) -> Call<JobList, queries::Jobs> {
        calls::list_jobs()
            .search(filled(self.search.trim()))
            .state(filled(&self.state))
            .tenant(filled(&self.tenant))
            .label(filled(&self.label))
    }

    /// The address of this page with another value of a filter.
    fn with(&self, changed: &'static str, value: &str) -> String {
        let kept = self.parameters().into_iter().filter(|(name, _)| *name != changed);
        let all = kept.chain(Some((changed, value)).filter(|(_, value)| !value.is_empty()));
        address("/ui", all)
    }

    fn command(&self) -> String {
        let mut words = vec!["job".to_owned(), "list".to_owned()];
        for (name, value) in self.parameters() {
            match value.starts_with('-') {
                true => words.push(format!("--{name}={value}")),
                false => words.extend([format!("--{name}"), value.to_owned()]),
            }
        }
        grey(&words.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

/// An address with parameters.
fn address<'a>(path: &str, parameters: impl Iterator<Item = (&'static str, &'a str)>) -> String {
    let parameters = parameters.map(|(name, value)| format!("{name}={}", encoded(value)));
    let parameters = parameters.collect::<Vec<_>>().join("&");
    if parameters.is_empty() { path.to_owned() } else { format!("{path}?{parameters}") }
}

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
pub(crate) fn title_of(job: &JobStatus) -> &str {
    job.title().unwrap_or(&job.id)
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
    /// Their different targets, newest first.
    targets: Vec<String>,
}

/// A row for each job, or for each group unless the query names one, and the job before which the next page begins.
async fn rows(session: &Session, query: &JobsQuery) -> Result<(Vec<JobRow>, Option<String>), Failure> {
    fn key(job: &JobStatus) -> Option<(&String, &String, &String, Option<&String>)> {
        job.labels.get(GROUP_LABEL).map(|group| (&job.tenant, &job.name, group, job.labels.get(UNIT_LABEL)))
    }
    let is_grouped = !query.label.starts_with(&format!("{GROUP_LABEL}="));
    let (mut groups, mut read) = (Vec::<Group>::new(), 0);
    let mut next = Some(query.before.clone()).filter(|before| !before.is_empty());
    'pages: loop {
        let limit = if read == 0 { JOBS_SHOWN } else { JOBS_READ };
        let list = session.call(query.jobs().limit(limit as u64).before(next.as_deref())).await?;
        let is_last = list.next.is_none() || list.jobs.is_empty();
        for job in list.jobs.into_iter().map(without_spares) {
            let (own, id, target) =
                (key(&job).filter(|_| is_grouped), job.id.clone(), job.labels.get(TARGET_LABEL).cloned());
            if let Some(group) = groups.iter_mut().find(|group| own.is_some() && key(&group.job) == own) {
                add_to_group(&mut group.job, &job);
                group.jobs += 1;
                group.targets.extend(
                    target.filter(|target| {
                        group.targets.len() < LABELS_SHOWN && !group.targets.contains(target)
                    }),
                );
            } else if groups.len() < JOBS_SHOWN && read < 2 * JOBS_READ {
                groups.push(Group { job, jobs: 1, targets: Vec::from_iter(target) });
            } else {
                break 'pages;
            }
            (next, read) = (Some(id), read + 1);
        }
        next = list.next;
        if is_last || read == groups.len() || read >= MAX_GROUPED_JOBS {
            break;
        }
    }
    Ok((groups.into_iter().map(JobRow::new).collect(), next))
}

struct JobRow {
    /// The job, or the newest one of a group with the sums of all.
    job: JobStatus,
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
}

impl JobRow {
    fn new(Group { job, jobs, targets }: Group) -> JobRow {
        let (address, which) = match job.labels.get(GROUP_LABEL).filter(|_| jobs > 1) {
            Some(group) => {
                let label = format!("{GROUP_LABEL}={group}");
                (
                    address("/ui", [("search", job.name.as_str()), ("label", label.as_str())].into_iter()),
                    count(jobs, "job"),
                )
            }
            None => (format!("/ui/jobs/{}", job.id), job.id.clone()),
        };
        let (icon, state) = state_of(&job);
        let end_ms = job.ended_at_ms.unwrap_or_else(now_ms);
        JobRow {
            address,
            which,
            icon,
            state,
            bar: progress(&job.counts, job.tasks.into()),
            summary: summary(&job),
            took: duration(end_ms.saturating_sub(job.created_at_ms)),
            created: Moment::new(job.created_at_ms),
            labels: if targets.is_empty() || !job.labels.contains_key(GROUP_LABEL) {
                labels::shown(&job).into_iter().take(LABELS_SHOWN).collect()
            } else {
                targets
                    .into_iter()
                    .map(|target| (with_label(&format!("{TARGET_LABEL}={target}")), target))
                    .collect()
            },
            job,
        }
    }

    fn title(&self) -> &str {
        title_of(&self.job)
    }
}

#[derive(Template)]
#[template(path = "jobs.html")]
struct JobsPage {
    chrome: Chrome,
    query: JobsQuery,
    /// Address, name and whether it is chosen.
    states: Vec<(String, &'static str, bool)>,
    tenants: Vec<String>,
    rows: Vec<JobRow>,
    /// The address of the next page.
    next: Option<String>,
    has_filter: bool,
    command: String,
}

/// Where a search leads that names a job or a task.
fn named(search: &str) -> Option<String> {
    let search = search.trim();
    let job = id(search, 'j', "job").ok().map(|job| format!("/ui/jobs/{job}"));
    job.or_else(|| id(search, 't', "task").ok().map(|task| format!("/ui/tasks/{task}")))
}

/// `GET /ui`.
pub(crate) async fn list(session: Session, Query(query): Query<JobsQuery>) -> Result<Response, Failure> {
    if let Some(found) = named(&query.search) {
        return Ok(Redirect::to(&found).into_response());
    }
    let user = session.user().await?;
    if !user.may(Right::ReadWork) {
        return Ok(Redirect::to("/ui/audit").into_response());
    }
    let tenants = async {
        let list = session.call(calls::list_tenants()).await?;
        Ok::<Vec<String>, Failure>(
            list.tenants.into_iter().map(|tenant| tenant.name).take(MAX_TENANTS).collect(),
        )
    };
    let ((rows, next), tenants) = tokio::try_join!(rows(&session, &query), tenants)?;
    let next = next
        .map(|before| address("/ui", query.parameters().into_iter().chain([("before", before.as_str())])));
    // Older pages do not change, except for jobs that end.
    let mut chrome = Chrome::new("Jobs", "jobs", user).live("/ui/live");
    chrome.search.clone_from(&query.search);
    Ok(page(&JobsPage {
        states: STATES.map(|(state, name)| (query.with("state", state), name, state == query.state)).to_vec(),
        tenants: if tenants.len() > 1 { tenants } else { Vec::new() },
        rows,
        next,
        has_filter: !query.parameters().is_empty() || !query.before.is_empty(),
        command: query.command(),
        chrome,
        query,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_become_address_and_command() {
        let query =
            JobsQuery { search: " a&b ".to_owned(), state: "failed".to_owned(), ..JobsQuery::default() };
        assert_eq!(query.with("state", ""), "/ui?search=a%26b");
        assert_eq!(query.with("state", "active"), "/ui?search=a%26b&state=active");
        assert_eq!(query.command(), "grey job list --search 'a&b' --state failed");
        let query = JobsQuery { search: "-x".to_owned(), ..JobsQuery::default() };
        assert_eq!(query.command(), "grey job list --search=-x");
    }

    #[test]
    fn search_for_id_leads_to_its_page() {
        assert_eq!(named(" j17 ").as_deref(), Some("/ui/jobs/j17"));
        assert_eq!(named("t4").as_deref(), Some("/ui/tasks/t4"));
        assert_eq!(named("j17x"), None);
    }
}
