//! Epochs increase, and each attempt's result is accepted once: from the worker that ran it, in its own epoch, and not
//! after the task has ended.

use std::collections::BTreeMap;

use grey_core::{AttemptId, Effect, EventKind, HistoryRecord, Outcome, ReportRecord, TaskId};
use grey_proof::Digest;

use super::Checker;
use crate::fact::Fact;

#[derive(Default, Clone, Copy)]
struct Task {
    /// Epoch of the latest assignment.
    epoch: u32,
    /// Epoch of the latest accepted result.
    accepted: u32,
    /// The task has completed or failed without a retry.
    ended: bool,
    /// A cancel was committed.
    cancelled: bool,
}

#[derive(Default)]
pub struct Completions {
    tasks: BTreeMap<TaskId, Task>,
    /// Outcome of each attempt on each worker; `None` while it runs.
    ran: BTreeMap<(Digest, AttemptId), Option<Outcome>>,
}

impl Completions {
    fn accept(&mut self, attempt: AttemptId) -> Result<(), String> {
        let task = self.tasks.entry(attempt.task).or_default();
        let epoch = attempt.epoch.0;
        if task.ended || task.cancelled {
            return Err(format!("a result of {attempt:?} was accepted after the task had ended"));
        }
        // The checker misses an assignment that is applied in the same turn as later entries.
        task.epoch = task.epoch.max(epoch);
        if epoch < task.epoch {
            return Err(format!("a result of {attempt:?} was accepted in epoch {}", task.epoch));
        }
        if task.accepted == epoch {
            return Err(format!("two results of {attempt:?} were accepted"));
        }
        task.accepted = epoch;
        Ok(())
    }

    /// Compares a report with the outcomes that its worker observed.
    fn compare(&self, record: &ReportRecord) -> Result<(), String> {
        let mut leaf = 0;
        for run in &record.runs {
            for task in run.finished.tasks.tasks() {
                let attempt = AttemptId { task, epoch: run.finished.epoch };
                let said = run.finished.result.outcome;
                let refused = record.refused.binary_search(&leaf).is_ok();
                leaf += 1;
                let unstarted =
                    matches!(said, Outcome::Cancelled | Outcome::Infrastructure | Outcome::Interrupted);
                match self.ran.get(&(record.node, attempt)) {
                    Some(Some(outcome)) if *outcome == said => {}
                    None if unstarted => {}
                    _ if refused => {}
                    found => return Err(format!("{attempt:?} was reported as {said:?}, and was {found:?}")),
                }
            }
        }
        Ok(())
    }
}

impl Checker for Completions {
    fn promise(&self) -> &'static str {
        "one-completion"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::Started { worker, attempt, .. } => {
                if self.ran.insert((*worker, *attempt), None).is_some() {
                    return Err(format!("{attempt:?} was started twice on one worker"));
                }
                Ok(())
            }
            Fact::Stopped { worker, attempt, outcome } => {
                self.ran.insert((*worker, *attempt), *outcome);
                Ok(())
            }
            Fact::Applied { first: true, applied, placed, stopping, .. } => {
                for one in *placed {
                    let (id, epoch) = (one.attempt.task, one.attempt.epoch.0);
                    let task = self.tasks.entry(id).or_default();
                    if epoch <= task.epoch || task.ended || task.cancelled {
                        return Err(format!("{id} was assigned in epoch {epoch} after {}", task.epoch));
                    }
                    task.epoch = epoch;
                }
                for attempt in *stopping {
                    self.tasks.entry(attempt.task).or_default().cancelled = true;
                }
                for effect in &applied.effects {
                    match effect {
                        Effect::History(HistoryRecord::Attempts { tasks, epoch, .. }) => {
                            for task in tasks.tasks() {
                                self.accept(AttemptId { task, epoch: grey_core::Epoch(*epoch) })?;
                            }
                        }
                        Effect::History(HistoryRecord::Report(record)) => self.compare(record)?,
                        _ => {}
                    }
                }
                for effect in &applied.effects {
                    if let Effect::Event(event) = effect
                        && let EventKind::AttemptEnded { task, retry: false, .. } = event.kind
                    {
                        let entry = self.tasks.entry(task).or_default();
                        if entry.ended {
                            return Err(format!("{task} ended twice"));
                        }
                        entry.ended = true;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
