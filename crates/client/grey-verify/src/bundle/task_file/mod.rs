//! Derives from the reader's task file every task that a bundle must have, and accepts no missing, different or extra one.
//!
//! The stages are compared in the order in which they run. The signed results of one then say which tasks the next one has,
//! and which files these must have got.

mod candidates;
mod dependencies;
mod differences;
mod environments;
mod files;
mod others;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use candidates::Candidates;
use dependencies::{Dependencies, Stage};
use environments::Use;
pub(super) use environments::{Checked, Wanted};
pub(super) use files::Files;
use grey_api::JobRequest;
use grey_client::error::Error;
use grey_proof::provenance::Item;
use grey_request::{
    Definition, Items, ListedItem, StageSubmission, TaskSpec, checked, checked_as_released, parse_item,
    stages_in_order,
};
use grey_taskfile::Rules;
use others::Others;

use super::chain::{Attempt, ForLast, Task};
use super::reproduced;
use super::summary::step_name;
use crate::statements::{Circumstances, REQUIRED, Requirements};
use crate::verdict::{Findings, Gap};

/// The tasks of a bundle that stand for those of the task file.
#[derive(Default)]
pub(super) struct Matched {
    /// In the order in which their stages run.
    pub(super) tasks: Vec<u64>,
    /// Those that stand for an array that may be empty, and is. They have succeeded without a proof.
    pub(super) empty_arrays: BTreeSet<u64>,
    pub(super) environments: Vec<Checked>,
    /// The tasks that have built them.
    pub(super) builds: BTreeSet<u64>,
    with_inputs: usize,
    with_commands: usize,
}

impl Matched {
    pub(super) fn of_tasks(tasks: Vec<u64>) -> Matched {
        Matched { tasks, ..Matched::default() }
    }

    /// Ends the checks of the task file at `path`.
    pub(super) fn end(&self, path: &Path, findings: &mut Findings) {
        let (file, Matched { with_inputs, with_commands, .. }) = (path.display(), self);
        findings.end(
            "inputs",
            *with_inputs,
            format!("{with_inputs} task(s) got the files and items that {file} names, as they are here"),
        );
        findings.end(
            "commands",
            *with_commands,
            format!("{with_commands} task(s) ran the commands of {file}, with its variables"),
        );
        findings.not_checked("The programs of the workers have no digests, unless a task has an image.");
        findings.not_checked("No signature covers resources, GPUs, labels, timeouts, signals, retries, `gang`, `resume` and `requeue`.");
    }
}

/// The names of the tasks that take files of other jobs, each with the path for those. Items have an empty path.
fn foreign_inputs(request: &JobRequest) -> BTreeSet<(String, String)> {
    let names: BTreeSet<&String> = request.tasks.iter().filter_map(|task| task.name.as_ref()).collect();
    let mut found = BTreeSet::new();
    for task in &request.tasks {
        let files = task.inputs_from.iter().map(|input| (&input.task, input.path.as_str()));
        let sources = files.chain(task.items_from.iter().map(|source| (source, "")));
        let foreign = sources.filter(|(source, _)| !names.contains(source));
        found.extend(foreign.map(|(_, path)| (task.name.clone().unwrap_or_default(), path.to_owned())));
    }
    found
}

pub(super) fn compare(
    path: &Path,
    request: JobRequest,
    rules: Rules,
    files: Files<'_>,
    wanted: &Wanted<'_>,
    findings: &mut Findings,
) -> Result<Matched, Error> {
    let (chain, foreign) = (files.chain, foreign_inputs(&request));
    let tenant = request.tenant.clone().or_else(|| chain.tenants.get(&chain.job).cloned());
    let submission = match rules {
        Rules::Present => checked(request),
        Rules::Released => checked_as_released(request),
    };
    let submission =
        submission.map_err(|problem| Error::usage(format!("{}: {}", path.display(), problem.detail)))?;
    for (name, _) in &foreign {
        findings.gap(
            Gap::EarlierJobs,
            format!(
                "The tasks of earlier jobs whose files {} got were not compared with a task file.",
                step_name(name)
            ),
        );
    }
    let mut stages = submission.flow.stages;
    if stages.is_empty() {
        stages.push(StageSubmission { groups: u32::MAX, after: Vec::new(), inputs: Vec::new(), items: None });
    }
    let mut groups = submission.groups.iter();
    let groups = Vec::from_iter(
        stages.iter().map(|stage| Vec::from_iter(groups.by_ref().take(stage.groups as usize))),
    );
    let mut walk = Walk {
        tenant,
        files,
        candidates: Candidates::of(chain),
        others: Others::of(chain),
        matched: Matched::default(),
        uses: BTreeMap::new(),
        findings,
    };
    let mut earlier = BTreeMap::new();
    for number in stages_in_order(&stages) {
        let Some((stage, groups)) = stages.get(number as usize).zip(groups.get(number as usize)) else {
            continue;
        };
        let mut found = Stage::default();
        let with = |spec| Dependencies { chain, spec, stage, earlier: &earlier, foreign: &foreign };
        // The tasks of an array whose items have their own inputs are a group each.
        for array in groups.chunk_by(|_, next| next.spec.options.array_part.is_some()) {
            let parts = Vec::from_iter(array.iter().map(|group| with(&group.spec)));
            walk.array(&parts, array.iter().map(|group| group.count).sum(), &mut found);
        }
        earlier.insert(number, found);
    }
    let Walk { files, others, mut matched, uses, findings, .. } = walk;
    files.note_uncompared(findings);
    (matched.environments, matched.builds) =
        environments::check(chain, &uses, wanted, files.inputs, findings)?;
    others.report_extra(chain, &matched.tasks.iter().chain(&matched.builds).copied().collect(), findings);
    Ok(matched)
}

