//! The commit of the files that a job was compared with. The reader chooses it, and never the author.

use std::collections::BTreeMap;
use std::path::Path;

use grey_client::Reporter;
use grey_client::error::Error;
use grey_client::files::commit::{ATTACHMENT, Claim, listed};
use grey_inputs::{Checkout, CommitError, Difference, Inputs};
use serde::Serialize;

use super::chain::Chain;
use crate::verdict::{Findings, Gap};

const CHECK: &str = "commit";
const MAX_LIST_BYTES: usize = 300;

/// The relation of the compared files to a commit.
#[derive(Default, Serialize)]
pub(super) struct Commit {
    /// The named commit, or else `HEAD`.
    pub(super) id: Option<String>,
    /// Whether the reader has named it, so that the tracked files are its own.
    pub(super) named: bool,
    /// The paths that differ from it, or that it lacks.
    pub(super) differences: Vec<String>,
    /// The same for people.
    #[serde(skip)]
    pub(super) text: String,
}

pub(super) fn is_attachment(name: &str) -> bool {
    name == ATTACHMENT
}

pub(super) fn check_out(task_file: &Path, revision: &str) -> Result<Checkout, Error> {
    Checkout::of(task_file, revision).map_err(|error| {
        let failure = Error::usage(format!("--commit {}: {error}", revision.escape_debug()));
        match error {
            CommitError::NoCommit => failure
                .hint("`git fetch --tags`, `git fetch --unshallow` or `git fetch origin ID`, may bring it"),
            CommitError::Ambiguous(name) => failure.hint(format!(
                "write refs/tags/{name} or refs/heads/{name}, or else the whole id of the commit"
            )),
            CommitError::Partial { command } => failure.hint(format!("run `{command}`, and verify again")),
            CommitError::Lacking(lack) => super::clone::error_of(&lack),
            CommitError::NoWorkTree => failure.hint("give the task file of a clone, or leave out --commit"),
            _ => failure,
        }
    })
}

/// It follows the other checks, which show that the reader's files are those that the tasks got. A task file that comes
/// with a publication is no part of a commit.
pub(super) fn check(
    task_file: Option<&Path>,
    inputs: &Inputs,
    checkout: Option<&Checkout>,
    findings: &mut Findings,
) -> Commit {
    let found = match checkout {
        Some(checkout) => {
            let untracked = inputs.untracked(checkout);
            let unnamed = untracked.iter().filter(|(_, is_unnamed)| **is_unnamed);
            let unnamed =
                BTreeMap::from_iter(unnamed.map(|(path, _)| (path.clone(), Difference::Uncommitted)));
            // A script beside the data could replace a module, and neither the commit nor its task file would show it.
            if !unnamed.is_empty() {
                let list = listed(&unnamed, MAX_LIST_BYTES);
                findings.gap(
                    Gap::Uncommitted,
                    format!("The project had files that neither the commit nor `inputs` names: {list}."),
                );
            }
            Ok((
                checkout.commit.clone(),
                untracked.into_keys().map(|path| (path, Difference::Uncommitted)).collect(),
            ))
        }
        None => inputs.compare_with_commit(None).map(|found| {
            let mut differences = found.inputs;
            differences.extend(found.task_file.into_iter().flatten());
            (found.commit, differences)
        }),
    };
    let (id, differences) = match found {
        Ok(found) => found,
        Err(error) => {
            findings.not_checked(format!("No commit was compared: {error}."));
            return Commit { text: format!("none: {error}"), ..Commit::default() };
        }
    };
    let list = listed(&differences, MAX_LIST_BYTES);
    let text = match (checkout.is_some(), differences.is_empty()) {
        (true, true) => id.clone(),
        (true, false) => format!("{id}, with your {list}"),
        (false, true) => format!("{id}, your HEAD; --commit names another one"),
        (false, false) => {
            format!("none: your files differ from HEAD by {list}; --commit REV compares a commit instead")
        }
    };
    let has_own_files = differences.is_empty();
    if !has_own_files {
        findings.not_checked(format!("The compared files differ from commit {id}: {list}."));
    }
    let holds = has_own_files && !findings.has_refusals();
    let subject = match task_file {
        Some(path) => format!("{} and its local inputs", path.display()),
        None => "the local inputs".to_owned(),
    };
    findings.end(CHECK, holds.into(), format!("{subject} are those of commit {id}"));
    let differences = differences.keys().map(|path| path.display().to_string()).collect();
    Commit { id: Some(id), named: checkout.is_some(), differences, text }
}

pub(super) fn check_claim(chain: &Chain, findings: &mut Findings) {
    if chain.attachments.get(ATTACHMENT).is_some_and(|text| Claim::of_attachment(text).is_none()) {
        findings.refuse(CHECK, "the bundle's line about its commit is malformed".to_owned());
    }
}

/// Passes on the author's word, if that is about another commit. Nobody has signed it, so it is no part of a verdict.
pub(super) fn note_claim(chain: &Chain, compared: &Commit, reporter: &dyn Reporter) {
    if let Some(Claim { commit, .. }) =
        chain.attachments.get(ATTACHMENT).and_then(|text| Claim::of_attachment(text))
        && compared.id.as_ref() != Some(&commit)
    {
        reporter.note(&format!("the author says that the job ran at commit {commit}; --commit checks that"));
    }
}
