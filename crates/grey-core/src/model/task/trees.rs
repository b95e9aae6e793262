//! Archives and container images that a task sees unpacked and read-only.

use serde::{Deserialize, Serialize};

use super::spec::BlobReference;
use crate::model::limits;
use crate::model::rejection::Rejection;

/// The place of a container image, or of another archive with a whole root file system.
const ROOT: &str = "/";

/// An archive, and the path at which the task sees its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTree {
    /// An absolute path. With `/`, the archive replaces the machine's programs.
    pub place: String,
    pub blob: BlobReference,
}

impl TaskTree {
    pub(crate) fn is_root(&self) -> bool {
        self.place == ROOT
    }
}

/// Checks the number and the order of a task's trees.
pub(crate) fn check_trees(trees: &[TaskTree]) -> Result<(), Rejection> {
    let refuse = |problem: &str, limit: usize| {
        let (field, problem) = ("trees".to_owned(), problem.to_owned());
        Err(Rejection::OutOfBounds { field, problem, limit: limit as u64 })
    };
    if trees.is_empty() || trees.len() > limits::TREES {
        return refuse("are none or too many", limits::TREES);
    }
    if !trees.is_sorted_by(|left, right| left.place < right.place) {
        return refuse("name a path twice or are not sorted", 0);
    }
    Ok(())
}
