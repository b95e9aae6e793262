//! Tasks without their results, of live and of ended jobs.

use std::sync::Arc;

use grey_api::{DisconnectedAttempt, Problem, Subject};
use grey_core::{
    Broken, Counts, Flow, FlowRecord, JobId, JobInfo, JobRecord, LiveTask, NoItems, Phase, State, TaskId,
    TaskRange, TaskSpec, limits,
};

use super::jobs::{TaskIds, ended_job, no_such, without_record};
use super::sharing::{after_preemption, reason_outside_queue, stopping_reason};
use super::unfinished::unfinished;
use super::waiting_reason::{assigned_reason, secrets_reason, unmet_job_reason, waiting_reason};
use crate::auth::{self, Scope, Visible};
use crate::node::{LiveState, StoredWork};
use crate::pools::ReportedPools;
use crate::problems::unreadable;

/// Tasks that are looked up at once. The control thread does nothing else meanwhile.
pub(crate) const TASKS_READ: usize = 2_500;

/// A task without its results.
#[derive(Debug, Clone)]
pub struct TaskFacts {
    pub task: TaskId,
    pub job: JobId,
    pub info: Arc<JobInfo>,
    pub spec: Arc<TaskSpec>,
    pub(crate) group: TaskRange,
    /// Its position in its array; `None` if it is alone.
    pub index: Option<u32>,
    pub counts: Counts,
    /// When its job ended, wall clock; `None` while the job is live.
    pub ended_at_ms: Option<u64>,
    /// Why the cluster cancelled it, if no user did.
    pub(crate) cancelled_because: Option<String>,
    /// The attempt of a cancelled task that has not stopped yet, or 0.
    pub(super) stopping: u32,
    /// The state of a task that has not ended.
    pub(super) live: Option<LiveFacts>,
    pub(super) disconnected: Option<DisconnectedAttempt>,
}

impl TaskFacts {
    /// The facts of another task of its group, if both have ended with a result.
    pub(crate) fn of_ended_sibling(&self, task: TaskId) -> TaskFacts {
        TaskFacts { task, index: position(self.group, &self.spec, task), ..self.clone() }
    }

    /// Whether the task is cancelled, and its worker has not reported the stop of its attempt yet.
    pub fn is_stopping(&self) -> bool {
        self.stopping > 0
    }

    /// The state of a task that has not ended.
    pub fn live_state(&self) -> Option<&'static str> {
        self.live.as_ref().map(|live| live.state)
    }
}

#[derive(Debug, Clone)]
pub(super) struct LiveFacts {
    pub(super) state: &'static str,
    pub(super) reason: Option<String>,
    pub(super) attempt: u32,
    pub(super) worker: Option<String>,
    /// The name of the worker's node.
    pub(super) node: Option<String>,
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
    let name = |other: u32| flow.stages.get(other as usize).map(|stage| name_of(stage.tasks.first));
    Some(match broken(number)? {
        Broken::Own | Broken::Partial(_) => return None,
        Broken::After(other) => format!("it waited for `{}`: not every task succeeded", name(other)?),
        Broken::AfterItem(other) => format!("the task with its item in `{}` did not succeed", name(other)?),
        Broken::NoItems(NoItems::Empty) => {
            "it has no items: the tasks before it left no output files".to_owned()
        }
        Broken::NoItems(NoItems::TooMany) => {
            format!(
                "the tasks before it left more than {} output files; write fewer, larger ones",
                limits::ARRAY_TASKS
            )
        }
        Broken::NoItems(NoItems::Quota) => {
            "the tasks before it left more output files than its tenant's quota allows tasks at once"
                .to_owned()
        }
        Broken::NoItems(NoItems::Unusable) => {
            "an output file of the tasks before it is gone, or its path is not UTF-8 of at most 1,024 bytes"
                .to_owned()
        }
    })
}

/// Says that the cluster waits for a worker, and until when. The text stays the same during the wait, because clients
/// print each new one.
fn disconnected_reason(state: &State, live: &LiveTask, spec: &TaskSpec, wait: DisconnectedAttempt) -> String {
    let worker = live.phase.worker().and_then(|worker| state.workers().get(&worker));
    let then = if live.losses < spec.retries.infrastructure {
        "runs elsewhere"
    } else {
        "fails, without a retry left,"
    };
    let at = grey_proof::utc(wait.given_up_at_ms).unwrap_or_default();
    format!(
        "its worker `{}` is disconnected; unless it returns, the task {then} at about {} UTC",
        worker.map_or("", |worker| &worker.name),
        at.get(..16).unwrap_or_default().replace('T', " "),
    )
}

