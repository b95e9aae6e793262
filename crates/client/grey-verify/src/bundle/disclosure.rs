//! The things that a bundle leaves open: failures, undisclosed parts, and influences that no digest covers.

use std::collections::BTreeSet;

use grey_proof::provenance::{GivenInputs, InputKind, Program};

use super::chain::{Chain, ForLast};
use crate::statements::{REQUIRED, Requirements};
use crate::verdict::{Door, Findings, Gap};

fn doors_of(given: &GivenInputs) -> [Option<(Door, &'static str)>; 3] {
    let network = if given.network == "internet" {
        "could reach the internet"
    } else {
        "could use the worker's network"
    };
    let has_resumed = given.files.iter().any(|file| file.kind == InputKind::State);
    [
        (given.network != "none").then_some((Door::Network, network)),
        (!given.mounts.is_empty())
            .then_some((Door::Mount, "had a mount: a directory of the worker, without a digest")),
        has_resumed.then_some((
            Door::Checkpoint,
            "went on from the checkpoint of an attempt whose proof is not in the bundle",
        )),
    ]
}

fn has_secret(program: &Program) -> bool {
    let has_variables = program.environment.iter().any(|(name, _)| name == grey_variables::SECRET_ENV);
    has_variables || !program.secrets.is_empty() || !program.secret_files.is_empty()
}

/// Notes the gaps and the open doors of all tasks, and holds each to the reader's requirements. The network of
/// `builds` is no door, because their own check says which packages no hash covers.
pub(super) fn check(
    chain: &Chain,
    builds: &BTreeSet<u64>,
    requirements: &Requirements,
    findings: &mut Findings,
) {
    let (mut given, mut programs) = (ForLast::new(), ForLast::new());
    for (&id, task) in &chain.tasks {
        let Some(attempt) = &task.attempt else {
            findings.gap_of_task(Gap::Unsuccessful, id, "had no proof: a result may be missing, or hidden");
            continue;
        };
        if task.success().is_none() {
            findings.gap_of_task(Gap::Unsuccessful, id, "did not succeed");
        }
        attempt.circumstances.note(id, findings);
        for unmet in requirements.unmet(&attempt.circumstances) {
            findings.refuse(REQUIRED, format!("{} {unmet}", super::summary::step_name(&task.name)));
        }
        if attempt.circumstances.is_noop {
            continue;
        }
        match task.inputs() {
            Some(inputs) => {
                let doors = given.get(&inputs.given, || doors_of(&inputs.given)).iter().flatten();
                let doors = doors.filter(|(door, _)| *door != Door::Network || !builds.contains(&id));
                doors.for_each(|(door, predicate)| findings.door(*door, id, predicate));
            }
            None => findings.gap_of_task(Gap::Inputs, id, "had inputs that the bundle does not have"),
        }
        match task.program().map(|program| *programs.get(program, || has_secret(program))) {
            Some(true) => findings.door(Door::Secret, id, "got a secret, whose value has no digest"),
            Some(false) => {}
            None => findings.gap_of_task(
                Gap::Commands,
                id,
                "ran commands that the bundle does not have, as after an export without --commands",
            ),
        }
    }
    requirements.end(findings);
}
