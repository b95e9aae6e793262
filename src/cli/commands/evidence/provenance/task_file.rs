//! Compares the reader's task file, and the files that it names, with the tasks of a bundle.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;

use grey_proof::Digest;
use grey_proof::provenance::{DisclosedInputs, GivenInputs, Input, InputKind, Item, Program};
use grey_request::{
    Change, Definition, InputDifference, InputRole, Items, ListedItem, ProgramDifference, Source,
    StageSubmission, Submit, TaskSpec, checked, input_differences, input_role, parse_item,
    program_differences,
};
use grey_taskfile::inputs::{Comparison, Inputs, Upload};

use super::chain::{Chain, ForLast, Task, tasks_of};
use super::findings::Findings;
use crate::cli::error::CliError;
use crate::cli::files::local_inputs::for_verification;

/// The most paths that a sentence names.
const MAX_NAMED: usize = 10;

/// A group of the task file, with the bundle's task for each of its own.
struct Step<'a> {
    spec: &'a TaskSpec,
    /// Its stage, and the stage's number.
    stage: Option<(u32, &'a StageSubmission)>,
    count: usize,
    tasks: Vec<Option<u64>>,
    /// The position of each task in its array, if `tasks` has another order.
    positions: Option<BTreeMap<u64, usize>>,
}

impl Step<'_> {
    fn items(&self) -> Option<Items> {
        self.stage?.1.items
    }

    fn name(&self) -> String {
        if self.spec.name.is_empty() { "a task".to_owned() } else { format!("`{}`", self.spec.name) }
    }
}

/// Finds the tasks of each group: by their order if the job has as many of the name, or else by their index, as in a rerun.
fn steps<'a>(chain: &Chain, submission: &'a Submit) -> Vec<Step<'a>> {
    let mut stages =
        (0..).zip(&submission.flow.stages).flat_map(|stage| (0..stage.1.groups).map(move |_| stage));
    let mut named: BTreeMap<&str, Vec<(u64, &Task)>> = BTreeMap::new();
    chain.tasks.iter().for_each(|(id, task)| named.entry(&task.name).or_default().push((*id, task)));
    let of_name = |name: &str| named.get(name).map(Vec::as_slice).unwrap_or_default();
    let own = |name: &str| {
        of_name(name)
            .iter()
            .filter(|(_, task)| task.job == chain.job)
            .map(|(id, _)| *id)
            .collect::<Vec<u64>>()
    };
    let index = |task: &Task| task.inputs.as_ref().map(|inputs| inputs.index as usize);
    let mut steps: Vec<Step<'a>> = Vec::new();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for group in &submission.groups {
        let (name, stage) = (group.spec.name.as_str(), stages.next());
        let count = match stage.and_then(|(_, stage)| stage.items) {
            Some(Items::Outputs(_)) => {
                let highest = of_name(name).iter().filter_map(|(_, task)| index(task)).max();
                own(name).len().max(highest.map_or(1, |highest| highest.min(of_name(name).len()) + 1))
            }
            _ => group.count as usize,
        };
        *counts.entry(name).or_default() += count;
        steps.push(Step { spec: &group.spec, stage, count, tasks: Vec::new(), positions: None });
    }
    let in_order = counts
        .iter()
        .map(|(name, count)| (*name, Some(own(name)).filter(|own| own.len() == *count).map(Vec::into_iter)));
    let mut in_order: BTreeMap<&str, _> = in_order.collect();
    for step in &mut steps {
        step.tasks = match in_order.get_mut(step.spec.name.as_str()).and_then(Option::as_mut) {
            Some(own) => own.take(step.count).map(Some).collect(),
            None => {
                let by_index =
                    of_name(&step.spec.name).iter().filter_map(|(id, task)| Some((index(task)?, *id)));
                let by_index: BTreeMap<usize, u64> = by_index.collect();
                (0..step.count).map(|index| by_index.get(&index).copied()).collect()
            }
        };
    }
    steps
}

