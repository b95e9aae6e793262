//! Live and ended jobs: their status, tenant, groups and stages.

use std::collections::BTreeSet;
use std::sync::Arc;

use grey_api::{ErrorCode, JobCounts, JobStatus, JobTally, MappedUser, Problem, TallyPart};
use grey_core::{
    Counts, Flow, JobId, JobInfo, JobRecord, PartialRerun, RunAs, State, TaskId, TaskRange, TaskSpec,
    TenantId, WorkTally,
};
use grey_io::shell::shell_word;
use grey_proof::Digest;

use crate::auth::person;
use crate::node::{LiveState, StoredWork};
use crate::problems::unreadable;
use crate::retention::Class;

/// The most characters of the command that stands for a job's name.
const MAX_COMMAND_LETTERS: usize = 200;

/// The command of a job without a name, as one line. Its cost is bounded, because the control thread lists jobs.
pub fn job_command(info: &JobInfo, first: Option<&TaskSpec>) -> Option<String> {
    let command = &first.filter(|spec| info.name.trim().is_empty() && !spec.command.is_empty())?.command;
    let mut line = String::new();
    // `grey run -it` puts a helper before the user's command.
    let is_wrapped = matches!(command.as_slice(), [program, helper, _, ..] if program == "@grey" && helper == "__terminal");
    for word in command.iter().skip(if is_wrapped { 2 } else { 0 }) {
        let start: String = word.chars().take(MAX_COMMAND_LETTERS + 1).collect();
        line.extend((!line.is_empty()).then_some(' '));
        line.push_str(&shell_word(&start.replace(['\n', '\r', '\t'], " ")));
        if line.chars().count() > MAX_COMMAND_LETTERS {
            return Some(line.chars().take(MAX_COMMAND_LETTERS).chain(['…']).collect());
        }
    }
    Some(line)
}

pub fn mapped_user(RunAs { name, uid }: &RunAs) -> MappedUser {
    MappedUser { name: name.clone(), uid: *uid }
}

fn shown_tally(WorkTally { unit, parts, spare_tasks }: WorkTally) -> JobTally {
    let parts = parts.into_iter().map(|(name, completed, failed)| TallyPart { name, completed, failed });
    JobTally { unit, parts: parts.collect(), spare_tasks }
}

pub fn counts(counts: &Counts) -> JobCounts {
    JobCounts {
        pending: counts.pending,
        assigned: counts.assigned,
        running: counts.running,
        completed: counts.completed,
        failed: counts.failed,
        cancelled: counts.cancelled,
    }
}

/// The figures of a job beside its counts.
pub struct Produced {
    /// The size of its logs, and that of its output files.
    output_bytes: (u64, u64),
    cached: u64,
    awaited_jobs: Option<u64>,
    partial_rerun: Option<PartialRerun>,
    command: Option<String>,
    tally: Option<WorkTally>,
    user: Option<MappedUser>,
    person: Option<Digest>,
}

impl Produced {
    pub fn by_live(state: &State, job: JobId) -> Produced {
        let info = state.jobs().get(&job).map(|job| &job.info);
        let first = info.and_then(|info| state.spec(info.tasks.first)).map(Arc::as_ref);
        Produced {
            output_bytes: state.output_bytes(job),
            cached: state.gates().get(&job).map_or(0, |gate| gate.cached),
            awaited_jobs: state.job_wait(job).map(|wait| wait.after.len() as u64),
            partial_rerun: first.and_then(|spec| spec.options.partial_rerun),
            command: info.and_then(|info| job_command(info, first)),
            tally: first.and_then(|spec| spec.options.tally.as_deref().cloned()),
            user: first.and_then(|spec| spec.options.run_as.as_ref()).map(mapped_user),
            person: info.zip(first).map(|(info, spec)| person::owner(&info.submitter, spec)),
        }
    }

    pub fn by_ended(record: &JobRecord) -> Produced {
        let first = record.groups.first().map(|(_, spec)| spec);
        Produced {
            output_bytes: record.output_bytes(),
            cached: record.cached_tasks(),
            awaited_jobs: None,
            partial_rerun: first.and_then(|spec| spec.options.partial_rerun),
            command: job_command(&record.info, first),
            tally: first.and_then(|spec| spec.options.tally.as_deref().cloned()),
            user: first.and_then(|spec| spec.options.run_as.as_ref()).map(mapped_user),
            person: first.map(|spec| person::owner(&record.info.submitter, spec)),
        }
    }
}

