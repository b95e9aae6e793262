//! The attempts of a job by worker and time. An open page asks every second, so both work and answer are bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Path, State};
use axum::response::Response;
use grey_api::{JobTimeline, Problem, TimelineSpan};
use grey_core::{AttemptPointer, JobId, Outcome, ReportRecord, TaskId, TaskRange};
use grey_node::clock::wall_ms;
use grey_server::history::records::runs::IndexedRun;
use grey_server::node::{Node, StoredWork};
use grey_server::problems::unreadable;
use grey_server::views;

use crate::reply::{Refusal, json, value};

const MAX_SPANS: usize = 1_000;
const MAX_WORKERS: usize = 100;
// Merging can leave a span for each worker and state.
const _: () = assert!(MAX_WORKERS * 4 <= MAX_SPANS);
/// The most records of the index that are read.
const MAX_RUNS: usize = 131_072;
/// Beyond about so many reports or attempts, only a sample is read.
const MAX_REPORTS: usize = 2_000;
const MAX_ATTEMPTS: usize = 100_000;
/// The most unfinished tasks that are checked. The scan blocks the control thread.
const MAX_LIVE_CHECKED: usize = 20_000;
/// Reports can be large, so their number alone does not bound the time.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
struct Span {
    node: Arc<str>,
    state: &'static str,
    task: TaskId,
    attempts: u64,
    start_ms: u64,
    end_ms: u64,
    input_wait_ms: Option<u32>,
}

/// The attempts that run now, and whether there may be more.
async fn running(node: &Node, tasks: TaskRange, now_ms: u64) -> Result<(Vec<Span>, bool), Problem> {
    let read = node.live.control.read_local(move |replica| {
        let (state, cluster_ms) = (replica.state(), replica.cluster_ms());
        let mut live = state.live().range(tasks.first..tasks.end());
        let spans = live.by_ref().take(MAX_LIVE_CHECKED).filter_map(|(task, live)| {
            let start_ms = now_ms.saturating_sub(cluster_ms.saturating_sub(live.clock?.started_ms));
            let node = Arc::from(&*state.workers().get(&live.phase.worker()?)?.name);
            Some(Span {
                node,
                state: "running",
                task: *task,
                attempts: 1,
                start_ms,
                end_ms: now_ms,
                input_wait_ms: None,
            })
        });
        (spans.collect(), live.next().is_some())
    });
    read.await
}

fn stage_of(stages: &[TaskRange], task: TaskId) -> usize {
    stages.partition_point(|stage| stage.end() <= task)
}

/// The reports to read. Each stage has its own share, so that a large array does not hide the single task after it.
fn sample(runs: &[IndexedRun], stages: &[TaskRange]) -> BTreeSet<u64> {
    let mut by_stage = BTreeMap::<usize, BTreeSet<u64>>::new();
    for run in runs {
        by_stage.entry(stage_of(stages, run.tasks.first)).or_default().insert(run.pointer.position);
    }
    let attempts: usize = runs.iter().map(|run| run.tasks.count as usize).sum();
    let reports: usize = by_stage.values().map(BTreeSet::len).sum();
    let step = reports.div_ceil(MAX_REPORTS).max(attempts.div_ceil(MAX_ATTEMPTS)).max(1);
    by_stage.into_values().flat_map(|positions| positions.into_iter().step_by(step)).collect()
}

