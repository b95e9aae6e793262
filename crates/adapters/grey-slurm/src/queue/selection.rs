//! Finds jobs and their rows. A job that only waits costs no request of its own, whatever the size of its array.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{RunningTask, TaskStatus, WaitingTasks, calls};
use grey_sbatch::{Array, Parsed, values};
use serde::Deserialize;

use super::job::{Job, Status, number};
use super::row::Row;
use super::state::State;
use crate::cluster::Cluster;
use crate::error::{Result, SlurmError};
use crate::plan::{JobPlan, Labels};
use crate::text::{user_name, variable};

pub(crate) const CONCURRENT_REQUESTS: usize = 16;
/// The most items of a page of the API.
const PAGE: u64 = 1_000;
/// The parts of a long list of jobs that are read at the same time, so that the server writes while the client reads.
const LANES: u64 = 4;
/// How long a command in a job waits until the cluster has heard of the job's start.
const START_LIMIT: Duration = Duration::from_secs(30);

/// The ended jobs that a listing has.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Span {
    /// None.
    #[default]
    Live,
    /// Those that have ended since this time, in milliseconds since 1970.
    Since(u64),
}

/// The filters of a command. An empty list matches every job.
#[derive(Default)]
pub(crate) struct Selection {
    /// Texts such as `12`, `12_3` and `12_[3-5]`.
    pub(crate) ids: Vec<String>,
    pub(crate) users: Vec<String>,
    /// The person whose jobs are meant. Without a Unix user, a job has only the name that its submitter has chosen.
    pub(crate) owner: Option<grey_api::Identity>,
    pub(crate) names: Vec<String>,
    pub(crate) accounts: Vec<String>,
    pub(crate) partitions: Vec<String>,
    /// Names of workers. Like `states`, they select only among rows.
    pub(crate) nodes: Vec<String>,
    pub(crate) states: Option<Vec<State>>,
    pub(crate) span: Span,
    /// Whether the rows show more than the labels of a job have.
    pub(crate) needs_plans: bool,
    /// Whether a job is `COMPLETING` until its processes have stopped. Accounting shows its final state at once.
    pub(crate) shows_completing: bool,
}

/// A job, and the positions of its selected elements unless all are.
type Selected = (Rc<Job>, Option<BTreeSet<u32>>);

#[derive(Deserialize)]
struct Page {
    jobs: Vec<Status>,
    next: Option<String>,
}

impl Selection {
    /// The filters that the commands share.
    pub(crate) fn of(given: &Parsed, ids: Vec<String>, cluster: &Cluster) -> Result<Selection> {
        let [mut users, names, mut accounts, partitions, states] =
            ["users", "names", "accounts", "partitions", "states"].map(|name| given.list(name));
        // Clients name the user of their own process, whose jobs may run under another name.
        let own = [user_name(), rustix::process::getuid().as_raw().to_string()];
        if given.has("me") || users.iter().any(|user| own.contains(user)) {
            users.retain(|user| !own.contains(user));
            users.push(cluster.mapped_user()?.unwrap_or_else(user_name));
        }
        if !accounts.is_empty() {
            let tenants = cluster.call(calls::list_tenants())?.tenants;
            for account in &mut accounts {
                if let Some(tenant) = tenants.iter().find(|tenant| tenant.is_called(account)) {
                    account.clone_from(&tenant.name);
                }
            }
        }
        let nodes = given.get("nodelist").map(|list| {
            values::hosts(&list.value)
                .filter(|names| !names.is_empty())
                .ok_or_else(|| list.invalid("names of nodes"))
        });
        Ok(Selection {
            ids,
            users,
            names,
            accounts,
            partitions,
            nodes: nodes.transpose()?.unwrap_or_default(),
            states: State::named(&states)?,
            ..Selection::default()
        })
    }

    /// The job with an id, whether or not it has ended.
    pub(crate) fn of_id(id: impl ToString) -> Selection {
        Selection { ids: vec![id.to_string()], span: Span::Since(0), ..Selection::default() }
    }

