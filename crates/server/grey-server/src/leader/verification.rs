//! Opens deferred verifications and starts the re-executions of open ones, while this server leads.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, Instant};

use grey_api::{ErrorCode, Problem, VERIFIES_LABEL};
use grey_core::{
    AbandonVerification, CheckBatch, Command, Flow, GroupSubmission, JobId, OpenDeferred, Submit, TaskId,
    TaskRange, TenantId, limits,
};
use grey_node::clock::wall_ms;
use grey_node::spawn::spawn_blocking;
use grey_replica::Replica;

use crate::auth::Scope;
use crate::history::reports::Results;
use crate::node::{LiveState, Node, StoredWork};
use crate::submission::{Unplaceable, flow, inherited_labels, propose_as, rerun_spec, trace_job};
use crate::views::{self, TASKS_READ, TaskFacts};

/// Time between two searches for requested verifications.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a tenant's quota or rate refused a re-execution.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time after which the other tenants get their turn.
const TURN: Duration = Duration::from_secs(1);
/// The size of the specifications after which a job gets no more re-executions.
const BATCH_BYTES: usize = 1 << 20;

/// The name of the job that runs a task again, or several from this one on.
pub fn reexecution_name(task: TaskId) -> String {
    format!("verify {task}")
}

/// Starts requested re-executions while this server leads, until the node ends.
pub async fn start_requested(node: Weak<Node>) {
    let mut refused: BTreeMap<TenantId, Instant> = BTreeMap::new();
    loop {
        grey_node::rest::pause(POLL_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        if !node.live.leads() {
            continue;
        }
        refused.retain(|_, until| *until > Instant::now());
        if let Err(problem) = open_deferred(&node.stored).await.and(start_batches(&node, &mut refused).await)
        {
            tracing::debug!(reason = problem.detail, "verifications wait");
        }
    }
}

async fn open_deferred(stored: &StoredWork) -> Result<(), Problem> {
    let mut after = JobId(0);
    while let Some((job, tasks)) =
        stored.live.control.read_local(move |replica: &Replica| replica.state().next_deferred(after)).await?
    {
        // Room appears all the time, and filling each bit of it would keep the re-executions from starting.
        let may_have_more = tasks.len() == limits::CHECK_BATCH;
        let opened = open(stored, job, tasks).await;
        if let Err(problem) = &opened {
            tracing::debug!(%job, reason = problem.detail, "deferred verifications wait");
        }
        if !may_have_more || opened.is_err() {
            after = job;
        }
    }
    Ok(())
}

/// Opens the verifications of those tasks that are in the group of the first one.
async fn open(stored: &StoredWork, job: JobId, tasks: Vec<TaskId>) -> Result<(), Problem> {
    let Some(first) = tasks.first() else { return Ok(()) };
    stored.live.control.read_with_history(|_| ()).await?;
    let facts = views::facts(stored, *first).await?;
    let (group, mut results) = (facts.group, Results::new(stored.records.clone()));
    let attempt_of = move |task| {
        let missing =
            || Problem::new(ErrorCode::NotRetained, format!("the result of {task} is not in history"));
        Ok((task, results.last(task)?.ok_or_else(missing)?))
    };
    let read = move || -> Result<Vec<_>, Problem> {
        tasks.into_iter().take_while(|task| group.contains(*task)).map(attempt_of).collect()
    };
    let attempts = spawn_blocking(read).await;
    let attempts = attempts.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))??;
    let results = views::verdicts::compared(stored, &facts, attempts).await?;
    let reexecutions = facts.spec.options.reexecutions.unwrap_or(1);
    stored
        .live
        .control
        .propose(Command::OpenDeferred(OpenDeferred { job, reexecutions, results }))
        .await
        .map(drop)
}

async fn start_batches(node: &Node, refused: &mut BTreeMap<TenantId, Instant>) -> Result<(), Problem> {
    let (mut next, mut used) = (Some(TaskId(0)), BTreeMap::<TenantId, Duration>::new());
    while let Some(from) = next {
        let read = move |replica: &Replica| replica.state().check_batches(from, TASKS_READ);
        let batches;
        (batches, next) = node.live.control.read_local(read).await?;
        for batch in batches {
            let used = used.entry(batch.tenant).or_default();
            if refused.contains_key(&batch.tenant) || *used >= TURN {
                continue;
            }
            let begun = Instant::now();
            if let Err(problem) = start(node, &batch).await {
                refused.insert(batch.tenant, Instant::now() + RETRY_INTERVAL);
                tracing::info!(tenant = %batch.tenant, reason = problem.detail, "re-executions wait");
            }
            *used += begun.elapsed();
        }
    }
    Ok(())
}

