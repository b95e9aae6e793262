//! Dependencies of a stage beyond "after all tasks of another one have succeeded", and placeholders for its items.

use serde::{Deserialize, Serialize};

use super::flow::{OutputsOf, Stage};
use super::spec::TaskSpec;
use crate::model::ids::{TaskId, TaskRange};

/// The path of an input whose files lie where their tasks wrote them. Manifests have these files as `./NAME`, which
/// released verifiers compute, too.
pub const IN_PLACE: &str = ".";

/// The further dependencies of a stage. Each of its groups has them as an option, because the encoding of stages never
/// changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StageLinks {
    /// The role of each input of the stage, in order.
    pub roles: Vec<InputRole>,
    /// The stages among its `after` of which each task waits only for the one with its item, ascending.
    pub by_item: Vec<u32>,
    /// The stages among its `after` whose tasks may end in any way, ascending.
    pub after_any: Vec<u32>,
    /// Whether its tasks go without the files of tasks that did not succeed. A rerun keeps this, also where `after_any`
    /// becomes empty.
    pub skips_failures: bool,
}

/// The use that a stage makes of the output files of other tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputRole {
    /// Each task gets the files of all.
    All,
    /// The stage has as many tasks as the input, and each waits for the one at its own position. It gets the files of
    /// that one, unless the path is empty.
    SameItem,
    /// Each file becomes an item of the stage. The path is empty.
    Items,
}

impl InputRole {
    /// The name in execution keys.
    pub(crate) fn name(self) -> &'static str {
        match self {
            InputRole::All => "all",
            InputRole::SameItem => "same-item",
            InputRole::Items => "items",
        }
    }
}

/// The ways in which a task gets its item beside `GREY_ITEM`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Placeholders {
    /// The members of the item, which is a JSON object. Each becomes a variable, and replaces `{NAME}` in the command.
    pub columns: Vec<String>,
    /// Whether the item replaces `{}` and its variants in the command.
    pub paths: bool,
}

impl TaskSpec {
    /// Whether the task follows another one with the same item. It then gets the item without its file.
    pub fn follows_by_item(&self) -> bool {
        self.options.links.as_ref().is_some_and(|links| links.roles.contains(&InputRole::SameItem))
    }

    /// Whether the task goes without the files of tasks that did not succeed.
    pub fn skips_failures(&self) -> bool {
        self.options.links.as_ref().is_some_and(|links| links.skips_failures)
    }

    /// The role of the input at this position of the task's stage.
    pub fn role_of(&self, input: usize) -> InputRole {
        let roles = self.options.links.as_ref().map(|links| &links.roles);
        roles.and_then(|roles| roles.get(input)).copied().unwrap_or(InputRole::All)
    }
}

impl OutputsOf {
    /// Each range of its tasks, with the position of the range's first task among all.
    pub fn positioned(&self) -> impl Iterator<Item = (u64, TaskRange)> {
        self.tasks.iter().scan(0, |next: &mut u64, range| {
            let position = *next;
            *next = position.saturating_add(range.count.into());
            Some((position, *range))
        })
    }

    /// The task at a position.
    pub fn task_at(&self, position: u64) -> Option<TaskId> {
        self.positioned().find_map(|(first, range)| {
            let offset = position.checked_sub(first).filter(|offset| *offset < u64::from(range.count))?;
            Some(TaskId(range.first.0.saturating_add(offset)))
        })
    }
}

impl Stage {
    /// Its inputs that have this role. `spec` is that of one of its tasks.
    pub fn inputs_as<'a>(
        &'a self,
        spec: &'a TaskSpec,
        role: InputRole,
    ) -> impl Iterator<Item = &'a OutputsOf> {
        self.inputs
            .iter()
            .enumerate()
            .filter(move |(number, _)| spec.role_of(*number) == role)
            .map(|(_, input)| input)
    }

    /// The tasks whose output files one of its tasks gets.
    pub fn sources_of(&self, spec: &TaskSpec, task: TaskId) -> Vec<OutputsOf> {
        let position = task.0.saturating_sub(self.tasks.first.0);
        let own =
            self.inputs_as(spec, InputRole::SameItem).filter(|input| !input.path.is_empty()).map(|input| {
                let tasks = input.task_at(position).map(TaskRange::single).into_iter().collect();
                OutputsOf { path: input.path.clone(), tasks }
            });
        self.inputs_as(spec, InputRole::All).cloned().chain(own).collect()
    }
}
