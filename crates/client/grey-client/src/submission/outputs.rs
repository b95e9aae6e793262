//! The files that tasks from the command line keep, and the default of their output limit.

use std::collections::BTreeSet;

use grey_api::{Client, JobRequest, TaskRequest, calls};

/// The output limit for the files of a project. They can be the whole result of a long run.
const PROJECT_OUTPUT_BYTES: u64 = 4 << 30;
const EVERYTHING: &str = "**";

pub(super) fn has_project(task: &TaskRequest) -> bool {
    task.directories.iter().any(|directory| directory.path.is_empty())
}

fn has_outputs(task: &TaskRequest) -> bool {
    !task.outputs.is_empty() || !task.optional_outputs.is_empty() || !task.output_paths.is_empty()
}

/// Whether a task keeps all new and changed files, and names none.
pub(super) fn keeps_changes(task: &TaskRequest) -> bool {
    task.outputs.is_empty() && task.optional_outputs == [EVERYTHING]
}

/// Lets a task whose files the user has asked for keep all new and changed ones, unless it names outputs.
pub fn keep_changes(task: &mut TaskRequest) {
    if !has_outputs(task) {
        task.optional_outputs.push(EVERYTHING.to_owned());
        task.output_limit_bytes.get_or_insert(PROJECT_OUTPUT_BYTES);
    }
}

/// Lets the tasks of projects keep their changes although nobody has asked for them, wherever that changes no result.
pub(super) fn keep_unasked_changes(tasks: &mut [TaskRequest]) {
    let sources = tasks
        .iter()
        .flat_map(|task| task.inputs_from.iter().map(|input| &input.task).chain(&task.items_from));
    let sources: BTreeSet<String> = sources.cloned().collect();
    for task in tasks.iter_mut().filter(|task| has_project(task) && !has_outputs(task)) {
        let is_source = task.name.as_ref().is_some_and(|name| sources.contains(name));
        // A second run would be compared by these files, too.
        let is_compared = task.verify.is_some() || task.reproducible;
        if !is_source && !is_compared && task.executor.as_deref() != Some("noop") {
            task.optional_outputs.push(EVERYTHING.to_owned());
            task.best_effort_outputs = true;
        }
    }
}

/// Gives the chosen tasks that keep files the limit of projects. A running task reserves its limit in a storage quota, so
/// a tenant with one keeps its own default.
pub(super) async fn raise_output_limit(
    request: &mut JobRequest,
    is_chosen: impl Fn(&TaskRequest) -> bool,
    client: &Client,
) {
    let is_open =
        |task: &TaskRequest| task.output_limit_bytes.is_none() && has_outputs(task) && is_chosen(task);
    if request.tasks.iter().any(is_open) && may_raise(request.tenant.as_deref(), client).await == Some(true) {
        for task in request.tasks.iter_mut().filter(|task| is_open(task)) {
            task.output_limit_bytes = Some(PROJECT_OUTPUT_BYTES);
        }
    }
}

/// `None` if the cluster does not tell. The submission then gets the refusal, if there is one.
async fn may_raise(tenant: Option<&str>, client: &Client) -> Option<bool> {
    let name = match tenant {
        Some(name) => name.to_owned(),
        None => client.call(calls::get_capacity()).await.ok()?.tenant,
    };
    let tenant = client.call(calls::get_tenant(&name)).await.ok()?;
    Some(
        tenant.quota.limits.max_storage_bytes.is_none()
            && tenant.defaults.output_limit_bytes < PROJECT_OUTPUT_BYTES,
    )
}
