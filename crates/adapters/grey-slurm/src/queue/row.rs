//! A line of a listing: an element of a job, or all of its waiting elements.

use std::rc::Rc;

use grey_api::{GpuUsage, RunningTask, StreamName, TaskStatus, calls};
use grey_sbatch::ranges_text;
use grey_sbatch::values::host_list;

use super::job::Job;
use super::state::State;
use crate::cluster::Cluster;
use crate::error::Result;
use crate::plan::{JobPlan, Program};
use crate::text::distinct_names;
use crate::text::pattern::file_name;
use crate::text::time::now_ms;

/// The most bytes of a runner's messages that explain a failure.
const MAX_COMPLAINT_BYTES: usize = 4_096;
/// Slurm's exit code of a job that could not start.
const LAUNCH_FAILURE: (u8, u8) = (0, 53);

#[derive(Clone)]
pub(crate) struct Row {
    pub(crate) job: Rc<Job>,
    /// The positions of its elements, ascending.
    pub(crate) positions: Vec<u32>,
    pub(crate) state: State,
    /// Whether processes may still run, although the state is final.
    pub(super) is_stopping: bool,
    /// The exit status, and the signal that ended the script.
    pub(crate) exit: (u8, u8),
    pub(crate) started_at_ms: Option<u64>,
    pub(crate) elapsed_ms: u64,
    pub(crate) cpu_time_us: u64,
    pub(crate) peak_memory_bytes: u64,
    /// The use of GPUs on each node that has measured it.
    pub(crate) gpu_usage: Vec<GpuUsage>,
    pub(crate) hosts: Vec<String>,
    /// Grey's own explanation of the state.
    pub(crate) because: Option<String>,
    /// The id of the user who has cancelled it, or else the name of their token.
    pub(crate) cancelled_by: Option<String>,
    /// Whether a task has written more than it may.
    pub(crate) has_overflowed: bool,
    /// The task whose runner has failed, and has told why.
    complaining_task: Option<String>,
}

impl Row {
    pub(crate) fn waiting(job: &Rc<Job>, positions: Vec<u32>) -> Row {
        Row {
            job: job.clone(),
            positions,
            state: State::Pending,
            is_stopping: false,
            exit: (0, 0),
            started_at_ms: None,
            elapsed_ms: 0,
            cpu_time_us: 0,
            peak_memory_bytes: 0,
            gpu_usage: Vec::new(),
            hosts: Vec::new(),
            because: None,
            cancelled_by: None,
            has_overflowed: false,
            complaining_task: None,
        }
    }

    /// The row of an element from its tasks, of which the first one runs the script.
    pub(super) fn of(job: &Rc<Job>, position: u32, tasks: &[TaskStatus]) -> Row {
        let state = tasks.iter().map(State::of).max().unwrap_or(State::Pending);
        let because = tasks.iter().find_map(|task| task.reason.clone());
        let is_stopping = tasks.iter().any(|task| task.stopping);
        let mut row = Row { state, is_stopping, because, ..Row::waiting(job, vec![position]) };
        if state == State::Running {
            row.elapsed_ms = tasks.iter().filter_map(|task| task.running_ms).max().unwrap_or(0);
            row.started_at_ms = Some(now_ms().saturating_sub(row.elapsed_ms));
            row.hosts = tasks.iter().filter_map(|task| task.node.clone()).collect();
        }
        // A cancelled attempt leaves no result.
        if state == State::Cancelled && tasks.iter().any(|task| task.attempt > 0) {
            row.exit = (0, 15);
        }
        for cancellation in tasks.iter().filter_map(|task| task.cancellation.as_deref()) {
            row.cancelled_by = cancellation.by_uid.map(|uid| uid.to_string()).or(cancellation.by.clone());
            let Some(stopped) = &cancellation.stopped else { continue };
            row.started_at_ms.get_or_insert(stopped.started_at_ms);
            row.elapsed_ms = row.elapsed_ms.max(stopped.duration_us / 1_000);
            row.cpu_time_us += stopped.cpu_time_us;
            row.peak_memory_bytes = row.peak_memory_bytes.max(stopped.peak_memory_bytes);
            row.hosts.extend(stopped.node.clone());
        }
        if state.has_ended() {
            row.gpu_usage = tasks.iter().filter_map(|task| task.gpu.as_deref().cloned()).collect();
        }
        let has_results = state.has_ended() && row.started_at_ms.is_none();
        for result in tasks.iter().filter_map(TaskStatus::last_result).filter(|_| has_results) {
            if row.started_at_ms.is_none() {
                (row.started_at_ms, row.elapsed_ms) =
                    (Some(result.started_at_ms), result.duration_us / 1_000);
                row.exit = match result.outcome.as_str() {
                    "signaled" => (0, result.exit_code.saturating_sub(128)),
                    "timed_out" => (0, 15),
                    "out_of_memory" => (0, 125),
                    _ => (result.exit_code, 0),
                };
            }
            row.has_overflowed |= result.outcome == "output_limit";
            row.cpu_time_us += result.cpu_time_us;
            row.peak_memory_bytes = row.peak_memory_bytes.max(result.peak_memory_bytes);
            row.hosts.extend(result.node.clone());
        }
        // A script writes to its own files, so the task's standard error has only the words of the runner.
        if state == State::Failed && job.plan.get().is_some_and(|plan| plan.is_batch()) {
            let has_complained = |task: &&TaskStatus| {
                task.last_result().is_some_and(|result| result.exit_code == 1 && result.stderr.size_bytes > 0)
            };
            row.complaining_task = tasks.iter().find(has_complained).map(|task| task.id.clone());
            if row.complaining_task.is_some() {
                row.exit = LAUNCH_FAILURE;
            }
        }
        row
    }

