//! Jobs, tasks and results as the API shows them. Live jobs are read from the state, ended ones from history.

use std::collections::BTreeSet;
use std::sync::Arc;

use grey_api::{
    ContentStatus, ErrorCode, FileStatus, JobCounts, JobStatus, Problem, Subject, TaskExplanation,
    TaskResult, TaskStatus,
};
use grey_core::{
    Broken, Content, Counts, Flow, FlowRecord, JobId, JobInfo, JobRecord, Phase, State, TaskId, TaskRange,
    TaskSpec, TenantId, Usage,
};

use super::after_jobs;
use super::estimate::{Basis, basis, estimate};
use super::task_end::{End, end_of, ended_reason};
use super::unfinished::unfinished;
use super::waiting_reason::{assigned_reason, disk_reason, secrets_reason, waiting_reason};
use crate::auth;
use crate::auth::Scope;
use crate::node::Node;
use crate::problems::unreadable;
use crate::records::FoundAttempt;
use crate::reports::{Attempt, LastReport};
use crate::retention::Class;

/// The most tasks that are scanned to count those ahead of another. The scan blocks the control thread.
const MAX_TASKS_CHECKED: usize = 20_000;
/// The most comparisons of these tasks with workers.
const MAX_WORKERS_CHECKED: usize = 200_000;

/// Tasks that are looked up at once. The control thread does nothing else meanwhile.
pub(super) const TASKS_READ: usize = 2_500;

/// A task without its results.
#[derive(Debug, Clone)]
pub(crate) struct TaskFacts {
    pub(crate) task: TaskId,
    pub(crate) job: JobId,
    pub(crate) info: Arc<JobInfo>,
    pub(crate) spec: Arc<TaskSpec>,
    /// Its position in its array; `None` if it is alone.
    pub(crate) index: Option<u32>,
    pub(super) counts: Counts,
    /// When its job ended, wall clock; `None` while the job is live.
    pub(crate) ended_at_ms: Option<u64>,
    /// Why the cluster cancelled it, if no user did.
    pub(super) cancelled_because: Option<String>,
    /// The attempt of a cancelled task that has not stopped yet, or 0.
    stopping: u32,
    /// The state of a task that has not ended.
    live: Option<LiveFacts>,
}

impl TaskFacts {
    /// Whether the task is cancelled, and its worker has not reported the stop of its attempt yet.
    pub(super) fn is_stopping(&self) -> bool {
        self.stopping > 0
    }

    /// The state of a task that has not ended.
    pub(super) fn live_state(&self) -> Option<&'static str> {
        self.live.as_ref().map(|live| live.state)
    }
}

#[derive(Debug, Clone)]
struct LiveFacts {
    state: &'static str,
    reason: Option<String>,
    attempt: u32,
    worker: Option<String>,
    /// The name of the worker's node.
    node: Option<String>,
}

fn counts(counts: &Counts) -> JobCounts {
    JobCounts {
        pending: counts.pending,
        assigned: counts.assigned,
        running: counts.running,
        completed: counts.completed,
        failed: counts.failed,
        cancelled: counts.cancelled,
    }
}

pub(super) fn job_status(
    node: &Node,
    id: JobId,
    info: &JobInfo,
    total: &Counts,
    ended_at_ms: Option<u64>,
) -> JobStatus {
    JobStatus {
        id: id.to_string(),
        name: info.name.clone(),
        tenant: node.tenant_name(info.tenant),
        submitter: info.submitter.clone(),
        labels: info.labels.iter().cloned().collect(),
        state: job_state(total).to_owned(),
        ended: ended_at_ms.is_some(),
        counts: counts(total),
        first_task: info.tasks.first.to_string(),
        tasks: info.tasks.count,
        created_at_ms: info.created_at_ms,
        ended_at_ms,
        content_deleted: ended_at_ms.is_some() && node.keeping.applied.is_deleted(id),
        verification: None,
        webhook: None,
    }
}

