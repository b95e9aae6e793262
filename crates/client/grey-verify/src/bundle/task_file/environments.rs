//! Ties the layers that tasks ran in to the builds in the bundle, and these to the reader's lock files.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::TaskRequest;
use grey_client::environment::{Environments, SPARE_KEY_VARIABLE, file_name};
use grey_client::error::Error;
use grey_environment::{Doubt, SignedBuild};
use grey_inputs::Inputs;
use grey_proof::Digest;
use grey_proof::provenance::{GivenInputs, Input, InputKind};
use grey_request::{RUN_AS_VARIABLE, is_environment_layer};
use serde::Serialize;

use super::super::chain::{Chain, Task};
use crate::statements::{REQUIRED, Requirements};
use crate::verdict::{Findings, Gap};

const CHECK: &str = "packages";

/// An environment of the task file, as some tasks have got it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Use {
    /// The layer that stands for it in the reader's job.
    stand_in: Digest,
    layers: Vec<Digest>,
    image: Option<Digest>,
}

/// An environment whose builds were compared.
#[derive(Serialize)]
pub(in super::super) struct Checked {
    pub(in super::super) source: String,
    pub(in super::super) python: Option<String>,
    /// The versions of its Python packages.
    pub(in super::super) packages: BTreeMap<String, String>,
    pub(in super::super) builds: Vec<String>,
}

fn layers_of(given: &GivenInputs) -> Vec<Digest> {
    let layers = BTreeSet::from_iter(given.files.iter().filter(|input| is_environment_layer(input)));
    layers.into_iter().map(|layer| layer.digest).collect()
}

fn is_image(input: &Input) -> bool {
    input.kind == InputKind::Archive && input.path == "/"
}

fn image_of(given: &GivenInputs) -> Option<Digest> {
    given.files.iter().find(|input| is_image(input)).map(|image| image.digest)
}

impl Use {
    /// `None` unless both have an environment.
    pub(super) fn of(own: &GivenInputs, signed: &GivenInputs) -> Option<Use> {
        let layers = Some(layers_of(signed)).filter(|layers| !layers.is_empty())?;
        Some(Use { stand_in: *layers_of(own).first()?, layers, image: image_of(signed) })
    }
}

/// A task as a build, if it ran Grey's own program on nothing but files.
fn signed_build(id: u64, task: &Task) -> Option<SignedBuild> {
    let inputs = task.inputs().filter(|inputs| inputs.item.is_none() && inputs.sources.is_empty())?;
    let (_, arguments) =
        task.program()?.command.split_first().filter(|(first, _)| *first == TaskRequest::OWN_BINARY)?;
    let files = || inputs.given.files.iter().filter(|input| !is_environment_layer(input) && !is_image(input));
    let is_file = |input: &&Input| matches!(input.kind, InputKind::File | InputKind::Executable);
    let outputs = task
        .success()?
        .files
        .iter()
        .map(|file| (String::from_utf8_lossy(&file.path).into_owned(), file.digest));
    let build = SignedBuild {
        task: id,
        arguments: arguments.to_vec(),
        inputs: files().filter(is_file).map(|input| (input.path.clone(), input.digest)).collect(),
        layers: layers_of(&inputs.given),
        outputs: outputs.collect(),
    };
    // A setup has an empty project, for the sake of its path. No verdict vouches for the packages of a setup.
    (build.is_setup() || files().all(|input| is_file(&input))).then_some(build)
}

/// The things beside its files with which an author could have steered a build.
fn doubts_of(task: &Task) -> Vec<Doubt> {
    let mut doubts = Vec::new();
    for program in task.program().iter() {
        let names = program
            .environment
            .iter()
            .map(|(name, _)| name)
            .chain(&program.secrets)
            .chain(&program.secret_files);
        doubts.extend(
            names.filter(|name| ![SPARE_KEY_VARIABLE, RUN_AS_VARIABLE].contains(&name.as_str())).map(
                |name| match name.as_str() {
                    grey_variables::SECRET_ENV => {
                        "its build had credentials or a proxy, which can hide any variable".to_owned()
                    }
                    name => format!("its build had the variable `{name}`"),
                },
            ),
        );
    }
    let has_mounts = task.inputs().is_some_and(|inputs| !inputs.given.mounts.is_empty());
    doubts.extend(has_mounts.then(|| "its build had a mount".to_owned()));
    doubts.into_iter().map(Doubt::Build).collect()
}

/// The reader's side of the comparison.
pub(in super::super) struct Wanted<'a> {
    pub(in super::super) environments: &'a Environments,
    /// The texts that the bundle discloses.
    pub(in super::super) documents: &'a BTreeMap<Digest, Vec<u8>>,
}

/// Returns the environments that have builds, and the numbers of those. A build is held to the requirements of its tasks.
pub(super) fn check(
    chain: &Chain,
    uses: &BTreeMap<Use, Vec<Requirements>>,
    wanted: &Wanted<'_>,
    inputs: &Inputs,
    findings: &mut Findings,
) -> Result<(Vec<Checked>, BTreeSet<u64>), Error> {
    let others = chain.tasks.iter().filter(|(_, task)| task.job != chain.job && !uses.is_empty());
    let builds = Vec::from_iter(others.filter_map(|(id, task)| signed_build(*id, task)));
    let mut checked = Vec::new();
    let mut used = BTreeSet::new();
    for (Use { stand_in, layers, image }, requirements) in uses {
        let Some((file, mut audit)) =
            wanted.environments.audit(stand_in, layers, &builds, wanted.documents)?
        else {
            findings
                .gap(Gap::Environment, "An environment is `local`, so the author has uploaded its packages.");
            continue;
        };
        for (id, task) in audit.builds.iter().filter_map(|id| Some((id, chain.tasks.get(id)?))) {
            audit.doubts.extend(doubts_of(task));
            if task.inputs().and_then(|inputs| image_of(&inputs.given)) != *image {
                audit.differences.push(format!("its build t{id} had another image than its tasks"));
            }
            let signed = task.attempt.iter().map(|attempt| &attempt.circumstances);
            for unmet in signed.flat_map(|signed| requirements.iter().flat_map(|one| one.unmet(signed))) {
                findings.refuse(REQUIRED, format!("the build t{id} {unmet}"));
            }
        }
        let source = file_name(&file);
        for difference in &audit.differences {
            findings.refuse(CHECK, format!("the environment of {source}: {difference}"));
        }
        for doubt in &audit.doubts {
            let (gap, text) = match doubt {
                Doubt::Build(text) => (Gap::Environment, text),
                Doubt::Packages(text) => (Gap::Packages, text),
            };
            findings.gap(gap, format!("The environment of {source}: {text}."));
        }
        audit.files.iter().for_each(|file| inputs.note_read(file));
        audit.converted.iter().for_each(|file| inputs.note_converted(file));
        used.extend(&audit.builds);
        let builds = BTreeSet::from_iter(&audit.builds).into_iter().map(|id| format!("t{id}")).collect();
        checked.extend(audit.report.map(|report| Checked {
            source,
            python: report.python,
            packages: report.installed,
            builds,
        }));
    }
    let sources =
        Vec::from_iter(BTreeSet::from_iter(checked.iter().map(|one| one.source.as_str()))).join(", ");
    let is_whole = !findings.has_gap(Gap::Environment) && !findings.has_gap(Gap::Packages);
    findings.end(
        CHECK,
        if is_whole { checked.len() } else { 0 },
        format!("the tasks had the packages of {sources}, by their hashes"),
    );
    Ok((checked, used))
}
