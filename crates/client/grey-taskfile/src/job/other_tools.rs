//! Files of other tools. Each is refused with one sentence that says how to bring its work to Grey.

use std::path::Path;

use grey_document::syntax::{Node, Value};
use grey_inputs::Error;

fn refusal(path: &Path, tool: &str, advice: &str) -> Error {
    Error::usage(format!("{} is a file of {tool}, and not a task file", path.display())).hint(advice)
}

/// Whether a table has a table with this key among its values.
fn has_entry_with(table: &Node, key: &str) -> bool {
    let Value::Table(entries) = &table.value else { return false };
    entries.iter().any(|(_, entry)| entry.get(&[key]).is_some())
}

/// The error for a document of another tool, if it is one.
pub(super) fn of_document(path: &Path, document: &Node) -> Option<Error> {
    let has = |key: &str| document.get(&[key]).is_some();
    if has("task") {
        return None;
    }
    if document.get(&["jobs"]).is_some_and(|jobs| has_entry_with(jobs, "steps")) {
        let tool = if has("version") { "CircleCI" } else { "GitHub Actions" };
        let advice = "write a `task` for each job, with its steps as a script in `command` and the jobs that it needs in `after`";
        return Some(refusal(path, tool, advice));
    }
    if has("apiVersion") && has("kind") {
        let advice = "write a `task` for each Job, with the `image`, `command` and `env` of its container and `completions` as `count`";
        return Some(refusal(path, "Kubernetes", advice));
    }
    if has_entry_with(document, "script") {
        let advice = "write a `task` for each job, with its `script` in `command`, `needs` as `after` and `artifacts` as `outputs`";
        return Some(refusal(path, "GitLab CI", advice));
    }
    None
}

/// The error for a script of Slurm or a job of Nomad, if the text is one.
pub(super) fn of_text(path: &Path, text: &str) -> Option<Error> {
    if text.lines().any(|line| line.starts_with("#SBATCH")) {
        return Some(refusal(
            path,
            "Slurm",
            "submit it unchanged with the `sbatch` that `grey slurm install DIR` creates",
        ));
    }
    if text.lines().any(|line| line.trim_start().starts_with("job \"")) {
        let advice = "write a `task` for each of its tasks, with `command` and `args` as one list in `command` and `resources` as `cpu` and `memory`";
        return Some(refusal(path, "Nomad", advice));
    }
    None
}

#[cfg(test)]
mod tests {
    use grey_inputs::Inputs;

    use crate::job::read;

    #[test]
    fn file_of_another_tool_is_named_and_other_files_keep_their_errors() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text, said) in [
            ("a.sh", "#!/bin/sh\n#SBATCH --mem=1G\n", "a file of Slurm"),
            ("a.nomad", "job \"a\" {\n}\n", "a file of Nomad"),
            ("a.json", r#"{"apiVersion":"batch/v1","kind":"Job"}"#, "a file of Kubernetes"),
            ("a.yaml", "on: push\njobs: { test: { steps: [] } }\n", "a file of GitHub Actions"),
            ("a.yaml", "version: 2.1\njobs: { test: { steps: [checkout] } }\n", "a file of CircleCI"),
            ("a.yaml", "test: { script: [make] }\n", "a file of GitLab CI"),
            ("a.txt", "echo hi", "must end in .toml, .yaml or .json"),
            ("a.yaml", "version: 2\njobs: []\n", "`task` has the list of tasks"),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            let error = read(&path, Inputs::default()).map(drop).unwrap_err();
            assert!(error.message.contains(said), "{}", error.message);
        }
    }
}
