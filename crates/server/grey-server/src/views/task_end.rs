//! How and why a task has ended. History keeps its reported attempts, a final loss, and the counts of its job.

use grey_api::{Problem, TaskResult};
use grey_core::{GangEnd, Outcome, Tier};

use super::task_facts::TaskFacts;
use crate::history::records::FoundAttempt;
use crate::history::reports::LastReport;
use crate::node::StoredWork;
use crate::problems::unreadable;

/// The most attempts that are read to find out how a task ended, if its job has no cancelled tasks.
const MAX_ATTEMPTS_CHECKED: usize = 64;

/// How a task has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Completed,
    /// Its reported attempts have used up its retries.
    Failed,
    /// Its last attempt was lost, and has no report.
    Lost {
        attempt: u32,
    },
    Cancelled {
        /// The attempt whose worker was lost before it had stopped, or 0.
        lost: u32,
    },
}

impl End {
    pub(crate) fn state(self) -> &'static str {
        match self {
            End::Completed => "completed",
            End::Failed | End::Lost { .. } => "failed",
            End::Cancelled { .. } => "cancelled",
        }
    }
}

pub(crate) fn end_of(
    stored: &StoredWork,
    facts: &TaskFacts,
    attempts: &[FoundAttempt],
    reports: &mut LastReport,
) -> Result<End, Problem> {
    if facts.spec.job_facts().was_empty {
        return Ok(End::Completed);
    }
    if facts.spec.options.gang.is_some() {
        return end_of_member(stored, facts, attempts);
    }
    let (mut failures, mut losses) = (0u32, 0u32);
    // Beside cancelled tasks, only the whole count tells a failed one.
    let most = if facts.counts.cancelled > 0 { attempts.len() } else { MAX_ATTEMPTS_CHECKED };
    for found in attempts.iter().rev().take(most) {
        let attempt = reports.attempt(&stored.records, *found)?;
        match attempt.outcome() {
            _ if attempt.interrupted().is_some() => {}
            Some(outcome) if outcome.is_success() => return Ok(End::Completed),
            Some(Outcome::Infrastructure | Outcome::Interrupted) => losses += 1,
            _ => failures += 1,
        }
    }
    let retries = facts.spec.retries;
    if failures > u32::from(retries.failure) || losses > u32::from(retries.infrastructure) {
        return Ok(End::Failed);
    }
    match stored.records.lost_attempt(facts.task).map_err(|error| unreadable(&error))? {
        Some(lost) if lost.was_cancelled => return Ok(End::Cancelled { lost: lost.epoch.0 }),
        Some(lost) if attempts.last().is_some_and(|last| last.epoch == lost.epoch.0) => {
            return Ok(End::Failed);
        }
        Some(lost) => return Ok(End::Lost { attempt: lost.epoch.0 }),
        None if facts.counts.cancelled > 0 => return Ok(End::Cancelled { lost: 0 }),
        None => {}
    }
    // History of version 0.1 has no record of a loss, so the number of the attempt follows from the retries.
    let attempt = failures + u32::from(retries.infrastructure) + 1;
    // The worker has reported the last loss itself, after others that have no record.
    let is_reported = losses > 0 && attempts.last().is_some_and(|last| last.epoch >= attempt);
    Ok(if is_reported || attempts.len() > MAX_ATTEMPTS_CHECKED { End::Failed } else { End::Lost { attempt } })
}

/// The members of a gang end alike, whatever their own attempts did.
fn end_of_member(stored: &StoredWork, facts: &TaskFacts, attempts: &[FoundAttempt]) -> Result<End, Problem> {
    let lost =
        stored.records.lost_attempt(facts.task).map_err(|error| unreadable(&error))?.map(|lost| lost.epoch.0);
    let lost = lost.filter(|lost| attempts.last().is_none_or(|last| last.epoch < *lost));
    Ok(match facts.spec.job_facts().gang_end {
        Some(GangEnd::Completed) => End::Completed,
        Some(GangEnd::Failed(_)) => lost.map_or(End::Failed, |attempt| End::Lost { attempt }),
        None => End::Cancelled { lost: lost.unwrap_or(0) },
    })
}

/// The reason for the end of a task. `result` is that of its latest reported attempt.
pub(crate) fn ended_reason(facts: &TaskFacts, end: End, result: Option<&TaskResult>) -> Option<String> {
    let message = result.map(TaskResult::reason).filter(|message| !message.is_empty());
    // The result of a cancelled or lost task belongs to an earlier attempt, which did not end the task.
    let earlier = result.filter(|result| result.outcome != "interrupted").zip(message.as_ref());
    let earlier = earlier.map(|(result, text)| format!("; attempt {} had failed: {text}", result.attempt));
    match end {
        End::Completed if facts.spec.job_facts().was_empty => {
            Some("its array has no items, so nothing ran".to_owned())
        }
        End::Completed | End::Failed => message.or_else(|| match facts.spec.job_facts().gang_end? {
            GangEnd::Failed(member) => Some(format!("member {member} of its gang did not succeed")),
            GangEnd::Completed => None,
        }),
        End::Cancelled { .. } => {
            facts.cancelled_because.clone().or(earlier.map(|earlier| format!("it was cancelled{earlier}")))
        }
        End::Lost { .. } => {
            let (retries, earlier) = (facts.spec.retries.infrastructure, earlier.unwrap_or_default());
            let tier = if facts.spec.constraints.tier > Tier::Software {
                ", or its worker lost the required tier"
            } else {
                ""
            };
            let rule = match facts.spec.options.at_most_once {
                Some(()) => "`at_most_once`".to_owned(),
                None => format!("`retries.infrastructure` ({retries})"),
            };
            Some(format!("it lost its worker{tier}, and {rule} allows no further attempt{earlier}"))
        }
    }
}
