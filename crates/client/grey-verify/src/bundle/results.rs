//! Compares the reader's results with the signed ones.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_client::error::Error;
use grey_client::files::reading::{digest_of, unreadable};
use grey_directory::WHOLE_RESULT;
use grey_inputs::line_endings;
use grey_proof::{DIRECTORY_MARK, EvidenceFile, ResultFile};

use super::chain::{Chain, Task};
use super::companions::is_companion;
use crate::saved_files::{HAS_EXECUTABLE_BIT, files_below, is_of_file_manager};
use crate::verdict::{Findings, Gap};

pub(super) const CHECK: &str = "results";
pub(super) const WITHOUT_STDOUT: &str = "The results have no standard output, so it was not compared.";

/// The results that a directory must have.
pub(super) struct Signed<'a> {
    pub(super) chain: &'a Chain,
    /// The tasks that stand for those of the task file, or without one those of the job.
    pub(super) tasks: Vec<(u64, &'a Task)>,
    /// The bundle and the root file, which may lie beside the results.
    pub(super) evidence: &'a [PathBuf],
    /// Whether the rows of an earlier grid may lie among the results. A publication is fetched anew, so it has none.
    pub(super) may_have_other_rows: bool,
    /// The results that differ from the signed ones only in their line endings.
    pub(super) converted: RefCell<BTreeSet<PathBuf>>,
}

/// Whether a path is one of these real ones, and no symlink to it.
pub(super) fn is_among(real: &[PathBuf], path: &Path) -> bool {
    real.iter().any(|one| {
        one.file_name() == path.file_name()
            && !path.is_symlink()
            && path.canonicalize().is_ok_and(|own| own == *one)
    })
}

/// The entries of a directory, apart from the expected ones.
pub(super) fn other_paths(
    directory: &Path,
    is_expected: impl Fn(&str, &Path) -> bool,
) -> Result<BTreeSet<PathBuf>, Error> {
    let mut paths = BTreeSet::new();
    for entry in std::fs::read_dir(directory).map_err(|error| unreadable(directory, &error))? {
        let entry = entry.map_err(|error| unreadable(directory, &error))?;
        if !is_expected(&entry.file_name().to_string_lossy(), &entry.path())
            && !is_of_file_manager(&entry.path())
        {
            paths.insert(entry.path());
        }
    }
    Ok(paths)
}

impl Signed<'_> {
    /// Notes the paths that lie beside the results. A directory often has those of earlier runs.
    pub(super) fn note_others(&self, mut paths: BTreeSet<PathBuf>, findings: &mut Findings) {
        paths.retain(|path| !is_among(self.evidence, path));
        if let Some(first) = paths.first() {
            findings.gap(
                Gap::Results,
                format!(
                    "{} path(s) beside the results, such as `{}`, are not signed, or were changed.",
                    paths.len(),
                    first.display()
                ),
            );
        }
    }
}

/// The way in which a file below a directory differs from a signed one.
fn difference(
    of: &Signed<'_>,
    directory: &Path,
    own: &EvidenceFile,
    signed: &ResultFile,
) -> Option<&'static str> {
    if (own.size_bytes, own.digest) != (signed.size_bytes, signed.digest) {
        let path = PathBuf::from(shown(directory, &own.path));
        if path.is_symlink() || !line_endings::converts_to(&path, signed.digest) {
            return Some("differs from the signed file");
        }
        of.converted.borrow_mut().insert(path);
    }
    (HAS_EXECUTABLE_BIT && own.executable != signed.executable)
        .then_some("differs from the signed file in whether it is executable")
}

fn shown(directory: &Path, path: &[u8]) -> String {
    directory.join(&*String::from_utf8_lossy(path)).display().to_string()
}

/// The differences between a directory and all output files of a task.
pub(super) fn differences(
    of: &Signed<'_>,
    directory: &Path,
    signed: &[ResultFile],
) -> Result<Vec<String>, Error> {
    let paths: BTreeSet<&[u8]> = signed.iter().map(|file| file.path.as_slice()).collect();
    let own = if directory.is_dir() { files_below(directory, &paths)? } else { Vec::new() };
    let mut own: BTreeMap<&[u8], &EvidenceFile> =
        own.iter().map(|file| (file.path.as_slice(), file)).collect();
    let mut found = Vec::new();
    for file in signed {
        let (path, missing) = match file.path.strip_suffix(DIRECTORY_MARK.as_bytes()) {
            Some(parent) if parent.ends_with(b"/") => (parent, "is missing; it is an empty directory"),
            _ => (file.path.as_slice(), "is missing"),
        };
        let problem = own
            .remove(file.path.as_slice())
            .map_or(Some(missing), |own| difference(of, directory, own, file));
        found.extend(problem.map(|problem| format!("`{}` {problem}", shown(directory, path))));
    }
    found.extend(
        own.into_keys().map(|path| format!("`{}` is not part of the signed result", shown(directory, path))),
    );
    Ok(found)
}

/// Like [`differences`]. It names single files also if the result has them as one directory.
pub(super) fn differences_of_task(
    of: &Signed<'_>,
    task: u64,
    directory: &Path,
    signed: &[ResultFile],
) -> Result<Vec<String>, Error> {
    let found = differences(of, directory, signed)?;
    if found.is_empty() || signed.iter().all(|file| file.path != WHOLE_RESULT) {
        return Ok(found);
    }
    let Some(files) = of.chain.files_of(task) else { return Ok(found) };
    let named = differences(of, directory, &files)?;
    // Other line endings change the digest of the whole directory, too, as does a lost executable bit.
    let is_converted = of.converted.borrow().iter().any(|path| path.starts_with(directory));
    let lacks_bit = !HAS_EXECUTABLE_BIT && files.iter().any(|file| file.executable);
    Ok(if named.is_empty() && !is_converted && !lacks_bit { found } else { named })
}

