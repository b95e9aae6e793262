//! The files of a task: its inputs, those of its items, and its part of the project.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use grey_api::{OutputsRequest, TaskRequest};
use grey_document::problems::shown;
use grey_inputs::{Error, Inputs, ProjectPart};
use grey_request::{IN_PLACE, PathTemplate, earlier_job};
use serde_json::Value;

use super::super::items;
use super::super::local_inputs::{LocalInput, of_items, plain, said};
use super::super::project_files::{old_outputs, own_packages, selected};
use super::super::released::Rules;
use super::{Builder, Entry, Input, Kind, Prepared, at};
use crate::keys::options::Options;
use crate::project::{DefaultSource, WantedEnvironment};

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

/// The way in which a task stands to the project of its defaults.
pub(super) struct Place {
    /// The project, if only the defaults have named it.
    unnamed_project: Option<PathBuf>,
    /// The directory of the project in which a command starts, if that is not its top.
    start: Option<String>,
    environment: DefaultSource,
    /// Whether the task names its setup itself, and does not get it from the defaults of the project.
    has_own_setup: bool,
}

impl Entry {
    /// Lets a command start in a directory of its project, and find its inputs and outputs there. `below` ends with `/`.
    fn start_below(&mut self, below: &str, options: &mut Options) {
        options.insert("workdir".to_owned(), below.trim_end_matches('/').into());
        for input in &mut self.inputs {
            if let Some(place) = input.to.as_ref().or(input.path.as_ref()) {
                input.to = Some(format!("{below}{place}"));
            }
        }
        for (_, place) in &mut self.data {
            place.insert_str(0, below);
        }
        // The worker looks for outputs from the top of the project, and of $GREY_OUT.
        if !self.command.iter().any(|word| word.contains(grey_variables::OUT)) {
            let prefix = grey_io::pattern::escape(below);
            for pattern in self.outputs.iter_mut().chain(&mut self.optional_outputs) {
                pattern.insert_str(0, &prefix);
            }
        }
        for path in options.get_mut("output_paths").and_then(Value::as_array_mut).into_iter().flatten() {
            *path = format!("{below}{}", path.as_str().unwrap_or_default()).into();
        }
    }
}