pub(crate) fn no_such(what: &str, id: impl core::fmt::Display) -> Problem {
    let problem = Problem::new(ErrorCode::NotFound, format!("there is no {what} {id}"));
    match what {
        "job" | "task" => problem.hint(format!("`grey {what} list` shows what there is")),
        _ => problem.hint("`grey task result` shows a task's attempts and files"),
    }
}

/// The error for a missing record. Numbers are consecutive, so they tell whether the job or task never existed or its
/// retention has ended.
async fn without_record(node: &Node, what: &str, number: u64, id: String) -> Problem {
    let submitted = |replica: &grey_replica::Replica| {
        let meta = replica.state().meta();
        (meta.jobs_submitted, meta.tasks_submitted)
    };
    let (jobs, tasks) = match node.control.read_linearizable(submitted).await {
        Ok(submitted) => submitted,
        Err(problem) => return problem,
    };
    let given = if what == "job" { jobs } else { tasks };
    if (1..=given).contains(&number) && node.records.incomplete_until_ms() > 0 {
        return node.keeping.not_retained(format!("{what} {id}"), Class::History);
    }
    no_such(what, id)
}

/// An ended job. Some records remain after their retention has ended, but are not shown.
pub(super) async fn ended_job(node: &Node, id: JobId) -> Result<JobRecord, Problem> {
    let record = node.records.job(id).map_err(|error| unreadable(&error))?;
    let horizon_ms = node.records.horizons().history_ms;
    match record.filter(|record| record.ended_at_ms > horizon_ms) {
        Some(record) => Ok(record),
        None => Err(without_record(node, "job", id.0, id.to_string()).await),
    }
}

/// All reported attempts of a task, or an error if some may be missing.
fn attempts(node: &Node, facts: &TaskFacts) -> Result<Vec<FoundAttempt>, Problem> {
    let attempts = node.records.attempts(facts.task).map_err(|error| unreadable(&error))?;
    // Read the horizon after the attempts, because it moves before records are removed.
    let horizon_ms = node.records.horizons().history_ms;
    match facts.ended_at_ms {
        Some(ended_at_ms) if ended_at_ms <= horizon_ms => {
            Err(node.keeping.not_retained(format!("task {}", facts.task), Class::History))
        }
        _ => Ok(attempts),
    }
}

/// The tenant of a job that is still kept.
pub(crate) async fn tenant_of_job(node: &Node, id: JobId) -> Result<Option<TenantId>, Problem> {
    if let Some(tenant) =
        node.control.find_live(move |state| state.jobs().get(&id).map(|job| job.info.tenant)).await?
    {
        return Ok(Some(tenant));
    }
    tenant_of_ended_job(node, id)
}

/// The tenant of a job that has ended and is still kept.
pub(super) fn tenant_of_ended_job(node: &Node, id: JobId) -> Result<Option<TenantId>, Problem> {
    let record = node.records.job(id).map_err(|error| unreadable(&error))?;
    let horizon_ms = node.records.horizons().history_ms;
    Ok(record.filter(|record| record.ended_at_ms > horizon_ms).map(|record| record.info.tenant))
}

/// The tenant of a task that is still kept.
pub(crate) async fn tenant_of_task(node: &Node, task: TaskId) -> Result<Option<TenantId>, Problem> {
    let live = node.control.find_live(move |state| {
        let (_, group) = state.group_of(task)?;
        state.jobs().get(&group.job).map(|job| job.info.tenant)
    });
    if let Some(tenant) = live.await? {
        return Ok(Some(tenant));
    }
    let found = node.records.job_of(task).map_err(|error| unreadable(&error))?;
    let horizon_ms = node.records.horizons().history_ms;
    Ok(found.filter(|(_, record)| record.ended_at_ms > horizon_ms).map(|(_, record)| record.info.tenant))
}

/// A live or ended job.
pub(crate) async fn job(node: &Node, id: JobId) -> Result<JobStatus, Problem> {
    let live = node
        .control
        .find_live(move |state| state.jobs().get(&id).map(|job| (job.info.clone(), job.counts)))
        .await?;
    match live {
        Some((info, total)) => Ok(job_status(node, id, &info, &total, None)),
        None => {
            let record = ended_job(node, id).await?;
            Ok(job_status(node, id, &record.info, &record.counts, Some(record.ended_at_ms)))
        }
    }
}