/// Finds the tasks of arrays without an index by their items, if a rerun has spread them over several jobs.
fn match_by_item(steps: &mut [Step<'_>], own: &Own<'_>) {
    let chain = own.chain;
    let is_grown = |step: &Step<'_>| matches!(step.items(), Some(Items::Outputs(_)));
    let is_spread = |step: &Step<'_>| {
        step.spec.options.no_index.is_some()
            && chain.tasks.values().any(|task| task.job != chain.job && task.name == step.spec.name)
    };
    let sorts_grown = steps.iter().any(|step| is_grown(step) && is_spread(step));
    for step in steps {
        let is_open = step.spec.options.no_index.is_some() && step.tasks.contains(&None);
        if !(if is_grown(step) { sorts_grown } else { is_open }) {
            continue;
        }
        let mut by_item: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        let counts =
            |task: &Task| task.name == step.spec.name && (task.job == chain.job || task.success().is_some());
        for (id, task) in chain.tasks.iter().filter(|(_, task)| counts(task)) {
            if let Some(item) = task.inputs.as_ref().and_then(|inputs| inputs.item.as_ref()) {
                by_item.entry(&item.text).or_default().push(*id);
            }
        }
        if let Some(items) = own.items(step) {
            step.tasks = items.iter().map(|item| by_item.get_mut(item.text.as_str())?.pop()).collect();
        } else if !by_item.is_empty() {
            // Arrays that follow one another need the same order. One with an index keeps its own positions beside it.
            let sorted = by_item.into_values().flatten().map(Some).collect();
            let earlier = core::mem::replace(&mut step.tasks, sorted);
            step.positions =
                Some(earlier.into_iter().zip(0..).filter_map(|(task, at)| Some((task?, at))).collect());
        }
    }
}

/// The reader's files.
struct Own<'a> {
    inputs: &'a Inputs,
    chain: &'a Chain,
    /// The comparisons of directories, by the reader's digest and the signed one. Many tasks have the same.
    compared: RefCell<BTreeMap<[Digest; 2], Result<Option<Comparison>, String>>>,
}

impl Own<'_> {
    fn blob(&self, digest: Digest) -> Option<Vec<u8>> {
        match self.inputs.open(&digest.to_string()).ok()?? {
            Upload::Bytes(bytes) => Some(bytes),
            Upload::File(file, size_bytes) => {
                let mut bytes = Vec::new();
                file.take(size_bytes).read_to_end(&mut bytes).ok().map(|_| bytes)
            }
        }
    }

    /// The items of a group, if the task file has them.
    fn items(&self, step: &Step<'_>) -> Option<Vec<Item>> {
        let items: Vec<ListedItem> = match step.items()? {
            Items::Numbers(first) => {
                (0..).take(step.count).map(|index| ListedItem::number(first, index)).collect()
            }
            Items::Listed(list) => {
                self.blob(list.digest)?.split(|byte| *byte == b'\n').flat_map(parse_item).collect()
            }
            Items::Outputs(_) => return None,
        };
        Some(items.into_iter().map(|item| item.for_task(step.spec).manifest_entry()).collect())
    }

    /// Compares the directories whose digests differ entry by entry, if the bundle has their entries. Returns the
    /// differences, and the reader's inputs with the signed digests of these directories.
    fn directories(&self, own: &GivenInputs, signed: &GivenInputs) -> (Vec<InputDifference>, GivenInputs) {
        let (mut found, mut own, mut compared) = (Vec::new(), own.clone(), self.compared.borrow_mut());
        for input in own.files.iter_mut().filter(|input| input.kind == InputKind::Directory) {
            let is_other =
                |other: &&Input| (other.kind, &other.path) == (input.kind, &input.path) && *other != input;
            let Some(digest) = signed.files.iter().find(is_other).map(|other| other.digest) else { continue };
            let Some(entries) = self.chain.listings.get(&digest) else { continue };
            let compare =
                || self.inputs.compare(&input.digest.to_string(), entries).map_err(|error| error.message);
            if let Ok(Some(comparison)) = compared.entry([input.digest, digest]).or_insert_with(compare) {
                found.extend(comparison.differences.iter().map(|(below, change)| {
                    let path =
                        if input.path.is_empty() { below.clone() } else { format!("{}/{below}", input.path) };
                    InputDifference::Input(InputKind::File, path, *change)
                }));
                input.digest = digest;
            }
        }
        (found, own)
    }

    /// Names the entries of directories that only one side has, and that are no difference.
    fn note_uncompared(&self, findings: &mut Findings) {
        let compared = self.compared.borrow();
        compared
            .values()
            .filter_map(|one| one.as_ref().err())
            .for_each(|why| findings.refuse("inputs", why.clone()));
        for file in self.inputs.unsent_rules() {
            findings.not_checked(format!(
                "The files that {} names were not compared, and it is not among the tasks' files itself.",
                file.display()
            ));
        }
        let all = || compared.values().flatten().flatten();
        let not_sent: BTreeSet<&String> = all().flat_map(|one| &one.not_sent).collect();
        let not_cloned: BTreeSet<&String> = all().flat_map(|one| &one.not_cloned).collect();
        for (paths, what) in [
            (not_sent, "untracked or ignored path(s) are here, and were not among the tasks' files"),
            (not_cloned, "directory(s) of the tasks are not here, as in a fresh clone"),
        ] {
            let names: Vec<String> = paths.iter().take(MAX_NAMED).map(|path| format!("`{path}`")).collect();
            let more = if paths.len() > MAX_NAMED { " and others" } else { "" };
            if !paths.is_empty() {
                findings.not_checked(format!("{} {what}: {}{more}.", paths.len(), names.join(", ")));
            }
        }
    }

    fn given(&self, step: &Step<'_>, own: &GivenInputs, signed: &GivenInputs) -> Vec<String> {
        let (name, (in_directories, own)) = (step.name(), self.directories(own, signed));
        // A tenant's isolation can take the network from a task that names none.
        let is_default =
            step.spec.options.full_isolation.is_none() && step.spec.options.host_network.is_none();
        let said = |difference| match difference {
            InputDifference::Input(kind, path, change) => {
                let how = match change {
                    Change::New => "is not among the files that",
                    Change::Gone => "is missing, which",
                    Change::Changed => "differs from the file that",
                };
                Some(format!("`{}` {how} {name} got", input_role(kind, &path).unwrap_or(&path)))
            }
            InputDifference::Mounts => Some(format!("{name} had other mounts")),
            InputDifference::Network if is_default && signed.network == "none" => None,
            InputDifference::Network => Some(format!("{name} had the network `{}`", signed.network)),
        };
        in_directories
            .into_iter()
            .chain(input_differences(&own, signed, &|_, _| None))
            .filter_map(said)
            .collect()
    }
}

