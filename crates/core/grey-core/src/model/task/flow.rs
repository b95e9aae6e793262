//! The flow of a job: the dependencies and inputs of its stages, and its limits for parallel and for failed tasks.

use std::sync::Arc;

use grey_proof::{Digest, DigestBuilder};
use serde::{Deserialize, Serialize};

use super::constraint::Items;
use crate::model::ids::{TaskId, TaskRange};

/// The flow of a job as the state stores it. It never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    /// The most tasks that workers may hold at once.
    pub parallel: Option<u32>,
    /// The number of permanent failures above which the job is cancelled.
    pub max_failures: Option<u32>,
    /// The stages, ascending by their tasks.
    pub stages: Vec<Arc<Stage>>,
}

impl Flow {
    /// The number of the stage that a task belongs to, and the stage.
    pub fn stage_of(&self, task: TaskId) -> Option<(u32, &Arc<Stage>)> {
        let number = self.stages.partition_point(|stage| stage.tasks.end() <= task);
        let stage = self.stages.get(number).filter(|stage| stage.tasks.contains(task))?;
        Some((u32::try_from(number).ok()?, stage))
    }
}

/// A stage as the state stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    pub tasks: TaskRange,
    /// The numbers of the stages that this one waits for, ascending.
    pub after: Vec<u32>,
    /// Output files of other tasks that its tasks get.
    pub inputs: Vec<OutputsOf>,
    /// The items of the array, as in [`StageSubmission::items`].
    pub items: Option<Items>,
}

/// Output files of other tasks that are placed into one directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputsOf {
    /// The directory, relative to the working directory.
    pub path: String,
    /// The tasks, in order. An array that turned out to be empty is a range without tasks.
    pub tasks: Vec<TaskRange>,
}

impl OutputsOf {
    /// The digest of these tasks' ids for an execution key. The proofs of those tasks cover the files.
    pub fn digest(&self) -> Digest {
        let mut hash = DigestBuilder::domain("grey/outputs-of/v1");
        for range in &self.tasks {
            hash.number(range.first.0);
            hash.number(u64::from(range.count));
        }
        hash.finish()
    }
}

/// The reason why a stage cannot be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Broken {
    /// A task of the stage failed permanently or was cancelled.
    Own,
    /// The stage waited for this one, which is broken.
    After(u32),
    /// A task of the stage waited for the one with its item in this stage, which did not succeed.
    AfterItem(u32),
    /// The output files of other tasks gave the stage no items.
    NoItems(NoItems),
    /// The stage lacks the items of those tasks of this one that did not succeed. Its own tasks run.
    Partial(u32),
}

/// The reason why output files cannot be the items of a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoItems {
    /// There are no files.
    Empty,
    /// There are more than an array has.
    TooMany,
    /// The tenant's quota never has room for so many tasks.
    Quota,
    /// A file's name is no path of an input, or its content is gone.
    Unusable,
}