/// The state of a job as the API names it.
pub(super) fn job_state(counts: &Counts) -> &'static str {
    match counts {
        _ if counts.live() > 0 => "active",
        _ if counts.failed > 0 => "failed",
        _ if counts.cancelled > 0 => "cancelled",
        _ => "completed",
    }
}

/// The groups of tasks of a live or ended job, in order.
pub(crate) async fn groups(
    node: &Node,
    id: JobId,
) -> Result<(Arc<JobInfo>, Vec<(TaskRange, TaskSpec)>), Problem> {
    let live = node
        .control
        .find_live(move |state| {
            let info = state.jobs().get(&id)?.info.clone();
            let tasks = info.tasks;
            let groups = state.groups().range(tasks.first..tasks.end());
            let specs =
                groups.filter_map(|(first, group)| Some((group.tasks, state.spec(*first)?.as_ref().clone())));
            let specs = specs.collect();
            Some((info, specs))
        })
        .await?;
    if let Some(found) = live {
        return Ok(found);
    }
    let record = ended_job(node, id).await?;
    Ok((Arc::new(record.info), record.groups))
}

/// How the stages of a live or ended job follow one another.
pub(crate) async fn flow(node: &Node, id: JobId) -> Result<Option<Flow>, Problem> {
    let live = node.control.find_live(move |state| {
        let is_live = state.jobs().contains_key(&id);
        is_live.then(|| state.flow(id).map(|flow| flow.as_ref().clone()))
    });
    if let Some(flow) = live.await? {
        return Ok(flow);
    }
    Ok(node.records.flow(id).map_err(|error| unreadable(&error))?.map(|record| record.flow))
}

/// Why a task of a job with stages was cancelled, if it was.
fn cancelled_because(
    flow: &Flow,
    task: TaskId,
    failed: u64,
    broken: impl Fn(u32) -> Option<Broken>,
    name_of: impl Fn(TaskId) -> String,
) -> Option<String> {
    if let Some(most) = flow.max_failures.filter(|most| failed > u64::from(*most)) {
        return Some(format!("more than {most} task(s) of its job failed"));
    }
    let (number, _) = flow.stage_of(task)?;
    let Some(Broken::After(other)) = broken(number) else { return None };
    let other = flow.stages.get(other as usize)?.tasks.first;
    Some(format!("it waited for `{}`: not every task succeeded", name_of(other)))
}

/// The facts of a task of a live job.
fn live_facts(state: &State, task: TaskId) -> Option<TaskFacts> {
    let (first, group) = state.group_of(task)?;
    let job = state.jobs().get(&group.job)?;
    let mut spec = state.spec(first)?.clone();
    if let Some(timeout_ms) = state.live().get(&task).and_then(|live| live.timeout_ms) {
        Arc::make_mut(&mut spec).timeout_ms = timeout_ms;
    }
    let live = if group.pending.contains(task) {
        Some(LiveFacts {
            state: "pending",
            reason: Some(waiting_reason(state, task, &spec, job, group.job)),
            attempt: 0,
            worker: None,
            node: None,
        })
    } else {
        state.live().get(&task).and_then(|live| {
            let (name, reason) = match live.phase {
                Phase::Ready => ("pending", Some(waiting_reason(state, task, &spec, job, group.job))),
                Phase::Backoff { .. } => {
                    ("pending", Some("its next attempt begins after a pause".to_owned()))
                }
                Phase::Assigned { worker } => {
                    let reason = secrets_reason(state, &spec);
                    ("assigned", reason.or_else(|| assigned_reason(state, task, worker)))
                }
                Phase::Running { .. } => ("running", None),
                Phase::Stopping { .. } => return None,
            };
            let worker = live.phase.worker();
            let node = worker.and_then(|worker| state.workers().get(&worker)).map(|row| row.name.to_string());
            let worker = worker.map(|worker| worker.to_string());
            Some(LiveFacts { state: name, reason, attempt: live.epoch.0, worker, node })
        })
    };
    let index = position(group.tasks, &spec, task);
    let cancelled_because = state.flow(group.job).filter(|_| live.is_none()).and_then(|flow| {
        let progress = |number: u32| {
            let stage = flow.stages.get(number as usize)?;
            state.stage_progress(stage.tasks.first)?.broken
        };
        let name_of = |task| state.spec(task).map_or_else(String::new, |spec| spec.name.clone());
        cancelled_because(flow, task, job.counts.failed, progress, name_of)
    });
    let (info, counts) = (job.info.clone(), job.counts);
    let job = group.job;
    let stopping = state.live().get(&task).filter(|_| live.is_none()).map_or(0, |row| row.epoch.0);
    Some(TaskFacts {
        task,
        job,
        info,
        spec,
        index,
        counts,
        ended_at_ms: None,
        cancelled_because,
        stopping,
        live,
    })
}

