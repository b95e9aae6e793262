//! Says where the result of a cached task comes from, or in which ways the task differs from its last run.

use std::sync::Arc;

use grey_api::Problem;
use grey_core::{
    CacheUse, Change, InputDifference, ProgramDifference, Selection, TaskId, TaskRange, Unusable,
    input_differences, input_role, option_as_variable, program_differences,
};
use grey_node::attempts::read_list::with_read_list;
use grey_node::blobs::directories;
use grey_proof::Digest;
use grey_proof::provenance::{GivenInputs, Input, InputKind, ListedEntry, Program};
use tokio::runtime::Handle;

use super::confirmation::{is_search, reads_to_confirm};
use super::last_run::{Miss, last_run};
use super::lookup::Lookup;
use crate::confirmations::{Answer, Question};
use crate::history::reports::{Attempt, Results};
use crate::node::{Node, StoredWork};
use crate::provenance::{GroupInputs, JobGroups, TaskInputs, on_thread};
use crate::views::{self, TaskFacts};

/// The most differences that are named, and the most characters of a text in one.
const MAX_DIFFERENCES: usize = 10;
const MAX_SHOWN_CHARS: usize = 80;

/// A task's use of the cache.
#[derive(Default)]
pub struct Explanation {
    pub lines: Vec<String>,
    pub only_index_differs: bool,
}

impl Explanation {
    fn of(lines: impl IntoIterator<Item = String>) -> Explanation {
        Explanation { lines: lines.into_iter().collect(), only_index_differs: false }
    }
}

/// Sentences about a task's use of the cache. There are none before its lookup, and for a task without `cache`.
pub async fn explanation(node: &Arc<Node>, task: TaskId) -> Result<Explanation, Problem> {
    let facts = views::facts(&node.stored, task).await?;
    if facts.spec.options.cache.is_none() {
        return Ok(Explanation::default());
    }
    let job = facts.job;
    let at_gate = move |state: &grey_core::State| {
        Some(state.gates().get(&job)?.within(TaskRange::single(task)).count())
    };
    if node.live.control.find_live(at_gate).await?.is_some_and(|count| count > 0) {
        return Ok(Explanation::default());
    }
    on_thread(node, move |node| explain(node, &facts)).await
}

fn explain(node: &Node, facts: &TaskFacts) -> Result<Explanation, Problem> {
    let mut results = Results::new(node.stored.records.clone());
    let attempt = results.last(facts.task)?;
    let result = attempt.as_ref().and_then(Attempt::result);
    if let Some((origin, result)) = attempt.as_ref().and_then(Attempt::origin).zip(result) {
        let hit = format!("hit: {} of {} has computed its result", origin.attempt.task, origin.job);
        let is_confirmed =
            result.added.reads.as_ref().is_some_and(|reads| !is_search(reads)) && facts.spec.is_watched();
        let reads = match result.added.reads {
            None if !facts.spec.needs().isolation.is_full() => {
                Some("Grey did not watch what that run read".to_owned())
            }
            _ => is_confirmed.then(|| {
                format!("a worker has found the paths of `grey task reads {}` unchanged", facts.task)
            }),
        };
        return Ok(Explanation::of([hit].into_iter().chain(reads)));
    }
    if attempt.is_none() && facts.live_state().is_none() {
        return Ok(Explanation::default());
    }
    let mut miss = of_miss(node, facts, &mut results)?;
    let not_cached = attempt.as_ref().and_then(Attempt::not_cached);
    miss.lines.extend(not_cached.map(|reason| format!("not cached: {reason}")));
    Ok(miss)
}