/// The task whose directory has this name.
fn task_of(name: &str) -> Option<u64> {
    name.strip_prefix('t')?.parse().ok().filter(|id| format!("t{id}") == name)
}

/// A directory for each task, as `grey submit --results` writes them.
fn compare_tasks(signed: &Signed<'_>, top: &Path, findings: &mut Findings) -> Result<(), Error> {
    let (chain, mut compared, mut files, mut others) = (signed.chain, BTreeSet::new(), 0, BTreeSet::new());
    for (id, task) in &chain.tasks {
        let directory = top.join(format!("t{id}"));
        let (out, stdout) = (directory.join("out"), directory.join("stdout"));
        let Some(result) = task.result().filter(|_| out.exists() || stdout.exists()) else {
            if out.exists() {
                findings.refuse(CHECK, format!("the bundle has no result for `{}`", out.display()));
            }
            continue;
        };
        let mut found = differences_of_task(signed, *id, &out, &result.files)?;
        match stdout.is_file().then(|| digest_of(&stdout)).transpose()? {
            None => found.push(format!("`{}` is missing", stdout.display())),
            Some(own) if own == (result.stdout_size_bytes, result.stdout_digest) => {}
            Some(_) => found.push(format!("`{}` differs from the signed standard output", stdout.display())),
        }
        found.into_iter().for_each(|problem| findings.refuse(CHECK, problem));
        others.extend(other_paths(&directory, |name, path| match name {
            "out" => path.is_dir(),
            _ => path.is_file() && (name == "stdout" || is_companion(name, path, task)),
        })?);
        compared.insert(*id);
        files += chain.files_of(*id).map_or(result.files.len(), |files| files.len());
    }
    let tasks = compared.len();
    if tasks == 0 {
        findings.refuse(CHECK, format!("`{}` has the results of other tasks than the bundle", top.display()));
    }
    findings.end(
        CHECK,
        tasks,
        format!("{files} output file(s) and the standard output of {tasks} task(s) are the signed ones"),
    );
    let with_results = signed.tasks.iter().filter(|(_, task)| task.attempt.is_some()).map(|(id, _)| *id);
    let (present, absent): (BTreeSet<u64>, _) = with_results.partition(|id| compared.contains(id));
    for id in absent {
        findings.gap_of_task(
            Gap::Results,
            id,
            "had results that were not compared, because they have no directory there",
        );
    }
    others.extend(other_paths(top, |name, _| task_of(name).is_some_and(|id| present.contains(&id)))?);
    signed.note_others(others, findings);
    findings
        .not_checked("Of result.json and proof.json, only the facts that the bundle signs were compared.");
    Ok(())
}

/// Output files without the directories of their tasks. Each must be one that the latest step with its path has written.
fn compare_files(signed: &Signed<'_>, top: &Path, findings: &mut Findings) -> Result<(), Error> {
    let mut own = files_below(top, &BTreeSet::new())?;
    own.retain(|file| !is_among(signed.evidence, Path::new(&shown(top, &file.path))));
    // For each file, the latest step with its path, and the least difference from the files of that step.
    let mut found = BTreeMap::from_iter(
        own.iter().map(|file| (&file.path, (file, None, Some("is no output file of the job")))),
    );
    let mut absent = 0;
    for (id, task) in signed.tasks.iter().filter(|(_, task)| task.success().is_some()) {
        let files = signed.chain.files_of(*id);
        absent += usize::from(files.is_none());
        for file in files.unwrap_or_default() {
            let Some((own, step, problem)) = found.get_mut(&file.path) else {
                let path = PathBuf::from(shown(top, &file.path));
                absent +=
                    usize::from(!(path.ends_with(DIRECTORY_MARK) && path.parent().is_some_and(Path::is_dir)));
                continue;
            };
            let now = difference(signed, top, own, &file);
            *problem = if step.replace(&task.name) == Some(&task.name) { now.min(*problem) } else { now };
            absent += usize::from(now.is_some());
        }
    }
    for (path, problem) in found.into_iter().filter_map(|(path, (.., problem))| Some((path, problem?))) {
        findings.refuse(CHECK, format!("`{}` {problem}", shown(top, path)));
    }
    if own.is_empty() {
        findings.refuse(
            CHECK,
            format!(
                "`{}` has no files; `grey job result JOB --results DIR` also saves what tasks printed",
                top.display()
            ),
        );
    }
    findings.end(CHECK, own.len(), format!("{} file(s) are signed output files of the job", own.len()));
    if absent > 0 {
        findings.gap(Gap::Results, format!("{absent} other output file(s) of the job were not compared."));
    }
    findings.not_checked(WITHOUT_STDOUT);
    Ok(())
}

pub(super) fn compare(signed: &Signed<'_>, top: &Path, findings: &mut Findings) -> Result<(), Error> {
    let is_task = |name: &str, path: &Path| {
        task_of(name).is_some() && ["out", "stdout"].iter().any(|name| path.join(name).exists())
    };
    match other_paths(top, |name, path| !is_task(name, path))?.is_empty() {
        false => compare_tasks(signed, top, findings),
        true => compare_files(signed, top, findings),
    }
}
