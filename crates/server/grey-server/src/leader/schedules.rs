//! Submits the jobs of schedules while this server leads. The state accepts each due time once, so a new leader continues
//! without a gap and without a repetition.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use grey_api::{ErrorCode, Problem};
use grey_core::{
    Answer, Command, DueRun, Schedule, ScheduleProgress, SkipRuns, StartScheduledRun, TenantId, limits,
};
use grey_node::clock::wall_ms;
use grey_replica::Replica;
use grey_request::Calendar;
use tokio::task::JoinSet;

use crate::node::{LiveState, Node};
use crate::schedules::{Step, step};

/// Time between two searches for due runs.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Due schedules that are read at once.
const PAGE: usize = 64;
/// The pause after a run was refused for a reason that can pass.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A tenant and the name of a schedule.
type Key = (TenantId, String);

struct DueSchedule {
    key: Key,
    schedule: Arc<Schedule>,
    progress: ScheduleProgress,
}

/// Submits due runs until the node ends.
pub async fn run_schedules(node: Weak<Node>) {
    let mut delayed: BTreeMap<Key, Instant> = BTreeMap::new();
    loop {
        let is_more = match node.upgrade() {
            None => return,
            Some(node) if node.live.leads() => run_due(&node, &mut delayed).await,
            Some(_) => false,
        };
        if !is_more {
            grey_node::rest::pause(POLL_INTERVAL).await;
        }
    }
}

/// Takes a step of each due schedule, up to a page. Returns whether there can be more.
async fn run_due(node: &Arc<Node>, delayed: &mut BTreeMap<Key, Instant>) -> bool {
    delayed.retain(|_, until| *until > Instant::now());
    let (now_ms, skipped) = (wall_ms(), delayed.clone());
    let read = move |replica: &Replica| {
        let state = replica.state();
        let due = state.due_schedules().take_while(|(due_ms, _)| *due_ms <= now_ms);
        let due = due.filter(|(_, key)| !skipped.contains_key(*key)).take(PAGE);
        let found = due.filter_map(|(_, key)| {
            let (schedule, progress) = state.schedule(key.0, &key.1)?;
            let mut progress = progress.clone();
            progress.unfinished.retain(|job| state.jobs().contains_key(job));
            Some(DueSchedule { key: key.clone(), schedule: schedule.clone(), progress })
        });
        found.collect::<Vec<_>>()
    };
    let Ok(due) = node.live.control.read_local(read).await else { return false };
    let is_more = due.len() == PAGE;
    let mut steps = JoinSet::new();
    for schedule in due {
        let node = node.clone();
        steps.spawn(async move { (schedule.key.clone(), advance(&node, schedule).await) });
    }
    while let Some(ended) = steps.join_next().await {
        if let Ok((key, Some(wait))) = ended {
            delayed.insert(key, Instant::now() + wait);
        }
    }
    is_more
}

/// Takes the next step of a schedule. Returns the time until the next try, if the run could not be submitted.
async fn advance(node: &Node, due: DueSchedule) -> Option<Duration> {
    let definition = &due.schedule.definition;
    let calendar = match Calendar::of(&definition.cron, &definition.zone) {
        Ok(calendar) => calendar,
        Err(problem) => {
            tracing::error!(schedule = due.key.1, reason = problem.detail, "a schedule cannot be evaluated");
            return Some(RETRY_INTERVAL);
        }
    };
    match step(&calendar, definition.missed, &due.progress, wall_ms())? {
        Step::Skip { next_ms, reason } => skip(&node.live, &due, next_ms, reason).await,
        Step::Run(run) => {
            let submitted = match node.stored.must_have_room() {
                Ok(()) => node.live.control.propose(Command::StartScheduledRun(fire(&due.key, run))).await,
                Err(problem) => Err(problem),
            };
            match submitted {
                Ok(answer) => {
                    if let (Some(traces), Answer::Submitted { job, tasks, duplicate: false }) =
                        (&node.monitoring.traces, answer)
                    {
                        traces.submitted(job, tasks.count, None);
                    }
                    None
                }
                Err(problem) => refused(&node.live, &due, &run, problem).await,
            }
        }
    }
}

fn fire(key: &Key, run: DueRun) -> StartScheduledRun {
    StartScheduledRun {
        tenant: key.0,
        name: key.1.clone(),
        due: Some(run),
        submitter: String::new(),
        added: Default::default(),
        wall_ms: wall_ms(),
    }
}

/// Gives up a refused run, or tries it again later with the reason in the state.
async fn refused(live: &LiveState, due: &DueSchedule, run: &DueRun, problem: Problem) -> Option<Duration> {
    tracing::info!(schedule = due.key.1, reason = problem.detail, "a scheduled run was refused");
    match problem.code {
        // The schedule was changed or removed in the meantime.
        ErrorCode::Conflict | ErrorCode::NotFound => Some(POLL_INTERVAL),
        ErrorCode::RateExceeded | ErrorCode::QueueFull | ErrorCode::QuotaInUse | ErrorCode::DiskFull => {
            if due.progress.delayed_by != problem.detail {
                skip(live, due, run.expected_ms, problem.detail).await;
            }
            Some(RETRY_INTERVAL)
        }
        ErrorCode::Overloaded
        | ErrorCode::Unavailable
        | ErrorCode::OutcomeUnknown
        | ErrorCode::SecretsLocked
        | ErrorCode::Internal => Some(RETRY_INTERVAL),
        _ => skip(live, due, run.next_ms, problem.detail).await,
    }
}

async fn skip(live: &LiveState, due: &DueSchedule, next_ms: u64, mut reason: String) -> Option<Duration> {
    while reason.len() > limits::MESSAGE_BYTES {
        reason.pop();
    }
    let (tenant, name) = due.key.clone();
    let expected_ms = due.progress.next_due_ms;
    let body = SkipRuns { tenant, name, expected_ms, next_ms, reason, wall_ms: wall_ms() };
    // Another leader can have taken over.
    live.control.propose(Command::SkipRuns(body)).await.err().map(|_| RETRY_INTERVAL)
}
