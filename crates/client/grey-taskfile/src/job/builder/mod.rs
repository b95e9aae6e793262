//! Makes a request of a task document: the values of a task file, or those of the flags of a command.

mod beside;
mod data;
mod files;
mod metrics;
mod range;
mod times;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_api::{BlobRequest, ErrorCode, JobRequest, MAX_REQUEST_BYTES, Problem, TaskRequest, TreeRequest};
use grey_document::problems::{Problems, Step, shown};
use grey_document::spelling::written;
use grey_document::syntax::Format;
use grey_inputs::{Error, Image, Inputs};
use grey_io::pattern::Pattern;
use grey_io::suggest::closest_match;
use grey_proof::{DIRECTORY_MARK, Digest};
use grey_request::{Calendar, StageRangeError, amount, check_job, names_index, quote_placeholders};
use serde::Deserialize;
use serde_json::Value;

pub use self::data::DataInput;
pub use self::range::EARLIER_JOB;
use self::times::TimeLists;
use super::braces::Array;
use super::description::Description;
use super::empty::EmptyTasks;
use super::gather;
use super::index::IndexSearch;
use super::items::{self, Each, Items, Origin};
use super::local_inputs::{resolved, said};
use super::mentions::Mentions;
use super::overrides::Overrides;
use super::project_files::{Projects, declared};
use super::released::Rules;
use crate::keys::options::{self, Options};
use crate::keys::tables::key_of_api;
use crate::project::{DEFAULTS_FILE, ProjectDefaults, WantedEnvironment};

/// The remedy for a job that exceeds a size limit.
const SMALLER_JOB: &str = "each task has its own copy of `defaults` and of the names of its input files; make \
                           similar tasks one array with `each`, pack many files into an archive, or use several task files";

/// A job as the reader returns it.
#[derive(Deserialize)]
pub struct Job {
    version: Option<u64>,
    results_by_stage: Option<bool>,
    #[serde(default)]
    name: String,
    tenant: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    parallel: Option<u32>,
    max_failures: Option<u32>,
    notify: Option<String>,
    notify_secret: Option<String>,
    #[serde(default)]
    after: Vec<String>,
    #[serde(default)]
    after_any: Vec<String>,
    #[serde(default)]
    after_failure: Vec<String>,
    schedule: Option<ScheduleSettings>,
    cache: Option<Value>,
    #[serde(default)]
    defaults: Options,
    task: Vec<Entry>,
}

/// The settings of `grey schedule create`.
#[derive(Clone, Default, Deserialize)]
pub struct ScheduleSettings {
    pub cron: Option<String>,
    pub zone: Option<String>,
    pub overlap: Option<String>,
    pub missed: Option<String>,
}

/// A task, or several of a kind.
#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    name: String,
    #[serde(default)]
    command: Vec<String>,
    #[serde(default)]
    kind: Kind,
    count: Option<u32>,
    each: Option<Each>,
    #[serde(default)]
    after: Vec<String>,
    #[serde(default)]
    after_any: Vec<String>,
    #[serde(default)]
    inputs: Vec<Input>,
    /// The data sets that were among `inputs`, and those of the project.
    #[serde(skip)]
    data: Vec<data::Placed>,
    project_files: Option<Vec<String>>,
    stdin: Option<String>,
    #[serde(default)]
    outputs: Vec<String>,
    #[serde(default)]
    optional_outputs: Vec<String>,
    #[serde(default)]
    metrics: Vec<String>,
    #[serde(flatten)]
    options: Options,
}

impl Entry {
    /// The names of the tasks that must finish first.
    fn awaited(&self) -> impl Iterator<Item = &String> {
        let of_items = self.each.iter().flat_map(|each| each.from.iter().chain(&each.after));
        let of_files = self.inputs.iter().filter_map(|input| input.from.as_ref());
        of_files.chain(&self.after).chain(&self.after_any).chain(of_items)
    }
}

/// Files for the working directory: exactly one of `path` and `from`.
#[derive(Deserialize)]
struct Input {
    path: Option<String>,
    from: Option<String>,
    to: Option<String>,
}

/// The two kinds of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// It must follow from its description.
    #[default]
    Declared,
    /// It stands in for a shell.
    Command,
}

/// The facts about a task that its request lacks.
#[derive(Debug, Clone, Copy)]
pub struct TaskFacts {
    /// A command counts as declared work if it has to be repeatable, or if its project has `like_shell = false`.
    pub kind: Kind,
    /// Whether the task itself asks for the download cache, and not only the defaults of its project.
    pub names_download_cache: bool,
}

