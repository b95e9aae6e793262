//! Waits for the report that a task has started.

use std::time::{Duration, Instant};

use crate::{Client, ClientError, TaskStatus, calls};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Client {
    /// The status of a task, after waiting up to `limit` while it is `assigned`. A worker reports a start with a delay,
    /// so a task can print output and write files before it counts as `running`.
    pub async fn task_after_start(&self, task: &str, limit: Duration) -> Result<TaskStatus, ClientError> {
        let begun = Instant::now();
        loop {
            let status = self.call(calls::get_task(task)).await?;
            let left = limit.saturating_sub(begun.elapsed());
            if status.state != "assigned" || left.is_zero() {
                return Ok(status);
            }
            tokio::time::sleep((begun.elapsed() / 4).max(MIN_POLL_INTERVAL).min(left)).await;
        }
    }
}