fn position(tasks: TaskRange, spec: &TaskSpec, task: TaskId) -> Option<u32> {
    (tasks.count > 1 || spec.options.array_part.is_some()).then(|| spec.index_of(tasks.first, task))
}

/// An ended job, whose tasks share its specs.
struct EndedJob {
    id: JobId,
    info: Arc<JobInfo>,
    /// In the order of their tasks.
    groups: Vec<(TaskRange, Arc<TaskSpec>)>,
    counts: Counts,
    ended_at_ms: u64,
    flow: Option<FlowRecord>,
}

impl EndedJob {
    fn of(node: &Node, id: JobId, record: JobRecord) -> Result<EndedJob, Problem> {
        let flow = node.records.flow(id).map_err(|error| unreadable(&error))?;
        let groups = record.groups.into_iter().map(|(tasks, spec)| (tasks, Arc::new(spec))).collect();
        let (info, counts, ended_at_ms) = (Arc::new(record.info), record.counts, record.ended_at_ms);
        Ok(EndedJob { id, info, groups, counts, ended_at_ms, flow })
    }

    fn group_of(&self, task: TaskId) -> Option<&(TaskRange, Arc<TaskSpec>)> {
        let place = self.groups.partition_point(|(tasks, _)| tasks.end() <= task);
        self.groups.get(place).filter(|(tasks, _)| tasks.contains(task))
    }

    fn facts(&self, task: TaskId) -> Option<TaskFacts> {
        let (tasks, spec) = self.group_of(task)?;
        let unmet = self.groups.first().and_then(|(_, spec)| spec.options.unmet_job).map(after_jobs::unmet);
        let because_of_flow = self.flow.as_ref().and_then(|kept| {
            let broken = |number: u32| kept.broken.get(number as usize).copied().flatten();
            let name_of = |task| self.group_of(task).map_or_else(String::new, |(_, spec)| spec.name.clone());
            cancelled_because(&kept.flow, task, self.counts.failed, broken, name_of)
        });
        Some(TaskFacts {
            task,
            job: self.id,
            info: self.info.clone(),
            spec: spec.clone(),
            index: position(*tasks, spec, task),
            counts: self.counts,
            ended_at_ms: Some(self.ended_at_ms),
            cancelled_because: unmet.or(because_of_flow),
            stopping: 0,
            live: None,
        })
    }
}

/// The facts of a task of a live or ended job.
pub(crate) async fn facts(node: &Node, task: TaskId) -> Result<TaskFacts, Problem> {
    if let Some(facts) = node.control.find_live(move |state| live_facts(state, task)).await? {
        return Ok(facts);
    }
    let found = node.records.job_of(task).map_err(|error| unreadable(&error))?;
    let horizon_ms = node.records.horizons().history_ms;
    let Some((job, record)) = found.filter(|(_, record)| record.ended_at_ms > horizon_ms) else {
        return Err(without_record(node, "task", task.0, task.to_string()).await);
    };
    EndedJob::of(node, job, record)?.facts(task).ok_or_else(|| no_such("task", task))
}