/// The things beside a document that decide about its job.
#[derive(Clone, Copy, Default)]
pub struct Context<'a> {
    /// As seen from the document's directory.
    pub defaults: Option<&'a ProjectDefaults>,
    pub rules: Rules,
    pub overrides: Option<&'a Overrides>,
    /// The document's own file. Its reader sets it.
    pub file: Option<&'a Path>,
    /// For `grey verify`: whether tasks have got a path of their project. Earlier versions sent the task file.
    pub was_sent: Option<&'a dyn Fn(&str) -> bool>,
    /// For `grey verify`: whether arrays get their index as they do with that flag, although they stay uncached.
    pub is_indexed_as_cached: bool,
}

/// A job that is ready for submission, with its inputs.
#[derive(Default)]
pub struct Prepared {
    /// The job. It has no tasks if the file allows that.
    pub request: JobRequest,
    pub inputs: Inputs,
    /// The environments that are still to be built, by the positions of their tasks in the request.
    pub environments: Vec<(usize, WantedEnvironment)>,
    /// The data sets, whose files the request still lacks.
    pub data: Vec<DataInput>,
    /// Facts about the file that its author may not expect.
    pub notes: Vec<String>,
    pub schedule: Option<ScheduleSettings>,
    /// Whether results arrive under the names of stages.
    pub results_by_stage: bool,
    /// The stages whose items are the rows of a grid, each with a digest of all else that decides their results.
    pub grids: BTreeMap<String, Option<Digest>>,
    /// The real path of the task file.
    pub file: Option<PathBuf>,
    /// The directory at which the paths of the document start.
    pub directory: PathBuf,
    /// The real path of the project around that directory.
    pub project: Option<PathBuf>,
    /// It lacks its directory. A document from a pipe has none.
    pub description: Option<Description>,
    /// The patterns of the files that tasks name as their metrics.
    pub metrics: BTreeSet<String>,
    /// Whether the flags have left out some stages of the file.
    pub lacks_stages: bool,
    /// For each task of the request.
    pub facts: Vec<TaskFacts>,
    /// False if the project has `like_shell = false`.
    pub is_like_shell: bool,
}

/// Whether two names differ in accents only: `ä` is one character or two.
fn looks_equal(left: &str, right: &str) -> bool {
    let letters = |text: &str| -> Vec<char> {
        text.chars().filter(|letter| !('\u{300}'..='\u{36f}').contains(letter)).collect()
    };
    let (left, right) = (letters(left), letters(right));
    let similar = |(left, right): (&char, &char)| left == right || left.is_ascii() != right.is_ascii();
    left.len() == right.len() && left.iter().zip(&right).all(similar)
}

/// A request in the making.
pub(super) struct Builder<'a> {
    format: Format,
    directory: &'a Path,
    pub(super) problems: Problems<'a>,
    /// The first problem with a file, with its exit status and its hint. Flags have no lines to which it could point.
    pub(super) first_error: Option<Error>,
    pub(super) prepared: Prepared,
    /// The position in the file of each task of the request.
    positions: Vec<usize>,
    /// Archives that were read, because many tasks may name the same one.
    archives: BTreeMap<(bool, String), Image>,
    empty: EmptyTasks,
    /// The size of the request's tasks as JSON.
    tasks_bytes: usize,
    is_version_2: bool,
    /// Whether the document has one entry. Its tasks then share their reading of the project with no others.
    is_single_task: bool,
    project_defaults: Option<&'a ProjectDefaults>,
    index_search: IndexSearch,
    rules: Rules,
    overrides: Option<&'a Overrides>,
    file: Option<&'a Path>,
    was_sent: Option<&'a dyn Fn(&str) -> bool>,
    /// The flags name a stage that the file lacks, which is no problem of one of its lines.
    pub(super) range_error: Option<StageRangeError>,
    /// The stages that do not run, with the facts that decide where their files arrive.
    skipped: Vec<TaskRequest>,
    is_indexed_as_cached: bool,
    times: TimeLists,
    mentions: Mentions,
    /// By the position of each array in the file.
    arrays: BTreeMap<usize, ArrayFacts>,
    projects: Projects,
    /// The outputs that the tasks of each name declare.
    outputs: BTreeMap<String, BTreeSet<Pattern>>,
    /// The names that the tasks of each name wait for.
    awaited: BTreeMap<String, BTreeSet<String>>,
    /// Whether any stage takes files with `to = "."`.
    has_files_in_place: bool,
    /// The item of each grid that has only one.
    only_rows: BTreeMap<String, Option<String>>,
}

