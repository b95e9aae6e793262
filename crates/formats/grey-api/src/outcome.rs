//! Why a task did not succeed, in the words that the command line and the web page share.

use crate::{NoteKind, StageStatus, TaskResult};

/// Why an attempt failed, in a few words.
pub fn failure(outcome: &str, exit_code: u8) -> String {
    match outcome {
        "exited" => format!("exit code {exit_code}"),
        "signaled" => format!("signal {}", exit_code.saturating_sub(128)),
        other => other.replace('_', " "),
    }
}

impl TaskResult {
    /// Whether the program itself has exited with an error. Only then does its output have the cause.
    pub fn has_exited_with_error(&self) -> bool {
        self.outcome == "exited" && self.exit_code != 0
    }

    /// Its cause, followed by its notes. It is empty for a success without notes.
    pub fn reason(&self) -> String {
        if !self.has_exited_with_error() {
            return self.message.clone();
        }
        let cause = failure(&self.outcome, self.exit_code);
        if self.message.is_empty() {
            return cause;
        }
        // A remark explains the exit code itself. Other notes, such as on dropped files, are no cause.
        if self.notes.iter().all(|note| note.kind == NoteKind::Remark) {
            return self.message.clone();
        }
        format!("{cause}; {}", self.message)
    }
}

impl StageStatus {
    /// Its tasks that have not succeeded, as their number and `failed` or `cancelled`.
    pub fn unsuccessful(&self) -> Vec<(u64, &'static str)> {
        let mut found = Vec::new();
        for (tasks, state) in [(self.failed, "failed"), (self.cancelled, "cancelled")] {
            if let Some(tasks @ 1..) = tasks {
                found.push((tasks, state));
            }
        }
        found
    }
}
