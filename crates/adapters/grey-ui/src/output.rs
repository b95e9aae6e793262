//! The panel with the output of a task. The page's script fills it.

use grey_api::{TaskResult, TaskStatus};

use crate::tasks::title_of;
use crate::text::grey;

/// The task whose output a page shows.
pub(crate) struct Shown {
    pub(crate) task: String,
    pub(crate) title: String,
    /// An earlier attempt that the user has chosen. Without one, the panel follows all attempts.
    pub(crate) attempt: Option<u32>,
    pub(crate) has_ended: bool,
    pub(crate) has_failed: bool,
    /// Bytes of standard output and of standard error, once they are known.
    pub(crate) sizes: Option<(u64, u64)>,
}

fn sizes(result: &TaskResult) -> (u64, u64) {
    (result.stdout.size_bytes, result.stderr.size_bytes)
}

impl Shown {
    pub(crate) fn new(task: &TaskStatus) -> Shown {
        Shown {
            task: task.id.clone(),
            title: title_of(task),
            attempt: None,
            has_ended: task.ended() && !task.stopping,
            has_failed: task.state == "failed",
            sizes: if task.ended() { task.last_result().map(sizes) } else { None },
        }
    }

    /// An attempt before the latest one. It has no result if its worker was lost.
    pub(crate) fn of_earlier(task: &TaskStatus, attempt: u32, result: Option<&TaskResult>) -> Shown {
        Shown { attempt: Some(attempt), has_ended: true, sizes: result.map(sizes), ..Shown::new(task) }
    }

    /// The address of a stream as plain text.
    pub(crate) fn address(&self, stream: &str) -> String {
        let attempt = self.attempt.map(|attempt| format!("&attempt={attempt}")).unwrap_or_default();
        format!("/ui/tasks/{}/logs?stream={stream}{attempt}", self.task)
    }

    pub(crate) fn command(&self) -> String {
        match self.attempt {
            Some(attempt) => grey(&["logs", "--attempt", &attempt.to_string(), &self.task]),
            None => grey(&["logs", "--follow", &self.task]),
        }
    }
}