/// The facts about an array that its request lacks.
#[derive(Default)]
struct ArrayFacts {
    /// The keys of its listed tables.
    table_keys: Vec<String>,
    /// Whether it has `placeholders = false`.
    declines_paths: bool,
    /// Whether its items come from a table.
    is_table: bool,
}

/// The path of a key of a task.
fn at(position: usize, inner: &[Step]) -> Vec<Step> {
    [&["task".into(), position.into()], inner].concat()
}

impl<'a> Builder<'a> {
    pub(super) fn new(
        format: Format,
        directory: &'a Path,
        problems: Problems<'a>,
        inputs: Inputs,
        Context { defaults, rules, overrides, file, was_sent, is_indexed_as_cached }: Context<'a>,
    ) -> Builder<'a> {
        if let Some(defaults) = defaults {
            defaults.note_use(&inputs);
        }
        let is_like_shell = defaults.is_none_or(|defaults| defaults.is_like_shell);
        let prepared = Prepared {
            inputs,
            is_like_shell,
            directory: Path::new(".").join(directory),
            project: defaults.map(|defaults| defaults.root().to_owned()),
            ..Prepared::default()
        };
        Builder {
            format,
            directory,
            problems,
            first_error: None,
            prepared,
            positions: Vec::new(),
            archives: BTreeMap::new(),
            empty: EmptyTasks::default(),
            tasks_bytes: 0,
            is_version_2: false,
            is_single_task: false,
            project_defaults: defaults,
            index_search: IndexSearch::default(),
            rules,
            overrides,
            file,
            was_sent,
            range_error: None,
            skipped: Vec::new(),
            is_indexed_as_cached,
            times: TimeLists::default(),
            mentions: Mentions::default(),
            arrays: BTreeMap::new(),
            projects: Projects::default(),
            outputs: BTreeMap::new(),
            awaited: BTreeMap::new(),
            has_files_in_place: false,
            only_rows: BTreeMap::new(),
        }
    }

    /// Records a problem with a file of a task.
    fn refuse(&mut self, path: &[Step], error: Error) {
        self.problems.note(path, said(&error));
        self.first_error.get_or_insert(error);
    }

    pub(super) fn add(&mut self, mut job: Job) {
        self.is_version_2 = job.version >= Some(2);
        self.is_single_task = job.task.len() == 1;
        self.prepared.results_by_stage = job.results_by_stage.unwrap_or(self.is_version_2);
        if let Some(cache) = job.cache {
            job.defaults.entry("cache").or_insert(cache);
        }
        if let Some(schedule) = &job.schedule {
            self.check_schedule(schedule);
        }
        let request = &mut self.prepared.request;
        (request.name, request.tenant, request.labels) = (job.name, job.tenant, job.labels);
        (request.parallel, request.max_failures) = (job.parallel, job.max_failures);
        (request.after, request.after_any) = (job.after, job.after_any);
        request.after_failure = job.after_failure;
        self.prepared.schedule = job.schedule;
        (request.notify, request.notify_secret) = (job.notify, job.notify_secret);
        let names: BTreeSet<String> = job.task.iter().map(|entry| entry.name.clone()).collect();
        for entry in &mut job.task {
            self.overrides.inspect(|overrides| overrides.apply(&mut entry.options, &job.defaults));
            self.add_metrics(entry, &job.defaults);
            let paths = entry.options.get("output_paths").or(job.defaults.get("output_paths"));
            let paths = paths.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
            let outputs =
                entry.outputs.iter().chain(&entry.optional_outputs).map(String::as_str).chain(paths);
            let patterns = outputs.filter_map(|output| declared(output, self.rules));
            self.outputs.entry(entry.name.clone()).or_default().extend(patterns);
            self.awaited.entry(entry.name.clone()).or_default().extend(entry.awaited().cloned());
            self.has_files_in_place |= entry.inputs.iter().any(Input::is_in_place);
            self.add_mentions(entry, &job.defaults);
        }
        self.label_metrics();
        let selected = self.selected_stages(&job.task);
        for (position, entry) in job.task.into_iter().enumerate() {
            self.check_names(position, &entry, &names);
            if !selected.contains(&entry.name) {
                self.skip(entry);
                continue;
            }
            self.add_task(position, entry, &job.defaults);
            // Each task has a copy of `defaults` and of its list of inputs, so a small file can fill the memory.
            if self.tasks_bytes > MAX_REQUEST_BYTES {
                let limit = amount::size(MAX_REQUEST_BYTES as u64);
                let message = format!("the job exceeds {limit} as JSON at this task; {SMALLER_JOB}");
                return self.problems.note(&at(position, &[]), message);
            }
        }
        if let Err(message) = self.empty.bypass(&mut self.prepared.request.tasks, &mut self.prepared.inputs) {
            self.problems.note(&["task".into()], message);
        }
        if self.rules == Rules::Present {
            self.complete_tasks();
        }
        self.link_to_earlier_job();
    }

    /// Applies the rules that 0.5.0 lacked: placeholders in a line of shell, and outputs that nobody has named.
    fn complete_tasks(&mut self) {
        let tasks = &mut self.prepared.request.tasks;
        let columns = Vec::from_iter(items::roots(tasks).map(|(_, root)| root.columns.clone()));
        for ((task, columns), position) in tasks.iter_mut().zip(columns).zip(&self.positions) {
            task.keep_unnamed_outputs();
            if (task.placeholders || !columns.is_empty())
                && let Err(error) = quote_placeholders(task, &columns)
            {
                self.problems.note(&at(*position, &["command".into()]), error.to_string());
            }
        }
        let running = tasks.len();
        tasks.extend_from_slice(&self.skipped);
        gather::gather_only_rows(tasks, &self.only_rows);
        tasks.truncate(running);
    }

    /// Finds the mistakes that the author of a task file should hear of before its submission.
    pub(super) fn check(&mut self) {
        // `grey verify` shows no notes, and checks a request of the released rules itself.
        if self.problems.are_none() && self.rules == Rules::Present {
            self.check_braces();
            self.check_request();
            self.prepared.notes.extend(gather::remarks(self.format, &self.prepared.request.tasks));
        }
    }

    fn add_mentions(&mut self, entry: &Entry, defaults: &Options) {
        if entry.each.is_none() {
            return;
        }
        self.mentions.add_command(&entry.command);
        let option = |key: &str| entry.options.get(key).or(defaults.get(key));
        let variables = option("env").and_then(Value::as_object).into_iter().flat_map(|env| env.values());
        let paths = option("output_paths").and_then(Value::as_array).into_iter().flatten();
        let inputs = entry.inputs.iter().flat_map(|input| input.path.iter().chain(&input.to));
        let files = inputs.chain(&entry.outputs).chain(&entry.optional_outputs).map(String::as_str);
        for text in variables.chain(paths).filter_map(Value::as_str).chain(files) {
            self.mentions.add(text);
        }
    }

    fn check_schedule(&mut self, schedule: &ScheduleSettings) {
        // `grey schedule create --cron` can have the expression.
        let cron = schedule.cron.as_deref().unwrap_or("@daily");
        let first = Calendar::of(cron, schedule.zone.as_deref().unwrap_or("UTC")).err();
        // A wrong zone hides a wrong expression.
        let is_zone = first.as_ref().is_some_and(|problem| problem.field.as_deref() == Some("zone"));
        let second = is_zone.then(|| Calendar::of(cron, "UTC").err()).flatten();
        for problem in first.into_iter().chain(second) {
            let key = problem.field.unwrap_or_default();
            let hint = problem.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
            self.problems
                .note(&["schedule".into(), key.as_str().into()], format!("{}{hint}", problem.detail));
        }
    }

    /// Checks that the file has all tasks that an entry names.
    fn check_names(&mut self, position: usize, entry: &Entry, names: &BTreeSet<String>) {
        let after = entry.after.iter().enumerate().map(|(number, name)| ("after", number, name));
        let inputs = entry.inputs.iter().enumerate();
        let from = inputs.filter_map(|(number, input)| Some(("inputs", number, input.from.as_ref()?)));
        let after_any = entry.after_any.iter().enumerate().map(|(number, name)| ("after_any", number, name));
        let of_items = entry
            .each
            .iter()
            .flat_map(|each| each.from.iter().chain(&each.after))
            .map(|name| ("each", 0, name));
        for (field, number, name) in after.chain(after_any).chain(from).chain(of_items) {
            let takes_files = field == "inputs"
                || entry.each.as_ref().is_some_and(|each| field == "each" && each.from.is_some());
            if (!name.is_empty() && names.contains(name))
                || (takes_files && super::gather::is_of_earlier_job(name))
            {
                continue;
            }
            // A search takes as long as there are names, and thousands of tasks may have the same mistake.
            let known = if self.problems.are_many() { None } else { Some(names) };
            let near = closest_match(name, known.into_iter().flatten().map(String::as_str));
            let hint = match near {
                Some(near) if looks_equal(name, near) => {
                    "; a name that looks the same has its accents in another Unicode form: copy it".to_owned()
                }
                Some(near) => format!("; did you mean `{near}`?"),
                None => String::new(),
            };
            let message = format!("it names `{}`, and no task has that name{hint}", shown(name));
            let path = if field == "each" { vec![field.into()] } else { vec![field.into(), number.into()] };
            self.problems.note(&at(position, &path), message);
        }
    }

    fn add_task(&mut self, position: usize, mut entry: Entry, defaults: &Options) {
        self.note_dropped_keys(position, &entry, defaults);
        let own_options = options::with_defaults(core::mem::take(&mut entry.options), defaults);
        let names_download_cache = own_options.contains_key("download_cache");
        self.take_data(position, &mut entry);
        let (options, place) = self.place(&mut entry, own_options);
        self.add_project_data(position, &mut entry, &options);
        let kind = self.kind_of(&entry, &options);
        let mut inputs = self.prepared.inputs.another();
        if kind == Kind::Command && self.is_single_task {
            inputs.keep_ignored_directories();
        }
        let inputs_from = self.add_inputs(position, &entry, &mut inputs);
        for (number, pattern) in entry.outputs.iter().enumerate() {
            if let Some(message) = items::variable_in_output(pattern) {
                self.problems.note(&at(position, &["outputs".into(), number.into()]), message);
            }
        }
        if let Some(stdin) = &entry.stdin
            && let Err(error) = inputs.read_stdin(&self.path(stdin))
        {
            self.refuse(&at(position, &["stdin".into()]), error);
        }
        let (mut options, environment) = self.add_project(position, &entry, options, &place, &mut inputs);
        let (image, trees) = (options.remove("image"), options.remove("trees"));
        let image = image.and_then(|file| self.archive(position, "image", file.as_str()?));
        let trees = trees.iter().filter_map(Value::as_object).flatten().filter_map(|(path, file)| {
            let BlobRequest { digest, size_bytes } = self.archive(position, "trees", file.as_str()?)?.archive;
            Some(TreeRequest { path: path.clone(), digest, size_bytes })
        });
        let trees: Vec<TreeRequest> = trees.collect();
        if entry.each.is_none() && inputs_from.is_empty() && trees.is_empty() && inputs.directories.is_empty()
        {
            self.note_unsent_program(&entry.command, &inputs);
        }
        let notes = &mut self.prepared.notes;
        notes.extend(items::unexpanded_variable(&entry.command).filter(|note| !notes.contains(note)));
        let with_options = match options::request(options) {
            Ok(task) => task,
            Err(reason) => return self.problems.note(&at(position, &[]), reason),
        };
        let mut task = TaskRequest {
            name: Some(entry.name).filter(|name| !name.is_empty()),
            command: entry.command,
            count: entry.count,
            after: entry.after,
            after_any: entry.after_any,
            outputs: entry.outputs,
            optional_outputs: entry.optional_outputs,
            directories: inputs.directories.clone(),
            stdin: inputs.stdin.clone(),
            inputs: inputs.files.clone(),
            inputs_from,
            image: image.as_ref().map(|image| image.archive.clone()),
            image_layers: image.map(|image| image.layers).unwrap_or_default(),
            trees,
            ..with_options
        };
        notes.extend(items::variable_in_value(&task.env).filter(|note| !notes.contains(note)));
        notes.extend(items::missing_directory(&task, self.format).filter(|note| !notes.contains(note)));
        self.times.add_to(&mut task, &mut inputs);
        task.absent_files = self.absent_files(&task);
        self.prepared.inputs.forget_private();
        self.prepared.inputs.absorb(&mut inputs);
        if let Some(each) = entry.each {
            let has_inputs = !entry.inputs.is_empty() || !task.directories.is_empty();
            if !self.add_items(position, each, has_inputs, &mut task) {
                return;
            }
            self.add_item_inputs(position, &entry.inputs, &mut task);
        }
        task.private_inputs = self.prepared.inputs.private_inputs(&task);
        beside::settle_time_order(&mut task, &self.prepared.inputs);
        task.output_directories = self.needs_output_directories(&task, kind, &self.prepared.inputs);
        self.tasks_bytes += serde_json::to_vec(&task).map_or(0, |json| json.len() + 1);
        self.note_data(entry.data, &task);
        if let Some(wanted) = environment {
            let wanted = WantedEnvironment { is_command: kind == Kind::Command, ..wanted };
            self.prepared.environments.push((self.positions.len(), wanted));
        }
        self.prepared.request.tasks.push(task);
        self.prepared.facts.push(TaskFacts { kind, names_download_cache });
        self.positions.push(position);
    }

    fn note_dropped_keys(&mut self, position: usize, entry: &Entry, defaults: &Options) {
        let dropped = options::dropped(&entry.options, defaults);
        if !dropped.is_empty() {
            let loss = format!("replaces a table of `defaults`, so it lacks `{}`", dropped.join("`, `"));
            // A generated file can have 100,000 such tasks.
            if !self.prepared.notes.iter().any(|note| note.contains(&loss)) {
                let note = format!(
                    "task {} {loss}; repeat the missing keys in each task that sets this table",
                    position + 1
                );
                self.prepared.notes.push(note);
            }
        }
    }

    fn kind_of(&self, entry: &Entry, options: &Options) -> Kind {
        if self.prepared.is_like_shell && !options::ask_for_repetition(options) {
            entry.kind
        } else {
            Kind::Declared
        }
    }

    /// Items, inputs and outputs have paths from the top of a task's directory, so the program starts there, too.
    fn note_start(&mut self, defaults: &ProjectDefaults, options: &Options) {
        if let Some(below) = defaults.below.strip_suffix('/').filter(|_| !options.contains_key("workdir")) {
            let workdir = written(self.format, "workdir", &shown(below).into());
            let note = format!(
                "tasks start in the directory of {DEFAULTS_FILE}; {workdir} starts them beside the task file"
            );
            let notes = &mut self.prepared.notes;
            notes.extend(Some(note).filter(|note| !notes.contains(note)));
        }
    }

    /// Makes an array of a task. Returns whether the job gets it: an empty array with `allow_empty` is left out.
    fn add_items(
        &mut self,
        position: usize,
        mut each: Each,
        has_inputs: bool,
        task: &mut TaskRequest,
    ) -> bool {
        each.hidden = each.hidden.or(Some(!self.is_version_2));
        let key = each.key();
        if key == "grid" {
            self.prepared.grids.insert(task.name.clone().unwrap_or_default(), None);
        }
        let index = each.index;
        let may_be_empty = match self.rules {
            // An earlier stage may find nothing, but a pattern without files is more often a typo.
            Rules::Present => each.from.is_some(),
            Rules::Released => !each.lacks_directory(self.directory),
        };
        let allow_empty = each.allow_empty.unwrap_or(self.is_version_2 && may_be_empty);
        (task.items_from, task.items_after) = (each.from.clone(), each.after.clone());
        task.allow_empty = each.from.is_some() && allow_empty;
        task.keep_going = each.from.is_some() && each.keep_going.unwrap_or(self.is_version_2);
        self.set_placeholders(position, &each, task);
        let follows_empty = each.from.iter().chain(&each.after).any(|name| self.empty.has(name));
        let Prepared { inputs, notes, .. } = &mut self.prepared;
        let (earlier_notes, pattern) = (notes.len(), each.files.clone());
        let origin = Origin { directory: self.directory, rules: self.rules, mentions: &self.mentions };
        match each.read(origin, &task.inputs, inputs, notes) {
            Ok(Items::Numbers { first, count }) => {
                (task.first_item, task.count) = (Some(first), Some(count));
            }
            Ok(Items::OfOtherTasks) if !follows_empty => {}
            Ok(Items::List { count: 0, .. }) if !allow_empty => {
                let allow = written(self.format, "allow_empty", &true.into());
                // A refusal shows no notes, and these may have the cause.
                let causes: String = notes.drain(earlier_notes..).map(|note| note + "; ").collect();
                let message =
                    format!("it has no items, so there are no tasks; {causes}add {allow} if that is fine");
                self.problems.note(&at(position, &["each".into(), key.into()]), message);
            }
            Ok(Items::List { count: 0, .. } | Items::OfOtherTasks) => {
                self.empty.add(task);
                let name = task.name.as_ref().map(|name| format!(" `{}`", shown(name))).unwrap_or_default();
                let why = pattern.map(|pattern| format!(": no file matches `{}`", shown(&pattern)));
                let why = why.unwrap_or_default();
                notes.push(format!("task {}{name} has no items, so it does not run{why}", position + 1));
                return false;
            }
            Ok(Items::List { lines, count, columns, is_table }) => {
                self.arrays.entry(position).or_default().is_table = is_table;
                if key == "grid" && count == 1 {
                    let row = serde_json::from_slice::<String>(&lines).ok();
                    self.only_rows.insert(task.name.clone().unwrap_or_default(), row);
                }
                task.columns.extend(columns);
                notes.extend(
                    (!has_inputs).then(|| items::unsent_file(&lines, self.directory, self.format)).flatten(),
                );
                (task.items, task.count) = (Some(inputs.add_bytes(lines)), Some(count));
            }
            Err(message) => self.problems.note(&at(position, &["each".into(), key.into()]), message),
        }
        self.set_index(index, task);
        true
    }

    fn set_placeholders(&mut self, position: usize, each: &Each, task: &mut TaskRequest) {
        let (setting, keys) = (each.placeholders.as_deref(), each.common_keys());
        let by_default = self.is_version_2 || each.from.is_some() || !each.after.is_empty();
        task.placeholders = setting.map_or(by_default, |setting| setting != "off");
        task.placeholders_everywhere = self.is_version_2 || setting == Some("everywhere");
        if task.placeholders && task.placeholders_everywhere {
            task.columns.clone_from(&keys);
            if let Some(key) = each.partial_key(&keys, task) {
                let message = format!(
                    "only some items have a value for `{{{}}}`; give every item this key",
                    shown(&key)
                );
                self.problems.note(&at(position, &["each".into()]), message);
            }
        }
        let facts = ArrayFacts { table_keys: keys, declines_paths: setting == Some("off"), is_table: false };
        self.arrays.insert(position, facts);
    }

    /// Decides whether the tasks of an array get their index. `setting` is the value of the key.
    fn set_index(&mut self, setting: Option<bool>, task: &mut TaskRequest) {
        task.no_index = setting == Some(false);
        // Only the cache gains from a task without its index.
        let is_uncached = self.rules == Rules::Present
            && !self.is_indexed_as_cached
            && task.cache.as_ref().is_none_or(|cache| cache == "off");
        if setting.unwrap_or(!self.is_version_2 || is_uncached) || names_index(task) {
            return;
        }
        let name =
            task.name.as_ref().map_or_else(|| "the array".to_owned(), |name| format!("`{}`", shown(name)));
        let key = written(self.format, "index", &false.into());
        let (search, Prepared { inputs, notes, request, .. }) = (&mut self.index_search, &mut self.prepared);
        if task.no_index {
            notes.extend(
                search
                    .in_scripts(task, inputs)
                    .map(|need| format!("{need}, which {name} does not get: it has {key}")),
            );
            return;
        }
        let need = search.need(task, &request.tasks, inputs);
        task.no_index = need.is_none();
        notes.extend(need.filter(|_| task.cache.as_ref().is_some_and(|cache| cache != "off")).map(|need| {
            format!("{need}, so {name} gets its index, and an item that changes position misses the cache; {key} in `each` prevents that")
        }));
    }

    /// Refuses a placeholder that no column of a table replaces, and notes other doubtful braces.
    fn check_braces(&mut self) {
        let remedy = |value: Value| {
            format!(
                "add {} to `each`, or write {}",
                written(self.format, "placeholders", &value),
                written(self.format, "version", &2.into())
            )
        };
        let mut notes = BTreeSet::new();
        let mut undoubled = Vec::new();
        let tasks = items::roots(&self.prepared.request.tasks).zip(&self.positions);
        for (number, ((task, root), position)) in tasks.enumerate() {
            let Some(facts) = self.arrays.get(position) else { continue };
            let array = Array {
                task,
                columns: &root.columns,
                table_keys: &facts.table_keys,
                declines_paths: facts.declines_paths,
                remedy: &remedy,
            };
            if facts.is_table || !root.columns.is_empty() {
                if let Some((key, message)) = array.stray_placeholder() {
                    self.problems.note(&at(*position, &[key.into()]), message);
                }
                undoubled.extend(array.undoubled().map(|task| (number, task)));
            }
            notes.extend(array.unreplaced().into_iter().chain(array.taken_from_program()));
        }
        for (number, task) in undoubled {
            self.prepared.request.tasks[number] = task;
        }
        self.prepared.notes.extend(notes);
    }

    /// Notes the first program that lies beside the task file and is no input. A generated file can have 100,000.
    fn note_unsent_program(&mut self, command: &[String], inputs: &Inputs) {
        const UNSENT: &str = "the task does not get the file";
        if let Some(name) = command.first().and_then(|program| program.strip_prefix("./"))
            && inputs.files.iter().all(|file| file.path != name)
            && !self.prepared.notes.iter().any(|note| note.starts_with(UNSENT))
            && self.path(name).is_file()
        {
            let inputs = written(self.format, "inputs", &serde_json::json!([name]));
            self.prepared.notes.push(format!("{UNSENT} `{}`; add {inputs}", shown(name)));
        }
    }

    /// The content of an archive or an image.
    fn archive(&mut self, position: usize, key: &'static str, file: &str) -> Option<Image> {
        let (path, is_image) = (self.path(file), key == "image");
        let known = (is_image, file.to_owned());
        if let Some(read) = self.archives.get(&known) {
            return Some(read.clone());
        }
        let inputs = &mut self.prepared.inputs;
        let whole = |archive| Image { archive, layers: Vec::new() };
        let added = match self.rules {
            _ if !is_image => inputs.add_archive(&path).map(whole),
            Rules::Released => inputs.add_image(&path, &known.1),
            Rules::Present => inputs.add_image_by_layer(&path, &known.1),
        };
        match added {
            Ok(read) => {
                self.archives.insert(known, read.clone());
                Some(read)
            }
            Err(error) => {
                self.refuse(&at(position, &[key.into()]), error);
                None
            }
        }
    }

    /// A path of the task file: relative to its directory, unless it names an object.
    fn path(&self, path: &str) -> PathBuf {
        resolved(self.directory, path)
    }

    /// Finds the problems that every server would find, and those of gathered files.
    fn check_request(&mut self) {
        let request = &self.prepared.request;
        let place = |task: usize| self.positions.get(task).copied().unwrap_or(task);
        let mut found: Vec<(Vec<Step>, String)> = Vec::new();
        for (number, message) in gather::problems(self.format, &request.tasks) {
            found.push((at(place(number), &["inputs".into()]), message));
        }
        for (number, task) in request.tasks.iter().enumerate() {
            let mut alone = TaskRequest {
                after: Vec::new(),
                after_any: Vec::new(),
                inputs_from: Vec::new(),
                ..task.clone()
            };
            if alone.items_from.take().is_some() || !core::mem::take(&mut alone.items_after).is_empty() {
                alone.first_item = Some(0);
                alone.item_inputs.truncate(1);
            }
            let job = JobRequest { tasks: vec![alone], ..JobRequest::default() };
            found.extend(check_job(job).err().map(|problem| refused(&problem, |_| place(number))));
        }
        if found.is_empty() && !request.tasks.is_empty() {
            found.extend(check_job(request.clone()).err().map(|problem| refused(&problem, place)));
        }
        for (path, message) in found {
            self.problems.note(&path, message);
        }
    }
}

/// The path and the message of a server's refusal, with the names of task files.
fn refused(problem: &Problem, place: impl Fn(usize) -> usize) -> (Vec<Step>, String) {
    let field = problem.field.as_deref().unwrap_or_default();
    let in_task = field.strip_prefix("tasks[").and_then(|rest| rest.split_once(']'));
    let task = in_task.and_then(|(number, _)| number.parse().ok());
    let name = in_task.map_or(field, |(_, name)| name.trim_start_matches('.'));
    let key = if name == "tasks" { "task" } else { key_of_api(name).unwrap_or(name) };
    let message = problem.detail.strip_prefix(&format!("`{field}` ")).unwrap_or(&problem.detail);
    let mut message = message.replace(&format!("/{DIRECTORY_MARK}`"), "/`");
    if problem.code == ErrorCode::TooLarge {
        message.push_str(&format!("; {SMALLER_JOB}"));
    }
    let keys: Vec<Step> = key.split('.').filter(|key| !key.is_empty()).map(Step::from).collect();
    (task.map_or_else(|| keys.clone(), |task| at(place(task), &keys)), message)
}
