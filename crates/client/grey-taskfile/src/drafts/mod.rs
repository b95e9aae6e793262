//! Drafts of task files from files of other tools. The user compares, corrects and saves a draft; it is not submitted.
//!
//! A converter takes over the parts that have a counterpart, and notes all others.

mod draft;
mod github;
mod gitlab;
mod kubernetes;
mod nomad;
mod slurm;

use std::path::Path;

use grey_document::syntax::Node;
use grey_inputs::Error;

use self::draft::{at, entries};

/// The error for a document of another tool; `None` if it is none.
pub fn of_document(path: &Path, document: &Node) -> Option<Error> {
    if at(document, &["task"]).is_some() {
        return None;
    }
    if let Some(jobs) = at(document, &["jobs"])
        && entries(jobs).iter().any(|(_, job)| at(job, &["steps"]).is_some())
    {
        // Its steps have other keys than those of GitHub Actions.
        if at(document, &["version"]).is_some() {
            let text = "is a file of CircleCI, which Grey cannot convert; write a task file instead";
            return Some(
                Error::usage(format!("{} {text}", path.display()))
                    .hint("for example:\n\nversion: 1\ntask:\n- command: [make, test]"),
            );
        }
        return Some(github::converted(document, jobs).into_error(path, "GitHub Actions"));
    }
    if at(document, &["apiVersion"]).is_some() && at(document, &["kind"]).is_some() {
        return kubernetes::converted(document).map(|converted| converted.into_error(path, "Kubernetes"));
    }
    gitlab::converted(document).map(|converted| converted.into_error(path, "GitLab CI"))
}

/// The error for a file that is no document: a script of Slurm, or a job of Nomad.
pub fn of_text(path: &Path, text: &str) -> Option<Error> {
    if text.lines().any(|line| line.starts_with("#SBATCH")) {
        return Some(slurm::converted(path, text).into_error(path, "Slurm"));
    }
    let is_nomad = text.lines().any(|line| line.trim_start().starts_with("job \""));
    is_nomad.then(|| nomad::converted(text).into_error(path, "Nomad"))
}

#[cfg(test)]
mod tests {
    use grey_inputs::Inputs;

    use crate::job::{Prepared, read};

    /// The refusal of a file, and the job of the task file that it shows.
    pub(super) fn converted(name: &str, text: &str) -> (String, Prepared) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        let error = read(&path, Inputs::default()).map(drop).unwrap_err();
        let (_, file) = error.message.split_once("\n\n").expect(&error.message);
        let saved = directory.path().join("saved.yaml");
        std::fs::write(&saved, file).unwrap();
        let prepared =
            read(&saved, Inputs::default()).unwrap_or_else(|error| panic!("{}\n{file}", error.message));
        (error.hint.unwrap_or_default(), prepared)
    }

    #[test]
    fn other_files_keep_their_own_errors() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text, said) in [
            ("a.txt", "echo hi", "must end in .toml, .yaml or .json"),
            ("a.yaml", "version: 1\njobs: []\n", "`task` has the list of tasks"),
            ("a.json", "{\"apiVersion\":\"v1\",\"kind\":\"Service\"}", "`task` is missing"),
            ("b.yaml", "version: 2.1\njobs: { test: { steps: [checkout] } }\n", "a file of CircleCI"),
        ] {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            let error = read(&path, Inputs::default()).map(drop).unwrap_err();
            assert!(error.message.contains(said), "{}", error.message);
        }
    }
}
