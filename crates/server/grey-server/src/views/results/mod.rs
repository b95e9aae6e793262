//! The status of a task, and the results of its attempts.

pub mod gpus;
mod notes;
pub mod successes;

use grey_api::{
    Cancellation, ContentStatus, ErrorCode, FileStatus, OutputDirectory, Problem, ResultNote, StoppedAttempt,
    TaskResult, TaskStatus,
};
use grey_core::{Architecture, AttemptId, Content, Epoch, JobId, Outcome, TaskId, Usage};

pub use self::notes::result_notes;
use super::jobs::no_such;
use super::task_end::{End, end_of, ended_reason};
use super::task_facts::{TaskFacts, facts};
use super::waiting_reason::disk_reason;
use crate::history::records::FoundAttempt;
use crate::history::reports::{Attempt, LastReport};
use crate::node::{LiveState, StoredWork};
use crate::problems::unreadable;
use crate::retention::Class;

/// The latest attempts of a task that are searched for a dropped checkpoint.
const MAX_SEARCHED_ATTEMPTS: usize = 64;

/// All reported attempts of a task, or an error if some may be missing.
fn attempts(stored: &StoredWork, facts: &TaskFacts) -> Result<Vec<FoundAttempt>, Problem> {
    let attempts = stored.records.attempts(facts.task).map_err(|error| unreadable(&error))?;
    // Read the horizon after the attempts, because it moves before records are removed.
    let horizon_ms = stored.records.horizons().history_ms;
    match facts.ended_at_ms {
        Some(ended_at_ms) if ended_at_ms <= horizon_ms => {
            Err(stored.retention.not_retained(format!("task {}", facts.task), Class::History))
        }
        _ => Ok(attempts),
    }
}

/// An ended attempt and its task, or an error. Without an epoch, it is the latest attempt.
pub async fn ended_attempt(
    stored: &StoredWork,
    task: TaskId,
    epoch: Option<u32>,
) -> Result<(TaskFacts, Attempt), Problem> {
    accepted_attempt(stored, facts(stored, task).await?, epoch)
}

/// Like [`ended_attempt`], but the attempt may be a cancelled one that has kept its files. Use it only to show files: the
/// cluster has refused such an attempt as a result.
pub async fn attempt_with_files(
    stored: &StoredWork,
    task: TaskId,
    epoch: Option<u32>,
) -> Result<(TaskFacts, Attempt), Problem> {
    let facts = facts(stored, task).await?;
    if awaits_files(&facts) && epoch.is_none_or(|epoch| epoch == facts.stopping) {
        let detail = format!("task {task} is cancelled, and its files have not arrived yet");
        return Err(Problem::new(ErrorCode::NotEnded, detail).hint("ask again when it has stopped"));
    }
    match kept_attempt(stored, &facts, &mut LastReport::default())? {
        Some(kept) if epoch.is_none_or(|epoch| epoch == kept.found.epoch) => Ok((facts, kept)),
        _ => accepted_attempt(stored, facts, epoch),
    }
}

fn awaits_files(facts: &TaskFacts) -> bool {
    facts.is_stopping() && facts.spec.options.keep_on_cancel.is_some()
}

/// The attempt that ran when a task with `keep_on_cancel` was cancelled.
fn kept_attempt(
    stored: &StoredWork,
    facts: &TaskFacts,
    reports: &mut LastReport,
) -> Result<Option<Attempt>, Problem> {
    if facts.spec.options.keep_on_cancel.is_none() || facts.counts.cancelled == 0 {
        return Ok(None);
    }
    let Some(found) = stopped_attempt(stored, facts.task, None)? else { return Ok(None) };
    let attempt = reports.attempt(&stored.records, found)?;
    let usage = attempt.run().and_then(|(run, offset)| run.finished.usage.get(offset as usize));
    let has_run = usage.is_some_and(|usage| usage.duration_us > 0);
    Ok((has_run && attempt.was_cancelled()).then_some(attempt))
}

/// The facts about a cancelled task, if there are any.
fn cancellation(
    stored: &StoredWork,
    facts: &TaskFacts,
    reports: &mut LastReport,
) -> Result<Option<Box<Cancellation>>, Problem> {
    let mut named = facts.spec.job_facts().cancellations.into_iter().flatten();
    let by = named.find(|one| one.tasks.contains(facts.task)).filter(|_| facts.cancelled_because.is_none());
    let attempt =
        stopped_attempt(stored, facts.task, None)?.map(|found| reports.attempt(&stored.records, found));
    let stopped = attempt.transpose()?.filter(Attempt::was_cancelled).and_then(|attempt| {
        let (run, offset) = attempt.run()?;
        let usage = run.finished.usage.get(offset as usize).filter(|usage| usage.duration_us > 0)?;
        Some(StoppedAttempt {
            node: stored.live.worker_name(&attempt.report.node),
            started_at_ms: usage.started_at_ms,
            duration_us: usage.duration_us,
            cpu_time_us: usage.cpu_time_us,
            peak_memory_bytes: usage.peak_memory_bytes,
        })
    });
    let found = Cancellation {
        by: by.map(|one| one.by.name.clone()),
        by_uid: by.and_then(|one| one.by.uid),
        stopped,
    };
    Ok((found != Cancellation::default()).then(|| Box::new(found)))
}

