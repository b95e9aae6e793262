//! The rules for output files that hold whichever client has submitted a task.

use std::sync::Arc;

use grey_api::{Problem, TaskRequest};
use grey_core::{ExecutorKind, QuotaResource, Submit, TaskSpec};
use grey_request::TaskGroup;

use crate::auth::Submitter;
use crate::node::LiveState;

/// The default output limit of tasks whose files can be the whole result of a long run.
const LARGE_OUTPUT_BYTES: u64 = 4 << 30;

fn wants_large_limit(task: &TaskRequest) -> bool {
    let works_on_users_files = task.has_project() || task.items.is_some();
    task.output_limit_bytes.is_none()
        && (task.keeps_everything() || (task.has_outputs() && works_on_users_files))
}

/// A running task reserves its limit in a storage quota, so a tenant with such a quota keeps its own default.
pub(super) async fn raise_limits(
    live: &LiveState,
    submitter: &Submitter,
    groups: &mut [TaskGroup],
) -> Result<(), Problem> {
    if submitter.defaults.output_limit_bytes >= LARGE_OUTPUT_BYTES
        || !groups.iter().any(|group| wants_large_limit(&group.request))
    {
        return Ok(());
    }
    let tenant = submitter.id;
    let quota =
        live.control.read_local(move |replica| replica.state().limit_of(tenant, &QuotaResource::Storage));
    if quota.await?.is_none() {
        for group in groups.iter_mut().filter(|group| wants_large_limit(&group.request)) {
            group.request.output_limit_bytes = Some(LARGE_OUTPUT_BYTES);
        }
    }
    Ok(())
}

fn names_no_outputs(spec: &TaskSpec) -> bool {
    let options = &spec.options;
    spec.outputs.is_empty()
        && options.optional_outputs.as_deref().is_some_and(|patterns| patterns == [TaskRequest::EVERYTHING])
        && options.best_effort_outputs.is_none()
        && options.reexecutions.is_none()
}

/// Sets the options that no request has: results name their private outputs, and `**` alone stands for all that a task
/// writes.
pub(super) fn add_options(submission: &mut Submit) {
    for group in &mut submission.groups {
        // Writing to shared options would copy them, so each write has a condition.
        if group.spec.executor == ExecutorKind::Process && group.spec.options.private_inputs.is_none() {
            group.spec.options.private_inputs = Some(Arc::default());
        }
        if names_no_outputs(&group.spec) {
            group.spec.options.keep_all = Some(());
        }
    }
}
