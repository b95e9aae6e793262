//! The check of the files that a cached task reads outside of its inputs.

use serde::{Deserialize, Serialize};

use super::spec::TaskSpec;
use super::trees::TaskTree;

/// The stored results that a cached task accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadCheck {
    /// Any result with its key. The task is not watched.
    Off,
    /// A result whose reads are unchanged.
    On,
    /// The same as `On`. Stored tasks have both.
    Strict,
}

impl TaskSpec {
    /// Whether its worker records the paths that it uses. An image replaces all files of the worker.
    pub fn is_watched(&self) -> bool {
        matches!(self.options.read_check, Some(ReadCheck::On | ReadCheck::Strict))
            && !self.options.trees.iter().flatten().any(TaskTree::is_root)
    }
}