fn accepted_attempt(
    stored: &StoredWork,
    facts: TaskFacts,
    epoch: Option<u32>,
) -> Result<(TaskFacts, Attempt), Problem> {
    let (task, attempts) = (facts.task, attempts(stored, &facts)?);
    let found = match epoch {
        Some(epoch) => attempts.into_iter().find(|attempt| attempt.epoch == epoch),
        None => attempts.into_iter().next_back(),
    };
    if let Some(found) = found {
        let attempt = LastReport::default().attempt(&stored.records, found)?;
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
    if epoch == 0 || epoch > task_status(stored, &facts, &mut LastReport::default())?.attempt {
        return Err(no_such("attempt", format!("{epoch} of task {task}")));
    }
    let detail = format!("attempt {epoch} of task {task} ended without an accepted result");
    let causes = "it returned to the queue before its start, it was cancelled, or its worker was lost";
    Err(Problem::new(ErrorCode::NotFound, detail).hint(causes))
}

/// An attempt that was stopped, so that it has output and no accepted result; without an epoch, the latest.
pub fn stopped_attempt(
    stored: &StoredWork,
    task: TaskId,
    epoch: Option<u32>,
) -> Result<Option<FoundAttempt>, Problem> {
    let stopped = stored.records.stopped_attempts(task).map_err(|error| unreadable(&error))?;
    Ok(stopped.into_iter().rfind(|attempt| epoch.is_none_or(|epoch| epoch == attempt.epoch)))
}

/// A task as the API shows it.
pub fn task_status(
    stored: &StoredWork,
    facts: &TaskFacts,
    reports: &mut LastReport,
) -> Result<TaskStatus, Problem> {
    Ok(status_and_attempt(stored, facts, reports)?.0)
}

/// A task as the API shows it, and its latest ended attempt.
pub fn status_and_attempt(
    stored: &StoredWork,
    facts: &TaskFacts,
    reports: &mut LastReport,
) -> Result<(TaskStatus, Option<Attempt>), Problem> {
    let attempts = attempts(stored, facts)?;
    let latest = attempts.last().map(|found| reports.attempt(&stored.records, *found)).transpose()?;
    let result = match &latest {
        Some(attempt) => result_with_gpus(stored, facts, attempt)?,
        None => None,
    };
    let live = facts.live.as_ref();
    let (state, reason, attempt) = match live {
        Some(live) => (live.state, live.reason.clone().or_else(|| disk_reason(stored)), live.attempt),
        None => {
            let end = end_of(stored, facts, &attempts, reports)?;
            let reported = latest.as_ref().map_or(0, |attempt| attempt.found.epoch);
            let reached = match end {
                End::Completed | End::Failed => reported,
                End::Lost { attempt } => attempt.max(reported + 1),
                End::Cancelled { lost } => {
                    let stopped = stopped_attempt(stored, facts.task, None)?.map_or(0, |found| found.epoch);
                    stopped.max(reported).max(lost).max(facts.stopping)
                }
            };
            (end.state(), ended_reason(facts, end, result.as_ref()), reached)
        }
    };
    // A task of a small rerun is no part of an array, and has its index as a variable.
    let kept_index =
        || facts.spec.environment.iter().find(|(name, _)| name == grey_variables::INDEX)?.1.parse().ok();
    let is_heard = state == "running" && facts.disconnected.is_none();
    let usage = is_heard
        .then(|| stored.samples.latest(AttemptId { task: facts.task, epoch: Epoch(attempt) }))
        .flatten();
    let gpu = match &result {
        Some(result) if result.attempt == attempt => result.gpu.clone(),
        _ if is_heard => gpus::usage(stored, facts, attempt, true)?,
        // A cancelled attempt has no result, but its worker has sent the series.
        _ if state == "cancelled" => gpus::usage(stored, facts, attempt, false)?,
        _ => None,
    };
    let kept = if state == "cancelled" { kept_attempt(stored, facts, reports)? } else { None };
    let status = TaskStatus {
        id: facts.task.to_string(),
        job: facts.job.to_string(),
        index: facts.index.or_else(kept_index),
        item: None,
        name: facts.spec.name.clone(),
        tenant: stored.live.tenant_name(facts.info.tenant),
        state: state.to_owned(),
        reason,
        attempt,
        worker: live.and_then(|live| live.worker.clone()),
        node: live.and_then(|live| live.node.clone()),
        command: facts.spec.command.clone(),
        user: facts.spec.options.run_as.as_ref().map(super::jobs::mapped_user),
        filled_command: None,
        result,
        kept: kept.and_then(|kept| task_result(&stored.live, facts.task, facts.job, &kept)).map(Box::new),
        awaits_files: awaits_files(facts),
        stopping: facts.is_stopping(),
        cancellation: if state == "cancelled" { cancellation(stored, facts, reports)? } else { None },
        verification: None,
        resources: None,
        running_ms: None,
        tolerance_ms: None,
        dropped_checkpoint: None,
        disconnected: facts.disconnected,
        usage,
        gpu,
    };
    Ok((status, latest))
}

/// Describes the latest checkpoint of a task that was dropped.
pub fn dropped_checkpoint(stored: &StoredWork, facts: &TaskFacts) -> Result<Option<String>, Problem> {
    if facts.spec.options.resume.is_none() {
        return Ok(None);
    }
    let mut reports = LastReport::default();
    for found in attempts(stored, facts)?.into_iter().rev().take(MAX_SEARCHED_ATTEMPTS) {
        let attempt = reports.attempt(&stored.records, found)?;
        if let Some(message) = attempt.result().and_then(grey_core::AttemptResult::dropped_checkpoint) {
            return Ok(Some(format!("attempt {}: {message}", found.epoch)));
        }
    }
    Ok(None)
}

/// Adds the time since their start to those tasks that run.
pub async fn add_running_times(stored: &StoredWork, tasks: &mut [TaskStatus]) -> Result<(), Problem> {
    let running = tasks.iter_mut().filter(|status| status.state == "running");
    let (ids, running): (Vec<TaskId>, Vec<_>) =
        running.filter_map(|status| Some((status.id.parse::<TaskId>().ok()?, status))).unzip();
    if ids.is_empty() {
        return Ok(());
    }
    let times = stored.live.control.read_local(move |replica| {
        let time = |task| {
            Some(replica.cluster_ms().saturating_sub(replica.state().live().get(&task)?.clock?.started_ms))
        };
        ids.into_iter().map(|task| (task, time(task))).collect::<Vec<_>>()
    });
    for (status, (task, running_ms)) in running.into_iter().zip(times.await?) {
        // Cluster time stands still while no server runs.
        let sampled = stored.samples.latest(AttemptId { task, epoch: Epoch(status.attempt) });
        status.running_ms = running_ms.max(sampled.map(|usage| usage.age_ms));
    }
    Ok(())
}

fn content_status(content: &Content) -> ContentStatus {
    ContentStatus { size_bytes: content.size_bytes(), digest: content.digest().to_string() }
}

/// Like [`task_result`], with the attempt's use of GPUs, which is no part of its report.
pub fn result_with_gpus(
    stored: &StoredWork,
    facts: &TaskFacts,
    attempt: &Attempt,
) -> Result<Option<TaskResult>, Problem> {
    let Some(mut result) = task_result(&stored.live, facts.task, facts.job, attempt) else { return Ok(None) };
    if result.cached_from.is_none() {
        result.gpu = gpus::usage(stored, facts, result.attempt, false)?;
    }
    Ok(Some(result))
}

/// The result of an attempt as the API shows it.
pub fn task_result(live: &LiveState, task: TaskId, job: JobId, attempt: &Attempt) -> Option<TaskResult> {
    let (run, offset) = attempt.run()?;
    let usage: &Usage = run.finished.usage.get(offset as usize)?;
    let result = &run.finished.result;
    let listed =
        result.files.iter().zip(0u32..).filter(|(file, _)| !matches!(file.content, Content::Directory(_)));
    let files = listed.map(|(file, number)| {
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
    // The program may have exited with 0 just before its worker learnt of the cancel.
    let outcome = if attempt.was_cancelled() { Outcome::Cancelled } else { result.outcome };
    let message =
        attempt.interrupted().map_or_else(|| result.message.clone(), super::sharing::interrupted_message);
    Some(TaskResult {
        task: task.to_string(),
        job: job.to_string(),
        attempt: attempt.found.epoch,
        outcome: outcome.class().to_owned(),
        exit_code: outcome.exit_code(),
        notes: ResultNote::list(result_notes(result), &message),
        message,
        sandbox: result.sandbox.name().to_owned(),
        worker: attempt.report.node.to_string(),
        node: live.worker_name(&attempt.report.node),
        started_at_ms: usage.started_at_ms,
        duration_us: usage.duration_us,
        cpu_time_us: usage.cpu_time_us,
        peak_memory_bytes: usage.peak_memory_bytes,
        gpu: None,
        stdout: content_status(&result.stdout),
        stderr: content_status(&result.stderr),
        files: files.collect(),
        has_changes: result.added.changes.as_ref().map(|list| list.size_bytes() > 0),
        directory: result.directory().map(|directory| OutputDirectory {
            digest: directory.digest.to_string(),
            files: directory.files,
            size_bytes: directory.size_bytes,
        }),
        private_outputs: result.added.private_outputs.as_deref().unwrap_or_default().to_vec(),
        stdin_read_bytes: result.added.stdin_read_bytes,
        cached_from: attempt.origin().map(|origin| origin.attempt.task.to_string()),
        undeclared_reads: result.added.reads.as_ref().map(|reads| reads.are_undeclared),
        not_cached: attempt.not_cached().map(str::to_owned),
        entered: attempt.entered(),
        architecture: result.added.architecture.and_then(Architecture::name).map(str::to_owned),
    })
}