pub fn job_status(
    stored: &StoredWork,
    id: JobId,
    info: &JobInfo,
    total: &Counts,
    ended_at_ms: Option<u64>,
    produced: Produced,
) -> JobStatus {
    let Produced {
        output_bytes: (log_bytes, file_bytes),
        cached,
        awaited_jobs,
        partial_rerun,
        command,
        tally,
        user,
        person,
    } = produced;
    let content_deleted = ended_at_ms.is_some() && stored.retention.applied.is_deleted(id);
    let kept = |bytes: u64, class| {
        let is_gone = bytes == 0
            || content_deleted
            || stored.retention.has_expired(&stored.records, ended_at_ms, class);
        if is_gone { 0 } else { bytes }
    };
    let stored_bytes = kept(log_bytes, Class::Logs).saturating_add(kept(file_bytes, Class::Results));
    JobStatus {
        id: id.to_string(),
        name: info.name.clone(),
        tenant: stored.live.tenant_name(info.tenant),
        submitter: info.submitter.clone(),
        person: person.map(|person| person.to_string()),
        user,
        labels: info.labels.iter().cloned().collect(),
        state: job_state(total, tally.as_ref()).to_owned(),
        command,
        tally: tally.map(shown_tally),
        ended: ended_at_ms.is_some(),
        counts: counts(total),
        first_task: info.tasks.first.to_string(),
        tasks: u32::try_from(total.total()).unwrap_or(u32::MAX),
        created_at_ms: info.created_at_ms,
        ended_at_ms,
        content_deleted,
        stored_bytes: Some(stored_bytes).filter(|bytes| *bytes > 0),
        cached: Some(cached).filter(|cached| *cached > 0),
        awaited_jobs,
        partial_rerun_of: partial_rerun.map(|rerun| rerun.of.to_string()),
        verification: None,
        webhook: None,
    }
}

pub fn no_such(what: &str, id: impl core::fmt::Display) -> Problem {
    let problem = Problem::new(ErrorCode::NotFound, format!("there is no {what} {id}"));
    match what {
        "job" | "task" => problem.hint(format!("`grey {what} list` shows what there is")),
        _ => problem.hint("`grey task result` shows a task's attempts and files"),
    }
}

/// The error for a missing record. Numbers are consecutive, so they tell whether the job or task never existed or its
/// retention has ended.
pub(super) async fn without_record(stored: &StoredWork, what: &str, number: u64, id: String) -> Problem {
    let submitted = |replica: &grey_replica::Replica| {
        let meta = replica.state().meta();
        (meta.jobs_submitted, meta.tasks_submitted)
    };
    let (jobs, tasks) = match stored.live.control.read_linearizable(submitted).await {
        Ok(submitted) => submitted,
        Err(problem) => return problem,
    };
    let given = if what == "job" { jobs } else { tasks };
    if (1..=given).contains(&number) && stored.records.incomplete_until_ms() > 0 {
        return stored.retention.not_retained(format!("{what} {id}"), Class::History);
    }
    no_such(what, id)
}

/// An ended job. Some records remain after their retention has ended, but are not shown.
pub async fn ended_job(stored: &StoredWork, id: JobId) -> Result<JobRecord, Problem> {
    let record = stored.records.job(id).map_err(|error| unreadable(&error))?;
    let horizon_ms = stored.records.horizons().history_ms;
    match record.filter(|record| record.ended_at_ms > horizon_ms) {
        Some(record) => Ok(record),
        None => Err(without_record(stored, "job", id.0, id.to_string()).await),
    }
}

/// The tenant of a job that is still kept.
pub async fn tenant_of_job(stored: &StoredWork, id: JobId) -> Result<Option<TenantId>, Problem> {
    if let Some(tenant) =
        stored.live.control.find_live(move |state| state.jobs().get(&id).map(|job| job.info.tenant)).await?
    {
        return Ok(Some(tenant));
    }
    tenant_of_ended_job(stored, id)
}

/// The tenant of a job that has ended and is still kept.
pub fn tenant_of_ended_job(stored: &StoredWork, id: JobId) -> Result<Option<TenantId>, Problem> {
    let record = stored.records.job(id).map_err(|error| unreadable(&error))?;
    let horizon_ms = stored.records.horizons().history_ms;
    Ok(record.filter(|record| record.ended_at_ms > horizon_ms).map(|record| record.info.tenant))
}