fn of_miss(node: &Node, facts: &TaskFacts, results: &mut Results) -> Result<Explanation, Problem> {
    if facts.spec.policy().cache == CacheUse::Refresh {
        return Ok(Explanation::of(["miss: it has `cache = \"refresh\"`".to_owned()]));
    }
    let runtime = Handle::current();
    let mut groups = runtime.block_on(JobGroups::of(&node.stored, facts.job))?;
    let miss = Miss::of(&node.stored, facts, &mut groups)?;
    let Some((job, task)) = last_run(&node.stored, &miss)? else {
        return Ok(Explanation::of([
            "miss: found no earlier run of this task in recent jobs with the same name".to_owned(),
        ]));
    };
    let mut earlier = runtime.block_on(JobGroups::of(&node.stored, job))?;
    let (now, then) = (groups.group(facts.task)?, earlier.group(task)?);
    let own = now.of(&node.stored, facts.task, results).ok();
    let mut found = differences(node, &miss, (now, own), (then, task), results)?;
    found.lines.insert(0, format!("miss: compared with its last run, {task} of {job}:"));
    if is_unrelated_edit(&node.stored, now, earlier.group(task)?) {
        found.lines.push(
            "if it does not need these files, `project_files` in a task file leaves them out".to_owned(),
        );
    }
    Ok(found)
}

/// Whether 2 groups differ only in files of their project that the command does not name. Reads within a task's directory
/// are not watched, so only its author knows more.
fn is_unrelated_edit(stored: &StoredWork, now: &GroupInputs, then: &GroupInputs) -> bool {
    let program = &now.definition.program;
    let is_project = |input: &Input| input.kind == InputKind::Directory && input.path.is_empty();
    let others = |group: &GroupInputs| {
        Vec::from_iter(group.definition.given.files.iter().filter(|input| !is_project(input)).cloned())
    };
    if *program != then.definition.program || others(now) != others(then) {
        return false;
    }
    let differences = grey_node::memory::briefly(|| {
        input_differences(&now.definition.given, &then.definition.given, &|own, earlier| {
            Some([listing(stored, now, own)?, listing(stored, then, earlier)?])
        })
    });
    let is_unnamed = |difference: &InputDifference| match difference {
        InputDifference::Input(_, path, _) => !program.command.iter().any(|word| word.contains(path)),
        _ => false,
    };
    !differences.is_empty() && differences.iter().all(is_unnamed)
}

/// The reason why a task of a dry run would miss.
pub(super) fn of_forecast(
    node: &Node,
    miss: &Miss<'_>,
    (now, own): (&GroupInputs, TaskInputs),
    results: &mut Results,
) -> Result<String, Problem> {
    const NEW: &str = "it is new";
    let Some((job, task)) = last_run(&node.stored, miss)? else { return Ok(NEW.to_owned()) };
    let mut earlier = Handle::current().block_on(JobGroups::of(&node.stored, job))?;
    let then = earlier.group(task)?;
    if then.item_text(&node.stored, task).is_some_and(|item| Some(item) != miss.item) {
        return Ok(NEW.to_owned());
    }
    Ok(format!(
        "compared with {job}, {}",
        differences(node, miss, (now, Some(own)), (then, task), results)?.lines.join(", ")
    ))
}

/// The ways in which a task differs from its last run, `task`.
fn differences(
    node: &Node,
    miss: &Miss<'_>,
    (now, own): (&GroupInputs, Option<TaskInputs>),
    (then, task): (&mut GroupInputs, TaskId),
    results: &mut Results,
) -> Result<Explanation, Problem> {
    let mut found = of_program(&now.definition.program, &then.definition.program);
    let inputs = own.zip(then.of(&node.stored, task, results).ok());
    found.extend(of_inputs(&node.stored, now, then, inputs.as_ref()));
    found.extend(
        Selection::of(&now.spec).differences(&Selection::of(&then.spec)).into_iter().map(str::to_owned),
    );
    if found.is_empty() {
        found = match inputs.filter(|(now, then)| now.index != then.index) {
            Some((now, then)) => {
                let line = format!("only its index differs: it is {}, and was {}", now.index, then.index);
                return Ok(Explanation { lines: vec![line], only_index_differs: true });
            }
            None => without_difference(node, miss, task, results)?,
        };
    }
    let more = found.len().saturating_sub(MAX_DIFFERENCES);
    found.truncate(MAX_DIFFERENCES);
    found.extend((more > 0).then(|| format!("and {more} more")));
    Ok(Explanation::of(found))
}

