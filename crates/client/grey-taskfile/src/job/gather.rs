//! Output files of several tasks in one directory. Finds those that cannot fit before any task runs.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::TaskRequest;
use grey_api::stage_layout::task_directories;
use grey_directory::MAX_FILES;
use grey_document::problems::shown;
use grey_document::spelling::written;
use grey_document::syntax::Format;
use grey_io::pattern::Pattern;
use grey_request::IN_PLACE;
use serde_json::json;

use super::items::roots;
use super::places::Places;

/// The tasks of one name: how many there are, and the files that each of them surely leaves.
#[derive(Default)]
struct Sources<'a> {
    /// The names of files, and how many tasks leave one.
    named: BTreeMap<&'a str, u64>,
    /// The least number of files.
    files: u64,
}

/// Whether a source is `j7`, `j7/split` or `t9..t12`. A single `t9` is more likely a misspelt name.
pub(super) fn is_of_earlier_job(name: &str) -> bool {
    grey_request::earlier_job(name).is_some() || (name.contains("..") && grey_request::ranges(name).is_ok())
}

/// Whether a pattern names one file. A name without an extension may be a directory, and directories merge.
fn is_name(task: &TaskRequest, pattern: &str) -> bool {
    let has_item = task.placeholders_everywhere && pattern.contains('{');
    let is_plain = Pattern::new(pattern).is_ok_and(|parsed| parsed.names(pattern));
    !has_item && is_plain && std::path::Path::new(pattern).extension().is_some()
}

/// The problems of a job's gathered inputs, each with the position of the task that gets the files.
pub fn problems(format: Format, tasks: &[TaskRequest]) -> Vec<(usize, String)> {
    let gathered: BTreeSet<&str> =
        tasks.iter().flat_map(|task| &task.inputs_from).map(|input| input.task.as_str()).collect();
    let mut sources: BTreeMap<&str, Sources> = BTreeMap::new();
    for task in tasks {
        let Some(name) = task.name.as_deref().filter(|name| gathered.contains(name)) else { continue };
        let followed = task
            .items_after
            .first()
            .and_then(|name| tasks.iter().find(|other| other.name.as_ref() == Some(name)));
        let (source, count) = (sources.entry(name).or_default(), u64::from(followed.unwrap_or(task).tasks()));
        let names: BTreeSet<&str> =
            task.outputs.iter().map(String::as_str).filter(|pattern| is_name(task, pattern)).collect();
        source.files += count * (names.len() as u64).max(u64::from(!task.outputs.is_empty()));
        for name in names {
            *source.named.entry(name).or_default() += count;
        }
    }
    let mut found = Vec::new();
    for (position, task) in tasks.iter().enumerate().filter(|(_, task)| !task.inputs_from.is_empty()) {
        let (mut total, places) = (0, Places::of(&task.inputs));
        // By item, a task gets the files of only one other task.
        for input in task.inputs_from.iter().filter(|input| !task.items_after.contains(&input.task)) {
            let Some(source) = sources.get(input.task.as_str()) else { continue };
            let from = shown(&input.task);
            // Elsewhere, each task gets a directory for its files.
            if input.path == IN_PLACE
                && let Some((file, count)) = source.named.iter().find(|(_, count)| **count > 1)
            {
                found.push((position, same_name(format, &from, file, *count)));
            }
            if let Some(file) = places.file_instead_of(&input.path).filter(|_| source.files > 0) {
                let file = shown(file);
                let message = format!(
                    "the input `{file}` is a file, and the files of `{from}` need a directory there; give one of them \
                     another `to`"
                );
                found.push((position, message));
            }
            total += source.files;
            if total > MAX_FILES {
                let message = format!(
                    "the tasks leave at least {total} files, and a task can get {MAX_FILES}; gather them in several \
                     tasks first, or pack the files of each task into an archive"
                );
                found.push((position, message));
                break;
            }
        }
    }
    found.extend(shared_names(tasks, true));
    found
}

/// A remark for each name whose tasks keep no output files, although others take them.
pub fn remarks(format: Format, tasks: &[TaskRequest]) -> Vec<String> {
    let mut without: BTreeSet<&str> = tasks
        .iter()
        .flat_map(|task| task.inputs_from.iter().map(|input| &input.task).chain(&task.items_from))
        .map(String::as_str)
        .collect();
    without.retain(|name| !is_of_earlier_job(name));
    for task in tasks.iter().filter(|task| super::items::outputs(task).next().is_some()) {
        without.remove(task.name.as_deref().unwrap_or_default());
    }
    let outputs = written(format, "outputs", &json!(["*"]));
    let remark = |name| {
        format!("`{}` names no outputs for the tasks that take its files; add {outputs} to it", shown(name))
    };
    without
        .into_iter()
        .map(remark)
        .chain(shared_names(tasks, false).into_iter().map(|(_, remark)| remark))
        .collect()
}