/// The tasks that have ended, at most `limit`, in their order. Fails if one is outside the scope or unknown.
pub(super) async fn facts_of_ended(
    node: &Node,
    tasks: &[TaskId],
    limit: usize,
    scope: Scope,
) -> Result<Vec<TaskFacts>, Problem> {
    let missing = |task: TaskId| auth::not_there(Subject::Task, &task.to_string());
    // Tasks that are in no live job have ended, if they exist.
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for part in tasks.chunks(TASKS_READ) {
        let part = part.to_vec();
        let read = node.control.read_with_history(move |state| {
            let (mut ended, mut others) = (Vec::new(), Vec::new());
            for task in part {
                let Some((_, group)) = state.group_of(task) else {
                    others.push(task);
                    continue;
                };
                if state.jobs().get(&group.job).is_none_or(|job| !scope.has(job.info.tenant)) {
                    return Err(task);
                }
                let live = state.live().get(&task);
                let is_held = live.is_some_and(|live| !matches!(live.phase, Phase::Stopping { .. }));
                if !is_held && !group.pending.contains(task) && ended.len() < limit {
                    ended.extend(live_facts(state, task));
                }
            }
            Ok((ended, others))
        });
        let (ended, without) = read.await?.map_err(missing)?;
        found.extend(ended);
        others.extend(without);
    }
    if !others.is_empty() {
        node.control.wait_for_missing_history().await?;
    }
    let mut last: Option<EndedJob> = None;
    let horizon_ms = node.records.horizons().history_ms;
    for task in others.into_iter().take(limit) {
        if last.as_ref().is_none_or(|job| !job.info.tasks.contains(task)) {
            let job = node.records.job_of(task).map_err(|error| unreadable(&error))?;
            let job = job.filter(|(_, record)| record.ended_at_ms > horizon_ms);
            let Some((job, record)) = job.filter(|(_, record)| scope.has(record.info.tenant)) else {
                return Err(match scope {
                    Scope::All => without_record(node, "task", task.0, task.to_string()).await,
                    _ => missing(task),
                });
            };
            last = Some(EndedJob::of(node, job, record)?);
        }
        let facts = last.as_ref().and_then(|job| job.facts(task));
        found.push(facts.ok_or_else(|| no_such("task", task))?);
    }
    found.sort_by_key(|facts| facts.task);
    found.truncate(limit);
    Ok(found)
}

/// The live jobs of some tasks.
pub(super) async fn jobs_of(node: &Node, tasks: Vec<TaskId>) -> Result<BTreeSet<JobId>, Problem> {
    let jobs = move |state: &State| {
        let groups = tasks.iter().filter_map(|task| state.group_of(*task));
        groups.map(|(_, group)| group.job).collect()
    };
    node.control.read_with_history(jobs).await
}

/// The tasks of a live or ended job, and how many are in each state.
pub(super) async fn tasks_of_job(node: &Node, job: JobId) -> Result<(TaskRange, Counts), Problem> {
    let live =
        node.control.find_live(move |state| state.jobs().get(&job).map(|job| (job.info.tasks, job.counts)));
    if let Some(found) = live.await? {
        return Ok(found);
    }
    let record = ended_job(node, job).await?;
    Ok((record.info.tasks, record.counts))
}

/// The tasks of a job from `from` on, at most `limit`.
pub(crate) async fn facts_of_job(
    node: &Node,
    job: JobId,
    from: TaskId,
    limit: usize,
) -> Result<Vec<TaskFacts>, Problem> {
    let (tasks, _) = tasks_of_job(node, job).await?;
    let first = from.max(tasks.first);
    facts_of_tasks(node, job, (first.0..tasks.end().0).take(limit).map(TaskId).collect()).await
}

/// Tasks of a job from `from` on that are in a state of unfinished tasks, at most `limit`, and where the next page
/// begins.
pub(super) async fn unfinished_of_job(
    node: &Node,
    job: JobId,
    from: TaskId,
    limit: usize,
    wanted: &'static str,
) -> Result<(Vec<TaskFacts>, Option<TaskId>), Problem> {
    let found = node.control.find_live(move |state| {
        let (tasks, next) = unfinished(state, state.jobs().get(&job)?, from, limit, Some(wanted));
        Some((tasks.into_iter().filter_map(|task| live_facts(state, task)).collect(), next))
    });
    Ok(found.await?.unwrap_or_default())
}