/// The facts of a task of a live job.
fn live_facts(state: &State, pools: &ReportedPools, task: TaskId) -> Option<TaskFacts> {
    let (first, group) = state.group_of(task)?;
    let job = state.jobs().get(&group.job)?;
    let mut spec = state.spec(first)?.clone();
    if let Some(timeout_ms) = state.live().get(&task).and_then(|live| live.timeout_ms) {
        Arc::make_mut(&mut spec).timeout_ms = timeout_ms;
    }
    let disconnected = state.disconnected(task).map(|(attempt, given_up_at_ms)| DisconnectedAttempt {
        since_ms: attempt.since_wall_ms,
        given_up_at_ms,
    });
    // The first member of a gang waits for all of them.
    let leader = if spec.options.gang.is_some() { first } else { task };
    let waits = || {
        let reason = reason_outside_queue(state, leader, first).unwrap_or_else(|| {
            match state.live().get(&leader).map(|live| live.phase) {
                Some(Phase::Backoff { .. }) => "its next attempt begins after a pause".to_owned(),
                _ => waiting_reason(state, pools, leader, &spec, job, group.job),
            }
        });
        Some(after_preemption(state, task, reason))
    };
    let live = if state.is_unassigned(group, task) {
        Some(LiveFacts { state: "pending", reason: waits(), attempt: 0, worker: None, node: None })
    } else {
        state.live().get(&task).and_then(|live| {
            let (name, reason) = match live.phase {
                Phase::Ready | Phase::Backoff { .. } | Phase::InGang => ("pending", waits()),
                Phase::Assigned { worker } => {
                    let reason = secrets_reason(state, &spec);
                    ("assigned", reason.or_else(|| assigned_reason(state, pools, task, worker)))
                }
                Phase::Running { .. } => {
                    let reason = disconnected.map(|wait| disconnected_reason(state, live, &spec, wait));
                    ("running", reason.or_else(|| stopping_reason(state, task)))
                }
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
        group: group.tasks,
        counts,
        ended_at_ms: None,
        cancelled_because,
        stopping,
        live,
        disconnected,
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
    fn of(stored: &StoredWork, id: JobId, record: JobRecord) -> Result<EndedJob, Problem> {
        let flow = stored.records.flow(id).map_err(|error| unreadable(&error))?;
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
        let unmet = self.groups.first().and_then(|(_, spec)| unmet_job_reason(spec));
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
            group: *tasks,
            counts: self.counts,
            ended_at_ms: Some(self.ended_at_ms),
            cancelled_because: unmet.or(because_of_flow),
            stopping: 0,
            live: None,
            disconnected: None,
        })
    }
}

/// The facts of a task of a live or ended job.
pub async fn facts(stored: &StoredWork, task: TaskId) -> Result<TaskFacts, Problem> {
    let pools = stored.live.pools.clone();
    if let Some(facts) = stored.live.control.find_live(move |state| live_facts(state, &pools, task)).await? {
        return Ok(facts);
    }
    let found = stored.records.job_of(task).map_err(|error| unreadable(&error))?;
    let horizon_ms = stored.records.horizons().history_ms;
    let Some((job, record)) = found.filter(|(_, record)| record.ended_at_ms > horizon_ms) else {
        return Err(without_record(stored, "task", task.0, task.to_string()).await);
    };
    EndedJob::of(stored, job, record)?.facts(task).ok_or_else(|| no_such("task", task))
}

/// The tasks that have ended, at most `limit`, in their order. Fails if one is outside the scope or unknown.
pub async fn facts_of_ended(
    stored: &StoredWork,
    tasks: &[TaskId],
    limit: usize,
    scope: Visible,
) -> Result<Vec<TaskFacts>, Problem> {
    let missing = |task: TaskId| auth::not_there(Subject::Task, &task.to_string());
    // Tasks that are in no live job have ended, if they exist.
    let (mut found, mut others) = (Vec::new(), Vec::new());
    for part in tasks.chunks(TASKS_READ) {
        let (part, scope) = (part.to_vec(), scope.clone());
        let pools = stored.live.pools.clone();
        let read = stored.live.control.read_with_history(move |state| {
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
                if !is_held && !state.is_unassigned(group, task) && ended.len() < limit {
                    ended.extend(live_facts(state, &pools, task));
                }
            }
            Ok((ended, others))
        });
        let (ended, without) = read.await?.map_err(missing)?;
        found.extend(ended);
        others.extend(without);
    }
    if !others.is_empty() {
        stored.live.control.wait_for_missing_history().await?;
    }
    let mut last: Option<EndedJob> = None;
    let horizon_ms = stored.records.horizons().history_ms;
    for task in others.into_iter().take(limit) {
        if last.as_ref().is_none_or(|job| !job.info.tasks.contains(task)) {
            let job = stored.records.job_of(task).map_err(|error| unreadable(&error))?;
            let job = job.filter(|(_, record)| record.ended_at_ms > horizon_ms);
            let Some((job, record)) = job.filter(|(_, record)| scope.has(record.info.tenant)) else {
                return Err(match scope.scope {
                    Scope::All => without_record(stored, "task", task.0, task.to_string()).await,
                    _ => missing(task),
                });
            };
            last = Some(EndedJob::of(stored, job, record)?);
        }
        let facts = last.as_ref().and_then(|job| job.facts(task));
        found.push(facts.ok_or_else(|| no_such("task", task))?);
    }
    found.sort_by_key(|facts| facts.task);
    found.truncate(limit);
    Ok(found)
}

/// The tasks of a job from `from` on, at most `limit`.
pub async fn facts_of_job(
    stored: &StoredWork,
    job: JobId,
    from: TaskId,
    limit: usize,
) -> Result<Vec<TaskFacts>, Problem> {
    let (ids, _) = TaskIds::of(stored, job).await?;
    facts_of_tasks(stored, job, ids.starting_at(from).flat_map(TaskRange::tasks).take(limit).collect()).await
}

/// Tasks of a job from `from` on that are in a state of unfinished tasks, at most `limit`, and where the next page
/// begins.
pub(crate) async fn unfinished_of_job(
    live: &LiveState,
    job: JobId,
    from: TaskId,
    limit: usize,
    wanted: &'static str,
) -> Result<(Vec<TaskFacts>, Option<TaskId>), Problem> {
    let pools = live.pools.clone();
    let found = live.control.find_live(move |state| {
        let (tasks, next) = unfinished(state, state.jobs().get(&job)?, from, limit, Some(wanted));
        Some((tasks.into_iter().filter_map(|task| live_facts(state, &pools, task)).collect(), next))
    });
    Ok(found.await?.unwrap_or_default())
}

/// Some tasks of a live or ended job, in the given order.
pub async fn facts_of_tasks(
    stored: &StoredWork,
    job: JobId,
    tasks: Vec<TaskId>,
) -> Result<Vec<TaskFacts>, Problem> {
    let tasks = Arc::new(tasks);
    let wanted = tasks.clone();
    let pools = stored.live.pools.clone();
    let live = stored.live.control.find_live(move |state| {
        let is_live = state.jobs().contains_key(&job);
        is_live.then(|| wanted.iter().filter_map(|task| live_facts(state, &pools, *task)).collect::<Vec<_>>())
    });
    if let Some(found) = live.await? {
        return Ok(found);
    }
    let ended = EndedJob::of(stored, job, ended_job(stored, job).await?)?;
    Ok(tasks.iter().filter_map(|task| ended.facts(*task)).collect())
}

/// Tasks of live jobs from `from` on that have not ended and are in `wanted`, if that is a state, at most `limit`, and
/// the task at which the next page begins.
pub async fn facts_of_live(
    live: &LiveState,
    from: TaskId,
    limit: usize,
    scope: Visible,
    wanted: Option<&'static str>,
) -> Result<(Vec<TaskFacts>, Option<TaskId>), Problem> {
    let pools = live.pools.clone();
    live.control
        .read_with_history(move |state| {
            let mut found = Vec::new();
            for job in state.jobs().values().filter(|job| scope.has(job.info.tenant)) {
                let (tasks, next) = unfinished(state, job, from, limit - found.len(), wanted);
                found.extend(tasks.into_iter().filter_map(|task| live_facts(state, &pools, task)));
                if next.is_some() {
                    return (found, next);
                }
            }
            (found, None)
        })
        .await
}

/// The first of these tasks that run on a worker in contact, at most `limit`.
pub async fn facts_of_running(
    live_state: &LiveState,
    tasks: Vec<TaskId>,
    limit: usize,
) -> Result<Vec<TaskFacts>, Problem> {
    let pools = live_state.pools.clone();
    live_state
        .control
        .read_with_history(move |state| {
            let runs = |task: &TaskId| {
                state.live().get(task).is_some_and(|live| matches!(live.phase, Phase::Running { .. }))
                    && state.disconnected(*task).is_none()
            };
            tasks
                .into_iter()
                .filter(runs)
                .take(limit)
                .filter_map(|task| live_facts(state, &pools, task))
                .collect()
        })
        .await
}
