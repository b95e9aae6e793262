//! The labels from which a bundle is made later.

use std::collections::BTreeSet;

use grey_api::JobRequest;
use grey_inputs::Inputs;
use grey_request::BUILDS_LABEL;
use grey_request::limits::{LABELS, NAME_BYTES};
use grey_taskfile::{Kind, TaskFacts};

use crate::Reporter;
use crate::environment::Built;
use crate::files::commit::{Claim, record_commit};

/// A schedule and a re-execution each add a label.
const MAX_LABELS: usize = LABELS - 2;

/// Labels a job with its commit and the builds of its environments.
pub(super) fn record(job: &mut JobRequest, inputs: &Inputs, built: &[Built], reporter: &dyn Reporter) {
    built.iter().flat_map(|one| &one.evidence.files).for_each(|file| inputs.note_read(file));
    record_commit(job, inputs, reporter);
    let builds = BTreeSet::from_iter(built.iter().flat_map(|one| &one.evidence.builds).map(String::as_str));
    let builds = Vec::from_iter(builds).join(" ");
    if !builds.is_empty() && builds.len() <= NAME_BYTES && job.labels.len() < MAX_LABELS {
        job.labels.insert(BUILDS_LABEL.to_owned(), builds);
    }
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
