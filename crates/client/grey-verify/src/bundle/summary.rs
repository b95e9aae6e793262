//! A bundle in a few lines: for each step, its command, its inputs, its outputs and its workers.

use std::collections::{BTreeMap, BTreeSet};

use grey_client::harmless;
use grey_io::shell::shell_line;
use grey_proof::Flag;
use grey_proof::provenance::Input;
use serde::Serialize;

use super::chain::{Chain, ForLast};
use crate::statements::shown_user;

/// The most steps that are shown, and the most names of each of their lists.
const MAX_STEPS: usize = 30;
const MAX_NAMES: usize = 4;
/// The most bytes of names from the lines that tasks share. Each step has its own copy of them.
const MAX_SHARED_BYTES: usize = 64 << 20;
/// The most steps of a summary. Each takes more memory than a task without a proof.
const MAX_LISTED_STEPS: usize = 200_000;

/// The tasks of a job with one name.
#[derive(Default, Serialize)]
pub(super) struct Step {
    job: String,
    name: String,
    tasks: u64,
    succeeded: u64,
    cached: u64,
    /// The tasks whose result another worker got, too.
    reproduced: u64,
    entered: u64,
    undeclared_reads: u64,
    commands: BTreeSet<String>,
    inputs: BTreeSet<String>,
    /// The steps whose files it got.
    from: BTreeSet<String>,
    pub(super) outputs: BTreeSet<String>,
    /// The Unix users of mapped submitters.
    users: BTreeSet<String>,
    workers: BTreeSet<String>,
    /// The owners of these workers.
    owners: BTreeSet<String>,
    /// The owners of the workers that reproduced results.
    reproduced_by: BTreeSet<String>,
    /// Whether it has built an environment of the task file.
    #[serde(skip)]
    pub(super) is_build: bool,
    #[serde(skip)]
    is_of_other_job: bool,
}

impl Step {
    pub(super) fn title(&self) -> String {
        let name = if self.name.is_empty() { "without a name".to_owned() } else { harmless(&self.name) };
        if self.is_of_other_job { format!("{name} of {}", self.job) } else { name }
    }

    pub(super) fn counts(&self) -> String {
        let counts = [
            (self.cached, "from the cache"),
            (self.reproduced, "reproduced"),
            (self.entered, "entered"),
            (self.undeclared_reads, "with undeclared reads"),
            (self.tasks - self.succeeded, "without success"),
        ];
        let counts =
            counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!(", {count} {what}"));
        format!("{} task(s){}", self.tasks, String::from_iter(counts))
    }
}

/// The tasks with a name, as the subject of a sentence.
pub(super) fn step_name(name: &str) -> String {
    if name.is_empty() { "a task".to_owned() } else { format!("`{name}`") }
}

/// The name of an input for people.
fn name_of(input: &Input) -> &str {
    grey_request::input_role(input.kind, &input.path).unwrap_or(&input.path)
}

pub(super) fn steps(chain: &Chain, builds: &BTreeSet<u64>) -> Vec<Step> {
    let (mut steps, mut numbers) = (Vec::<Step>::new(), BTreeMap::new());
    let (mut programs, mut given, mut sources) = (ForLast::new(), ForLast::new(), ForLast::new());
    let mut room_bytes = MAX_SHARED_BYTES;
    let mut add = |names: &mut BTreeSet<String>, name: &str| {
        if room_bytes > 0 && names.insert(name.to_owned()) {
            room_bytes = room_bytes.saturating_sub(size_of::<String>() + name.len());
        }
    };
    for (id, task) in &chain.tasks {
        if steps.len() == MAX_LISTED_STEPS {
            break;
        }
        let number = *numbers.entry((task.job, &task.name)).or_insert(steps.len());
        if number == steps.len() {
            steps.push(Step {
                job: format!("j{}", task.job),
                name: task.name.clone(),
                is_build: builds.contains(id),
                is_of_other_job: task.job != chain.job,
                ..Step::default()
            });
            (programs, given, sources) = (ForLast::new(), ForLast::new(), ForLast::new());
        }
        let step = &mut steps[number];
        step.tasks += 1;
        step.succeeded += u64::from(task.success().is_some());
        let Some(attempt) = &task.attempt else { continue };
        let signed = &attempt.circumstances;
        step.cached += u64::from(attempt.origin.1 != *id);
        let checks = &attempt.reproductions.checks;
        step.reproduced += u64::from(!checks.is_empty());
        checks
            .iter()
            .filter_map(|check| check.owner.as_ref())
            .for_each(|owner| add(&mut step.reproduced_by, owner));
        signed.owner.iter().for_each(|owner| add(&mut step.owners, owner));
        signed.user.iter().for_each(|user| add(&mut step.users, &shown_user(user)));
        step.entered += u64::from(signed.has(Flag::Entered));
        step.undeclared_reads += u64::from(signed.has(Flag::UndeclaredReads));
        step.workers.insert(format!("{:.12} ({})", signed.worker.to_string(), signed.tier));
        step.outputs.extend(
            task.success()
                .into_iter()
                .flat_map(|result| &result.files)
                .map(|file| String::from_utf8_lossy(&file.path).into_owned()),
        );
        if let Some(program) = task.program() {
            programs.get(program, || add(&mut step.commands, &shell_line(&program.command)));
        }
        let Some(inputs) = task.inputs() else { continue };
        given.get(&inputs.given, || {
            inputs.given.files.iter().for_each(|input| add(&mut step.inputs, name_of(input)))
        });
        sources.get(&inputs.sources, || {
            let earlier = chain.named_by(&inputs.sources).filter_map(|(_, task)| chain.tasks.get(&task));
            earlier.for_each(|task| add(&mut step.from, &task.name));
        });
        let is_own = inputs.sources.iter().all(|source| !source.path.is_empty());
        step.inputs.extend(
            inputs
                .item
                .iter()
                .filter_map(|item| item.file.as_ref().filter(|_| is_own))
                .map(|file| file.path.clone()),
        );
    }
    steps
}

pub(super) fn listed<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    let shown: Vec<String> =
        names.take(MAX_NAMES).map(|name| harmless(name).chars().take(100).collect()).collect();
    shown.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() }
}

pub(super) fn text(steps: &[Step]) -> String {
    let mut text = String::new();
    for step in steps.iter().take(MAX_STEPS) {
        text.push_str(&format!("  {}: {}\n", step.title(), step.counts()));
        let lines = [
            ("command", &step.commands),
            ("inputs", &step.inputs),
            ("files of", &step.from),
            ("outputs", &step.outputs),
            ("user", &step.users),
            ("workers", &step.workers),
            ("owners", &step.owners),
            ("checkers", &step.reproduced_by),
        ];
        for (word, names) in lines.into_iter().filter(|(_, names)| !names.is_empty()) {
            text.push_str(&format!("    {word:9} {}\n", listed(names.iter())));
        }
        text.push('\n');
    }
    if steps.len() > MAX_STEPS {
        text.push_str(&format!("  and {} more steps\n\n", steps.len() - MAX_STEPS));
    }
    text
}
