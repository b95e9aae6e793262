//! Jobs, tasks and results as the API shows them. Live jobs are read from the state, ended ones from history.

pub mod contradictions;
pub mod disconnect;
pub mod environments;
mod estimate;
pub mod explanation;
pub mod health;
mod jobs;
pub mod placement;
pub mod quota;
mod results;
pub mod room;
pub mod shapes;
pub mod sharing;
pub mod signed_results;
pub mod storage;
mod task_end;
mod task_facts;
pub mod task_filter;
pub mod task_item;
mod unfinished;
mod upstream;
pub mod verdicts;
mod waiting_reason;
pub mod webhook;

pub use explanation::explanation;
pub use jobs::{
    Produced, TaskIds, counts, ended_job, flow, groups, job, job_command, job_state, job_status, jobs_of,
    mapped_user, no_such, tasks_of_job, tenant_of_ended_job, tenant_of_job, tenant_of_task,
};
pub use results::{
    add_running_times, attempt_with_files, dropped_checkpoint, ended_attempt, gpus, result_notes,
    result_with_gpus, status_and_attempt, stopped_attempt, successes, task_result, task_status,
};
pub(crate) use task_facts::TASKS_READ;
pub use task_facts::{
    TaskFacts, facts, facts_of_ended, facts_of_job, facts_of_live, facts_of_running, facts_of_tasks,
};
pub use unfinished::waiting_ranges;
pub(crate) use waiting_reason::unmet_need;
