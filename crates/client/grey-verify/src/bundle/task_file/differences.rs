//! The ways in which an attempt can differ from a task of the task file, apart from its files.

use grey_proof::Flag;
use grey_proof::provenance::{Item, Program};
use grey_request::{ProgramDifference, RUN_AS_VARIABLE, TaskSpec, program_differences};

use crate::statements::Circumstances;
use crate::verdict::Gap;

/// The variables that Grey sets, and that no task file names. `--user` compares the user, and `--commit` the files.
const SET_BY_GREY: [&str; 2] = [RUN_AS_VARIABLE, grey_variables::COMMIT];

fn beside_added_variables(
    own: &Program,
    signed: &Program,
) -> impl Iterator<Item = ProgramDifference> + use<> {
    let differences = program_differences(own, signed).into_iter();
    differences.filter(
        |one| !matches!(one, ProgramDifference::Variable(name, _) if SET_BY_GREY.contains(&name.as_str())),
    )
}

pub(super) fn is_same_program(own: &Program, signed: &Program) -> bool {
    let has_added = || signed.environment.iter().any(|(name, _)| SET_BY_GREY.contains(&name.as_str()));
    own == signed
        || (own.command == signed.command
            && has_added()
            && beside_added_variables(own, signed).next().is_none())
}

pub(super) fn of_program(spec: &TaskSpec, own: &Program, signed: &Program) -> Vec<String> {
    // Whether a task without named outputs keeps its files depends on the release, and on how it was submitted.
    let has_added_pattern = spec.options.large_outputs.is_none() && signed.optional_outputs == ["**"];
    let keeps_less = own.optional_outputs == ["**"] && signed.optional_outputs.is_empty();
    let said = |difference| match difference {
        ProgramDifference::Command(_) => {
            Some(format!("the command `{}`", grey_io::shell::shell_line(&signed.command)))
        }
        ProgramDifference::Variable(name, _) => Some(format!("another value of `{name}`")),
        ProgramDifference::Secrets => Some("other secrets".to_owned()),
        ProgramDifference::OptionalOutputs if has_added_pattern || keeps_less => None,
        ProgramDifference::Outputs | ProgramDifference::OptionalOutputs => {
            Some("other output patterns".to_owned())
        }
        ProgramDifference::Placeholders => Some("other columns or placeholders".to_owned()),
    };
    let mut found: Vec<String> = beside_added_variables(own, signed).filter_map(said).collect();
    found.dedup();
    found
}

/// The difference in the index or the item of the task with this name.
pub(super) fn of_place(
    name: &str,
    own: (u32, Option<&Item>),
    signed: (u32, Option<&Item>),
) -> Option<String> {
    match own.1 {
        _ if own == signed => None,
        Some(item) if own.1 != signed.1 => {
            Some(format!("`{}` differs from the file that {name} got", item.text))
        }
        _ => Some(format!("{name} had the index {} in place of {}", signed.0, own.0)),
    }
}

/// The reason why an attempt does not count as a run of the task, as the rest of a sentence about it.
pub(super) fn of_circumstances(spec: &TaskSpec, signed: &Circumstances) -> Option<&'static str> {
    let reasons = [
        (signed.has(Flag::Entered), "was entered, so its result need not be that of its command"),
        (signed.has(Flag::Channel), "had a channel for further input"),
        (
            signed.has(Flag::Warning) && spec.options.warning.is_none(),
            "ran with `warn_before` or `warn_signal`",
        ),
        (signed.is_noop != (spec.executor.name() == "noop"), "ran with another executor"),
    ];
    reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
}

/// The reason why no attempt can be compared with the whole of a task, as the rest of a sentence about the attempt.
pub(super) fn unsigned_part(spec: &TaskSpec) -> impl Iterator<Item = (Gap, &'static str)> {
    let gang =
        spec.options.gang.map(|_| (Gap::Gang, "should have run in a gang, whose members no signature lists"));
    let secrets = (Gap::Secrets, "got `secret_env`, which can have any variable; `secrets` has signed names");
    gang.into_iter().chain(spec.options.secret_env.map(|_| secrets))
}