/// The tenant of a task that is still kept.
pub async fn tenant_of_task(stored: &StoredWork, task: TaskId) -> Result<Option<TenantId>, Problem> {
    let live = stored.live.control.find_live(move |state| {
        let (_, group) = state.group_of(task)?;
        state.jobs().get(&group.job).map(|job| job.info.tenant)
    });
    if let Some(tenant) = live.await? {
        return Ok(Some(tenant));
    }
    let found = stored.records.job_of(task).map_err(|error| unreadable(&error))?;
    let horizon_ms = stored.records.horizons().history_ms;
    Ok(found.filter(|(_, record)| record.ended_at_ms > horizon_ms).map(|(_, record)| record.info.tenant))
}

/// A live or ended job.
pub async fn job(stored: &StoredWork, id: JobId) -> Result<JobStatus, Problem> {
    let live = stored
        .live
        .control
        .find_live(move |state| {
            state.jobs().get(&id).map(|job| (job.info.clone(), job.counts, Produced::by_live(state, id)))
        })
        .await?;
    match live {
        Some((info, total, output)) => Ok(job_status(stored, id, &info, &total, None, output)),
        None => {
            let record = ended_job(stored, id).await?;
            Ok(job_status(
                stored,
                id,
                &record.info,
                &record.counts,
                Some(record.ended_at_ms),
                Produced::by_ended(&record),
            ))
        }
    }
}

/// The state of a job as the API names it.
pub fn job_state(counts: &Counts, tally: Option<&WorkTally>) -> &'static str {
    match counts {
        _ if counts.live() > 0 => "active",
        _ if counts.failed > 0 => "failed",
        _ if counts.cancelled > tally.map_or(0, |tally| tally.spare_tasks) => "cancelled",
        _ => "completed",
    }
}

/// The groups of tasks of a live or ended job, in order.
pub async fn groups(
    stored: &StoredWork,
    id: JobId,
) -> Result<(Arc<JobInfo>, Vec<(TaskRange, TaskSpec)>), Problem> {
    let live = stored
        .live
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
    let record = ended_job(stored, id).await?;
    Ok((Arc::new(record.info), record.groups))
}

/// How the stages of a live or ended job follow one another.
pub async fn flow(stored: &StoredWork, id: JobId) -> Result<Option<Flow>, Problem> {
    let live = stored.live.control.find_live(move |state| {
        let is_live = state.jobs().contains_key(&id);
        is_live.then(|| state.flow(id).map(|flow| flow.as_ref().clone()))
    });
    if let Some(flow) = live.await? {
        return Ok(flow);
    }
    Ok(stored.records.flow(id).map_err(|error| unreadable(&error))?.map(|record| record.flow))
}

/// The live jobs of some tasks.
pub async fn jobs_of(live: &LiveState, tasks: Vec<TaskId>) -> Result<BTreeSet<JobId>, Problem> {
    let jobs = move |state: &State| {
        let groups = tasks.iter().filter_map(|task| state.group_of(*task));
        groups.map(|(_, group)| group.job).collect()
    };
    live.control.read_with_history(jobs).await
}

/// The tasks of a live or ended job, and how many are in each state.
pub async fn tasks_of_job(stored: &StoredWork, job: JobId) -> Result<(TaskRange, Counts), Problem> {
    let live = stored
        .live
        .control
        .find_live(move |state| state.jobs().get(&job).map(|job| (job.info.tasks, job.counts)));
    if let Some(found) = live.await? {
        return Ok(found);
    }
    let record = ended_job(stored, job).await?;
    Ok((record.info.tasks, record.counts))
}

/// The ids that the tasks of a job have. An array whose items are output files leaves a gap behind it.
pub struct TaskIds(Vec<TaskRange>);

impl TaskIds {
    pub async fn of(stored: &StoredWork, job: JobId) -> Result<(TaskIds, Counts), Problem> {
        let (tasks, counts) = tasks_of_job(stored, job).await?;
        if counts.total() == u64::from(tasks.count) {
            return Ok((TaskIds(vec![tasks]), counts));
        }
        let stages = flow(stored, job).await?.map(|flow| flow.stages).unwrap_or_default();
        Ok((TaskIds(stages.iter().map(|stage| stage.tasks).collect()), counts))
    }

    /// These tasks, preceded by the ascending ones of earlier jobs.
    pub(super) fn after(self, earlier: Vec<TaskRange>) -> TaskIds {
        TaskIds([earlier, self.0].concat())
    }

    /// The ranges of the tasks from one on.
    pub fn starting_at(&self, from: TaskId) -> impl Iterator<Item = TaskRange> {
        self.0.iter().filter_map(move |range| TaskRange::between(range.first.max(from), range.end()))
    }
}
