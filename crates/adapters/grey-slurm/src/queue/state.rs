//! The states of Slurm.

use grey_api::TaskStatus;

use crate::error::{Result, refuse};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Pending,
    Running,
    Completing,
    Completed,
    Cancelled,
    Failed,
    Timeout,
    NodeFail,
    OutOfMemory,
}

/// States that filters may name, and that no job of Grey has.
const OTHER_STATES: &str = "CF CONFIGURING S SUSPENDED ST STOPPED PR PREEMPTED BF BOOT_FAIL DL DEADLINE \
    RQ REQUEUED RH REQUEUE_HOLD RF REQUEUE_FED RS RESIZING RV REVOKED SE SPECIAL_EXIT SI SIGNALING SO STAGE_OUT";

impl State {
    const ALL: [State; 9] = [
        State::Pending,
        State::Running,
        State::Completing,
        State::Completed,
        State::Cancelled,
        State::Failed,
        State::Timeout,
        State::NodeFail,
        State::OutOfMemory,
    ];

    /// The code and the name.
    pub(crate) fn words(self) -> (&'static str, &'static str) {
        match self {
            State::Pending => ("PD", "PENDING"),
            State::Running => ("R", "RUNNING"),
            State::Completing => ("CG", "COMPLETING"),
            State::Completed => ("CD", "COMPLETED"),
            State::Cancelled => ("CA", "CANCELLED"),
            State::Failed => ("F", "FAILED"),
            State::Timeout => ("TO", "TIMEOUT"),
            State::NodeFail => ("NF", "NODE_FAIL"),
            State::OutOfMemory => ("OOM", "OUT_OF_MEMORY"),
        }
    }

    pub(crate) fn has_ended(self) -> bool {
        self > State::Completing
    }

    /// The states that a filter names; `None` if it names none.
    pub(crate) fn named(words: &[String]) -> Result<Option<Vec<State>>> {
        let mut states = Vec::new();
        for word in words.iter().map(|word| word.to_ascii_uppercase()) {
            let found = State::ALL
                .iter()
                .filter(|state| [state.words().0, state.words().1, "ALL"].contains(&word.as_str()));
            if found.clone().next().is_none() && OTHER_STATES.split_whitespace().all(|other| other != word) {
                let known = State::ALL.map(|state| state.words().1).join(",");
                return refuse(format!("Invalid job state specified: {word}; write all, or some of {known}"));
            }
            states.extend(found);
        }
        Ok((!words.is_empty()).then_some(states))
    }

    /// The state of 1 node of a job. The job has the highest of them.
    pub(super) fn of(task: &TaskStatus) -> State {
        match (task.state.as_str(), task.last_result().map(|result| result.outcome.as_str())) {
            ("running", _) => State::Running,
            ("completed", _) => State::Completed,
            ("cancelled", _) => State::Cancelled,
            ("failed", Some("timed_out")) => State::Timeout,
            ("failed", Some("out_of_memory")) => State::OutOfMemory,
            ("failed", Some("infrastructure") | None) => State::NodeFail,
            ("failed", _) => State::Failed,
            _ => State::Pending,
        }
    }
}