fn add_spans(spans: &mut Vec<Span>, node: &Arc<str>, report: &ReportRecord, runs: &[IndexedRun]) {
    let finished = report.runs.iter().map(|run| &run.finished);
    let leaves: Vec<_> =
        finished.flat_map(|run| run.usage.iter().map(|usage| (&run.result, usage))).collect();
    for run in runs {
        for (task, (result, usage)) in run.tasks.tasks().zip(leaves.iter().skip(run.pointer.leaf as usize)) {
            let outcome = result.outcome;
            let state = match outcome {
                _ if run.was_stopped => "cancelled",
                Outcome::Cancelled | Outcome::Interrupted => "cancelled",
                _ if outcome.is_success() => "completed",
                _ => "failed",
            };
            // An attempt that was stopped before its start has used no time of its worker.
            if usage.started_at_ms > 0 && (usage.duration_us > 0 || state != "cancelled") {
                let start_ms = usage.started_at_ms;
                let end_ms = start_ms.saturating_add(usage.duration_us / 1_000);
                spans.push(Span {
                    node: node.clone(),
                    state,
                    task,
                    attempts: 1,
                    start_ms,
                    end_ms,
                    input_wait_ms: result.added.input_wait_ms,
                });
            }
        }
    }
}

/// Adds the finished attempts to `spans`, and returns the rest of the answer.
fn read(
    stored: &StoredWork,
    tasks: TaskRange,
    stages: &[TaskRange],
    spans: &mut Vec<Span>,
) -> Result<JobTimeline, Problem> {
    let (runs, mut is_partial) = stored.records.runs(tasks, MAX_RUNS).map_err(|error| unreadable(&error))?;
    let (hits, mut runs): (Vec<_>, Vec<_>) =
        runs.into_iter().partition(|run| run.pointer.position >= AttemptPointer::FIRST_OF_HITS);
    let mut cached = vec![0; stages.len()];
    for task in hits.iter().flat_map(|run| run.tasks.tasks()) {
        cached.get_mut(stage_of(stages, task)).into_iter().for_each(|count| *count += 1);
    }
    let (chosen, begun, mut names) = (sample(&runs, stages), Instant::now(), BTreeMap::new());
    runs.sort_unstable_by_key(|run| run.pointer.position);
    for runs in runs.chunk_by(|one, next| one.pointer.position == next.pointer.position).rev() {
        let position = runs.first().map(|run| run.pointer.position);
        let report =
            match position.filter(|position| chosen.contains(position) && begun.elapsed() < READ_TIMEOUT) {
                Some(position) => stored.records.report(position).map_err(|error| unreadable(&error))?,
                None => None,
            };
        let Some(report) = report else {
            is_partial = true;
            continue;
        };
        let name = || {
            stored
                .live
                .worker_name(&report.node)
                .unwrap_or_else(|| report.node.to_string().chars().take(12).collect())
        };
        add_spans(spans, names.entry(report.node).or_insert_with(|| Arc::from(name())), &report, runs);
    }
    Ok(JobTimeline { spans: Vec::new(), is_partial, cached })
}

/// Keeps the spans of the first `MAX_WORKERS` workers. Returns whether there were more.
fn limit_workers(spans: &mut Vec<Span>) -> bool {
    let mut workers = BTreeSet::new();
    workers.extend(spans.iter().map(|span| &span.node));
    let Some(first_omitted) = workers.into_iter().nth(MAX_WORKERS).cloned() else { return false };
    spans.retain(|span| span.node < first_omitted);
    true
}

/// Merges spans that begin and finish in the same steps of time, with ever longer steps, until few enough remain. A
/// straggler or a failure thus keeps its own span.
fn merged(mut spans: Vec<Span>) -> Vec<Span> {
    let from_ms = spans.iter().map(|span| span.start_ms).min().unwrap_or(0);
    let length_ms = spans.iter().map(|span| span.end_ms - from_ms).max().unwrap_or(0);
    let mut step_ms = (length_ms / 512).max(1);
    while spans.len() > MAX_SPANS && step_ms < u64::MAX {
        let mut sums = BTreeMap::<_, Span>::new();
        for span in spans {
            let steps = ((span.start_ms - from_ms) / step_ms, (span.end_ms - from_ms) / step_ms);
            let add = |sum: &mut Span| {
                (sum.start_ms, sum.end_ms) = (sum.start_ms.min(span.start_ms), sum.end_ms.max(span.end_ms));
                sum.attempts += span.attempts;
                sum.input_wait_ms = sum.input_wait_ms.max(span.input_wait_ms);
            };
            sums.entry((steps, span.state, span.node.clone())).and_modify(add).or_insert(span);
        }
        (spans, step_ms) = (sums.into_values().collect(), step_ms.saturating_mul(2));
    }
    spans.sort_by_key(|span| (span.node.clone(), span.start_ms, span.task));
    spans
}

