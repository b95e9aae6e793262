//! The notes of workers about successful tasks, for a command that fetches many results.

use std::cell::Cell;

use grey_api::TaskResult;

use crate::cli::output::Output;
use crate::cli::output::outcome::{may_be_incomplete, print_message};

/// The most messages of a kind that are printed. The tasks of an array tend to have the same.
const MAX_MESSAGES: u64 = 3;

/// Counts the messages of results that may be incomplete, and the others.
#[derive(Default)]
pub struct Messages([Cell<u64>; 2]);

impl Messages {
    pub fn add(&self, result: &TaskResult, output: &Output) {
        if result.exit_code != 0 || result.message.is_empty() {
            return;
        }
        let count = &self.0[usize::from(may_be_incomplete(result))];
        count.set(count.get() + 1);
        match count.get() {
            ..=MAX_MESSAGES => print_message(&format!("{}: ", result.task), result, output),
            count if count == MAX_MESSAGES + 1 && may_be_incomplete(result) => output.line_on_stderr(
                "more results may be incomplete; `grey task result TASK` has the message of each",
            ),
            _ => {}
        }
    }
}
