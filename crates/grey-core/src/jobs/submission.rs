//! A submission: groups of equal tasks, and the stages that order them.
//!
//! A stage is a run of neighbouring groups. Most jobs have no flow and store nothing for it.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::content::JobInputs;
use crate::model::{
    Items, ListedOptions, OLDEST_FEATURE_LEVEL, RESOURCE_QUOTA_LEVEL, Rejection, TaskRange, TaskSpec,
    TenantId, limits, refuse,
};

/// A key that lets a client repeat a submission without creating a second job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    /// The client's key, 1 to [`crate::limits::KEY_BYTES`] bytes.
    pub key: String,
    /// Digest of the submission's body. Another body with the same key is refused.
    pub body: Digest,
}

/// A run of equal tasks within a submission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSubmission {
    /// The specification of each task.
    pub spec: TaskSpec,
    /// The number of tasks, at least 1.
    pub count: u32,
}

/// Submits a job. It is accepted completely or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submit {
    pub tenant: TenantId,
    /// The authenticated sender.
    pub submitter: String,
    /// The user's name for the job; may be empty.
    pub name: String,
    /// Labels, sorted by key, no key twice.
    pub labels: Vec<(String, String)>,
    pub key: Option<IdempotencyKey>,
    /// The tasks. Their ids follow this order.
    pub groups: Vec<GroupSubmission>,
    /// Limits of the job and dependencies between its tasks.
    pub flow: FlowSubmission,
    /// Wall clock of the receiving server, milliseconds since 1970.
    pub wall_ms: u64,
    /// Whether the submission is refused if the tenant's quota has no room for all of its tasks now. It has a kind of
    /// entry of its own, because the encoding of the fields above never changes.
    #[serde(skip)]
    pub within_quota: bool,
}

impl Submit {
    pub fn inputs(&self) -> JobInputs {
        let items = self.flow.stages.iter().filter_map(|stage| stage.items);
        JobInputs::of(self.groups.iter().map(|group| &group.spec), items)
    }

    pub(crate) fn feature_level(&self) -> u16 {
        let levels = self.groups.iter().map(|group| group.spec.feature_level());
        let least = if self.within_quota { RESOURCE_QUOTA_LEVEL } else { OLDEST_FEATURE_LEVEL };
        levels.fold(least, u16::max)
    }

    /// The options of its tasks, which are encoded behind it.
    pub(crate) fn listed_options(&self) -> ListedOptions {
        ListedOptions::of(self.groups.iter().map(|group| &group.spec))
    }

    /// The inverse of [`Submit::listed_options`], for a decoded submission.
    pub(crate) fn with_options(mut self, options: ListedOptions) -> Option<Submit> {
        if !options.is_empty() {
            options.put_into(self.groups.iter_mut().map(|group| &mut group.spec))?;
        }
        Some(self)
    }
}

/// The flow of a submission. It is empty for most.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FlowSubmission {
    /// The most tasks of the job that workers may hold at once. Unset means no limit.
    pub parallel: Option<u32>,
    /// The job is cancelled when more tasks than this have failed permanently. Unset means never.
    pub max_failures: Option<u32>,
    /// The stages in the order of the job's groups, which they cover. Empty when no task waits for another.
    pub stages: Vec<StageSubmission>,
}

impl FlowSubmission {
    pub fn is_empty(&self) -> bool {
        *self == FlowSubmission::default()
    }
}

/// A run of groups with common dependencies. Other stages can only depend on the whole run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageSubmission {
    /// The number of groups, at least 1.
    pub groups: u32,
    /// The numbers of the stages that must succeed completely before this one, ascending.
    pub after: Vec<u32>,
    /// Output files of other tasks that are placed into the working directory.
    pub inputs: Vec<StageInput>,
    /// The items of the stage, which is then 1 array or parts of it. Each task gets its item in `GREY_ITEM`.
    pub items: Option<Items>,
}

/// Output files of other tasks, and the directory for them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageInput {
    /// Relative path of a directory below the working directory.
    pub path: String,
    /// The tasks that left the files, in order.
    pub sources: Vec<Source>,
}

/// Tasks whose output files another task gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// A stage of the same job. It must be one of the stages that this stage waits for.
    Stage(u32),
    /// Tasks of an earlier job of the same tenant. They have succeeded.
    Tasks(TaskRange),
}

/// Checks the limits of a flow over these groups.
pub(crate) fn check_flow(flow: &FlowSubmission, groups: &[GroupSubmission]) -> Result<(), Rejection> {
    if flow.parallel == Some(0) {
        return refuse("parallel", "is zero", 1);
    }
    if flow.stages.is_empty() {
        return Ok(());
    }
    if flow.stages.len() > limits::STAGES {
        return refuse("after", "makes too many stages", limits::STAGES as u64);
    }
    let covered = flow.stages.iter().map(|stage| u64::from(stage.groups)).sum::<u64>();
    if covered != groups.len() as u64 || flow.stages.iter().any(|stage| stage.groups == 0) {
        return refuse("after", "has stages that do not cover the tasks", groups.len() as u64);
    }
    let links: usize = flow
        .stages
        .iter()
        .map(|stage| {
            stage.after.len() + stage.inputs.iter().map(|input| input.sources.len().max(1)).sum::<usize>()
        })
        .sum();
    if links > limits::STAGE_LINKS {
        return refuse("after", "names too many tasks altogether", limits::STAGE_LINKS as u64);
    }
    let mut groups = groups.iter();
    for stage in &flow.stages {
        let own = groups.by_ref().take(stage.groups as usize);
        let whole_arrays = own.filter(|group| group.spec.options.array_part.is_none()).count();
        if stage.items.is_some() && stage.groups != 1 && whole_arrays > 0 {
            return refuse("items", "belong to one array", 1);
        }
        if let Some(Items::Listed(blob)) = stage.items
            && blob.size_bytes > limits::ITEMS_BYTES
        {
            return refuse("items", "are too long altogether", limits::ITEMS_BYTES);
        }
        let ascending = stage.after.windows(2).all(|pair| matches!(pair, [left, right] if left < right));
        let known = stage.after.iter().all(|number| (*number as usize) < flow.stages.len());
        if !ascending || !known {
            return refuse("after", "names a stage that is not there, or twice", flow.stages.len() as u64);
        }
        let mut places = BTreeSet::new();
        for input in &stage.inputs {
            crate::validate::relative_path("inputs_from", &input.path)?;
            let waited_for = input.sources.iter().all(|source| match source {
                Source::Stage(number) => stage.after.contains(number),
                Source::Tasks(range) => range.count > 0,
            });
            if !waited_for || !places.insert(&input.path) {
                return refuse("inputs_from", "names a place twice, or a task that is not waited for", 0);
            }
        }
    }
    acyclic(flow)
}

/// Kahn's algorithm (Topological sorting of large networks, 1962). The stages that it cannot remove contain a cycle.
fn acyclic(flow: &FlowSubmission) -> Result<(), Rejection> {
    let mut left: Vec<(usize, &StageSubmission)> = flow.stages.iter().enumerate().collect();
    let mut done: BTreeSet<u32> = BTreeSet::new();
    loop {
        let before = left.len();
        left.retain(|(number, stage)| {
            let free = stage.after.iter().all(|other| done.contains(other));
            if free {
                done.insert(u32::try_from(*number).unwrap_or(u32::MAX));
            }
            !free
        });
        if left.is_empty() {
            return Ok(());
        }
        if left.len() == before {
            return refuse("after", "makes tasks wait for one another in a circle", 0);
        }
    }
}
