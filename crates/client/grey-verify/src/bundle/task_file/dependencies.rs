//! The consequences of a task file's dependencies: which tasks may run, with which items, and on whose files.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::provenance::{DisclosedInputs, Item};
use grey_request::{InputRole, Source, StageSubmission, TaskSpec};

use super::super::chain::{Chain, Task};

/// A stage of the task file, as the bundle has it.
#[derive(Default)]
pub(super) struct Stage {
    pub(super) name: String,
    /// The bundle's task for each of its own.
    pub(super) tasks: Vec<Option<u64>>,
    /// The items, if they come from output files.
    pub(super) items: Vec<String>,
    /// Whether it lacks the items of tasks that did not succeed, or never got any.
    pub(super) lacks_items: bool,
    pub(super) has_failure: bool,
}

impl Stage {
    fn has_succeeded(&self) -> bool {
        !self.lacks_items && !self.has_failure
    }
}

/// The dependencies of one group of tasks.
pub(super) struct Dependencies<'a> {
    pub(super) chain: &'a Chain,
    pub(super) spec: &'a TaskSpec,
    pub(super) stage: &'a StageSubmission,
    /// The stages that are compared already.
    pub(super) earlier: &'a BTreeMap<u32, Stage>,
    /// The names of tasks that take files of other jobs, each with the path for those.
    pub(super) foreign: &'a BTreeSet<(String, String)>,
}

impl Dependencies<'_> {
    /// The stages that provide something, each with its role and its path.
    fn sources(&self) -> impl Iterator<Item = (InputRole, &str, &Stage)> {
        self.stage.inputs.iter().enumerate().flat_map(move |(number, input)| {
            input.sources.iter().filter_map(move |source| match source {
                Source::Stage(stage) => {
                    Some((self.spec.role_of(number), input.path.as_str(), self.earlier.get(stage)?))
                }
                Source::Tasks(_) | Source::Part { .. } => None,
            })
        })
    }

    fn sources_as(&self, role: InputRole) -> impl Iterator<Item = &Stage> {
        self.sources().filter(move |(own, ..)| *own == role).map(|(.., stage)| stage)
    }

    fn is_foreign(&self, path: &str) -> bool {
        !self.foreign.is_empty() && self.foreign.contains(&(self.spec.name.clone(), path.to_owned()))
    }

    /// A stage whose failure keeps Grey from starting the task at a position, or the whole group.
    pub(super) fn obstacle(&self, position: Option<usize>) -> Option<&Stage> {
        let links = self.spec.options.links.as_ref();
        self.stage.after.iter().find_map(|number| {
            let stage = self.earlier.get(number)?;
            let is_met = match (links, position) {
                (Some(links), _) if links.after_any.contains(number) => true,
                (Some(links), Some(position)) if links.by_item.contains(number) => stage
                    .tasks
                    .get(position)
                    .is_some_and(|task| task.is_none_or(|task| self.chain.has_succeeded(task))),
                _ => stage.has_succeeded(),
            };
            (!is_met).then_some(stage)
        })
    }

    /// The stages of whose files the group gets only a part, because it does not wait for their success.
    pub(super) fn partial_sources(&self) -> impl Iterator<Item = &Stage> {
        self.sources()
            .filter(|(role, _, stage)| *role != InputRole::SameItem && !stage.has_succeeded())
            .map(|(.., stage)| stage)
    }

    /// Whether the group is only a part of the array that its dependents need.
    pub(super) fn lacks_items(&self) -> bool {
        let keeps_going = self.spec.options.keep_going.is_some();
        self.sources_as(InputRole::SameItem).any(|stage| stage.lacks_items)
            || (keeps_going && self.sources_as(InputRole::Items).any(|stage| !stage.has_succeeded()))
    }

    /// The items of an array over output files, in order.
    pub(super) fn items(&self) -> Result<Vec<Item>, String> {
        if let Some(followed) = self.sources_as(InputRole::SameItem).next() {
            return Ok(followed.items.iter().map(|text| Item { text: text.clone(), file: None }).collect());
        }
        let chain = self.chain;
        let files = if self.is_foreign("") {
            let own =
                chain.tasks.values().rev().filter(|task| task.name == self.spec.name).find_map(Task::inputs);
            let named = own.into_iter().flat_map(|inputs| chain.named_by(&inputs.sources));
            chain.items_from(named.filter(|(path, _)| path.is_empty()).map(|(_, task)| task))
        } else {
            // A rerun lists the files of the tasks that it does not repeat first.
            let by_job = |stage: &Stage| {
                let mut tasks = Vec::from_iter(
                    stage.tasks.iter().flatten().copied().filter(|task| chain.has_succeeded(*task)),
                );
                tasks.sort_by_key(|task| chain.tasks.get(task).map(|task| task.job));
                tasks
            };
            chain.items_from(self.sources_as(InputRole::Items).flat_map(by_job))
        };
        Ok(files?.into_iter().map(|file| Item { text: file.path.clone(), file: Some(file) }).collect())
    }

    /// The place that the task file names, if `path` is the directory of this very task in it.
    fn place_above<'p>(&self, path: &'p str, task: u64) -> Option<&'p str> {
        let (place, name) = path.rsplit_once('/')?;
        let inputs = self.chain.tasks.get(&task)?.inputs()?;
        let item = inputs.item.as_ref().map(|item| item.text.as_str());
        grey_api::stage_layout::may_be_directory_of(name, item, inputs.index).then_some(place)
    }

    /// Whether the task at a position got the files of exactly the successful tasks that the task file names.
    pub(super) fn has_sources(&self, position: usize, inputs: &DisclosedInputs) -> bool {
        let mut expected = BTreeSet::new();
        for (role, path, stage) in self.sources() {
            let tasks = match role {
                InputRole::SameItem if path.is_empty() => continue,
                InputRole::SameItem => stage.tasks.get(position..=position).unwrap_or_default(),
                InputRole::All | InputRole::Items => &stage.tasks,
            };
            expected.extend(
                tasks
                    .iter()
                    .flatten()
                    .filter(|task| self.chain.has_succeeded(**task))
                    .map(|task| (path, *task)),
            );
        }
        let is_of_other_job =
            |task| self.chain.tasks.get(&task).is_some_and(|task| task.job != self.chain.job);
        let mut signed = self.chain.named_by(&inputs.sources);
        signed.all(|(path, task)| {
            let mut places = core::iter::once(path).chain(self.place_above(path, task));
            places.any(|path| {
                expected.remove(&(path, task)) || (self.is_foreign(path) && is_of_other_job(task))
            })
        }) && expected.is_empty()
    }
}