/// The comparison of a task file with a bundle.
struct Walk<'a, 'b> {
    /// The tenant of the task file, or else that of the job.
    tenant: Option<String>,
    files: Files<'a>,
    candidates: Candidates<'a>,
    others: Others<'a>,
    matched: Matched,
    /// The environments that tasks have got, each with the requirements of those.
    uses: BTreeMap<Use, Vec<Requirements>>,
    findings: &'b mut Findings,
}

impl Walk<'_, '_> {
    /// The item of each task that a group must have.
    fn items(&self, group: &Dependencies<'_>, count: u32) -> Result<Vec<Option<Item>>, String> {
        let seen = |item: ListedItem| Some(item.for_task(group.spec).manifest_entry());
        Ok(match group.stage.items {
            None => vec![None; count as usize],
            Some(Items::Numbers(first)) => {
                (0..count).map(|index| seen(ListedItem::number(first, index))).collect()
            }
            Some(Items::Listed(list)) => {
                let lines = self.files.blob(list.digest).unwrap_or_default();
                let items = Vec::from_iter(lines.split(|byte| *byte == b'\n').flat_map(parse_item).map(seen));
                Some(items)
                    .filter(|items| items.len() == count as usize)
                    .ok_or("their list cannot be read")?
            }
            Some(Items::Outputs(_)) => group.items()?.into_iter().map(Some).collect(),
        })
    }