    /// The row of a running element of another tenant's job.
    pub(super) fn of_outline(job: &Rc<Job>, position: u32, tasks: &[RunningTask]) -> Row {
        let elapsed_ms = tasks.iter().map(|task| task.running_ms).max().unwrap_or(0);
        Row {
            state: State::Running,
            elapsed_ms,
            started_at_ms: Some(now_ms().saturating_sub(elapsed_ms)),
            hosts: tasks.iter().map(|task| task.node.clone()).collect(),
            ..Row::waiting(job, vec![position])
        }
    }

    /// The reason for the state. For a job that could not start, such as one that cannot write its log, it asks the cluster.
    pub(crate) fn explanation(&self, cluster: &Cluster) -> Option<String> {
        let Some(task) = &self.complaining_task else { return self.because.clone() };
        let read = cluster.block_on(async {
            let mut body =
                cluster.client.follow(calls::get_task_logs(task).stream(StreamName::Stderr)).await?;
            let mut bytes = Vec::new();
            while bytes.len() < MAX_COMPLAINT_BYTES
                && let Some(piece) = body.next().await?
            {
                bytes.extend(piece.iter().take(MAX_COMPLAINT_BYTES));
            }
            Result::Ok(String::from_utf8_lossy(&bytes).replace("slurmstepd: error: ", ""))
        });
        let Ok(complaint) = read else {
            return Some(format!("the job could not start; see `grey task logs {task}`"));
        };
        let advice = match complaint.contains("Permission denied") && self.job.status.uid().is_none() {
            true => "; jobs run as your Unix user only after an operator's `grey user map`",
            false => "",
        };
        Some(complaint.trim().replace(char::is_control, " ") + advice)
    }

    pub(crate) fn node_list(&self) -> String {
        host_list(&distinct_names(self.hosts.clone()))
    }

    /// The GPUs of the whole job, once its plan was read.
    pub(crate) fn gpus(&self) -> u64 {
        u64::from(self.job.gpus()) * self.job.nodes
    }

    /// Its resources as Slurm lists them, with this text for its memory.
    pub(crate) fn resources(&self, memory: &str) -> String {
        let gpus = if self.gpus() > 0 { format!("gres/gpu={},", self.gpus()) } else { String::new() };
        format!("cpu={},{gpus}mem={memory},node={}", self.cpus(), self.job.nodes)
    }

    /// A row for each of its elements.
    pub(crate) fn elements(mut self) -> impl Iterator<Item = Row> {
        std::mem::take(&mut self.positions)
            .into_iter()
            .map(move |position| Row { positions: vec![position], ..self.clone() })
    }

    pub(crate) fn raw_id(&self) -> u64 {
        match self.positions.as_slice() {
            [position] => self.job.task_at(*position),
            _ => self.job.id,
        }
    }

