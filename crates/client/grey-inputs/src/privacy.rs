//! The inputs that only their owner may use.

use std::fs::Metadata;

use grey_api::TaskRequest;
use grey_directory::PrivatePaths;
use grey_request::limits::PATH_LIST_BYTES;

use crate::platform::is_private;

#[derive(Default, Clone)]
pub(crate) struct Privacy {
    paths: PrivatePaths,
    has_public: bool,
}

impl Privacy {
    pub(crate) fn note(&mut self, path: &[u8], facts: &Metadata) {
        if is_private(facts) {
            self.paths.add(path);
        } else {
            self.has_public = true;
        }
    }

    /// Adds the entries of a directory that gets this path.
    pub(crate) fn add_below(&mut self, directory: &str, other: &Privacy) {
        self.paths.add_below(directory, &other.paths);
        self.has_public |= other.has_public;
    }

    /// Makes the list short enough for a task. A directory does that once, for all tasks that get it.
    pub(crate) fn fitted(self) -> Privacy {
        Privacy { paths: self.paths.fitted(PATH_LIST_BYTES), ..self }
    }

    /// The list for a task that has these inputs.
    pub(crate) fn list(self, task: &TaskRequest) -> Vec<String> {
        let has_others = !task.inputs_from.is_empty() || task.items_from.is_some();
        // With a strict umask, the list then stays the same for any files, and so does its part of the cache key.
        if !self.has_public && !has_others && !self.paths.is_empty() {
            return PrivatePaths::everything().into_list();
        }
        self.fitted().paths.into_list()
    }
}
