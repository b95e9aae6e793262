//! The first page: jobs, newest first, with a search and filters.

use askama::Template;
use axum::extract::Query;
use axum::response::{IntoResponse, Redirect, Response};
use grey_api::{JobList, JobStatus, Right, TenantList};
use serde::Deserialize;

use crate::bar::{Bar, progress};
use crate::chrome::{Chrome, page};
use crate::session::{Failure, Session, id};
use crate::text::{Moment, count, duration, encoded, grey, now_ms, number};

/// Jobs on a page.
const JOBS_SHOWN: usize = 50;
/// Labels that a row shows.
const LABELS_SHOWN: usize = 4;
/// The most tenants to choose from.
const MAX_TENANTS: usize = 200;
/// Jobs with the same name and the same value of this label share a row.
const GROUP_LABEL: &str = "group";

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

/// The name of a job, or its id if it has none.
pub(crate) fn title_of(job: &JobStatus) -> &str {
    if job.name.trim().is_empty() { &job.id } else { &job.name }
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
    group.tasks = group.tasks.saturating_add(job.tasks);
    group.created_at_ms = group.created_at_ms.min(job.created_at_ms);
    group.ended_at_ms = group.ended_at_ms.zip(job.ended_at_ms).map(|(own, other)| own.max(other));
    // A client cancels the jobs that its group does not need.
    let rank = |job: &JobStatus| (!job.ended, job.state == "failed", job.state == "completed");
    if rank(job) > rank(group) {
        (group.state, group.ended) = (job.state.clone(), job.ended);
    }
}

/// A row for each job, or for each group if `is_grouped`.
fn rows(jobs: Vec<JobStatus>, is_grouped: bool) -> Vec<JobRow> {
    fn key(job: &JobStatus) -> Option<(&String, &String, &String)> {
        job.labels.get(GROUP_LABEL).map(|group| (&job.tenant, &job.name, group))
    }
    let mut groups: Vec<(JobStatus, u64)> = Vec::new();
    for job in jobs {
        let own = key(&job).filter(|_| is_grouped);
        match groups.iter_mut().find(|(other, _)| own.is_some() && key(other) == own) {
            Some((group, jobs)) => {
                add_to_group(group, &job);
                *jobs += 1;
            }
            None => groups.push((job, 1)),
        }
    }
    groups.into_iter().map(|(job, jobs)| JobRow::new(job, jobs)).collect()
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
    fn new(job: JobStatus, jobs: u64) -> JobRow {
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
        let counts = &job.counts;
        let mut summary = match job.tasks {
            1 => "1 task".to_owned(),
            tasks => format!("{} of {}", number(counts.completed), count(tasks.into(), "task")),
        };
        if counts.failed > 0 && job.tasks > 1 {
            summary.push_str(&format!(", {} failed", number(counts.failed)));
        }
        let end_ms = job.ended_at_ms.unwrap_or_else(now_ms);
        JobRow {
            address,
            which,
            icon,
            state,
            bar: progress(counts, job.tasks.into()),
            summary,
            took: duration(end_ms.saturating_sub(job.created_at_ms)),
            created: Moment::new(job.created_at_ms),
            labels: labels(&job),
            job,
        }
    }

    fn title(&self) -> &str {
        title_of(&self.job)
    }
}

/// The first labels of a job: each as text, and the address of the jobs with it.
fn labels(job: &JobStatus) -> Vec<(String, String)> {
    let shown = job.labels.iter().take(LABELS_SHOWN).map(|(key, value)| format!("{key}={value}"));
    shown.map(|label| (address("/ui", [("label", label.as_str())].into_iter()), label)).collect()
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
    let limit = JOBS_SHOWN.to_string();
    let before = Some(("before", query.before.as_str())).filter(|(_, before)| !before.is_empty());
    let parameters = query.parameters().into_iter().chain([("limit", limit.as_str())]).chain(before);
    let path = address("/v1/jobs", parameters);
    // Only users of the whole cluster have tenants to choose from.
    let tenants = async {
        if user.identity.tenant.is_some() {
            return Ok(Vec::new());
        }
        let list: TenantList = session.get("/v1/tenants").await?;
        Ok::<_, Failure>(list.tenants.into_iter().map(|tenant| tenant.name).take(MAX_TENANTS).collect())
    };
    let (list, tenants) = tokio::try_join!(session.get::<JobList>(&path), tenants)?;
    let next = list
        .next
        .map(|before| address("/ui", query.parameters().into_iter().chain([("before", before.as_str())])));
    // Older pages do not change, except for jobs that end.
    let mut chrome = Chrome::new("Jobs", "jobs", user).live("/ui/live");
    chrome.search.clone_from(&query.search);
    Ok(page(&JobsPage {
        states: STATES.map(|(state, name)| (query.with("state", state), name, state == query.state)).to_vec(),
        tenants: if tenants.len() > 1 { tenants } else { Vec::new() },
        rows: rows(list.jobs, !query.label.starts_with(&format!("{GROUP_LABEL}="))),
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
