//! A record of the cluster's decisions, from its log and from messages to workers. Tests use it for numbers, and not
//! for promises.

use std::collections::{BTreeMap, BTreeSet};

use grey_core::{
    AttemptId, Counts, Effect, Epoch, HistoryRecord, JobId, Outcome, ReportAnswer, ReportRecord, TaskId,
    TaskRange, WorkerMessage,
};
use grey_proof::Digest;

use crate::fact::Fact;

/// One run of an attempt on a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The worker's node.
    pub worker: Digest,
    pub from_us: u64,
    /// When it ended or was stopped; `None` while it runs, and when its process died.
    pub to_us: Option<u64>,
    /// Its outcome, if it has ended.
    pub outcome: Option<Outcome>,
}

/// All decisions so far.
#[derive(Debug, Clone, Default)]
pub struct Ledger {
    /// Ended jobs, with their tasks and final counts.
    pub ended: BTreeMap<JobId, (TaskRange, Counts)>,
    /// Accepted results of each task, in order.
    pub accepted: BTreeMap<TaskId, Vec<(Epoch, Outcome)>>,
    /// Attempts whose results were refused because the task had another attempt or had ended. A report or a worker's
    /// registration reveals them.
    pub refused: BTreeSet<AttemptId>,
    pub runs: BTreeMap<AttemptId, Run>,
}

impl Ledger {
    /// Number of accepted successes of each task of the ended jobs.
    pub fn completions(&self) -> BTreeMap<TaskId, usize> {
        let tasks = self.ended.values().flat_map(|(tasks, _)| tasks.tasks());
        let successes = |task: TaskId| {
            let accepted = self.accepted.get(&task).into_iter().flatten();
            accepted.filter(|(_, outcome)| *outcome == Outcome::Exited(0)).count()
        };
        tasks.map(|task| (task, successes(task))).collect()
    }

    pub(crate) fn note(&mut self, at_us: u64, fact: &Fact<'_>) {
        match fact {
            Fact::Started { worker, attempt, .. } => {
                self.runs
                    .insert(*attempt, Run { worker: *worker, from_us: at_us, to_us: None, outcome: None });
            }
            Fact::Stopped { attempt, outcome, .. } => {
                self.runs
                    .entry(*attempt)
                    .and_modify(|run| (run.to_us, run.outcome) = (Some(at_us), *outcome));
            }
            Fact::Applied { first: true, applied, .. } => {
                for effect in &applied.effects {
                    match effect {
                        Effect::History(HistoryRecord::Report(record)) => self.reported(record),
                        Effect::History(HistoryRecord::Job(job, record)) => {
                            self.ended.insert(*job, (record.info.tasks, record.counts));
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }

    /// Records a message from a server to a worker.
    pub(crate) fn told(&mut self, message: &WorkerMessage) {
        match message {
            WorkerMessage::Reported(_, ReportAnswer::NotHeld(attempts)) => self.refused.extend(attempts),
            // The worker discards the results of these attempts.
            WorkerMessage::Registered { unknown, .. } => self.refused.extend(unknown),
            _ => {}
        }
    }

    fn reported(&mut self, record: &ReportRecord) {
        let mut leaf = 0;
        for run in &record.runs {
            let (epoch, outcome) = (run.finished.epoch, run.finished.result.outcome);
            for task in run.finished.tasks.tasks() {
                if record.refused.binary_search(&leaf).is_ok() {
                    self.refused.insert(AttemptId { task, epoch });
                } else {
                    self.accepted.entry(task).or_default().push((epoch, outcome));
                }
                leaf += 1;
            }
        }
    }
}