    fn matches(&self, status @ Status { name, tenant, labels, .. }: &Status) -> bool {
        let has = |list: &[String], value: &str| list.is_empty() || list.iter().any(|one| one == value);
        (has(&self.users, status.user())
            || status.uid().is_some_and(|uid| has(&self.users, &uid.to_string())))
            && self.owner.as_ref().is_none_or(|owner| owner.owns(status.person.as_ref(), &status.submitter))
            && has(&self.names, name)
            && has(&self.accounts, tenant)
            && has(&self.partitions, labels.partition())
    }

    /// The selected jobs, oldest first. Unknown ids select nothing.
    pub(crate) fn jobs(&self, cluster: &Cluster) -> Result<Vec<Selected>> {
        let mut found = cluster.block_on(async {
            wait_for_own_start(cluster).await;
            if self.ids.is_empty() { self.listed(cluster).await } else { self.named(cluster).await }
        })?;
        found.retain(|(job, _)| self.matches(&job.status));
        found.sort_by_cached_key(|(job, _)| job.id);
        Ok(found)
    }

    async fn listed(&self, cluster: &Cluster) -> Result<Vec<Selected>> {
        let label = only(&self.users)
            .filter(|user| user.parse::<u32>().is_err())
            .map_or_else(|| Labels::USER.to_owned(), |user| format!("{}={user}", Labels::USER));
        let jobs =
            calls::list_jobs().limit(PAGE).label(label.as_str()).name(only(&self.names)).read_as::<Page>();
        let jobs = &match self.span {
            // The state `active` would leave out a cancelled job whose processes still run.
            Span::Live => jobs.since_ms(u64::MAX),
            Span::Since(since_ms) => jobs.since_ms(since_ms),
        };
        let selected =
            |jobs: Vec<Status>| jobs.into_iter().filter_map(Job::of).map(|job| (Rc::new(job), None));
        let first = cluster.client.call(jobs.clone()).await?;
        let end = first.next.as_deref().map_or(0, number);
        let lanes = (0..LANES).map(|lane| async move {
            let (lowest, mut before, mut found) = (end * lane / LANES, end * (lane + 1) / LANES, Vec::new());
            while before > lowest {
                let mut page =
                    cluster.client.call(jobs.clone().before(format!("j{before}").as_str())).await?;
                before = page.next.as_deref().map_or(0, number);
                page.jobs.retain(|job| number(&job.id) >= lowest);
                found.extend(selected(page.jobs));
            }
            Result::Ok(found)
        });
        let others = futures_util::future::try_join_all(lanes).await?;
        Ok(selected(first.jobs).chain(others.into_iter().flatten()).collect())
    }

    async fn named(&self, cluster: &Cluster) -> Result<Vec<Selected>> {
        let mut named = stream::iter(&self.ids).map(|id| by_id(cluster, id)).buffered(CONCURRENT_REQUESTS);
        let mut found = BTreeMap::<u64, Selected>::new();
        while let Some(selected) = named.try_next().await? {
            let Some((job, positions)) = selected else { continue };
            match (&mut found.entry(job.id).or_insert((job, Some(BTreeSet::new()))).1, positions) {
                (Some(earlier), Some(positions)) => earlier.extend(positions),
                (earlier, _) => *earlier = None,
            }
        }
        Ok(found.into_values().collect())
    }

    /// The selected rows, oldest first.
    pub(crate) fn rows(&self, cluster: &Cluster) -> Result<Vec<Row>> {
        let (mut rows, mut others) = (Vec::new(), Vec::new());
        for (job, positions) in self.jobs(cluster)? {
            if job.waits() && positions.is_none() && !self.lacks_plan(&job) {
                rows.push(Row::waiting(&job, (0..job.elements()).collect()));
            } else {
                others.push((job, positions));
            }
        }
        let read = stream::iter(others)
            .map(|selected| self.rows_of(cluster, selected))
            .buffered(CONCURRENT_REQUESTS);
        rows.extend(cluster.block_on(read.try_concat())?);
        for row in rows.iter_mut().filter(|row| self.shows_completing && row.is_stopping) {
            row.state = State::Completing;
        }
        Ok(self.filtered(rows))
    }

