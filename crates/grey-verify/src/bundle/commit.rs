//! Checks the commit that a bundle names against the reader's clone.

use std::collections::BTreeMap;
use std::path::Path;

use grey_client::files::commit::{ATTACHMENT, Claim, Files, listed};
use grey_inputs::{CommitComparison, CommitError, Inputs};

use crate::verdict::{Findings, Gap};

const MAX_LIST_BYTES: usize = 500;

pub(super) fn is_attachment(name: &str) -> bool {
    name == ATTACHMENT
}

/// It follows the other checks, which show that the reader's files are those that the tasks got.
pub(super) fn check(
    attachments: &BTreeMap<String, String>,
    task_file: Option<(&Path, &Inputs)>,
    findings: &mut Findings,
) {
    let Some(text) = attachments.get(ATTACHMENT) else { return };
    let Some(claim) = Claim::of_attachment(text) else {
        return findings.refuse("commit", "the bundle's line about its commit is malformed".to_owned());
    };
    let relation = if claim.files == Files::Differ { "differed from" } else { "are those of" };
    let said = format!("The author says that the job's files {relation} commit {}.", claim.commit);
    let Some((path, inputs)) = task_file else {
        return findings.not_checked(format!("{said} To check that, give the task file of a clone."));
    };
    let is_clone = || inputs.compare_with_commit(None).is_ok_and(|found| found.tracked > 0);
    let (is_gap, why) = match inputs.compare_with_commit(Some(&claim.commit)) {
        Ok(found) => return judge(&claim, &said, path, found, findings),
        Err(CommitError::NoCommit) if is_clone() => {
            (true, format!("this clone lacks it; run `git fetch origin {}`, and check it out", claim.commit))
        }
        Err(CommitError::NoCommit | CommitError::NoWorkTree) => {
            (false, format!("{} is in no clone", path.display()))
        }
        Err(error @ CommitError::NoGit) => (false, error.to_string()),
        Err(CommitError::Unreadable(why)) => (true, why),
    };
    let sentence = format!("{said} The commit was not compared: {why}.");
    if is_gap && claim.files != Files::Differ {
        findings.gap(Gap::TaskFile, sentence);
    } else {
        findings.not_checked(sentence);
    }
}

fn judge(claim: &Claim, said: &str, task_file: &Path, found: CommitComparison, findings: &mut Findings) {
    let CommitComparison { commit, head, inputs: mut differences, task_file: of_task_file, .. } = found;
    differences.extend(of_task_file.filter(|_| claim.files != Files::SameInputs).into_iter().flatten());
    let advice = head
        .filter(|head| *head != commit)
        .map(|head| format!(" This clone is at {head}: run `git checkout {commit}`."));
    let (advice, list) = (advice.unwrap_or_default(), listed(&differences, MAX_LIST_BYTES));
    match (claim.files, differences.is_empty()) {
        // The reader's files may not be the job's, so they neither confirm the claim nor refute it.
        _ if findings.has_refusals() => findings.not_checked(format!("{said}{advice}")),
        (Files::Differ, true) => findings.not_checked(said.to_owned()),
        (Files::Differ, false) => findings.not_checked(format!("{said} The differences are {list}.")),
        (_, false) => findings.refuse(
            "commit",
            format!("the bundle names commit {commit}, but the files differ from it: {list}.{advice}"),
        ),
        (Files::Same, true) => findings.end(
            "commit",
            1,
            format!("{} and its local inputs are those of commit {commit}", task_file.display()),
        ),
        (Files::SameInputs, true) => {
            findings.end("commit", 1, format!("the local inputs are those of commit {commit}"));
            findings
                .not_checked("The task file was not compared with the commit: the job had none.".to_owned());
        }
    }
}
