//! The modification times that travel with the inputs of tasks.

use std::collections::BTreeMap;

use grey_api::{BlobRequest, TaskRequest};
use grey_inputs::Inputs;

/// The most lists of a job that have the times of single files. Each list repeats those of the whole project, so further
/// tasks share one for their directories. Their single files are then the newest, and `make` would rather build too much.
const MAX_OWN_LISTS: usize = 100;

/// The lists that were made, by the paths and digests of their inputs.
#[derive(Default)]
pub(super) struct TimeLists(BTreeMap<Vec<(String, String)>, Option<BlobRequest>>);

impl TimeLists {
    /// The list for a task, whose files `inputs` has read.
    pub(super) fn of(&mut self, task: &TaskRequest, inputs: &mut Inputs) -> Option<BlobRequest> {
        let files = if self.0.len() < MAX_OWN_LISTS { task.inputs.clone() } else { Vec::new() };
        let timed =
            TaskRequest { inputs: files, directories: task.directories.clone(), ..TaskRequest::default() };
        let of_files = timed.inputs.iter().map(|file| (file.path.clone(), file.digest.clone()));
        let of_directories = timed.directories.iter().map(|one| (one.path.clone(), one.digest.clone()));
        let key = Vec::from_iter(of_files.chain(of_directories));
        if key.is_empty() {
            return None;
        }
        self.0.entry(key).or_insert_with(|| inputs.add_times(&timed)).clone()
    }
}
