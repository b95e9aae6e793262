//! A job of Grey that came from these commands: a single job of Slurm, or the *elements* of an array.

use std::cell::OnceCell;

use grey_api::{JobCounts, MappedUser, QueuedJob};
use grey_sbatch::Array;
use serde::Deserialize;

use crate::plan::{JobPlan, Labels};

/// Stands for the name and the account of another tenant's job.
const HIDDEN: &str = "(hidden)";

/// The number in an id such as `t42`.
pub(crate) fn number(id: &str) -> u64 {
    id.get(1..).and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// The part of a job's status that the commands read. It is leaner than `JobStatus`, for queues of 100,000 jobs.
#[derive(Deserialize)]
pub(crate) struct Status {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) tenant: String,
    pub(crate) labels: Labels,
    user: Option<MappedUser>,
    #[serde(default)]
    pub(crate) submitter: String,
    pub(crate) person: Option<String>,
    pub(crate) counts: JobCounts,
    first_task: String,
    tasks: u32,
    pub(crate) created_at_ms: u64,
    pub(crate) ended_at_ms: Option<u64>,
    pub(crate) awaited_jobs: Option<u64>,
}

impl Status {
    /// The user as whom the job runs, or else the one whom its submitter has named.
    pub(crate) fn user(&self) -> &str {
        self.user.as_ref().map_or(&self.labels.user, |user| &user.name)
    }

    pub(crate) fn uid(&self) -> Option<u32> {
        self.user.as_ref().map(|user| user.uid)
    }

    pub(crate) fn account(&self) -> &str {
        self.labels.account.as_ref().unwrap_or(&self.tenant)
    }
}

pub(crate) struct Job {
    pub(crate) status: Status,
    /// The id of the job or the array: the number of its first task.
    pub(crate) id: u64,
    pub(crate) nodes: u64,
    /// The CPUs of each node.
    pub(crate) cpus: u64,
    pub(crate) memory_mib: u64,
    pub(crate) minutes: u64,
    labelled_array: Option<Array>,
    /// Set once one of its tasks was read.
    pub(crate) plan: OnceCell<Box<JobPlan>>,
    /// The GPUs of each node of another tenant's job, whose plan is hidden.
    outlined_gpus: u32,
}

impl Job {
    pub(super) fn of(status: Status) -> Option<Job> {
        let [nodes, cpus, memory_mib, minutes] = status.labels.size()?;
        let (id, labelled_array) =
            (number(&status.first_task), status.labels.array.as_deref().and_then(Array::parse));
        Some(Job {
            status,
            id,
            nodes,
            cpus,
            memory_mib,
            minutes,
            labelled_array,
            plan: OnceCell::new(),
            outlined_gpus: 0,
        })
    }

    /// A job of another tenant.
    pub(super) fn of_outline(outline: &QueuedJob) -> Option<Job> {
        let mut labels: Labels =
            serde_json::to_value(&outline.labels).and_then(serde_json::from_value).ok()?;
        labels.user.clone_from(&outline.user);
        let JobCounts { pending, assigned, running, completed, failed, cancelled } = outline.counts;
        let job = Job::of(Status {
            id: outline.id.clone(),
            name: HIDDEN.to_owned(),
            tenant: HIDDEN.to_owned(),
            labels,
            user: None,
            submitter: String::new(),
            person: None,
            counts: outline.counts,
            first_task: outline.first_task.clone(),
            tasks: (pending + assigned + running + completed + failed + cancelled).try_into().ok()?,
            created_at_ms: outline.created_at_ms,
            ended_at_ms: None,
            awaited_jobs: outline.awaited_jobs,
        })?;
        Some(Job { outlined_gpus: outline.devices.get("gpu").copied().unwrap_or(0), ..job })
    }

    /// The GPUs of each node, once its plan was read.
    pub(crate) fn gpus(&self) -> u32 {
        self.plan.get().map_or(self.outlined_gpus, |plan| plan.shape.gpus)
    }

    pub(crate) fn array(&self) -> Option<&Array> {
        self.labelled_array.as_ref().or_else(|| self.plan.get()?.array.as_ref())
    }

    pub(crate) fn elements(&self) -> u32 {
        self.position_of(self.id + u64::from(self.status.tasks))
    }

    /// The position of the element to which a task belongs.
    pub(crate) fn position_of(&self, task: u64) -> u32 {
        u32::try_from(task.saturating_sub(self.id) / self.nodes).unwrap_or(u32::MAX)
    }

    /// The first task of an element, whose number is the element's own id.
    pub(crate) fn task_at(&self, position: u32) -> u64 {
        self.id + u64::from(position) * self.nodes
    }

    /// Whether no element runs or has ended.
    pub(super) fn waits(&self) -> bool {
        self.status.counts.pending + self.status.counts.assigned == u64::from(self.status.tasks)
    }
}
