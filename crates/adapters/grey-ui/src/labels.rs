//! The labels of a job, as pages show them.

use grey_api::JobStatus;
use grey_request::COMMIT_LABELS;

use crate::text::encoded;

/// The start of the labels that Grey sets itself.
const OWN: &str = "grey.";
const COMMIT_DIGITS: usize = 7;

/// The address of the jobs with a label.
pub(crate) fn with_label(label: &str) -> String {
    format!("/ui?label={}", encoded(label))
}

/// The job's commit and the labels of its user, each after the address of the jobs that have it.
pub(crate) fn shown(job: &JobStatus) -> Vec<(String, String)> {
    let [commit_label, files_label] = COMMIT_LABELS;
    let commit = job.labels.get(commit_label).map(|commit| {
        let is_modified = job.labels.get(files_label).is_some_and(|files| files.starts_with("differ"));
        let short: String = commit.chars().take(COMMIT_DIGITS).collect();
        (
            with_label(&format!("{commit_label}={commit}")),
            if is_modified { short + ", modified" } else { short },
        )
    });
    let of_user = job
        .labels
        .iter()
        .filter(|(key, _)| !key.starts_with(OWN))
        .map(|(key, value)| format!("{key}={value}"));
    commit.into_iter().chain(of_user.map(|label| (with_label(&label), label))).collect()
}
