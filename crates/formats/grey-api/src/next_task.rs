//! The request for the task that explains why a job waits.

use crate::call::Call;
use crate::openapi::endpoints::calls;
use crate::openapi::queries;
use crate::types::jobs::{JobStatus, TaskList};

impl JobStatus {
    /// Lists the task whose `reason` says why the job waits. Short tasks count as assigned while they run, so pending
    /// tasks say nothing about a job with assigned ones.
    pub fn next_task(&self) -> Call<TaskList, queries::Tasks> {
        let state = if self.counts.assigned > 0 { "assigned" } else { "pending" };
        calls::list_job_tasks(&self.id).state(state).limit(1)
    }

    /// The path and query of [`JobStatus::next_task`].
    pub fn next_task_path(&self) -> String {
        self.next_task().target().to_owned()
    }
}
