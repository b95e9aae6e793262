//! The labels of a job, as pages show them.

use grey_api::JobStatus;
use grey_io::escapes::plain;
use grey_request::COMMIT_LABELS;

use crate::filters::Filters;

/// The start of the labels that Grey sets itself.
const OWN: &str = "grey.";
const COMMIT_DIGITS: usize = 7;

/// The job's commit and the labels of its user, each after the address of the list with it as a further filter.
pub(crate) fn shown(job: &JobStatus, filters: &Filters) -> Vec<(String, String)> {
    let [commit_label, files_label] = COMMIT_LABELS;
    let mut shown = Vec::new();
    if let Some(commit) = job.labels.get(commit_label) {
        let mut text: String = commit.chars().take(COMMIT_DIGITS).collect();
        if job.labels.get(files_label).is_some_and(|files| files.starts_with("differ")) {
            text += ", modified";
        }
        shown.push((filters.with_label(&format!("{commit_label}={commit}")).address(), text));
    }
    for (key, value) in &job.labels {
        if !key.starts_with(OWN) {
            let label = format!("{key}={value}");
            shown.push((filters.with_label(&label).address(), plain(&label)));
        }
    }
    shown
}