/// Starts the re-executions of a batch, in smaller jobs if the tenant's limits demand that. A verification that can never
/// start ends.
async fn start(node: &Node, batch: &CheckBatch) -> Result<(), Problem> {
    let (tenant, mut left, mut size) = (batch.tenant, batch.tasks.as_slice(), batch.tasks.len());
    while let Some(tasks @ &[first, ..]) = left.get(..size.min(left.len())) {
        let mut input_bytes = 0;
        let started = async {
            let facts = views::facts(&node.stored, first).await?;
            let submission = submission(&node.stored, &facts, tasks, &batch.submitter).await?;
            input_bytes = submission.inputs().stored().total();
            let taken = tasks.get(..submission.groups.len()).unwrap_or(tasks);
            let command = |submission| CheckBatch::command(taken, submission);
            let (created, _) =
                propose_as(node, Scope::All, submission, &[], Some(facts.job), Unplaceable::Queue, command)
                    .await?;
            trace_job(&node.monitoring, None, &created);
            Ok::<_, Problem>(taken.len())
        };
        let done = match started.await {
            Ok(count) => count,
            Err(problem) => {
                let stored = move |replica: &Replica| replica.state().stored_by(tenant).total();
                let needed_bytes = node.live.control.read_local(stored).await?.saturating_add(input_bytes);
                if !is_final(&problem, tasks.len() * usize::from(batch.reexecutions), needed_bytes) {
                    return Err(problem);
                } else if tasks.len() > 1 {
                    size = tasks.len() / 2;
                    continue;
                }
                abandon(&node.live, first, &problem).await;
                1
            }
        };
        left = left.get(done..).unwrap_or_default();
    }
    Ok(())
}

/// Whether a later attempt to start the re-executions would fail as well. Storage can stay full for days, and a waiting
/// verification delays the later ones of its tenant. `needed_bytes` leaves out the room that running tasks have reserved.
fn is_final(problem: &Problem, reexecutions: usize, needed_bytes: u64) -> bool {
    match problem.code {
        ErrorCode::QuotaInUse => problem.limit.is_some_and(|limit| limit < needed_bytes),
        ErrorCode::QueueFull => problem.limit.is_some_and(|limit| limit < reexecutions as u64),
        ErrorCode::NotRetained
        | ErrorCode::OutOfBounds
        | ErrorCode::InvalidRequest
        | ErrorCode::BurstExceeded
        | ErrorCode::QuotaExceeded
        | ErrorCode::UnknownSecret => true,
        _ => false,
    }
}

/// Ends a verification after a final refusal.
async fn abandon(live: &LiveState, task: TaskId, problem: &Problem) {
    let mut reason = format!("no re-execution could start: {}", problem.detail);
    while reason.len() > limits::MESSAGE_BYTES {
        reason.pop();
    }
    let command = Command::AbandonVerification(AbandonVerification { task, reason });
    if let Err(problem) = live.control.propose(command).await {
        tracing::info!(%task, reason = problem.detail, "a verification could not be ended");
    }
}

/// A job that computes the same as some tasks of 1 group, or as the first ones if they are large. `facts` are those of
/// the first.
async fn submission(
    stored: &StoredWork,
    facts: &TaskFacts,
    tasks: &[TaskId],
    submitter: &str,
) -> Result<Submit, Problem> {
    let task = facts.task;
    if stored.retention.applied.is_deleted(facts.job) {
        return Err(Problem::new(
            ErrorCode::NotRetained,
            format!("the files of job {} were deleted", facts.job),
        ));
    }
    let flow = views::flow(stored, facts.job).await?;
    let (mut groups, mut bytes) = (Vec::new(), 0);
    for task in tasks {
        let mut spec =
            rerun_spec::for_single_rerun(stored, &facts.of_ended_sibling(*task), flow.as_ref()).await?;
        (spec.options.cache, spec.options.refresh, spec.options.read_check) = (None, None, None);
        bytes += postcard::to_vec(&(&spec, &spec.options)).map_or(0, |encoded| encoded.len());
        groups.push(GroupSubmission { spec, count: 1 });
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    let tasks = tasks.get(..groups.len()).unwrap_or(tasks);
    let ranges: Vec<TaskRange> = tasks.iter().copied().map(TaskRange::single).collect();
    let again = |flow: Flow| flow::again(&flow, &ranges, (tasks, &mut groups), flow::Form::Alone);
    let flow = flow.map(again).unwrap_or_default();
    // Bills by label include the re-executions.
    let mut labels: BTreeMap<String, String> =
        inherited_labels(&facts.info.labels).take(limits::LABELS - 1).collect();
    labels.insert(VERIFIES_LABEL.to_owned(), task.to_string());
    Ok(Submit {
        tenant: facts.info.tenant,
        submitter: if submitter.is_empty() { facts.info.submitter.clone() } else { submitter.to_owned() },
        name: reexecution_name(task),
        labels: labels.into_iter().collect(),
        key: None,
        groups,
        flow,
        wall_ms: wall_ms(),
        within_quota: false,
    })
}
