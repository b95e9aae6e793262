//! Compares the reader's results with the signed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use grey_directory::WHOLE_RESULT;
use grey_proof::{EvidenceFile, ResultFile};

use super::chain::Chain;
use super::findings::Findings;
use crate::cli::error::CliError;
use crate::cli::files::reading::{digest_of, unreadable};
use crate::cli::results::saved_files::files_below;

pub(super) const CHECK: &str = "results";

/// The way in which a file differs from a signed one.
fn difference(own: &EvidenceFile, signed: &ResultFile) -> Option<&'static str> {
    if (own.size_bytes, own.digest) != (signed.size_bytes, signed.digest) {
        return Some("differs from the signed file");
    }
    (own.executable != signed.executable)
        .then_some("differs from the signed file in whether it is executable")
}

fn shown(directory: &Path, path: &[u8]) -> String {
    directory.join(&*String::from_utf8_lossy(path)).display().to_string()
}

/// The differences between a directory and all output files of a task.
pub(super) fn differences(directory: &Path, signed: &[ResultFile]) -> Result<Vec<String>, CliError> {
    let paths: BTreeSet<&[u8]> = signed.iter().map(|file| file.path.as_slice()).collect();
    let own = if directory.is_dir() { files_below(directory, &paths)? } else { Vec::new() };
    let mut own: BTreeMap<&[u8], &EvidenceFile> =
        own.iter().map(|file| (file.path.as_slice(), file)).collect();
    let mut found = Vec::new();
    for file in signed {
        let problem =
            own.remove(file.path.as_slice()).map_or(Some("is missing"), |own| difference(own, file));
        found.extend(problem.map(|problem| format!("`{}` {problem}", shown(directory, &file.path))));
    }
    found.extend(
        own.into_keys().map(|path| format!("`{}` is not part of the signed result", shown(directory, path))),
    );
    Ok(found)
}

/// Like [`differences`]. It names single files also if the result has them as one directory.
pub(super) fn differences_of_task(
    chain: &Chain,
    task: u64,
    directory: &Path,
    signed: &[ResultFile],
) -> Result<Vec<String>, CliError> {
    let found = differences(directory, signed)?;
    if found.is_empty() || signed.iter().all(|file| file.path != WHOLE_RESULT) {
        return Ok(found);
    }
    let named = chain.files_of(task).map(|files| differences(directory, &files)).transpose()?;
    Ok(named.filter(|named| !named.is_empty()).unwrap_or(found))
}

/// A directory for each task, as `grey submit --results` writes them.
fn compare_tasks(
    chain: &Chain,
    top: &Path,
    present: &BTreeSet<u64>,
    findings: &mut Findings,
) -> Result<(), CliError> {
    let (mut tasks, mut files) = (0, 0);
    for (id, task) in chain.tasks.iter().filter(|(id, _)| present.contains(id)) {
        let directory = top.join(format!("t{id}"));
        let (out, stdout) = (directory.join("out"), directory.join("stdout"));
        let Some(result) = &task.result else {
            if out.exists() {
                findings.refuse(CHECK, format!("the bundle has no result for `{}`", out.display()));
            }
            continue;
        };
        let mut found = differences_of_task(chain, *id, &out, &result.files)?;
        match stdout.is_file().then(|| digest_of(&stdout)).transpose()? {
            None => found.push(format!("`{}` is missing", stdout.display())),
            Some(own) if own == (result.stdout_size_bytes, result.stdout_digest) => {}
            Some(_) => found.push(format!("`{}` differs from the signed standard output", stdout.display())),
        }
        found.into_iter().for_each(|problem| findings.refuse(CHECK, problem));
        (tasks, files) =
            (tasks + 1, files + chain.files_of(*id).map_or(result.files.len(), |files| files.len()));
    }
    findings.end(
        CHECK,
        tasks,
        format!("{files} output file(s) and the standard output of {tasks} task(s) are the signed ones"),
    );
    let absent = chain
        .tasks
        .iter()
        .filter(|(id, task)| task.job == chain.job && task.result.is_some() && !present.contains(id));
    let foreign = present.iter().filter(|id| !chain.tasks.contains_key(id)).count();
    for (count, what) in [
        (absent.count(), "have no directory there"),
        (foreign, "have a directory there, and are not in the bundle"),
    ] {
        if count > 0 {
            findings.not_checked(format!("The results of {count} task(s) were not compared: they {what}."));
        }
    }
    findings.not_checked("The files result.json and proof.json were not compared.");
    Ok(())
}

/// Output files without the directories of their tasks. Each must be one that the latest step with its path has written.
fn compare_files(chain: &Chain, top: &Path, findings: &mut Findings) -> Result<(), CliError> {
    let mut signed: BTreeMap<Vec<u8>, (&str, Vec<ResultFile>)> = BTreeMap::new();
    for (id, task) in chain.tasks.iter().filter(|(_, task)| task.job == chain.job) {
        for file in chain.files_of(*id).unwrap_or_default() {
            let (step, files) = signed.entry(file.path.clone()).or_default();
            if core::mem::replace(step, &task.name) != task.name {
                files.clear();
            }
            files.push(file);
        }
    }
    let own = files_below(top, &BTreeSet::new())?;
    for file in &own {
        let problem = match signed.get(&file.path) {
            None => Some("is no output file of the job"),
            Some((_, files)) => files.iter().map(|signed| difference(file, signed)).min().flatten(),
        };
        problem
            .into_iter()
            .for_each(|problem| findings.refuse(CHECK, format!("`{}` {problem}", shown(top, &file.path))));
    }
    if own.is_empty() {
        findings.refuse(CHECK, format!("`{}` has no files", top.display()));
    }
    findings.end(CHECK, own.len(), format!("{} file(s) are signed output files of the job", own.len()));
    if signed.len() > own.len() {
        findings.not_checked(format!(
            "{} other output file(s) of the job were not compared.",
            signed.len() - own.len()
        ));
    }
    Ok(())
}

pub(super) fn compare(chain: &Chain, top: &Path, findings: &mut Findings) -> Result<(), CliError> {
    let mut present = BTreeSet::new();
    for entry in std::fs::read_dir(top).map_err(|error| unreadable(top, &error))? {
        let entry = entry.map_err(|error| unreadable(top, &error))?;
        let number = entry.file_name().to_str().and_then(|name| name.strip_prefix('t')?.parse::<u64>().ok());
        present
            .extend(number.filter(|_| ["out", "stdout"].iter().any(|name| entry.path().join(name).exists())));
    }
    if present.is_empty() {
        return compare_files(chain, top, findings);
    }
    if !present.iter().any(|id| chain.tasks.get(id).is_some_and(|task| task.result.is_some())) {
        findings.refuse(CHECK, format!("`{}` has the results of other tasks than the bundle", top.display()));
    }
    compare_tasks(chain, top, &present, findings)
}