/// A sentence for each name of a file that tasks of different names bring into one directory, with the position of the
/// task that gets them. Below a directory, it is no problem, because it may name directories.
fn shared_names(tasks: &[TaskRequest], in_place: bool) -> Vec<(usize, String)> {
    let mut names: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for task in tasks {
        let files = task.outputs.iter().map(String::as_str).filter(|pattern| is_name(task, pattern));
        names.entry(task.name.as_deref().unwrap_or_default()).or_default().extend(files);
    }
    let mut remarks = BTreeMap::new();
    for (position, task) in tasks.iter().enumerate() {
        let mut sources = BTreeMap::new();
        for input in task.inputs_from.iter().filter(|input| (input.path == IN_PLACE) == in_place) {
            for file in names.get(input.task.as_str()).into_iter().flatten() {
                let other =
                    sources.insert((&input.path, file), &input.task).filter(|other| **other != input.task);
                remarks.extend(other.map(|other| {
                    let [one, other, file] = [other.as_str(), &input.task, file].map(shown);
                    (format!("`{one}` and `{other}` both keep `{file}`, and one directory can have only 1 such file; give each a different `to`"), position)
                }));
            }
        }
    }
    remarks.into_iter().map(|(remark, position)| (position, remark)).collect()
}

/// The message for a file that several tasks leave under one name.
fn same_name(format: Format, from: &str, file: &str, count: u64) -> String {
    format!(
        "{count} tasks `{from}` leave a file `{}` each, and the working directory can have only one; with {}, each \
         task gets a directory there",
        shown(file),
        written(format, "to", &json!(from))
    )
}

/// Whether every task of an array would leave its files under the same names.
fn has_fixed_names(task: &TaskRequest) -> bool {
    task.keeps_everything() || task.outputs.iter().any(|pattern| is_name(task, pattern))
}

/// A server gives gathered rows their directories only if their files clash, and those of a single row never do.
/// `only_rows` has the item of each grid of one row.
pub(super) fn gather_only_rows(tasks: &mut [TaskRequest], only_rows: &BTreeMap<String, Option<String>>) {
    let mut directories = BTreeMap::new();
    for (task, root) in roots(tasks).filter(|(task, _)| has_fixed_names(task)) {
        if let (Some(name), Some(row)) = (&task.name, root.name.as_ref().and_then(|name| only_rows.get(name)))
        {
            directories.insert(name.clone(), task_directories(&[(row.clone(), 0)]).concat());
        }
    }
    for task in tasks {
        for input in task.inputs_from.iter_mut().filter(|input| input.path != IN_PLACE) {
            if let Some(directory) =
                directories.get(&input.task).filter(|_| !task.items_after.contains(&input.task))
            {
                input.path = format!("{}/{directory}", input.path);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use grey_api::OutputsRequest;

    use super::*;

    /// A job in which one task gathers the output files of others.
    fn gathered(sources: &[(u32, &[&str])]) -> Vec<(usize, String)> {
        let source = |(count, outputs): &(u32, &[&str])| TaskRequest {
            name: Some("part".to_owned()),
            count: Some(*count),
            outputs: outputs.iter().map(|output| (*output).to_owned()).collect(),
            ..TaskRequest::default()
        };
        let inputs_from = vec![OutputsRequest { task: "part".to_owned(), path: IN_PLACE.to_owned() }];
        let last = TaskRequest { inputs_from, ..TaskRequest::default() };
        let tasks: Vec<TaskRequest> = sources.iter().map(source).chain([last]).collect();
        problems(Format::Toml, &tasks)
    }

    #[test]
    fn files_of_one_name_are_refused_in_place() {
        for sources in [&[(3, &["result.txt"][..])][..], &[(1, &["a.c", "*.gz"]), (1, &["a.c"])]] {
            assert_eq!(gathered(sources).len(), 1, "{sources:?}");
        }
        let message = gathered(&[(3, &["result.txt"])]).remove(0).1;
        assert!(message.contains("to = \"part\""), "{message}");
        assert_eq!(gathered(&[(3, &["dist"])]), []);
        for sources in
            [&[(3, &["*.txt"][..])][..], &[(1, &["a.c"])], &[(1, &["a.c"]), (1, &["b.c"])], &[(9, &[])]]
        {
            assert_eq!(gathered(sources), [], "{sources:?}");
        }
    }

    #[test]
    fn one_file_of_different_tasks_for_one_directory_gets_a_remark() {
        let source = |name: &str| TaskRequest {
            name: Some(name.into()),
            outputs: vec!["r.txt".into()],
            ..TaskRequest::default()
        };
        for (path, count) in [("in", 1), ("other", 0)] {
            let inputs = [("a", "in"), ("b", path)]
                .map(|(task, path)| OutputsRequest { task: task.into(), path: path.into() });
            let last = TaskRequest { inputs_from: inputs.into(), ..TaskRequest::default() };
            assert_eq!(remarks(Format::Toml, &[source("a"), source("b"), last]).len(), count, "{path}");
        }
    }

    #[test]
    fn more_gathered_files_than_the_limit_are_refused() {
        assert!(
            gathered(&[(600_000, &["*"]), (600_000, &["*"])]).remove(0).1.contains("at least 1200000 files")
        );
        assert_eq!(gathered(&[(8_192, &["*"])]), []);
    }
}