fn of_program(own: &Program, signed: &Program) -> Vec<String> {
    // `--results` adds this pattern to a task with a project.
    let has_added_pattern = own.optional_outputs.is_empty() && signed.optional_outputs == ["**"];
    let said = |difference| match difference {
        ProgramDifference::Command(_) => {
            Some(format!("the command `{}`", grey_api::shell_line(&signed.command)))
        }
        ProgramDifference::Variable(name, _) => Some(format!("another value of `{name}`")),
        ProgramDifference::Secrets => Some("other secrets".to_owned()),
        ProgramDifference::OptionalOutputs if has_added_pattern => None,
        ProgramDifference::Outputs | ProgramDifference::OptionalOutputs => {
            Some("other output patterns".to_owned())
        }
        ProgramDifference::Placeholders => Some("other columns or placeholders".to_owned()),
    };
    let mut found: Vec<String> = program_differences(own, signed).into_iter().filter_map(said).collect();
    found.dedup();
    found
}

fn of_item(step: &Step<'_>, own: Option<&Item>, signed: Option<&Item>) -> Option<String> {
    let text = |item: Option<&Item>| {
        item.map_or_else(|| "no item".to_owned(), |item| format!("the item `{}`", item.text))
    };
    match (own, signed) {
        _ if own == signed => None,
        (Some(own), Some(signed)) if own.text == signed.text => {
            Some(format!("`{}` differs from the file that {} got", own.text, step.name()))
        }
        _ => Some(format!("{} had {}, where the task file has {}", step.name(), text(signed), text(own))),
    }
}

/// The dependencies of the task file, by the tasks of the bundle.
struct Links<'a> {
    chain: &'a Chain,
    /// The tasks of each stage, in order.
    stages: BTreeMap<u32, Vec<Option<u64>>>,
    matched: BTreeSet<u64>,
}