pub(super) fn shown(text: &str) -> String {
    let cut: String = text.chars().take(MAX_SHOWN_CHARS).collect();
    format!("`{cut}{}`", if cut.len() < text.len() { "…" } else { "" })
}

fn how(change: Change) -> &'static str {
    match change {
        Change::New => "is new",
        Change::Gone => "is gone",
        Change::Changed => "has changed",
    }
}

/// Variables are named without their values, which readers of a task do not see.
fn of_program(now: &Program, then: &Program) -> Vec<String> {
    let word = |program: &Program, at: usize| {
        program.command.get(at).map_or_else(|| "missing".to_owned(), |word| shown(word))
    };
    let said = |difference| match difference {
        ProgramDifference::Command(at) => {
            format!("word {} of the command is {}, and was {}", at + 1, word(now, at), word(then, at))
        }
        ProgramDifference::Variable(name, _) if name == grey_core::RUN_AS_VARIABLE => {
            "it runs as another Unix user".to_owned()
        }
        ProgramDifference::Variable(name, change) => match option_as_variable(&name) {
            Some(option) => format!("the option `{option}` {}", how(change)),
            None => format!("the variable {} {}", shown(&name), how(change)),
        },
        ProgramDifference::Secrets => "it has other secrets".to_owned(),
        ProgramDifference::Outputs | ProgramDifference::OptionalOutputs => {
            "it has other output patterns".to_owned()
        }
        ProgramDifference::Placeholders => "it has other placeholders".to_owned(),
    };
    let mut found: Vec<String> = program_differences(now, then).into_iter().map(said).collect();
    found.dedup();
    found
}

/// The inputs of a group, with those that only one of its tasks has.
fn all_inputs(group: &GroupInputs, own: Option<&TaskInputs>) -> GivenInputs {
    let mut all = group.definition.given.clone();
    if let Some(own) = own {
        all.files.extend(own.item.iter().filter_map(|item| item.file.clone()));
        all.files.extend(own.gathered.files.iter().cloned());
    }
    all
}

/// The entries of a directory of a group, while they are stored.
fn listing(stored: &StoredWork, group: &GroupInputs, input: &Input) -> Option<Vec<ListedEntry>> {
    let directory =
        group.spec.work().directories.iter().find(|directory| directory.manifest_entry() == *input)?;
    Handle::current().block_on(directories::listing(&stored.blobs, &directory.content)).ok()
}

fn of_inputs(
    stored: &StoredWork,
    now: &GroupInputs,
    then: &GroupInputs,
    own: Option<&(TaskInputs, TaskInputs)>,
) -> Vec<String> {
    let text = |inputs: &TaskInputs| inputs.item.as_ref().map(|item| item.text.clone());
    let item = own.map(|(now, then)| [now, then].map(text)).filter(|[now, then]| now != then).map(|texts| {
        let [now, then] = texts.map(|text| text.map_or_else(|| "missing".to_owned(), |text| shown(&text)));
        format!("its item is {now}, and was {then}")
    });
    let differences = grey_node::memory::briefly(|| {
        input_differences(
            &all_inputs(now, own.map(|own| &own.0)),
            &all_inputs(then, own.map(|own| &own.1)),
            &|own, earlier| Some([listing(stored, now, own)?, listing(stored, then, earlier)?]),
        )
    });
    let said = |difference| match difference {
        InputDifference::Input(kind, path, change) => match input_role(kind, &path) {
            Some(role) => format!("{role} {}", how(change)),
            None => format!("the input {} {}", shown(&path), how(change)),
        },
        InputDifference::Mounts => "it has other mounts".to_owned(),
        InputDifference::Network => "it has another network".to_owned(),
    };
    item.into_iter().chain(differences.into_iter().map(said)).collect()
}