/// Some tasks of a live or ended job, in the given order.
pub(super) async fn facts_of_tasks(
    node: &Node,
    job: JobId,
    tasks: Vec<TaskId>,
) -> Result<Vec<TaskFacts>, Problem> {
    let tasks = Arc::new(tasks);
    let wanted = tasks.clone();
    let live = node.control.find_live(move |state| {
        let is_live = state.jobs().contains_key(&job);
        is_live.then(|| wanted.iter().filter_map(|task| live_facts(state, *task)).collect::<Vec<_>>())
    });
    if let Some(found) = live.await? {
        return Ok(found);
    }
    let ended = EndedJob::of(node, job, ended_job(node, job).await?)?;
    Ok(tasks.iter().filter_map(|task| ended.facts(*task)).collect())
}

/// Tasks of live jobs from `from` on that have not ended and are in `wanted`, if that is a state, at most `limit`, and
/// the task at which the next page begins.
pub(crate) async fn facts_of_live(
    node: &Node,
    from: TaskId,
    limit: usize,
    scope: Scope,
    wanted: Option<&'static str>,
) -> Result<(Vec<TaskFacts>, Option<TaskId>), Problem> {
    node.control
        .read_with_history(move |state| {
            let mut found = Vec::new();
            for job in state.jobs().values().filter(|job| scope.has(job.info.tenant)) {
                let (tasks, next) = unfinished(state, job, from, limit - found.len(), wanted);
                found.extend(tasks.into_iter().filter_map(|task| live_facts(state, task)));
                if next.is_some() {
                    return (found, next);
                }
            }
            (found, None)
        })
        .await
}

/// Explains the state of a task: the reason, the number of tasks ahead of it, and the estimated wait.
pub(crate) async fn explanation(node: &Node, task: TaskId) -> Result<TaskExplanation, Problem> {
    let facts = facts(node, task).await?;
    let status = task_status(node, &facts, &mut LastReport::default())?;
    let found = node.control.read_linearizable(move |replica| {
        let state = replica.state();
        (tasks_ahead(state, task), basis(state, task), is_feasible(state, task))
    });
    let (ahead, basis, feasible) = found.await?;
    let (ahead, estimated) = match (ahead, basis) {
        // The wait depends on when a suitable worker joins.
        (Some(ahead), _) if feasible == Some(false) => (Some(ahead), None),
        (Some(ahead), Some(Basis::Share(estimate))) => (Some(ahead), Some(estimate)),
        (Some(ahead), Some(Basis::Nothing)) => (Some(ahead), None),
        (Some((tasks, more)), Some(Basis::Peers(peers))) => {
            let (records, rate) = (node.records.clone(), node.rate.clone());
            // The estimate reads reports from the disk.
            let estimated =
                tokio::task::spawn_blocking(move || estimate(tasks, &peers, &records, &rate)).await;
            let estimated =
                estimated.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
            (Some((tasks, more)), estimated.map_err(|error| unreadable(&error))?)
        }
        _ => (None, None),
    };
    let stopping =
        (facts.stopping > 0).then(|| "it still stops on its worker, for at most its `stop_grace`".to_owned());
    Ok(TaskExplanation {
        task: status.id,
        state: status.state,
        reason: stopping.or(status.reason),
        feasible: feasible.filter(|_| ahead.is_some()),
        ahead: ahead.map(|(tasks, _)| tasks),
        ahead_is_lower_bound: ahead.is_some_and(|(_, more)| more),
        estimated_wait_ms: estimated.map(|estimated| estimated.wait_ms),
        estimated_from: estimated.map(|estimated| estimated.from.to_owned()),
    })
}

/// Whether any worker could run a live task if it were empty.
fn is_feasible(state: &State, task: TaskId) -> Option<bool> {
    let spec = state.spec(state.group_of(task)?.0)?;
    Some(state.workers().values().any(|worker| worker.suits(spec)))
}