    /// The selected rows of other tenants, if the operator lets everybody see them.
    pub(crate) fn rows_of_others(&self, cluster: &Cluster) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        let mut from = (self.names.is_empty() && self.accounts.is_empty()).then(|| "j0".to_owned());
        while let Some(first) = from.take() {
            let call = calls::get_queue().others(true).from(first.as_str());
            let Some(page) = cluster.block_on(cluster.find(call))? else { break };
            from = page.next;
            for outline in page.jobs {
                let Some(job) = Job::of_outline(&outline).filter(|job| self.matches(&job.status)) else {
                    continue;
                };
                let job = Rc::new(job);
                let position = |task: &RunningTask| job.position_of(number(&task.id));
                let mut waiting =
                    BTreeSet::from_iter(numbers(&outline.waiting).map(|task| job.position_of(task)));
                for nodes in outline.running.chunk_by(|one, next| position(one) == position(next)) {
                    let Some(own) = nodes.first().map(position) else { continue };
                    waiting.remove(&own);
                    rows.push(Row::of_outline(&job, own, nodes));
                }
                rows.extend((!waiting.is_empty()).then(|| Row::waiting(&job, waiting.into_iter().collect())));
            }
        }
        let ids = BTreeSet::from_iter(&self.ids);
        let is_named = |row: &Row| {
            [row.job.id.to_string(), row.raw_id().to_string(), row.id()].iter().any(|id| ids.contains(id))
        };
        rows.retain(|row| ids.is_empty() || is_named(row));
        Ok(self.filtered(rows))
    }

    fn filtered(&self, mut rows: Vec<Row>) -> Vec<Row> {
        rows.retain(|row| self.span != Span::Live || !row.state.has_ended());
        rows.retain(|row| self.states.as_ref().is_none_or(|states| states.contains(&row.state)));
        let nodes = BTreeSet::from_iter(&self.nodes);
        rows.retain(|row| nodes.is_empty() || row.hosts.iter().any(|host| nodes.contains(host)));
        rows.sort_by_cached_key(|row| (row.job.id, row.positions.first().copied()));
        rows
    }

    fn lacks_plan(&self, job: &Job) -> bool {
        let has_long_array = job.status.labels.array.is_some() && job.array().is_none();
        job.plan.get().is_none() && (self.needs_plans || has_long_array)
    }

    async fn rows_of(&self, cluster: &Cluster, (job, positions): Selected) -> Result<Vec<Row>> {
        if job.status.labels.array.is_none() {
            return read_rows(cluster, &job, 0..job.elements(), None).await;
        }
        if self.lacks_plan(&job) {
            read_rows(cluster, &job, 0..1, None).await?;
        }
        // Tasks move from waiting to running, so this order misses none.
        let WaitingTasks { tasks, stopping } =
            cluster.client.call(calls::get_waiting_tasks(&job.status.id)).await?;
        let is_selected =
            |position: &u32| positions.as_ref().is_none_or(|positions| positions.contains(position));
        let first_nodes = numbers(&tasks)
            .filter_map(|task| Some(job.position_of(task)).filter(|at| job.task_at(*at) == task));
        let mut waiting: BTreeSet<u32> = first_nodes.filter(is_selected).collect();
        let mut rows = Vec::new();
        let mut others: Vec<u32> = if self.span == Span::Live {
            rows = read_rows(cluster, &job, 0..job.elements(), Some("running")).await?;
            rows.retain(|row| row.positions.iter().all(is_selected));
            numbers(&stopping).map(|task| job.position_of(task)).filter(is_selected).collect()
        } else {
            (0..job.elements()).filter(|at| is_selected(at) && !waiting.contains(at)).collect()
        };
        others.dedup();
        for run in others.chunk_by(|one, next| one + 1 == *next) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            rows.extend(read_rows(cluster, &job, *first..last + 1, None).await?);
        }
        for position in rows.iter().flat_map(|row| &row.positions) {
            waiting.remove(position);
        }
        rows.extend((!waiting.is_empty()).then(|| Row::waiting(&job, waiting.into_iter().collect())));
        Ok(rows)
    }
}