/// `GET /v1/jobs/{id}/timeline`.
pub(crate) async fn show(State(node): State<Arc<Node>>, Path(id): Path<String>) -> Result<Response, Refusal> {
    let job: JobId = value("id", &id)?;
    let (tasks, _) = views::tasks_of_job(&node.stored, job).await?;
    let flow = views::flow(&node.stored, job).await?;
    let stages: Vec<TaskRange> = flow.iter().flat_map(|flow| &flow.stages).map(|stage| stage.tasks).collect();
    let (mut spans, more_run) = running(&node, tasks, wall_ms()).await?;
    let reader = node.clone();
    let found = grey_node::memory::read_history(move || {
        let mut timeline = read(&reader.stored, tasks, &stages, &mut spans)?;
        timeline.is_partial |= limit_workers(&mut spans) || more_run;
        Ok::<_, Problem>((timeline, merged(spans)))
    });
    let (timeline, spans) = found.await??;
    let facts =
        views::facts_of_tasks(&node.stored, job, spans.iter().map(|span| span.task).collect()).await?;
    let names: BTreeMap<TaskId, &str> =
        facts.iter().map(|facts| (facts.task, facts.spec.name.as_str())).collect();
    let shown = |span: Span| TimelineSpan {
        node: span.node.to_string(),
        task: span.task.to_string(),
        name: names.get(&span.task).copied().unwrap_or_default().to_owned(),
        attempts: span.attempts,
        state: span.state.to_owned(),
        started_at_ms: span.start_ms,
        duration_ms: span.end_ms - span.start_ms,
        input_wait_ms: span.input_wait_ms.map(u64::from),
    };
    json(&JobTimeline { spans: spans.into_iter().map(shown).collect(), ..timeline })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(task: u64, workers: u64) -> Span {
        let (node, start_ms) = (format!("w{}", task % workers).into(), task * 10);
        Span {
            node,
            state: "completed",
            task: TaskId(task),
            attempts: 1,
            start_ms,
            end_ms: start_ms + 25,
            input_wait_ms: None,
        }
    }

    #[test]
    fn merging_counts_every_attempt_and_keeps_failure_and_straggler() {
        let mut spans: Vec<Span> = (0..20_000).map(|task| span(task, 8)).collect();
        (spans[7].state, spans[9].end_ms) = ("failed", 200_000);
        let spans = merged(spans);
        assert!(spans.len() <= MAX_SPANS);
        assert_eq!(spans.iter().map(|span| span.attempts).sum::<u64>(), 20_000);
        for task in [7, 9] {
            assert!(spans.iter().any(|span| span.task == TaskId(task) && span.attempts == 1), "{task}");
        }
    }

    #[test]
    fn many_workers_and_absurd_times_stay_within_the_limits() {
        let mut spans: Vec<Span> = (0..6_000).map(|task| span(task, 300)).collect();
        spans[0].end_ms = u64::MAX;
        assert!(limit_workers(&mut spans));
        assert_eq!(merged(spans).len(), MAX_WORKERS + 1);
    }

    #[test]
    fn sample_has_the_single_task_behind_a_large_array() {
        let run = |position| IndexedRun {
            tasks: TaskRange::single(TaskId(position)),
            pointer: AttemptPointer { position, leaf: 0 },
            was_stopped: false,
        };
        let stages = [TaskRange { first: TaskId(0), count: 9_001 }, TaskRange::single(TaskId(9_001))];
        let chosen = sample(&(0..=9_001).map(run).collect::<Vec<_>>(), &stages);
        assert!(chosen.len() <= MAX_REPORTS && chosen.contains(&9_001));
    }
}
