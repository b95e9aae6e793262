//! A submission: groups of equal tasks, and the stages that order them.
//!
//! A stage is a run of neighbouring groups. Most jobs have no flow and store nothing for it.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::content::JobInputs;
use crate::model::{
    InputRole, Items, ListedOptions, OLDEST_FEATURE_LEVEL, Rejection, StageLinks, TaskId, TaskRange,
    TaskSpec, TenantId, limits, refuse,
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
        let least = if self.within_quota { 12 } else { OLDEST_FEATURE_LEVEL };
        let is_new = |stage: &StageSubmission| {
            let mut sources = stage.inputs.iter().flat_map(|input| &input.sources);
            matches!(stage.items, Some(Items::Outputs(_)))
                || sources.any(|source| matches!(source, Source::Part { .. }))
        };
        let least = if self.flow.stages.iter().any(is_new) { 35 } else { least };
        // Earlier levels reserve a row for each verified task, so they need to know their number.
        let grows =
            self.flow.stages.iter().flat_map(|stage| (0..stage.groups).map(|_| stage.spare_ids() > 0));
        let verifies_unknown =
            grows.zip(&self.groups).any(|(grows, group)| grows && group.spec.options.reexecutions.is_some());
        let least = if verifies_unknown { 36 } else { least };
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

    /// The ids that the job reserves beyond its tasks, for arrays that get their items later.
    pub fn spare_ids(&self) -> u32 {
        self.stages.iter().map(StageSubmission::spare_ids).fold(0, u32::saturating_add)
    }

    /// The groups with their tasks, of which the first is `first`.
    pub(crate) fn numbered(
        &self,
        first: TaskId,
        groups: Vec<GroupSubmission>,
    ) -> Vec<(TaskRange, GroupSubmission)> {
        let mut spare = self.stages.iter().flat_map(|stage| (0..stage.groups).map(|_| stage.spare_ids()));
        let mut next = first;
        let number = |group: GroupSubmission| {
            let tasks = TaskRange { first: next, count: group.count };
            next = TaskId(tasks.end().0.saturating_add(spare.next().unwrap_or(0).into()));
            (tasks, group)
        };
        groups.into_iter().map(number).collect()
    }
}

impl StageSubmission {
    fn spare_ids(&self) -> u32 {
        if self.items == Some(Items::Outputs(None)) { limits::ARRAY_TASKS - 1 } else { 0 }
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
    /// Some tasks of a stage, as a rerun has them for an input by item. `offset` counts from the stage's first task.
    Part { stage: u32, offset: u32, count: u32 },
}

/// Checks the limits of a flow over these groups.
pub(crate) fn check_flow(flow: &FlowSubmission, groups: &[GroupSubmission]) -> Result<(), Rejection> {
    if flow.parallel == Some(0) {
        return refuse("parallel", "is zero", 1);
    }
    if flow.stages.is_empty() {
        return check_links(flow, groups);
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
    check_links(flow, groups)?;
    let mut groups = groups.iter();
    for stage in &flow.stages {
        let spec = groups.clone().next().map(|group| &group.spec);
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
            return refuse(
                "after",
                "names a stage that does not exist, or names one twice",
                flow.stages.len() as u64,
            );
        }
        let mut places = BTreeSet::new();
        for (number, input) in stage.inputs.iter().enumerate() {
            let is_whole = spec.is_none_or(|spec| spec.role_of(number) == InputRole::All);
            let is_in_place =
                input.path == crate::IN_PLACE && spec.is_some_and(|spec| spec.work().inputs_in_place);
            if !is_in_place && (is_whole || !input.path.is_empty()) {
                crate::validate::relative_path("inputs_from", &input.path)?;
            }
            let waited_for = input.sources.iter().all(|source| match source {
                Source::Stage(number) | Source::Part { stage: number, .. } => stage.after.contains(number),
                Source::Tasks(range) => range.count > 0,
            });
            if !waited_for || (is_whole && !places.insert(&input.path)) {
                return refuse(
                    "inputs_from",
                    "names a path twice, or a task that this one does not wait for",
                    0,
                );
            }
        }
    }
    acyclic(flow)
}

/// Checks that the links of each stage fit its inputs and the stages that it waits for.
fn check_links(flow: &FlowSubmission, groups: &[GroupSubmission]) -> Result<(), Rejection> {
    let mut rest = groups;
    let of_stages = flow.stages.iter().filter_map(|stage| rest.split_off(..stage.groups as usize));
    let of_stages: Vec<&[GroupSubmission]> = of_stages.collect();
    if rest.iter().any(|group| group.spec.options.links.is_some()) {
        return refuse("after", "links tasks that are in no stage", 0);
    }
    let count = |groups: &[GroupSubmission]| groups.iter().map(|group| u64::from(group.count)).sum::<u64>();
    let counts: Vec<u64> = of_stages.iter().map(|own| count(own)).collect();
    let count_of = |number: u32| counts.get(number as usize).copied().unwrap_or(0);
    let grows = |number: u32| flow.stages.get(number as usize).is_some_and(|stage| stage.spare_ids() > 0);
    for ((number, stage), own) in (0..).zip(&flow.stages).zip(of_stages) {
        let Some(spec) = own.first().map(|group| &group.spec) else { continue };
        let links = spec.options.links.as_ref();
        let is_among_after = |numbers: &Vec<u32>| {
            numbers.is_sorted_by(|left, right| left < right)
                && numbers.iter().all(|one| stage.after.contains(one))
        };
        let fits = |links: &StageLinks| {
            links.roles.len() == stage.inputs.len()
                && is_among_after(&links.by_item)
                && is_among_after(&links.after_any)
        };
        if !links.is_none_or(fits) || own.iter().any(|group| group.spec.options.links.as_ref() != links) {
            return refuse("after", "has links that do not fit their stage", 0);
        }
        let mut has_items = !matches!(stage.items, Some(Items::Outputs(_)));
        for (position, input) in stage.inputs.iter().enumerate() {
            let role = spec.role_of(position);
            let is_by_item = |other| links.is_some_and(|links| links.by_item.contains(other));
            let length = |source| match source {
                &Source::Tasks(range) => Some(u64::from(range.count)),
                Source::Stage(other) => {
                    (role == InputRole::SameItem || !is_by_item(other)).then(|| count_of(*other))
                }
                &Source::Part { stage: other, offset, count } => {
                    let is_inside = count > 0 && u64::from(offset) + u64::from(count) <= count_of(other);
                    (role == InputRole::SameItem && is_inside && !grows(other)).then_some(count.into())
                }
            };
            let length: Option<u64> = input.sources.iter().map(length).sum();
            let follows_growth = matches!(input.sources[..], [Source::Stage(other)] if grows(other));
            let is_valid = match role {
                InputRole::All => length.is_some(),
                InputRole::Items => length.is_some() && input.path.is_empty(),
                InputRole::SameItem => length == Some(count_of(number)) && follows_growth == grows(number),
            };
            if !is_valid {
                return refuse(
                    "items_after",
                    "names tasks with other items, or whose files the task needs as a whole",
                    0,
                );
            }
            has_items |= role != InputRole::All && grows(number);
        }
        if !has_items || (grows(number) && count_of(number) != 1) {
            return refuse(
                "items_from",
                "needs the tasks whose output files are the items, and no `count`",
                0,
            );
        }
    }
    Ok(())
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
