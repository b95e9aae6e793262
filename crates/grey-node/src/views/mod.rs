//! Jobs, tasks and results as the API shows them. Live jobs are read from the state, ended ones from history.

pub(crate) mod contradictions;
pub(crate) mod disconnect;
mod estimate;
mod explanation;
pub(crate) mod health;
mod jobs;
pub(crate) mod placement;
pub(crate) mod quota;
mod results;
pub(crate) mod room;
pub(crate) mod shapes;
pub(crate) mod sharing;
pub(crate) mod signed_results;
pub(crate) mod storage;
mod task_end;
mod task_facts;
pub(crate) mod task_filter;
pub(crate) mod task_item;
mod unfinished;
mod upstream;
pub(crate) mod verdicts;
mod waiting_reason;
pub(crate) mod webhook;

pub(crate) use explanation::explanation;
pub(crate) use jobs::{
    Produced, TaskIds, ended_job, flow, groups, job, job_command, job_state, job_status, jobs_of,
    mapped_user, no_such, tasks_of_job, tenant_of_ended_job, tenant_of_job, tenant_of_task,
};
pub(crate) use results::{
    add_running_times, attempt_with_files, dropped_checkpoint, ended_attempt, status_and_attempt,
    stopped_attempt, successes, task_result, task_status,
};
pub(crate) use task_facts::{
    TASKS_READ, TaskFacts, facts, facts_of_ended, facts_of_job, facts_of_live, facts_of_running,
    facts_of_tasks,
};
pub(crate) use unfinished::waiting_ranges;
pub(crate) use waiting_reason::unmet_need;