    /// Compares an array, and adds it to its stage. It has 1 group, or 1 for each task.
    fn array(&mut self, groups: &[Dependencies<'_>], count: u32, stage: &mut Stage) {
        let Some(group) = groups.first() else { return };
        let (spec, chain) = (group.spec, group.chain);
        (stage.name, stage.lacks_items) = (step_name(&spec.name), group.lacks_items());
        let items = match self.items(group, count) {
            Ok(items) => items,
            Err(problem) => {
                return self
                    .findings
                    .refuse("inputs", format!("the items of {} are unknown: {problem}", stage.name));
            }
        };
        if matches!(group.stage.items, Some(Items::Outputs(_))) {
            let stand_in = self.candidates.take_stand_in(&spec.name, !items.is_empty());
            if stand_in.is_some() || items.is_empty() {
                let may_be_empty = spec.options.allow_empty.is_some() || spec.follows_by_item();
                stage.lacks_items |= !(items.is_empty() && may_be_empty && group.obstacle(None).is_none());
                self.matched.tasks.extend(stand_in);
                match stage.lacks_items {
                    true => self.findings.gap(Gap::Unsuccessful, format!("No task ran for {}.", stage.name)),
                    false => self.matched.empty_arrays.extend(stand_in),
                }
                return;
            }
            stage.items = items.iter().flatten().map(|item| item.text.clone()).collect();
        }
        let parts = (0..).zip(groups.iter().zip(items.chunks(items.len().div_ceil(groups.len()).max(1))));
        let tasks = Vec::from_iter(parts.flat_map(|(first, (group, items))| self.tasks(group, first, items)));
        let found = || tasks.iter().flatten().filter_map(|id| Some((*id, chain.tasks.get(id)?)));
        // The directories of results have these numbers.
        if !found().filter(|(_, task)| task.job == chain.job).is_sorted_by_key(|(id, _)| id) {
            self.findings.refuse(
                "inputs",
                format!("{} has its items in another order than the task file", stage.name),
            );
        }
        for source in group.partial_sources().filter(|_| found().any(|(_, task)| task.attempt.is_some())) {
            self.findings.gap(
                Gap::Unsuccessful,
                format!("Only a part of the files of {} reached {}.", source.name, stage.name),
            );
        }
        // A task that the bundle lacks has its own refusal, and says nothing about later stages.
        stage.has_failure |= !tasks.iter().flatten().all(|task| chain.has_succeeded(*task));
        self.matched.tasks.extend(tasks.iter().flatten());
        stage.tasks.extend(tasks);
    }

    /// Finds and compares the task for each item, from the index `first` on.
    fn tasks(&mut self, group: &Dependencies<'_>, first: u32, items: &[Option<Item>]) -> Vec<Option<u64>> {
        let (spec, name) = (group.spec, step_name(&group.spec.name));
        let (definition, requirements) = (
            Definition::of(spec, group.stage.items.is_some()),
            Requirements::of_task(spec, self.tenant.clone()),
        );
        let (mut programs, mut given, mut sources) = (ForLast::new(), ForLast::new(), ForLast::new());
        let mut tasks = Vec::new();
        for (index, item) in (first..).zip(items) {
            let (position, place) = (index as usize, definition.place(index, item.as_ref()));
            let fit = |task: &Task| {
                let Some(inputs) = task.inputs() else { return 0 };
                let has_program = task
                    .program()
                    .is_some_and(|program| differences::is_same_program(&definition.program, program));
                let has_place = (inputs.index, inputs.item.as_ref()) == place;
                let has_files = inputs.given.files == definition.given.files;
                [has_program, has_place, has_files, group.has_sources(position, inputs)]
                    .map(usize::from)
                    .iter()
                    .sum()
            };
            let found = self.candidates.take(&spec.name, place, fit);
            tasks.push(found.map(|(id, _)| id));
            let Some((id, task)) = found else {
                let what = place
                    .1
                    .map_or_else(|| format!("index {index}"), |item| format!("the item `{}`", item.text));
                self.findings.refuse("inputs", format!("the bundle has no task of {name} with {what}"));
                continue;
            };
            let Some(attempt) = &task.attempt else { continue };
            self.circumstances(spec, &requirements, (id, attempt));
            let mut refuse = |problem: String| self.findings.refuse("inputs", problem);
            if let Some(failed) = group.obstacle(Some(position)) {
                refuse(format!(
                    "{name} ran although {} has not succeeded, which Grey does not allow",
                    failed.name
                ));
            }
            if let Some(inputs) = &attempt.inputs {
                self.matched.with_inputs += 1;
                given.get(&inputs.given, || {
                    if let Some(used) = Use::of(&definition.given, &inputs.given) {
                        let known = self.uses.entry(used).or_default();
                        known.extend((!known.contains(&requirements)).then(|| requirements.clone()));
                    }
                    self.files
                        .differences(spec, &definition.given, &inputs.given)
                        .into_iter()
                        .for_each(&mut refuse)
                });
                let item = place.1.map(|item| self.files.converted_item(item, inputs.item.as_ref()));
                differences::of_place(&name, (place.0, item.as_ref()), (inputs.index, inputs.item.as_ref()))
                    .into_iter()
                    .for_each(&mut refuse);
                let has_sources = || group.has_sources(position, inputs);
                if !(if spec.follows_by_item() {
                    has_sources()
                } else {
                    *sources.get(&inputs.sources, has_sources)
                }) {
                    refuse(format!("{name} got files of other tasks than the task file names"));
                }
            } else if attempt.result.is_success() && !attempt.circumstances.is_noop {
                refuse(format!("the bundle does not have the inputs of {name}"));
            }
            if let Some(program) = task.program() {
                self.matched.with_commands += 1;
                let refuse = |what| self.findings.refuse("commands", format!("{name} ran with {what}"));
                programs.get(program, || {
                    differences::of_program(spec, &definition.program, program).into_iter().for_each(refuse)
                });
            }
        }
        tasks
    }

    /// Checks that an attempt ran as its task demands.
    fn circumstances(
        &mut self,
        spec: &TaskSpec,
        requirements: &Requirements,
        (id, attempt): (u64, &Attempt),
    ) {
        let (chain, name) = (self.files.chain, || step_name(&spec.name));
        let (job, origin, _) = attempt.origin;
        let has_origin = || {
            chain
                .tasks
                .get(&origin)
                .and_then(|task| task.attempt.as_ref())
                .is_some_and(|first| first.origin == attempt.origin)
        };
        if origin != id && spec.options.cache.is_none() {
            self.findings.gap_of_task(
                Gap::Cache,
                id,
                "took the result of another run, and the task file asks for no cache",
            );
        }
        if job == chain.job && !has_origin() {
            self.findings.refuse(
                "inputs",
                format!("t{id} has the proof of t{origin}, which the job cannot have used"),
            );
        }
        for (gap, reason) in differences::unsigned_part(spec) {
            self.findings.gap_of_task(gap, id, reason);
        }
        if let Some(reason) = differences::of_circumstances(spec, &attempt.circumstances) {
            self.findings.refuse("commands", format!("t{id} `{}` {reason}", spec.name));
        }
        for unmet in requirements.unmet(&attempt.circumstances) {
            self.findings.refuse(REQUIRED, format!("{} {unmet}", name()));
        }
        let accepts = |other: &Circumstances| differences::of_circumstances(spec, other).is_none();
        let has_verdict = || {
            attempt
                .reproductions
                .checks
                .iter()
                .any(|check| reproduced::counts(chain, check, requirements, accepts))
        };
        // The log has no verdicts from before an upgrade, so the other worker's own proof counts, too.
        let counts = |(_, other): (u64, &Attempt)| {
            accepts(&other.circumstances) && requirements.unmet(&other.circumstances).is_empty()
        };
        let needs_second =
            spec.options.reexecutions.is_some() && attempt.result.is_success() && attempt.inputs.is_some();
        if needs_second && !has_verdict() && !self.others.reproductions(attempt).any(counts) {
            let refusal = format!(
                "{} has `verify = \"always\"`, and the bundle shows no other worker with the result of t{id}",
                name()
            );
            self.findings.refuse(REQUIRED, refusal);
        }
    }
}
