//! Compares results that lie under the names of their stages with the signed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_api::items::columns_of;
use grey_api::stage_layout::{first_clash, item_directories, stage_directory, task_keys};
use grey_client::error::Error;
use grey_client::results::landing::listed;
use grey_directory::WHOLE_RESULT;
use grey_proof::ResultFile;

use super::chain::Task;
use super::results::{CHECK, Signed, WITHOUT_STDOUT, differences, differences_of_task, other_paths};
use crate::verdict::{Findings, Gap};

/// The tasks with their numbers, by the directories of their stages.
fn stages<'a>(signed: &Signed<'a>) -> BTreeMap<String, Vec<(u64, &'a Task)>> {
    let mut stages = BTreeMap::<_, Vec<_>>::new();
    for (id, task) in &signed.tasks {
        stages.entry(stage_directory(&task.name)).or_default().push((*id, *task));
    }
    stages
}

fn signed_files(task: &Task) -> &[ResultFile] {
    task.success().map_or(&[], |result| &result.files)
}

/// Whether a directory has a stage, and nothing that the other layouts would compare.
pub(super) fn is_layout_of(signed: &Signed<'_>, top: &Path) -> bool {
    let (chain, stages) = (signed.chain, stages(signed));
    let is_elsewhere = |(id, _): &(u64, &Task)| {
        let is_flat = |file: &ResultFile| top.join(&*String::from_utf8_lossy(&file.path)).is_file();
        top.join(format!("t{id}/stdout")).exists() || chain.files_of(*id).iter().flatten().any(is_flat)
    };
    stages.keys().any(|stage| top.join(stage).is_dir()) && !stages.values().flatten().any(is_elsewhere)
}

fn differences_of_stage(
    signed: &Signed<'_>,
    directory: &Path,
    tasks: &[(u64, &Task)],
    other_rows: &mut Vec<PathBuf>,
) -> Result<Vec<String>, Error> {
    let keys = task_keys(tasks.iter().map(|(_, task)| match task.inputs() {
        Some(inputs) => (inputs.item.as_ref().map(|item| item.text.as_str()), inputs.index),
        None => (None, 0),
    }));
    let keyed = || keys.iter().map(String::as_str).zip(tasks);
    let names = item_directories(&keyed().map(|(key, _)| key).collect());
    let expected: BTreeSet<&str> = names.values().map(String::as_str).collect();
    let is_row =
        |task: &Task| task.inputs().and_then(|inputs| columns_of(&inputs.item.as_ref()?.text)).is_some();
    // The rows of a grid have their directories even without a clash, and those of an earlier grid stay beside them.
    let is_signed = |name: &str| {
        let mut files = tasks.iter().flat_map(|(_, task)| signed_files(task));
        files.any(|file| file.path.split(|byte| *byte == b'/').next() == Some(name.as_bytes()))
    };
    let has_rows = tasks.iter().all(|(_, task)| is_row(task))
        && expected.iter().find(|name| directory.join(name).is_dir()).is_some_and(|name| !is_signed(name));
    let mut apart = || {
        let mut others = other_paths(directory, |name, path| expected.contains(name) && path.is_dir())?;
        let looks_like_row =
            |path: &Path| path.file_name().is_some_and(|name| name.to_string_lossy().contains('='));
        if has_rows && signed.may_have_other_rows {
            other_rows.extend(others.extract_if(.., |path| looks_like_row(path) && path.is_dir()));
        }
        let mut found = Vec::from_iter(
            others.iter().map(|path| format!("`{}` is not part of the signed result", path.display())),
        );
        for (name, (id, task)) in keyed().filter_map(|(key, task)| Some((names.get(key)?, task))) {
            found.extend(differences_of_task(signed, *id, &directory.join(name), signed_files(task))?);
        }
        Ok::<_, Error>(found)
    };
    let files =
        || keyed().flat_map(|(key, (_, task))| signed_files(task).iter().map(move |file| (key, file)));
    let paths = files().map(|(key, file)| (key, String::from_utf8_lossy(&file.path).into_owned()));
    let found = match tasks {
        _ if has_rows => return apart(),
        [(id, task)] => differences_of_task(signed, *id, directory, signed_files(task))?,
        _ if files().any(|(_, file)| file.path == WHOLE_RESULT) || first_clash(paths).is_some() => {
            return apart();
        }
        _ => {
            // Tasks may have the same empty directory.
            let distinct: BTreeMap<_, _> =
                files().map(|(_, file)| ((&file.path, file.digest), file.clone())).collect();
            differences(signed, directory, &Vec::from_iter(distinct.into_values()))?
        }
    };
    // A stage keeps the directories of its items while some tasks of the job have no result.
    let is_incomplete = || signed.chain.tasks.values().any(|task| task.success().is_none());
    Ok(if !found.is_empty() && is_incomplete() {
        core::cmp::min_by_key(found, apart()?, Vec::len)
    } else {
        found
    })
}

/// The directory of a stage must have exactly the files of its successful tasks.
pub(super) fn compare(signed: &Signed<'_>, top: &Path, findings: &mut Findings) -> Result<(), Error> {
    let chain = signed.chain;
    let (stages, mut compared, mut files, mut absent) = (stages(signed), 0, 0, Vec::new());
    let mut other_rows = Vec::new();
    for (stage, tasks) in &stages {
        let count = |(id, task): &(u64, &Task)| {
            chain.files_of(*id).map_or(0, |files| files.len()).max(signed_files(task).len())
        };
        let count: usize = tasks.iter().map(count).sum();
        if top.join(stage).is_dir() {
            let found = differences_of_stage(signed, &top.join(stage), tasks, &mut other_rows)?;
            found.into_iter().for_each(|problem| findings.refuse(CHECK, problem));
            (compared, files) = (compared + 1, files + count);
        } else if count > 0 {
            absent.push(stage);
        }
    }
    if files == 0 {
        findings.refuse(CHECK, format!("`{}` has no files of the job", top.display()));
    }
    let mut text = format!("the {files} output file(s) of {compared} stage(s) are the signed ones");
    if !other_rows.is_empty() {
        text += &format!("; the rows of another grid are not compared: {}", listed(&other_rows));
        findings.not_checked(format!(
            "{} row(s) of another grid lie among the results, and are not signed.",
            other_rows.len()
        ));
    }
    findings.end(CHECK, files, text);
    if let Some(first) = absent.first() {
        findings.gap(Gap::Results, format!(
            "The results of {} stage(s), such as `{first}`, were not compared: they have no directory there.",
            absent.len()
        ));
    }
    signed.note_others(other_paths(top, |name, path| stages.contains_key(name) && path.is_dir())?, findings);
    findings.not_checked(WITHOUT_STDOUT);
    Ok(())
}
