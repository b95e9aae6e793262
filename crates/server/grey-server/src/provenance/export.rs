//! The provenance of one task, for the page and for other tools. These functions block the thread.

use grey_api::{ErrorCode, Problem, ProvenanceInput, ProvenanceSource, TaskProvenance};
use grey_core::{Definition, TaskId};
use grey_node::blobs::directories;
use grey_proof::provenance::{ListedKind, Provenance};
use grey_proof::{DIRECTORY_MARK, Digest, Envelope, Evidence, Flag};
use tokio::runtime::Handle;

use super::inputs::{JobGroups, TaskInputs};
use crate::history::reports::{Attempt, Results};
use crate::node::{Node, StoredWork};
use crate::proofs::ResultProofs;
use crate::views;

/// The most inputs of an answer.
const MAX_SHOWN_INPUTS: usize = 1_000;

/// The last attempt of a task with its inputs. They are those that its worker has signed.
fn signed_inputs(stored: &StoredWork, task: TaskId) -> Result<(Attempt, Definition, TaskInputs), Problem> {
    let runtime = Handle::current();
    let (facts, attempt) = runtime.block_on(views::ended_attempt(stored, task, None))?;
    let Some(manifest) = attempt.manifest() else {
        let detail = format!("the statement of task {task} does not cover its inputs");
        let causes = "it ran no program, or it ran before the upgrade of its cluster or worker";
        return Err(Problem::new(ErrorCode::NotFound, detail).hint(causes));
    };
    stored.retention.must_not_be_deleted(facts.job, format_args!("the provenance of task {task}"))?;
    let mut groups = runtime.block_on(JobGroups::of(stored, facts.job))?;
    let group = groups.group(task)?;
    group.definition.resume_from(attempt.resumed());
    let inputs = group.of(stored, task, &mut Results::new(stored.records.clone()))?;
    if inputs.manifest != manifest {
        let detail =
            format!("the worker of task {task} has signed other inputs than the cluster's records give it");
        return Err(Problem::new(ErrorCode::Conflict, detail));
    }
    Ok((attempt, group.definition.clone(), inputs))
}

pub fn provenance(stored: &StoredWork, task: TaskId) -> Result<TaskProvenance, Problem> {
    let (_, Definition { given, .. }, inputs) = signed_inputs(stored, task)?;
    let of_item = inputs.item.iter().filter_map(|item| item.file.as_ref());
    let all = given.files.iter().chain(of_item).chain(inputs.gathered.files.iter());
    let shown = all.clone().take(MAX_SHOWN_INPUTS).map(|input| ProvenanceInput {
        path: input.path.clone(),
        kind: input.kind.name().to_owned(),
        digest: input.digest.to_string(),
    });
    let sources = inputs.gathered.sources.iter().filter_map(|source| {
        Some(ProvenanceSource {
            path: source.path.clone(),
            first_task: TaskId(source.tasks.first()?.0).to_string(),
            tasks: source.tasks.iter().map(|(_, count)| u64::from(*count)).sum(),
        })
    });
    let more_inputs = all.count().saturating_sub(MAX_SHOWN_INPUTS) as u64;
    Ok(TaskProvenance {
        inputs: shown.collect(),
        more_inputs,
        sources: sources.collect(),
        network: given.network.clone(),
    })
}

/// The names and digests of an attempt's output files, and of its standard output if it has any or nothing else.
fn subjects(stored: &StoredWork, attempt: &Attempt) -> Result<Vec<(String, Digest)>, Problem> {
    let Some(result) = attempt.result() else { return Ok(Vec::new()) };
    let mut subjects: Vec<(String, Digest)> = match result.directory() {
        None => result
            .files
            .iter()
            .map(|file| (String::from_utf8_lossy(&file.path).into_owned(), file.content.digest()))
            .collect(),
        Some(directory) => {
            let entries = Handle::current().block_on(directories::listing(&stored.blobs, directory)).ok();
            let is_signed =
                |entries: &Vec<_>| grey_directory::digest_of_listing(entries).ok() == Some(directory.digest);
            let gone =
                || Problem::new(ErrorCode::NotRetained, "the list of its output files is no longer stored");
            let files =
                entries.filter(is_signed).ok_or_else(gone)?.into_iter().filter_map(|entry| {
                    match entry.kind {
                        ListedKind::File { digest, .. } => Some((entry.path, digest)),
                        ListedKind::Directory | ListedKind::Link(_) => None,
                    }
                });
            files.collect()
        }
    };
    subjects.retain(|(path, _)| path.rsplit('/').next() != Some(DIRECTORY_MARK));
    if subjects.is_empty() || result.stdout.size_bytes() > 0 {
        subjects.push(("/dev/stdout".to_owned(), result.stdout.digest()));
    }
    Ok(subjects)
}

/// SLSA provenance, which the server signs only after it has verified the attempt's proof. `only` selects subjects.
pub fn slsa(
    node: &Node,
    task: TaskId,
    has_commands: bool,
    only: Option<Digest>,
) -> Result<Envelope, Problem> {
    let (attempt, definition, inputs) = signed_inputs(&node.stored, task)?;
    if !attempt.outcome().is_some_and(grey_core::Outcome::is_success) {
        return Err(Problem::new(
            ErrorCode::Conflict,
            format!("task {task} has not succeeded, so it has built nothing"),
        ));
    }
    let proof = Handle::current()
        .block_on(ResultProofs::new(&node.keys.prover, &node.stored.records).single(task, &attempt))?;
    let checks = proof.verify(&node.keys.signing.root, &Evidence::default()).checks;
    if let Some(refusal) = checks.into_iter().find_map(|check| check.refusal) {
        return Err(Problem::new(
            ErrorCode::Conflict,
            format!("the proof of task {task} does not hold: {refusal}"),
        ));
    }
    if proof.has(Flag::Entered) || attempt.entered() == Some(true) {
        let detail =
            format!("somebody entered task {task} while it ran, so its command may not have built its files");
        return Err(Problem::new(ErrorCode::Conflict, detail)
            .hint("run it again without `grey task exec` or `grey task port`"));
    }
    let mut subjects = subjects(&node.stored, &attempt)?;
    if let Some(only) = only {
        subjects.retain(|(_, digest)| *digest == only);
        if subjects.is_empty() {
            let detail = format!("task {task} has no output file with the digest {only}");
            return Err(Problem::new(ErrorCode::NotFound, detail).field("digest"));
        }
    }
    let provenance = Provenance {
        claims: proof.claims(),
        subjects: &subjects,
        program: has_commands.then_some(&definition.program),
        given: &definition.given,
        index: inputs.index,
        item: inputs.item.as_ref(),
        gathered: &inputs.gathered.files,
    };
    Ok(provenance.sign_for_tenant(&proof, &node.keys.prover.export_key(proof.claims().tenant)?))
}