/// How many tasks of its tenant are ahead of a waiting one in the queue, and whether that is only a lower bound. Tasks
/// that no worker suits delay no other one.
fn tasks_ahead(state: &State, task: TaskId) -> Option<(u64, bool)> {
    let (first, group) = state.group_of(task)?;
    let tenant = state.jobs().get(&group.job)?.info.tenant;
    let waits_in_group = group.pending.contains(task);
    let waits_again = state.live().get(&task).is_some_and(|live| live.phase == Phase::Ready);
    if !waits_in_group && !waits_again {
        return None;
    }
    let is_suited = is_feasible(state, task)?;
    let (mut ahead, mut workers_checked) = (0u64, 0);
    for (looked_at, key) in state.ready().get(&tenant)?.iter().enumerate() {
        // A task that waits again has a key of its own, which also names its group.
        let alone = state.live().contains_key(&key.task);
        if (waits_again && key.task == task) || (waits_in_group && !alone && key.group == first) {
            let within = group.pending.ranges().iter().map(|range| {
                let before = task.0.min(range.end().0).saturating_sub(range.first.0);
                if waits_in_group { before } else { 0 }
            });
            return Some((ahead + within.sum::<u64>(), false));
        }
        if looked_at >= MAX_TASKS_CHECKED || workers_checked >= MAX_WORKERS_CHECKED {
            return Some((ahead, true));
        }
        let spec = state.spec(key.group)?;
        let mut workers = state.workers().values().inspect(|_| workers_checked += 1);
        if is_suited && !workers.any(|worker| worker.suits(spec)) {
            continue;
        }
        ahead += if alone { 1 } else { state.groups().get(&key.group)?.pending.count() };
    }
    // The task waits for other tasks, so it is in no queue yet.
    None
}

/// An ended attempt and its task, or an error. Without an epoch, it is the latest attempt.
pub(crate) async fn ended_attempt(
    node: &Node,
    task: TaskId,
    epoch: Option<u32>,
) -> Result<(TaskFacts, Attempt), Problem> {
    let facts = facts(node, task).await?;
    let attempts = attempts(node, &facts)?;
    let found = match epoch {
        Some(epoch) => attempts.into_iter().find(|attempt| attempt.epoch == epoch),
        None => attempts.into_iter().next_back(),
    };
    if let Some(found) = found {
        let attempt = LastReport::default().attempt(&node.records, found)?;
        return Ok((facts, attempt));
    }
    if let Some(live) = facts.live.as_ref().filter(|live| epoch.is_none_or(|epoch| epoch >= live.attempt)) {
        let open = epoch.map_or_else(
            || "none of its attempts has left a result".to_owned(),
            |epoch| format!("attempt {epoch} has not ended"),
        );
        let problem = Problem::new(ErrorCode::NotEnded, format!("task {task} is {}: {open}", live.state));
        return Err(problem.hint(format!("`grey task wait {task}` waits for it")));
    }
    let Some(epoch) = epoch else {
        return Err(Problem::new(
            ErrorCode::NotFound,
            format!("task {task} ended without an accepted result"),
        ));
    };
    if epoch == 0 || epoch > task_status(node, &facts, &mut LastReport::default())?.attempt {
        return Err(no_such("attempt", format!("{epoch} of task {task}")));
    }
    let detail = format!("attempt {epoch} of task {task} ended without an accepted result");
    let causes = "it returned to the queue before its start, it was cancelled, or its worker was lost";
    Err(Problem::new(ErrorCode::NotFound, detail).hint(causes))
}

/// An attempt that was stopped, so that it has output and no accepted result; without an epoch, the latest.
pub(super) fn stopped_attempt(
    node: &Node,
    task: TaskId,
    epoch: Option<u32>,
) -> Result<Option<FoundAttempt>, Problem> {
    let stopped = node.records.stopped_attempts(task).map_err(|error| unreadable(&error))?;
    Ok(stopped.into_iter().rfind(|attempt| epoch.is_none_or(|epoch| epoch == attempt.epoch)))
}

