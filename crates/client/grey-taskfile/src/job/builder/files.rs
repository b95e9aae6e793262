//! The files of a task: its inputs, those of its items, and its part of the project.

use std::collections::BTreeSet;
use std::path::Path;

use grey_api::{OutputsRequest, TaskRequest};
use grey_document::problems::shown;
use grey_document::spelling::written;
use grey_inputs::{Inputs, ProjectPart};
use grey_request::{IN_PLACE, PathTemplate, earlier_job};

use super::super::items;
use super::super::local_inputs::{LocalInput, of_items, plain, said};
use super::super::project_files::{old_outputs, own_packages, selected};
use super::super::released::Rules;
use super::{Builder, Entry, Input, Prepared, at};
use crate::keys::options::Options;
use crate::project::WantedEnvironment;

impl Input {
    fn local<'a>(&'a self, directory: &'a Path, rules: Rules) -> Option<LocalInput<'a>> {
        Some(LocalInput { directory, path: self.path.as_deref()?, to: self.to.as_deref(), rules })
    }

    pub(super) fn is_in_place(&self) -> bool {
        self.from.is_some() && self.to.as_deref().is_some_and(|to| plain(to).is_empty())
    }

    /// Whether it has to wait for the items, because only they tell a placeholder from other braces.
    fn has_braces(&self) -> bool {
        self.path.as_ref().is_some_and(|path| path.contains('{'))
    }
}