impl Links<'_> {
    /// The tasks from which one at this position gets files in a role, as far as they have succeeded.
    fn expected<'a>(
        &'a self,
        sources: &'a [Source],
        role: InputRole,
        position: usize,
    ) -> impl Iterator<Item = u64> {
        let stages = sources.iter().filter_map(|source| {
            if let Source::Stage(number) = source { self.stages.get(number) } else { None }
        });
        let tasks = stages.flat_map(move |tasks| match role {
            InputRole::SameItem => tasks.get(position..=position).unwrap_or_default(),
            InputRole::All | InputRole::Items => tasks,
        });
        tasks
            .flatten()
            .copied()
            .filter(|task| self.chain.tasks.get(task).is_some_and(|task| task.success().is_some()))
    }

    /// Whether a task got its files from the tasks that the task file names. Those of earlier jobs are not in that file.
    fn has_sources(&self, step: &Step<'_>, position: usize, inputs: &DisclosedInputs) -> bool {
        let (mut expected, mut of_earlier_jobs) = (BTreeSet::new(), BTreeSet::new());
        for (number, input) in step.stage.iter().flat_map(|(_, stage)| stage.inputs.iter().enumerate()) {
            let role = step.spec.role_of(number);
            if role == InputRole::SameItem && input.path.is_empty() {
                continue;
            }
            expected.extend(
                self.expected(&input.sources, role, position).map(|task| (input.path.as_str(), task)),
            );
            if input.sources.is_empty()
                || input.sources.iter().any(|source| matches!(source, Source::Tasks(_)))
            {
                of_earlier_jobs.insert(input.path.as_str());
            }
        }
        let signed = inputs.sources.iter().flat_map(|source| {
            tasks_of(source)
                .take_while(|task| self.chain.tasks.contains_key(task))
                .map(|task| (source.path.as_str(), task))
        });
        signed
            .filter(|(path, task)| self.matched.contains(task) || !of_earlier_jobs.contains(path))
            .collect::<BTreeSet<_>>()
            == expected
    }

    /// Whether an array has exactly the items that the output files of other tasks give it.
    fn has_items(&self, step: &Step<'_>) -> bool {
        let inputs = |task: &Option<u64>| self.chain.tasks.get(&(*task)?)?.inputs.as_ref();
        let Some((_, stage)) = step.stage else { return true };
        let mut followed = stage
            .inputs
            .iter()
            .enumerate()
            .filter(|(number, _)| step.spec.role_of(*number) == InputRole::SameItem);
        if let Some(Source::Stage(number)) = followed.next().and_then(|(_, input)| input.sources.first()) {
            let earlier = self.stages.get(number).map(Vec::as_slice).unwrap_or_default();
            let text = |task| {
                inputs(task).map(|inputs| inputs.item.as_ref().map(|item| (&item.text, item.file.is_none())))
            };
            let is_same = |(own, earlier)| {
                text(own)
                    .zip(text(earlier))
                    .is_none_or(|(own, earlier)| own == earlier.map(|(text, _)| (text, true)))
            };
            return earlier.len() == step.tasks.len() && step.tasks.iter().zip(earlier).all(is_same);
        }
        let Some(first) = step.tasks.iter().find_map(inputs) else { return true };
        let sources = first.sources.iter().filter(|source| source.path.is_empty());
        let item = |task| {
            inputs(task)?
                .item
                .as_ref()
                .and_then(|item| item.file.as_ref().filter(|file| file.path == item.text))
        };
        let mut signed: Vec<&Input> = step.tasks.iter().filter_map(item).collect();
        signed.sort_unstable();
        self.chain.items_from(sources.flat_map(tasks_of)).is_ok_and(|items| {
            let mut rest = items.iter();
            let has_only_files = signed.len() == step.tasks.iter().filter_map(inputs).count();
            has_only_files
                && items.len() == step.tasks.len()
                && signed.iter().all(|file| rest.any(|item| item == *file))
        })
    }
}

/// The tasks that were compared.
#[derive(Default)]
struct Counts {
    with_inputs: usize,
    with_commands: usize,
    unsuccessful: usize,
}