/// A task as the API shows it.
pub(crate) fn task_status(
    node: &Node,
    facts: &TaskFacts,
    reports: &mut LastReport,
) -> Result<TaskStatus, Problem> {
    Ok(status_and_attempt(node, facts, reports)?.0)
}

/// A task as the API shows it, and its latest ended attempt.
pub(super) fn status_and_attempt(
    node: &Node,
    facts: &TaskFacts,
    reports: &mut LastReport,
) -> Result<(TaskStatus, Option<Attempt>), Problem> {
    let attempts = attempts(node, facts)?;
    let latest = attempts.last().map(|found| reports.attempt(&node.records, *found)).transpose()?;
    let result = latest.as_ref().and_then(|attempt| task_result(facts.task, facts.job, attempt));
    let live = facts.live.as_ref();
    let (state, reason, attempt) = match live {
        Some(live) => (live.state, live.reason.clone().or_else(|| disk_reason(node)), live.attempt),
        None => {
            let end = end_of(node, facts, &attempts, reports)?;
            let reported = latest.as_ref().map_or(0, |attempt| attempt.found.epoch);
            let reached = match end {
                End::Completed | End::Failed => reported,
                End::Lost { attempt } => attempt.max(reported + 1),
                End::Cancelled { lost } => {
                    let stopped = stopped_attempt(node, facts.task, None)?.map_or(0, |found| found.epoch);
                    stopped.max(reported).max(lost).max(facts.stopping)
                }
            };
            (end.state(), ended_reason(facts, end, result.as_ref()), reached)
        }
    };
    // A task of a small rerun is no part of an array, and has its index as a variable.
    let kept_index = || facts.spec.environment.iter().find(|(name, _)| name == "GREY_INDEX")?.1.parse().ok();
    let status = TaskStatus {
        id: facts.task.to_string(),
        job: facts.job.to_string(),
        index: facts.index.or_else(kept_index),
        item: None,
        name: facts.spec.name.clone(),
        tenant: node.tenant_name(facts.info.tenant),
        state: state.to_owned(),
        reason,
        attempt,
        worker: live.and_then(|live| live.worker.clone()),
        node: live.and_then(|live| live.node.clone()),
        command: facts.spec.command.clone(),
        result,
        verification: None,
        resources: None,
        running_ms: None,
    };
    Ok((status, latest))
}

fn content_status(content: &Content) -> ContentStatus {
    ContentStatus { size_bytes: content.size_bytes(), digest: content.digest().to_string() }
}

/// The result of an attempt as the API shows it.
pub(crate) fn task_result(task: TaskId, job: JobId, attempt: &Attempt) -> Option<TaskResult> {
    let (run, offset) = attempt.run()?;
    let usage: &Usage = run.finished.usage.get(offset as usize)?;
    let result = &run.finished.result;
    let files = result.files.iter().zip(0u32..).map(|(file, number)| {
        let text = core::str::from_utf8(&file.path).is_ok();
        let hex = || file.path.iter().map(|byte| format!("{byte:02x}")).collect();
        FileStatus {
            path: String::from_utf8_lossy(&file.path).into_owned(),
            path_hex: (!text).then(hex),
            number,
            executable: file.executable,
            size_bytes: file.content.size_bytes(),
            digest: file.content.digest().to_string(),
        }
    });
    Some(TaskResult {
        task: task.to_string(),
        job: job.to_string(),
        attempt: attempt.found.epoch,
        outcome: result.outcome.class().to_owned(),
        exit_code: result.outcome.exit_code(),
        message: result.message.clone(),
        sandbox: result.sandbox.name().to_owned(),
        worker: attempt.report.node.to_string(),
        started_at_ms: usage.started_at_ms,
        duration_us: usage.duration_us,
        cpu_time_us: usage.cpu_time_us,
        peak_memory_bytes: usage.peak_memory_bytes,
        stdout: content_status(&result.stdout),
        stderr: content_status(&result.stderr),
        files: files.collect(),
    })
}