impl Builder<'_> {
    /// Adds the files of a task to `inputs`, and returns its inputs from other tasks.
    pub(super) fn add_inputs(
        &mut self,
        position: usize,
        entry: &Entry,
        inputs: &mut Inputs,
    ) -> Vec<OutputsRequest> {
        let mut inputs_from = Vec::new();
        for (number, input) in entry.inputs.iter().enumerate() {
            if let Some(task) = &input.from {
                let name = earlier_job(task).and_then(|(_, name)| name).unwrap_or(task);
                let path = input.to.as_deref().map_or_else(|| name.to_owned(), plain);
                let path = if path.is_empty() { IN_PLACE.to_owned() } else { path };
                inputs_from.push(OutputsRequest { task: task.clone(), path });
            } else if !(entry.each.is_some() && input.has_braces())
                && let Some(Err(message)) =
                    input.local(self.directory, self.rules).map(|local| local.add(inputs))
            {
                self.problems.note(&at(position, &["inputs".into(), number.into()]), message);
            }
        }
        inputs_from
    }

    /// Adds the inputs with braces to an array.
    pub(super) fn add_item_inputs(&mut self, position: usize, given: &[Input], task: &mut TaskRequest) {
        let with_braces = given.iter().filter(|input| input.has_braces());
        let with_braces =
            Vec::from_iter(with_braces.filter_map(|input| input.local(self.directory, self.rules)));
        if with_braces.is_empty() {
            return;
        }
        let Prepared { request, inputs, notes, .. } = &mut self.prepared;
        let followed = |task: &&TaskRequest| {
            request
                .tasks
                .iter()
                .find(|other| other.name.is_some() && other.name.as_ref() == task.items_after.first())
        };
        let root = core::iter::successors(Some(&*task), followed)
            .take(request.tasks.len() + 1)
            .last()
            .unwrap_or(task);
        let keys = self.arrays.get(&position).into_iter().flat_map(|array| &array.table_keys);
        let template = PathTemplate::with_columns(root.columns.iter().chain(keys).cloned().collect());
        let texts = items::texts(root, inputs);
        let (by_item, shared): (Vec<_>, Vec<_>) =
            with_braces.into_iter().partition(|input| input.is_by_item(&template));
        let mut own = inputs.another();
        let mut added = shared.iter().try_for_each(|input| input.add(&mut own));
        task.inputs.append(&mut own.files);
        task.directories.append(&mut own.directories);
        inputs.absorb(&mut own);
        if !by_item.is_empty() && added.is_ok() {
            let unknown = "a placeholder needs items that are known at this place of the file; those of `each.from` bring their own file";
            let lists = texts
                .ok_or_else(|| unknown.to_owned())
                .and_then(|texts| of_items(&by_item, &template, &texts, inputs, notes));
            added = lists.map(|lists| task.item_inputs = lists);
        }
        // Without its items, a column looks like a part of a path.
        if let Some(message) = added.err().filter(|_| self.problems.are_none()) {
            self.problems.note(&at(position, &["inputs".into()]), message);
        }
    }

    /// Applies the defaults of the project, and adds its files. Returns the other options, and the task's environment.
    pub(super) fn add_project(
        &mut self,
        position: usize,
        entry: &Entry,
        mut options: Options,
        inputs_from: &[OutputsRequest],
        inputs: &mut Inputs,
    ) -> (Options, Option<WantedEnvironment>) {
        if let Some(defaults) = self.project_defaults {
            if defaults.sends_project() && !options.contains_key("project") {
                inputs.confine(&self.directory.join(&defaults.top));
                self.note_start(defaults, &options);
            }
            options = defaults.apply(options);
        }
        let is_version_2 = self.is_version_2 || self.project_defaults.is_some();
        if is_version_2 {
            options.entry("keep_on_cancel").or_insert(true.into());
        }
        let project = options.remove("project").and_then(|path| Some(self.directory.join(path.as_str()?)));
        let project = project.or_else(|| entry.project_files.as_ref().map(|_| self.directory.join(".")));
        let environment =
            WantedEnvironment::take(&mut options, self.directory, project.as_deref(), is_version_2);
        if let Some(top) = &project {
            let mut part = ProjectPart::default();
            if let Some(files) = &entry.project_files {
                let listing = self.projects.listing(top, inputs);
                let only =
                    part.only.insert(environment.iter().flat_map(|_| own_packages(top, &listing)).collect());
                for (number, file) in files.iter().map(|file| plain(file)).enumerate() {
                    match selected(top, &listing, if file.is_empty() { "{*,.*}" } else { &file }, self.rules)
                    {
                        Ok(pattern) => only.push(pattern),
                        Err(message) => self
                            .problems
                            .note(&at(position, &["project_files".into(), number.into()]), message),
                    }
                }
            }
            self.settle_old_outputs(top, entry, inputs_from, &mut part);
            if let Err(error) = inputs.add_project(top, part) {
                self.problems.note(&at(position, &["project".into()]), said(error));
            }
        }
        (options, environment)
    }

    /// Keeps a stage from reading the project's copy of a file that a stage writes, or warns of that.
    fn settle_old_outputs(
        &mut self,
        top: &Path,
        entry: &Entry,
        inputs_from: &[OutputsRequest],
        part: &mut ProjectPart,
    ) {
        let of_items = entry.each.iter().flat_map(|each| each.from.iter().chain(&each.after));
        let earlier = inputs_from.iter().map(|input| &input.task).chain(&entry.after).chain(&entry.after_any);
        let earlier = BTreeSet::from_iter(earlier.chain(of_items));
        // A stage's own old outputs count too, because it would pass them on with the new ones.
        let is_in_place = self.has_files_in_place;
        let outputs = self.outputs.iter().filter(|(stage, _)| is_in_place || earlier.contains(stage));
        let outputs = Vec::from_iter(outputs.flat_map(|(_, patterns)| patterns).cloned());
        if outputs.is_empty() {
            return;
        }
        let listing = self.projects.listing(top, &self.prepared.inputs);
        // A pattern such as `*.csv` may also match files that no stage writes, which its author has to hear.
        let doubtful = outputs
            .iter()
            .filter(|pattern| !is_in_place || pattern.words().iter().any(|word| word.contains('*')));
        let mut old = old_outputs(&listing, part, doubtful.cloned().collect());
        if is_in_place {
            part.outputs = outputs;
            old.retain(|path| !part.has(path, false));
        }
        let more = if old.len() > 1 { format!(" and {} more", old.len() - 1) } else { String::new() };
        let to = written(self.format, "to", &IN_PLACE.into());
        let note = old.first().map(|first| match is_in_place {
            true => format!(
                "stages do not get the project's `{}`{more}, because an output matches; name a source file in `project_files`",
                shown(first)
            ),
            false => format!(
                "warning: `{}` gets the project's old `{}`{more}, not the one that an earlier stage writes; `from` with {to} replaces it",
                shown(&entry.name),
                shown(first)
            ),
        });
        let notes = &mut self.prepared.notes;
        notes.extend(note.filter(|note| !notes.contains(note)));
    }
}
