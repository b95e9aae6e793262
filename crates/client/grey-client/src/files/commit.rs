//! The commit from which a job's files come, as labels of the job and as an attachment of its bundle.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use grey_api::JobRequest;
use grey_inputs::{CommitError, Difference, Inputs};
use grey_request::COMMIT_LABELS;
use grey_request::limits::{LABELS, NAME_BYTES};

use crate::{Progress, Reporter, harmless};

pub const ATTACHMENT: &str = "commit";
/// The most labels beside those of the commit. A schedule and a re-execution each add one more.
pub(crate) const MAX_OTHER_LABELS: usize = LABELS - COMMIT_LABELS.len() - 2;

/// The relation of a job's files to its commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Files {
    Same,
    /// The job came from options or from a pipe, and not from a task file.
    SameInputs,
    Differ,
}

impl Files {
    fn name(self) -> &'static str {
        match self {
            Files::Same => "same",
            Files::SameInputs => "same-inputs",
            Files::Differ => "differ",
        }
    }
}

/// The submitter's word. Nobody signs it, so a reader checks it against a clone.
pub struct Claim {
    pub commit: String,
    pub files: Files,
}

impl fmt::Display for Claim {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.commit, self.files.name())
    }
}

impl Claim {
    fn new(commit: &str, files: &str) -> Option<Claim> {
        let files =
            [Files::Same, Files::SameInputs, Files::Differ].into_iter().find(|one| one.name() == files)?;
        let is_id = matches!(commit.len(), 40 | 64)
            && commit.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        is_id.then(|| Claim { commit: commit.to_owned(), files })
    }

    pub fn of_attachment(text: &str) -> Option<Claim> {
        text.split_once(' ').and_then(|(commit, files)| Claim::new(commit, files))
    }

    /// The claim of a job, and the first differences.
    pub fn of_labels(labels: &BTreeMap<String, String>) -> Option<(Claim, &str)> {
        let [commit, files] = COMMIT_LABELS.map(|label| labels.get(label));
        let (files, differences) = files?.split_once(": ").unwrap_or((files?, ""));
        Some((Claim::new(commit?, files)?, differences))
    }
}

/// The line about the commit in a job's status; empty without one.
pub fn commit_line(labels: &BTreeMap<String, String>) -> String {
    match Claim::of_labels(labels) {
        None => String::new(),
        Some((Claim { commit, files: Files::Differ }, differences)) => {
            format!("its files differ from commit {commit}: {}\n", harmless(differences))
        }
        Some((Claim { commit, .. }, _)) => format!("its files are those of commit {commit}\n"),
    }
}

/// Names as many differences as fit, and counts the others.
pub fn listed(differences: &BTreeMap<PathBuf, Difference>, max_bytes: usize) -> String {
    let (mut named, mut text) = (Vec::new(), format!("{} path(s)", differences.len()));
    for (path, difference) in differences {
        named.push(format!("`{}` ({difference})", harmless(&path.to_string_lossy())));
        let longer = match differences.len() - named.len() {
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        };
        if longer.len() > max_bytes {
            break;
        }
        text = longer;
    }
    text
}

/// Labels a job with the commit of its files, if they come from a work tree. No submission fails because of this.
pub fn record_commit(job: &mut JobRequest, inputs: &Inputs, reporter: &dyn Reporter) {
    let skip = |why: &dyn fmt::Display| reporter.note(&format!("the job does not record its commit: {why}"));
    if inputs.digests().next().is_none() || COMMIT_LABELS.iter().any(|label| job.labels.contains_key(*label))
    {
        return;
    }
    let found = match reporter
        .during_blocking("comparing the files with their commit", || inputs.compare_with_commit(None))
    {
        Ok(found) if found.has_inputs && found.tracked > 0 => found,
        Ok(_) | Err(CommitError::NoWorkTree | CommitError::NoCommit) => return,
        Err(error) => return skip(&error),
    };
    if job.labels.len() > MAX_OTHER_LABELS {
        return skip(&format!("it has more than {MAX_OTHER_LABELS} labels"));
    }
    let (same, mut differences) =
        (if found.task_file.is_some() { Files::Same } else { Files::SameInputs }, found.inputs);
    differences.extend(found.task_file.into_iter().flatten());
    let mut files = same.name().to_owned();
    if !differences.is_empty() {
        files = format!("{}: ", Files::Differ.name());
        files.push_str(&listed(&differences, NAME_BYTES - files.len()));
    }
    job.labels.extend(COMMIT_LABELS.map(str::to_owned).into_iter().zip([found.commit, files]));
}
