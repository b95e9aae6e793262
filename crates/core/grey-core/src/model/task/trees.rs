//! Archives, container images and environments that a task sees unpacked and read-only.

use grey_proof::provenance::{Input, InputKind};
use serde::{Deserialize, Serialize};

use super::spec::{BlobReference, TaskSpec};
use crate::model::limits;
use crate::model::rejection::{Rejection, check_size, refuse};

/// The place of a container image, or of another archive with a whole root file system.
const ROOT: &str = "/";

/// The names of an environment's layers in manifests and execution keys. Unlike the place of a tree, none is absolute.
pub const ENVIRONMENT_LAYER_NAMES: [&str; limits::ENVIRONMENT_LAYERS] =
    ["environment", "environment layer 2", "environment layer 3", "environment layer 4"];

/// The argument with which the worker's binary builds a layer.
const BUILD_ARGUMENT: &str = "build-environment";
/// The next argument, if that layer has the files of any command.
const SETUP_ARGUMENT: &str = "setup";

pub fn is_environment_layer(input: &Input) -> bool {
    input.kind == InputKind::Archive && ENVIRONMENT_LAYER_NAMES.contains(&input.path.as_str())
}

impl TaskSpec {
    /// Whether this is Grey's own task that builds a layer of an environment.
    pub fn builds_environment(&self) -> bool {
        self.options.own_binary.is_some() && self.command.get(1).is_some_and(|word| word == BUILD_ARGUMENT)
    }

    /// Whether this is the build that runs the setup of a project.
    pub fn runs_setup(&self) -> bool {
        self.builds_environment() && self.command.get(2).is_some_and(|word| word == SETUP_ARGUMENT)
    }
}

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
    check_size("trees", trees.len(), limits::TREES)?;
    if !trees.is_sorted_by(|left, right| left.place < right.place) {
        return refuse("trees", "name a path twice or are not sorted", 0);
    }
    Ok(())
}
