//! A bundle in a few lines: for each step, its command, its inputs, its outputs and its workers.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::shell_line;
use grey_proof::provenance::Input;
use serde::Serialize;

use super::chain::{Chain, ForLast, tasks_of};
use crate::cli::output::harmless;

/// The most steps that are shown, and the most names of each of their lists.
const MAX_STEPS: usize = 30;
const MAX_NAMES: usize = 4;

/// The tasks of a job with one name.
#[derive(Default, Serialize)]
pub(super) struct Step {
    job: String,
    name: String,
    tasks: u64,
    succeeded: u64,
    cached: u64,
    undeclared_reads: u64,
    commands: BTreeSet<String>,
    inputs: BTreeSet<String>,
    /// The steps whose files it got.
    from: BTreeSet<String>,
    outputs: BTreeSet<String>,
    workers: BTreeSet<String>,
}

/// The name of an input for people.
pub(super) fn name_of(input: &Input) -> &str {
    grey_request::input_role(input.kind, &input.path).unwrap_or(&input.path)
}

pub(super) fn steps(chain: &Chain) -> Vec<Step> {
    let (mut steps, mut numbers) = (Vec::<Step>::new(), BTreeMap::new());
    let (mut programs, mut given, mut sources) = (ForLast::new(), ForLast::new(), ForLast::new());
    for task in chain.tasks.values() {
        let number = *numbers.entry((task.job, &task.name)).or_insert(steps.len());
        if number == steps.len() {
            steps.push(Step { job: format!("j{}", task.job), name: task.name.clone(), ..Step::default() });
            (programs, given, sources) = (ForLast::new(), ForLast::new(), ForLast::new());
        }
        let step = &mut steps[number];
        step.tasks += 1;
        step.succeeded += u64::from(task.success().is_some());
        step.cached += u64::from(task.is_cached);
        step.undeclared_reads += u64::from(task.has_undeclared_reads);
        step.workers.extend(task.worker.iter().map(|(id, tier)| format!("{:.12} ({tier})", id.to_string())));
        step.outputs.extend(
            task.success()
                .into_iter()
                .flat_map(|result| &result.files)
                .map(|file| String::from_utf8_lossy(&file.path).into_owned()),
        );
        if let Some(program) = &task.program {
            programs.get(program, || step.commands.insert(shell_line(&program.command)));
        }
        let Some(inputs) = &task.inputs else { continue };
        given.get(&inputs.given, || {
            step.inputs.extend(inputs.given.files.iter().map(|input| name_of(input).to_owned()))
        });
        sources.get(&inputs.sources, || {
            let earlier = inputs
                .sources
                .iter()
                .flat_map(|source| tasks_of(source).map_while(|task| chain.tasks.get(&task)));
            step.from.extend(earlier.map(|task| task.name.clone()));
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

fn listed<'a>(names: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    let shown: Vec<String> =
        names.take(MAX_NAMES).map(|name| harmless(name).chars().take(100).collect()).collect();
    shown.join(", ") + &if more > 0 { format!(" and {more} more") } else { String::new() }
}

pub(super) fn text(chain: &Chain, steps: &[Step]) -> String {
    let mut text = format!("job j{}, as the bundle has it:\n", chain.job);
    for step in steps.iter().take(MAX_STEPS) {
        let of_job =
            if step.job == format!("j{}", chain.job) { String::new() } else { format!(" of {}", step.job) };
        let counts = [
            (step.cached, "from the cache"),
            (step.undeclared_reads, "with undeclared reads"),
            (step.tasks - step.succeeded, "without success"),
        ];
        let counts: String = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, what)| format!(", {count} {what}"))
            .collect();
        let name = if step.name.is_empty() { "without a name".to_owned() } else { harmless(&step.name) };
        text.push_str(&format!("\n  {name}{of_job}: {} task(s){counts}\n", step.tasks));
        let lines = [
            ("command", &step.commands),
            ("inputs", &step.inputs),
            ("files of", &step.from),
            ("outputs", &step.outputs),
            ("workers", &step.workers),
        ];
        for (word, names) in lines.into_iter().filter(|(_, names)| !names.is_empty()) {
            text.push_str(&format!("    {word:9} {}\n", listed(names.iter())));
        }
    }
    if steps.len() > MAX_STEPS {
        text.push_str(&format!("\n  and {} more steps\n", steps.len() - MAX_STEPS));
    }
    text + "\n"
}
