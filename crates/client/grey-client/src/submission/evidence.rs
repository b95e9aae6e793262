//! The labels from which a bundle is made later, and the things that will keep a reviewer from verifying it.

use std::collections::BTreeSet;

use grey_api::JobRequest;
use grey_inputs::Inputs;
use grey_request::limits::{LABELS, NAME_BYTES};
use grey_request::{BUILDS_LABEL, GAPS_LABELS};
use grey_taskfile::{Description, Kind, Prepared, TaskFacts};

use crate::environment::{Built, file_name};
use crate::files::commit::{Claim, record_commit};
use crate::{Reporter, harmless};

/// A schedule and a re-execution each add a label.
const MAX_LABELS: usize = LABELS - 2;

/// Labels a job with its commit and the builds of its environments. Returns the gaps that its bundle will have.
pub(super) fn record(
    job: &mut JobRequest,
    inputs: &Inputs,
    built: &[Built],
    reporter: &dyn Reporter,
) -> BTreeSet<String> {
    built.iter().flat_map(|one| &one.evidence.files).for_each(|file| inputs.note_read(file));
    record_commit(job, inputs, reporter);
    let mut gaps = BTreeSet::new();
    let builds = BTreeSet::from_iter(built.iter().flat_map(|one| &one.evidence.builds).map(String::as_str));
    let builds = Vec::from_iter(builds).join(" ");
    if builds.len() > NAME_BYTES || (job.labels.len() >= MAX_LABELS && !builds.is_empty()) {
        gaps.insert("its labels have no room for the builds of its environments".to_owned());
    } else if !builds.is_empty() {
        job.labels.insert(BUILDS_LABEL.to_owned(), builds);
    }
    for one in built.iter().filter(|one| !one.evidence.gaps.is_empty()) {
        let all = Vec::from_iter(one.evidence.gaps.iter().map(String::as_str)).join(", and ");
        gaps.insert(format!("for the environment of {}, {all}", file_name(&one.source)));
    }
    let has = |test: fn(&grey_api::TaskRequest) -> bool| job.tasks.iter().any(test);
    let of_tasks = [
        (
            has(|task| !task.secret_env.is_empty()),
            "no signature covers the names in `secret_env` or --env-file",
        ),
        (has(|task| task.gang.is_some()), "no signature covers a gang"),
        (
            inputs.pinned_images().iter().any(|(name, _)| name.digest.is_none()),
            "an image has a tag instead of a digest",
        ),
    ];
    gaps.extend(of_tasks.into_iter().filter(|(applies, _)| *applies).map(|(_, gap)| gap.to_owned()));
    gaps
}

/// The description of a job from a Git work tree. No other can be compared with a clone.
pub(super) fn description(prepared: &Prepared, shell_variables: &BTreeSet<String>) -> Option<Description> {
    let mut description = prepared.description.clone()?;
    let directory = prepared.directory.canonicalize().ok()?;
    let below = directory.strip_prefix(grey_inputs::work_tree_around(&directory)?).ok()?;
    description.directory = String::from_utf8(grey_files::portable(below)).ok()?;
    description.no_defaults = prepared.project.is_none();
    // The description has one set of variables for all tasks.
    if let [task] = &prepared.request.tasks[..] {
        description
            .add_variables(task.env.iter().filter(|(name, _)| shell_variables.contains(*name)).collect());
    }
    Some(description)
}

/// Gives commands the commit that [`record`] has found. A task has no `.git` in which it could look.
pub(super) fn tell_commit(job: &mut JobRequest, facts: &[TaskFacts]) {
    let Some((Claim { commit, .. }, _)) = Claim::of_labels(&job.labels) else { return };
    for (task, facts) in job.tasks.iter_mut().zip(facts) {
        if facts.kind == Kind::Command {
            task.commit = Some(commit.clone());
        }
    }
}

/// Keeps the gaps for the export of the job. Only a job of a repository is likely to be published.
pub(super) fn remember(job: &mut JobRequest, gaps: BTreeSet<String>) {
    if Claim::of_labels(&job.labels).is_none() {
        return;
    }
    let text = harmless(&Vec::from_iter(gaps).join("; "));
    let mut rest = text.as_str();
    for label in GAPS_LABELS {
        if rest.is_empty() || job.labels.len() >= MAX_LABELS {
            return;
        }
        let (part, later) = rest.split_at(rest.floor_char_boundary(NAME_BYTES));
        job.labels.insert(label.to_owned(), part.to_owned());
        rest = later;
    }
}