/// The reasons for a miss although the task `last` looks equal.
fn without_difference(
    node: &Node,
    miss: &Miss<'_>,
    last: TaskId,
    results: &mut Results,
) -> Result<Vec<String>, Problem> {
    let one = |reason: &str| Ok(vec![reason.to_owned()]);
    let Some(attempt) = results.success(last)? else { return one("that run did not succeed") };
    if attempt.entered() == Some(true) {
        return one("somebody entered that run");
    }
    if attempt.resumed().is_some() {
        return one("that run resumed from a checkpoint, so its inputs differ from this task's");
    }
    if attempt.manifest().is_none() {
        return one(
            "the worker of that run was too old to sign its inputs, or somebody entered it during an upgrade",
        );
    }
    let mut lookup = Lookup::new(node);
    if !lookup.has_kept_timeout(last, miss.spec) {
        return one("the timeout of that run was changed, and with it the time of its warning");
    }
    let unusable = match lookup.hit(last, Digest::ZERO, last, &attempt) {
        Err(unusable) => Some(unusable),
        Ok(hit) => {
            let stored = hit.stored(attempt.report.node, attempt.report.certificate);
            lookup.unusable(vec![(last, stored, miss.spec.clone())])?.remove(&last)
        }
    };
    let changes = if unusable.is_none() {
        let own = miss.id.map(|(_, task)| results.last(task)).transpose()?.flatten();
        of_reads(node, miss, &attempt, own.as_ref())
    } else {
        None
    };
    if let Some(changes) = changes {
        return Ok(changes);
    }
    one(match unusable {
        Some(Unusable::Deleted) => "the files of that run were deleted",
        Some(Unusable::Lost) => "a file of that run is lost or damaged",
        Some(Unusable::Expired) => "the result of that run has expired",
        Some(Unusable::Contradicted) => "a re-execution has contradicted that result",
        Some(Unusable::NotReproduced) => "the task has `verify`, and that result was not reproduced in time",
        Some(Unusable::BlockedWorker) => "the worker of that run is blocked",
        Some(Unusable::Owner) => "the tenant does not permit the owner of that run's worker",
        Some(Unusable::Tier) => "the certificate of that run's worker is gone, or has too low a tier",
        None if miss.spec.options.secrets.is_some() => "a secret has changed",
        None => {
            "an equal task has replaced that result, an upgrade has added one of its options to the key, or the index of \
             the cache was being rebuilt"
        }
    })
}

/// The reasons for a miss that lie in the reads of the last run. The task's own attempt shows the paths as they were at
/// that time. Without it, a worker says how they are now.
fn of_reads(node: &Node, miss: &Miss<'_>, last: &Attempt, own: Option<&Attempt>) -> Option<Vec<String>> {
    let reads = match reads_to_confirm(miss.spec, last.result()?) {
        Ok(reads) => reads?,
        Err(reason) => return Some(vec![reason]),
    };
    let runtime = Handle::current();
    let list = |attempt: &Attempt| {
        runtime
            .block_on(with_read_list(
                &node.stored.blobs,
                &attempt.result()?.added.reads.as_ref()?.list,
                |list| list,
            ))
            .ok()
    };
    let changes = grey_node::memory::briefly(|| {
        own.and_then(|own| Some(list(last)?.changes_in(&list(own)?).collect::<Vec<_>>()))
    });
    changes.filter(|changes| !changes.is_empty()).or_else(|| {
        let (tenant, spec) = (miss.tenant, miss.spec.clone());
        let question = Question { tenant, spec, origin: last.report.node, reads: reads.clone() };
        if let Answer::Miss(reason) = runtime.block_on(question.ask(node)) {
            Some(vec![reason])
        } else {
            None
        }
    })
}
