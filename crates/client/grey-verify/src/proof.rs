//! Checks a single proof, and compares the reader's files with it.

use std::collections::BTreeSet;
use std::path::Path;

use grey_client::error::Error;
use grey_client::files::reading::{digest_of, read_text};
use grey_client::harmless;
use grey_proof::{
    Digest, Evidence, ExecutionEvidence, Flag, MAX_BUNDLE_BYTES, Proof, RootFile, Uncompared, Verification,
};

use crate::saved_files::{HAS_EXECUTABLE_BIT, files_below};
use crate::statements::{Circumstances, REQUIRED, Requirements, shown_user};
use crate::verdict::{Findings, Gap, Report, Strictness, Verdict};

/// The reader's files and requirements.
pub struct Comparisons<'a> {
    pub stdout: Option<&'a Path>,
    pub results: Option<&'a Path>,
    pub execution: Option<ExecutionEvidence>,
    pub quorum: Option<u32>,
    pub requirements: &'a Requirements,
    pub strictness: Strictness,
    pub is_verbose: bool,
}

/// The path of the proof below the directory of the results, if `grey run` has written it there.
fn own_path(proof: &Path, results: Option<&Path>) -> Option<Vec<u8>> {
    let proof = proof.canonicalize().ok()?;
    let results = results?.canonicalize().ok()?;
    proof.strip_prefix(results).ok().map(grey_files::portable)
}

/// `name` is the user's name for the file.
pub fn verify(path: &Path, name: &Path, root: &RootFile, given: Comparisons<'_>) -> Result<Report, Error> {
    let bytes = read_text(path, MAX_BUNDLE_BYTES as u64)?;
    let proof = Proof::decode(&bytes).map_err(|error| {
        let message = format!("{}: {error}", name.display());
        Error { code: Some("proof_unreadable"), ..Error::failed(message) }
    })?;
    let signed: BTreeSet<&[u8]> = proof.result().files.iter().map(|file| file.path.as_slice()).collect();
    let mut files = given.results.map(|results| files_below(results, &signed)).transpose()?;
    if let Some(files) = &mut files {
        let proof_path = own_path(name, given.results);
        files.retain(|file| Some(&file.path) != proof_path.as_ref() || signed.contains(file.path.as_slice()));
        if !HAS_EXECUTABLE_BIT {
            let programs = proof.result().files.iter().filter(|file| file.executable);
            let programs = BTreeSet::from_iter(programs.map(|file| &file.path));
            for file in files {
                file.executable = programs.contains(&file.path);
            }
        }
    }
    let evidence = Evidence {
        stdout: given.stdout.map(digest_of).transpose()?,
        files,
        quorum: given.quorum,
        execution: given.execution,
    };
    let verification = proof.verify(root, &evidence);
    let verdict = findings(&proof, &verification, given.requirements).finish(&given.strictness);
    let document = verdict.added_to(serde_json::json!({
        "root_class": root.class.name(),
        "task": format!("t{}", proof.claims().task_id),
        "owner": proof.owner(),
        "user": proof.user(),
        "cosigners": verification.cosigners,
        "undeclared_reads": proof.has(Flag::UndeclaredReads),
        "statement": proof.statement_json(),
    }));
    Ok(Report {
        holds: verdict.holds,
        document,
        text: shown(&proof, root, &verification.cosigners, &verdict, given.is_verbose),
    })
}

fn findings(proof: &Proof, verification: &Verification, requirements: &Requirements) -> Findings {
    let (mut findings, task, circumstances) =
        (Findings::default(), proof.claims().task_id, Circumstances::of(proof));
    findings.checks.clone_from(&verification.checks);
    for (sentence, uncompared) in verification.open_points() {
        match uncompared {
            Some(Uncompared::Execution) => findings.gap(Gap::TaskFile, sentence),
            Some(Uncompared::Stdout | Uncompared::Files) => findings.gap(Gap::Results, sentence),
            None => findings.not_checked(sentence),
        }
    }
    findings.not_checked("Only a bundle shows whether the task had a network, a mount or a secret.");
    if !proof.result().is_success() {
        findings.gap_of_task(Gap::Unsuccessful, task, "did not succeed");
    }
    circumstances.note(task, &mut findings);
    for unmet in requirements.unmet(&circumstances) {
        findings.refuse(REQUIRED, format!("the task {unmet}"));
    }
    requirements.end(&mut findings);
    findings
}

fn shown(
    proof: &Proof,
    root: &RootFile,
    cosigners: &[Digest],
    verdict: &Verdict,
    is_verbose: bool,
) -> String {
    let statement = proof.claims();
    let mut text = format!(
        "task t{} of job j{}, tenant {}, attempt {}: {}{}\n{}{}\n",
        statement.task_id,
        statement.job_id,
        harmless(statement.tenant),
        statement.attempt_epoch,
        harmless(statement.outcome),
        statement.exit_code.map(|code| format!(" with {code}")).unwrap_or_default(),
        proof.user().map(|user| format!("as the user {}\n", harmless(&shown_user(user)))).unwrap_or_default(),
        proof.owner().map(|owner| format!("on a worker of {}\n", harmless(owner))).unwrap_or_default(),
    );
    text.push_str(&verdict.shown(12, is_verbose));
    if !cosigners.is_empty() {
        text.push_str("\nServers that signed the log's root:\n");
        text.extend(cosigners.iter().map(|server| format!("  {server}\n")));
    }
    let holds = if verdict.holds { "holds" } else { "does not hold" };
    let caveat = match verdict.holds {
        true if proof.has(Flag::Entered) => " But somebody entered the task.",
        true if !proof.result().is_success() => " But the task did not succeed.",
        _ => "",
    };
    text + &format!("\nThe proof {holds}, under a {} root.{caveat}\n", root.class.name())
}