    /// The indexes of an array's elements, such as `7` or `3-9%2`.
    pub(crate) fn indexes(&self) -> Option<String> {
        let array = self.job.array()?;
        let limit = array.limit.filter(|_| self.positions.len() > 1).map(|limit| format!("%{limit}"));
        Some(
            ranges_text(self.positions.iter().filter_map(|position| array.index(*position)))
                + &limit.unwrap_or_default(),
        )
    }

    pub(crate) fn id(&self) -> String {
        match self.indexes() {
            None => self.job.id.to_string(),
            Some(index) if self.positions.len() == 1 => format!("{}_{index}", self.job.id),
            Some(indexes) => format!("{}_[{indexes}]", self.job.id),
        }
    }

    pub(crate) fn exit_code(&self) -> String {
        format!("{}:{}", self.exit.0, self.exit.1)
    }

    pub(crate) fn ended_at_ms(&self) -> Option<u64> {
        let own = self.started_at_ms.map(|started_ms| started_ms + self.elapsed_ms);
        own.or(self.job.status.ended_at_ms).filter(|_| self.state.has_ended())
    }

    /// Its end, or else the end of its time limit.
    pub(crate) fn ends_at_ms(&self) -> Option<u64> {
        self.ended_at_ms()
            .or_else(|| (self.job.minutes > 0).then_some(self.started_at_ms? + self.job.minutes * 60_000))
    }

    /// The time limit without `used_ms`, in a form of durations.
    pub(crate) fn limit(&self, used_ms: u64, form: fn(u64) -> String) -> String {
        match self.job.minutes {
            0 => "UNLIMITED".to_owned(),
            minutes => form((minutes * 60).saturating_sub(used_ms / 1_000)),
        }
    }

    pub(crate) fn cpus(&self) -> u64 {
        let labelled = self.job.status.labels.cpus.as_ref().and_then(|total| total.parse().ok());
        labelled.unwrap_or(self.job.cpus * self.job.nodes)
    }

    pub(crate) fn reason(&self) -> &'static str {
        let Job { status, nodes, .. } = &*self.job;
        let is_limited =
            |limit: u32| status.counts.running + status.counts.assigned >= u64::from(limit) * nodes;
        match self.state {
            State::Pending if status.awaited_jobs.is_some() => "Dependency",
            State::Pending if self.job.array().and_then(|array| array.limit).is_some_and(is_limited) => {
                "JobArrayTaskLimit"
            }
            State::Pending => "Resources",
            State::Failed if self.complaining_task.is_some() => "JobLaunchFailure",
            State::Failed => "NonZeroExitCode",
            State::Timeout => "TimeLimit",
            State::NodeFail => "NodeDown",
            State::OutOfMemory => "OutOfMemory",
            State::Running | State::Completing | State::Completed | State::Cancelled => "None",
        }
    }

    /// A value of the job's plan, or `absent`.
    pub(crate) fn planned(&self, absent: &str, value: impl Fn(&JobPlan) -> Option<String>) -> String {
        self.job.plan.get().and_then(|plan| value(plan)).unwrap_or_else(|| absent.to_owned())
    }

    pub(crate) fn command(&self) -> String {
        self.planned("(null)", |plan| match &plan.program {
            Program::Script(path, _) => Some(path.clone()).filter(|path| !path.is_empty()),
            _ => None,
        })
    }

    /// The path of the file for standard error, or else for standard output.
    pub(crate) fn log_file(&self, is_error: bool) -> String {
        self.planned("", |plan| {
            let pattern =
                plan.streams.error.as_ref().filter(|_| is_error).or(plan.streams.output.as_ref())?;
            let name = file_name(pattern, |name| match name {
                "SLURM_JOB_ID" => Some(self.raw_id().to_string()),
                "SLURM_ARRAY_JOB_ID" => Some(self.job.id.to_string()),
                "SLURM_ARRAY_TASK_ID" => self.indexes().filter(|_| self.positions.len() == 1),
                "SLURM_JOB_NAME" => Some(self.job.status.name.clone()),
                "SLURM_JOB_USER" => Some(self.job.status.user().to_owned()),
                "SLURMD_NODENAME" => self.hosts.first().cloned(),
                _ => None,
            });
            Some(std::path::Path::new(&plan.workdir).join(name).display().to_string())
        })
    }
}