impl Builder<'_> {
    /// Applies the defaults of the project and `--cache` to the options of a task, and finds its place in the project.
    pub(super) fn place(&mut self, entry: &mut Entry, mut options: Options) -> (Options, Place) {
        let is_command = entry.kind == Kind::Command;
        let environment = if self.is_version_2 { DefaultSource::LockFile } else { DefaultSource::None };
        let has_own_setup = options.contains_key("setup");
        let mut place = Place { unnamed_project: None, start: None, environment, has_own_setup };
        let may_take_work_tree = is_command && entry.inputs.is_empty();
        let defaults =
            self.project_defaults.and_then(|defaults| defaults.for_task(may_take_work_tree, &options));
        if let Some(defaults) = &defaults {
            if defaults.has_file() {
                place.environment = DefaultSource::LockFile;
            }
            if defaults.sends_project() && !options.contains_key("project") {
                place.unnamed_project = Some(self.directory.join(&defaults.top));
                if !defaults.has_file() {
                    place.environment = DefaultSource::AtTop;
                }
            }
            let may_move = defaults.gives_project(&options) && !options.contains_key("workdir");
            // The path of a file among the items would be wrong there, and a grid has none.
            let has_only_texts = entry.each.as_ref().is_none_or(|each| each.grid.is_some());
            if may_move && is_command && has_only_texts && !defaults.below.is_empty() {
                entry.start_below(&defaults.below, &mut options);
                place.start = Some(defaults.below.trim_end_matches('/').to_owned());
            } else if place.unnamed_project.is_some() {
                self.note_start(defaults, &options);
            }
            options = defaults.apply(options);
        }
        if self.is_version_2 || defaults.is_some_and(|defaults| defaults.has_file()) {
            options.entry("keep_on_cancel").or_insert(true.into());
        }
        // The flag is a default, but `refresh` and `off` also replace the setting of a task that is cached.
        if let Some(cache) = self.overrides.and_then(|overrides| overrides.cache.as_deref()) {
            let is_replaced = |own: &Value| matches!(cache, "refresh" | "off") && *own != "off";
            if options.get("cache").is_none_or(is_replaced) {
                options.insert("cache".to_owned(), cache.into());
            }
        }
        (options, place)
    }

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
                && let Some(Err(error)) =
                    input.local(self.directory, self.rules).map(|local| local.add(inputs))
            {
                self.refuse(&at(position, &["inputs".into(), number.into()]), error);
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
        let mut added = shared.iter().try_for_each(|input| input.add(&mut own)).map_err(|error| said(&error));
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
        if let Err(message) = added
            && self.problems.are_none()
        {
            self.problems.note(&at(position, &["inputs".into()]), message);
        }
    }

    /// Adds the files of the project. Returns the other options, and the task's environment.
    pub(super) fn add_project(
        &mut self,
        position: usize,
        entry: &Entry,
        mut options: Options,
        place: &Place,
        inputs: &mut Inputs,
    ) -> (Options, Option<WantedEnvironment>) {
        if let Some(project) = &place.unnamed_project {
            inputs.confine(project);
        }
        let project = options.remove("project").and_then(|path| Some(self.directory.join(path.as_str()?)));
        let project = project.or_else(|| entry.project_files.as_ref().map(|_| self.directory.join(".")));
        let environment = WantedEnvironment::take(
            &mut options,
            self.directory,
            project.as_deref(),
            place.environment,
            place.has_own_setup,
        );
        if let Some(top) = &project {
            let replaced = entry.data.iter().map(|(_, place)| place.clone()).collect();
            let mut part = ProjectPart {
                task_file: self.unsent_task_file(top, entry),
                replaced,
                ..ProjectPart::default()
            };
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
            self.settle_old_outputs(top, entry, &mut part);
            let added = inputs.add_project(top, part).and_then(|()| must_have_start(top, place, inputs));
            if let Err(error) = added {
                self.refuse(&at(position, &["project".into()]), error);
            }
        }
        (options, environment)
    }

    /// The path of the task file in a project, unless the task needs it.
    fn unsent_task_file(&self, top: &Path, entry: &Entry) -> Option<String> {
        let name = self.file?.file_name()?.to_str()?;
        // A program that gets the name of the file will read it.
        if self.rules == Rules::Released || entry.command.iter().any(|word| word.contains(name)) {
            return None;
        }
        let file = self.directory.canonicalize().ok()?.join(name);
        let below = grey_files::portable(file.strip_prefix(top.canonicalize().ok()?).ok()?);
        let path = String::from_utf8(below).ok()?;
        if self.was_sent.is_some_and(|was_sent| was_sent(&path)) {
            return None;
        }
        Some(path)
    }

    /// The names of the stages that finish before a task, also through others.
    fn earlier_stages<'e>(&'e self, entry: &'e Entry) -> BTreeSet<&'e String> {
        let mut found = BTreeSet::new();
        let mut open = Vec::from_iter(entry.awaited());
        while let Some(name) = open.pop() {
            if found.insert(name) {
                open.extend(self.awaited.get(name).into_iter().flatten());
            }
        }
        found
    }

    /// Keeps a stage from reading the project's copy of a file that an earlier stage writes.
    fn settle_old_outputs(&mut self, top: &Path, entry: &Entry, part: &mut ProjectPart) {
        let outputs = if self.has_files_in_place {
            // A stage's own old outputs count too, because it would pass them on with the new ones.
            Vec::from_iter(self.outputs.values().flatten().cloned())
        } else if self.rules == Rules::Present {
            let earlier = self.earlier_stages(entry).into_iter().filter_map(|name| self.outputs.get(name));
            Vec::from_iter(earlier.flatten().cloned())
        } else {
            Vec::new()
        };
        if outputs.is_empty() {
            return;
        }
        let listing = self.projects.listing(top, &self.prepared.inputs);
        // A pattern such as `*.csv` may also match files that no stage writes, which its author has to hear.
        let doubtful = outputs.iter().filter(|pattern| pattern.words().iter().any(|word| word.contains('*')));
        let mut old = old_outputs(&listing, part, doubtful.cloned().collect());
        part.outputs = outputs;
        old.retain(|path| !part.has(path, false));
        let Some(first) = old.first() else { return };
        let more = if old.len() > 1 { format!(" and {} more", old.len() - 1) } else { String::new() };
        let note = format!(
            "stages do not get the project's `{}`{more}, because an output matches; name a source file in `project_files`",
            shown(first)
        );
        if !self.prepared.notes.contains(&note) {
            self.prepared.notes.push(note);
        }
    }
}

/// Fails if the project lacks the directory in which a command starts.
fn must_have_start(top: &Path, place: &Place, inputs: &Inputs) -> Result<(), Error> {
    let Some(start) = &place.start else { return Ok(()) };
    if inputs.paths_of(top).is_none_or(|paths| paths.contains(start.as_bytes())) {
        return Ok(());
    }
    let start = shown(start);
    Err(Error::usage(format!("the project leaves out `{start}`, so the task cannot start there")).hint(format!(
        "change the directory, add `!/{start}/` to .greyignore, let --results name another one, or use --no-defaults"
    )))
}