/// Compares each task of a group with its counterpart in the bundle.
fn compare_step(
    step: &Step<'_>,
    own: &Own<'_>,
    links: &Links<'_>,
    counts: &mut Counts,
    findings: &mut Findings,
) {
    let (name, definition, items) =
        (step.name(), Definition::of(step.spec, step.items().is_some()), own.items(step));
    let (mut programs, mut given, mut sources) = (ForLast::new(), ForLast::new(), ForLast::new());
    let is_grown = matches!(step.items(), Some(Items::Outputs(_)));
    if is_grown && !links.has_items(step) {
        findings.refuse("inputs", format!("{name} had other items than the files of the tasks before it"));
    }
    for (position, id) in step.tasks.iter().enumerate() {
        let item = items.as_ref().and_then(|items| items.get(position));
        let Some(task) = id.and_then(|id| own.chain.tasks.get(&id)) else {
            let what =
                item.map_or_else(|| format!("index {position}"), |item| format!("the item `{}`", item.text));
            findings.refuse("inputs", format!("the bundle has no task of {name} with {what}"));
            continue;
        };
        let Some(inputs) = &task.inputs else {
            match task.success().is_some() && !step.spec.command.is_empty() {
                true => findings.refuse("inputs", format!("the bundle does not have the inputs of {name}")),
                false => counts.unsuccessful += 1,
            }
            continue;
        };
        counts.with_inputs += 1;
        given.get(&inputs.given, || {
            // A task that resumes has saved its state itself, so no file names it.
            let mut signed = GivenInputs::clone(&inputs.given);
            signed.files.retain(|file| file.kind != InputKind::State || step.spec.options.resume.is_none());
            own.given(step, &definition.given, &signed)
                .into_iter()
                .for_each(|found| findings.refuse("inputs", found))
        });
        let in_array =
            step.positions.as_ref().map_or(Some(position), |positions| positions.get(&(*id)?).copied());
        let (index, item) =
            definition.place(in_array.and_then(|at| u32::try_from(at).ok()).unwrap_or(u32::MAX), item);
        let mut found = of_item(step, item, inputs.item.as_ref()).filter(|_| !is_grown);
        found = found.or((index != inputs.index)
            .then(|| format!("{name} had the index {} in place of {index}", inputs.index)));
        let has_sources = match step.spec.follows_by_item() {
            true => links.has_sources(step, position, inputs),
            false => *sources.get(&inputs.sources, || links.has_sources(step, position, inputs)),
        };
        let other_sources =
            (!has_sources).then(|| format!("{name} got files of other tasks than the task file names"));
        found.into_iter().chain(other_sources).for_each(|found| findings.refuse("inputs", found));
        if let Some(program) = &task.program {
            counts.with_commands += 1;
            let refuse = |what| findings.refuse("commands", format!("{name} ran with {what}"));
            programs.get(program, || of_program(&definition.program, program).into_iter().for_each(refuse));
        }
    }
}

pub(super) fn compare(
    chain: &Chain,
    path: &Path,
    results: Option<&Path>,
    findings: &mut Findings,
) -> Result<(), CliError> {
    let prepared = grey_taskfile::read(path, for_verification(results))?;
    let submission = checked(prepared.request)
        .map_err(|problem| CliError::usage(format!("{}: {}", path.display(), problem.detail)))?;
    let (mut steps, own) =
        (steps(chain, &submission), Own { inputs: &prepared.inputs, chain, compared: RefCell::default() });
    match_by_item(&mut steps, &own);
    let mut links = Links {
        chain,
        stages: BTreeMap::new(),
        matched: steps.iter().flat_map(|step| &step.tasks).flatten().copied().collect(),
    };
    for (step, (number, _)) in steps.iter().filter_map(|step| Some((step, step.stage?))) {
        links.stages.entry(number).or_default().extend(&step.tasks);
    }
    let mut counts = Counts::default();
    steps.iter().for_each(|step| compare_step(step, &own, &links, &mut counts, findings));
    own.note_uncompared(findings);
    let Counts { with_inputs, with_commands, unsuccessful } = counts;
    let (others, earlier): (Vec<_>, Vec<_>) = chain
        .tasks
        .iter()
        .filter(|(id, _)| !links.matched.contains(id))
        .partition(|(_, task)| task.job == chain.job);
    for (id, task) in others.into_iter().filter(|(_, task)| task.inputs.is_some() || task.success().is_some())
    {
        let item = task
            .inputs
            .as_ref()
            .and_then(|inputs| inputs.item.as_ref())
            .map(|item| format!(" with the item `{}`", item.text));
        findings.refuse(
            "inputs",
            format!("the task file lacks t{id} `{}`{}", task.name, item.unwrap_or_default()),
        );
    }
    let file = path.display();
    findings.end(
        "inputs",
        with_inputs,
        format!("{with_inputs} task(s) got the files and items that {file} names, as they are here"),
    );
    findings.end(
        "commands",
        with_commands,
        format!("{with_commands} task(s) ran the commands of {file}, with its variables"),
    );
    if with_commands < with_inputs {
        let count = with_inputs - with_commands;
        findings.not_checked(format!(
            "The commands of {count} task(s) were not compared: the bundle was written without --commands."
        ));
    }
    for (count, what) in
        [(unsuccessful, "they ran no program"), (earlier.len(), "they belong to earlier jobs")]
    {
        if count > 0 {
            findings.not_checked(format!("{count} task(s) were not compared with the task file: {what}."));
        }
    }
    findings.not_checked("The programs of the workers, mounts and secrets have no digests.");
    Ok(())
}
