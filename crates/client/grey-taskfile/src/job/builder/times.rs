//! The modification times that travel with the inputs of tasks.

use std::collections::BTreeMap;

use grey_api::{BlobRequest, TaskRequest, TimeOrderRequest};
use grey_inputs::Inputs;
use grey_request::must_be_repeatable;

/// The most lists of a job that have the times of single files. Each list repeats those of the whole project, so further
/// tasks share one for their directories. Their single files are then the newest, and `make` would rather build too much.
const MAX_OWN_LISTS: usize = 100;

/// The lists that were made, by the paths and digests of their inputs, and by whether they have their order.
#[derive(Default)]
pub(super) struct TimeLists(BTreeMap<(Vec<(String, String)>, bool), Option<Times>>);

type Times = (BlobRequest, Option<TimeOrderRequest>);

impl TimeLists {
    /// Gives a task the times of its files, which `inputs` has read. A cached one also gets their order.
    pub(super) fn add_to(&mut self, task: &mut TaskRequest, inputs: &mut Inputs) {
        // A second run must not depend on the machine from which the first one came.
        if task.verify.is_some() || task.reproducible {
            return;
        }
        let is_cached = must_be_repeatable(task);
        if let Some((times, order)) = self.of(task, is_cached, inputs) {
            task.input_times = Some(times);
            task.time_order = order;
        }
    }

    fn of(&mut self, task: &TaskRequest, is_cached: bool, inputs: &mut Inputs) -> Option<Times> {
        let files = if self.0.len() < MAX_OWN_LISTS { task.inputs.clone() } else { Vec::new() };
        let timed =
            TaskRequest { inputs: files, directories: task.directories.clone(), ..TaskRequest::default() };
        let of_files = timed.inputs.iter().map(|file| (file.path.clone(), file.digest.clone()));
        let of_directories = timed.directories.iter().map(|one| (one.path.clone(), one.digest.clone()));
        let key = Vec::from_iter(of_files.chain(of_directories));
        if key.is_empty() {
            return None;
        }
        let make = || Some((inputs.add_times(&timed)?, is_cached.then(|| inputs.time_order(&timed))));
        self.0.entry((key, is_cached)).or_insert_with(make).clone()
    }
}