/// A worker reports a start only after the script has begun. Until then, a job would find itself pending, and
/// `scancel --state=PENDING` would cancel it.
async fn wait_for_own_start(cluster: &Cluster) {
    let Some(own) = variable(grey_variables::TASK) else { return };
    // With other credentials, the task may be hidden. Any other error shows in the command's own requests.
    drop(cluster.client.task_after_start(&own, START_LIMIT).await);
}

/// The tasks of ranges such as `t9..t12`.
fn numbers(ranges: &[String]) -> impl Iterator<Item = u64> {
    ranges
        .iter()
        .filter_map(|range| range.split_once(".."))
        .flat_map(|(first, last)| number(first)..=number(last))
}

/// The value of a filter that has exactly 1, which the server can apply.
fn only(values: &[String]) -> Option<&str> {
    match values {
        [value] => Some(value),
        _ => None,
    }
}

fn note_plan(job: &Job, task: &TaskStatus) {
    if job.plan.get().is_none()
        && let Some(plan) = JobPlan::of_command(&task.command)
    {
        job.plan.get_or_init(|| Box::new(plan));
    }
}

/// The rows of the elements at these positions whose tasks have this state, if one is given.
async fn read_rows(
    cluster: &Cluster,
    job: &Rc<Job>,
    positions: std::ops::Range<u32>,
    state: Option<&str>,
) -> Result<Vec<Row>> {
    let (mut from, end) = (job.task_at(positions.start), job.task_at(positions.end));
    let position = |task: &TaskStatus| job.position_of(number(&task.id));
    let (mut rows, mut tasks) = (Vec::new(), Vec::new());
    while from < end {
        let listed = calls::list_job_tasks(&job.status.id).from(format!("t{from}").as_str());
        let page = cluster.client.call(listed.limit(PAGE.min(end - from)).state(state)).await?;
        from = page.next.as_deref().map_or(end, number);
        tasks.extend(page.tasks);
        // The nodes of the last element may go on in the next page.
        let rest = tasks.split_off(tasks.partition_point(|task| position(task) < job.position_of(from)));
        for nodes in std::mem::replace(&mut tasks, rest).chunk_by(|one, next| position(one) == position(next))
        {
            let Some(first) = nodes.first() else { continue };
            note_plan(job, first);
            rows.push(Row::of(job, position(first), nodes));
        }
    }
    Ok(rows)
}

async fn by_id(cluster: &Cluster, text: &str) -> Result<Option<Selected>> {
    let invalid = || SlurmError::UnknownJob(text.to_owned());
    let (id, indexes) = text.split_once('_').map_or((text, None), |(id, indexes)| (id, Some(indexes)));
    let id: u64 = id.parse().map_err(|_| invalid())?;
    let indexes = indexes.map(|indexes| Array::parse(indexes).ok_or_else(invalid)).transpose()?;
    let Some(task) = cluster.find(calls::get_task(&format!("t{id}"))).await? else { return Ok(None) };
    let job = cluster.find(calls::get_job(&task.job).read_as()).await?.and_then(Job::of);
    let Some(job) = job.filter(|job| job.task_at(job.position_of(id)) == id) else { return Ok(None) };
    note_plan(&job, &task);
    let positions = match indexes {
        None => (id != job.id).then(|| BTreeSet::from([job.position_of(id)])),
        Some(indexes) => {
            let wanted: BTreeSet<u32> = indexes.indexes().collect();
            let all = job.array().filter(|_| id == job.id).into_iter().flat_map(Array::indexes).zip(0..);
            Some(all.filter_map(|(index, position)| wanted.contains(&index).then_some(position)).collect())
        }
    };
    Ok((!positions.as_ref().is_some_and(BTreeSet::is_empty)).then(|| (Rc::new(job), positions)))
}
