//! The notes of workers about the successful tasks of a job.

use std::cell::Cell;

use grey_api::{Client, TaskResult, calls};

use crate::outcome::report_message;
use crate::{NoticeKind, Reporter, harmless};

/// The most messages of a kind that are reported. The tasks of an array tend to have the same.
const MAX_MESSAGES: u64 = 3;
const WAY_TO_EACH: &str = "`grey task result TASK` has the message of each";

/// Warns of the results of an ended job that may be incomplete, for a command that does not fetch them.
pub async fn warn_of_results(client: &Client, job: &str, reporter: &dyn Reporter) {
    let found = match client.call(calls::get_job_warnings(job)).await {
        Ok(found) => found,
        Err(error) => {
            // The status of the job stands, and a fetch looks at every result again.
            return reporter.note(&format!("the results of {job} were not checked for warnings: {error}"));
        }
    };
    for (task, message) in &found.messages {
        reporter.notify(NoticeKind::ResultIncomplete, &format!("{task}: {}", harmless(message)));
    }
    if found.tasks > found.messages.len() as u64 {
        let least = if found.is_partial { "at least " } else { "" };
        reporter.notify(
            NoticeKind::ResultIncomplete,
            &format!("{least}{} results may be incomplete; {WAY_TO_EACH}", found.tasks),
        );
    }
}

/// Reports the messages of results as they are fetched. Counts those that may be incomplete, and the others.
#[derive(Default)]
pub struct Messages([Cell<u64>; 2]);

impl Messages {
    pub fn add(&self, result: &TaskResult, reporter: &dyn Reporter) {
        if result.exit_code != 0 || result.message.is_empty() {
            return;
        }
        let count = &self.0[usize::from(result.has_lost_work())];
        count.set(count.get() + 1);
        match count.get() {
            ..=MAX_MESSAGES => report_message(&format!("{}: ", result.task), result, reporter),
            count if count == MAX_MESSAGES + 1 && result.has_lost_work() => {
                reporter.notify(
                    NoticeKind::ResultIncomplete,
                    &format!("more results may be incomplete; {WAY_TO_EACH}"),
                );
            }
            _ => {}
        }
    }
}
