//! Tasks that do not run because their `each` has no items. Other tasks may depend on them.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{InputRequest, TaskRequest};
use grey_inputs::Inputs;
use grey_proof::DIRECTORY_MARK;

use super::items::roots;

/// The most dependencies that are followed for one file. It is far above the number that a job may have.
const MAX_FOLLOWED: usize = 1_000_000;

/// The names of the tasks without items, each with the names that these tasks wait for.
#[derive(Default)]
pub(super) struct EmptyTasks(BTreeMap<String, BTreeSet<String>>);

fn waits_for(task: &TaskRequest) -> impl Iterator<Item = &String> {
    task.after.iter().chain(&task.after_any).chain(task.inputs_from.iter().map(|input| &input.task))
}

impl EmptyTasks {
    pub(super) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(super) fn add(&mut self, task: &TaskRequest) {
        if let Some(name) = &task.name {
            self.0
                .entry(name.clone())
                .or_default()
                .extend(waits_for(task).chain(&task.items_from).chain(&task.items_after).cloned());
        }
    }

    /// Replaces each dependency on an empty task by the dependencies of that task, and its output files by an empty
    /// directory. An array that may turn out to be empty gets its directory, too.
    pub(super) fn bypass(&self, tasks: &mut [TaskRequest], inputs: &mut Inputs) -> Result<(), String> {
        let present: BTreeSet<String> = tasks.iter().filter_map(|task| task.name.clone()).collect();
        // Several tasks may have one name, and only some of them may be empty.
        let is_absent = |name: &String| self.0.contains_key(name) && !present.contains(name);
        let unsure = roots(tasks).filter(|(_, root)| root.allow_empty);
        let unsure: BTreeSet<String> = unsure.filter_map(|(task, _)| task.name.clone()).collect();
        let mut room = MAX_FOLLOWED;
        for task in tasks {
            let inherited = self.inherited(task, &mut room).ok_or_else(|| {
                format!("tasks wait for more than {MAX_FOLLOWED} others behind tasks without items; join some by `count`")
            })?;
            task.after.extend(inherited);
            task.after.retain(|name| !is_absent(name));
            task.after_any.retain(|name| !is_absent(name));
            let absent = task.inputs_from.extract_if(.., |input| is_absent(&input.task));
            let mut places: Vec<String> = absent.map(|input| input.path).collect();
            let is_unsure = |name: &String| unsure.contains(name) && !task.items_after.contains(name);
            places.extend(
                task.inputs_from
                    .iter()
                    .filter(|input| is_unsure(&input.task))
                    .map(|input| input.path.clone()),
            );
            let marks: BTreeSet<String> =
                places.iter().map(|path| format!("{path}/{DIRECTORY_MARK}")).collect();
            task.inputs.retain(|input| !marks.contains(&input.path));
            task.inputs.extend(marks.into_iter().map(|path| {
                let empty = inputs.add_bytes(Vec::new());
                InputRequest { path, digest: empty.digest, size_bytes: 0, executable: false }
            }));
        }
        Ok(())
    }

    /// The names that a task waits for only through empty tasks. `None` if that takes more than `room` steps.
    fn inherited(&self, task: &TaskRequest, room: &mut usize) -> Option<Vec<String>> {
        let mut seen: BTreeSet<&String> = waits_for(task).collect();
        let (mut open, mut inherited) = (Vec::from_iter(seen.iter().copied()), Vec::new());
        while let Some(name) = open.pop() {
            for earlier in self.0.get(name).into_iter().flatten() {
                *room = room.checked_sub(1)?;
                if seen.insert(earlier) {
                    open.push(earlier);
                    inherited.push(earlier.clone());
                }
            }
        }
        Some(inherited)
    }
}
