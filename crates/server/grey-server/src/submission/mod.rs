//! The way of a submission into the log, for requests and for the leader: it is completed, checked and proposed.

mod after_jobs;
pub mod checks;
pub mod claims;
pub mod flow;
mod local_worker;
mod output_rules;
pub mod outputs;
pub mod ownership;
mod placement;
pub mod rerun_spec;
pub mod run_as;
pub(crate) mod source_tasks;
pub mod uploads;
pub(crate) mod webhook;

use axum::http::HeaderMap;
use checks::{Validated, validate_and_measure};
use grey_api::{ErrorCode, JobCreated, Problem};
use grey_core::{Answer, COMMAND_LEVEL, Command, IdempotencyKey, JobId, Submit, TaskRange, limits};
use grey_health::Level;
use grey_node::clock::wall_ms;
use grey_replica::Replica;
use grey_request::{JobFields, TaskGroup, TenantSettings, placed, rejected, submission};
pub use local_worker::{Unplaceable, unplaceable_notes};
use source_tasks::{check_outputs_retained, check_source_tasks, earlier, name_tasks_of_earlier_jobs};

use crate::auth::{Scope, Submitter};
use crate::node::{LiveState, Monitoring, Node};
use crate::secrets::variable_set;

/// The time without a waiting client after which a job with these labels is cancelled.
pub(crate) fn client_timeout_ms(labels: &[(String, String)]) -> Result<Option<u64>, Problem> {
    let Some((key, time)) = labels.iter().find(|(key, _)| key == grey_api::JobRequest::CLIENT_TIMEOUT_LABEL)
    else {
        return Ok(None);
    };
    grey_io::units::duration_ms(time)
        .map(Some)
        .map_err(|reason| grey_request::refuse("labels", format!("the label `{key}`: {reason}")))
}

/// The labels of a job that repeats the tasks of another. The client of the first job does not wait for this one.
pub fn inherited_labels(labels: &[(String, String)]) -> impl Iterator<Item = (String, String)> {
    labels.iter().filter(|(key, _)| key != grey_api::JobRequest::CLIENT_TIMEOUT_LABEL).cloned()
}

/// Exports the span of a new job. `headers` are those of the request that submitted it.
pub fn trace_job(monitoring: &Monitoring, headers: Option<&HeaderMap>, created: &JobCreated) {
    if let (Some(traces), false, Ok(job)) = (&monitoring.traces, created.duplicate, created.job.parse()) {
        traces.submitted(job, created.tasks, headers);
    }
}

/// Checks and proposes a submission. Returns once it is durable and applied, with the tenant's level of
/// admission control.
pub async fn submit(
    node: &Node,
    submitter: &Submitter,
    key: Option<IdempotencyKey>,
    fields: JobFields,
    groups: Vec<TaskGroup>,
    unplaceable: Unplaceable,
) -> Result<(JobCreated, Level), Problem> {
    let (mut submission, positions) = prepared(node, submitter, key, fields, groups).await?;
    if submission.after_jobs().is_empty() {
        return propose(node, submitter.scope, submission, &positions, None, unplaceable).await;
    }
    let mut tries = 0;
    loop {
        tries += 1;
        after_jobs::add_results(&node.stored, submitter.id, &mut submission).await?;
        match propose(node, submitter.scope, submission.clone(), &positions, None, unplaceable).await {
            Err(problem) if after_jobs::has_just_ended(&problem) && tries < after_jobs::MAX_TRIES => {}
            other => return other,
        }
    }
}

/// Converts a request into a submission of its sender. Also returns the position of each group's first task in the
/// request.
pub async fn prepared(
    node: &Node,
    submitter: &Submitter,
    key: Option<IdempotencyKey>,
    mut fields: JobFields,
    mut groups: Vec<TaskGroup>,
) -> Result<(Submit, Vec<usize>), Problem> {
    if fields.listed > limits::BATCH_TASKS {
        let detail = format!("more than {} tasks are listed", limits::BATCH_TASKS);
        let problem = Problem::new(ErrorCode::OutOfBounds, detail).field("tasks");
        return Err(problem
            .limit(limits::BATCH_TASKS as u64)
            .hint("send several submissions, or one task with a `count`"));
    }
    if submitter.feature_level < COMMAND_LEVEL {
        fields.description = None;
        for group in &mut groups {
            group.request.drop_hints();
        }
    }
    let of_jobs = name_tasks_of_earlier_jobs(node, submitter.id, &mut groups).await?;
    placement::complete(&node.live, submitter, &mut groups).await?;
    output_rules::raise_limits(&node.live, submitter, &mut groups).await?;
    let positions = grey_request::positions(&groups);
    let settings = TenantSettings {
        tenant: &submitter.tenant,
        defaults: &submitter.defaults,
        least_isolation: submitter.least_isolation,
    };
    let sets: Vec<_> = groups.iter().map(|group| variable_set::encode(&group.request.secret_env)).collect();
    let mut submission = submission(submitter.id, &settings, key, fields, groups, wall_ms())?;
    variable_set::seal(&node.keys.keyring, node.keys.signing.cluster, &sets, &mut submission).await?;
    client_timeout_ms(&submission.labels)?;
    submission.submitter = submitter.name.clone();
    run_as::stamp(submitter, &mut submission);
    if submitter.feature_level >= COMMAND_LEVEL {
        output_rules::add_options(&mut submission);
    }
    check_source_tasks(&node.stored, submitter.scope, &submission, &of_jobs).await?;
    for (number, group) in submission.groups.iter().enumerate() {
        if let Some(reexecutions) = group.spec.options.reexecutions {
            let field = format!("tasks[{}].verify", positions.get(number).copied().unwrap_or(number));
            let needed = usize::from(reexecutions) + 1;
            checks::must_have_workers(&node.live, &field, (submission.tenant, &group.spec), None, needed)
                .await?;
        }
    }
    Ok((submission, positions))
}

/// Checks a submission and proposes it. `positions` has the position of each group's first task in the
/// request. `again` is the job that is run again, if any.
pub async fn propose(
    node: &Node,
    scope: Scope,
    submission: Submit,
    positions: &[usize],
    again: Option<JobId>,
    unplaceable: Unplaceable,
) -> Result<(JobCreated, Level), Problem> {
    propose_as(node, scope, submission, positions, again, unplaceable, Command::Submit).await
}

/// Like [`propose`], for a command that contains the submission.
pub(crate) async fn propose_as(
    node: &Node,
    scope: Scope,
    mut submission: Submit,
    positions: &[usize],
    again: Option<JobId>,
    unplaceable: Unplaceable,
    command: impl FnOnce(Submit) -> Command,
) -> Result<(JobCreated, Level), Problem> {
    let validated = validate_and_measure(node, scope, &mut submission, positions, again, unplaceable).await;
    let Validated { unnamed, notes } = match validated {
        Ok(validated) => validated,
        // The content of a submission that was accepted before may be gone.
        Err(problem) => {
            return repeated(&node.live, &submission)
                .await?
                .map(|created| (created, Level::Normal))
                .ok_or(problem);
        }
    };
    let (tenant, named) = (submission.tenant, submission.inputs().blobs().collect());
    let earlier = earlier(&submission);
    // The lock keeps the collector from removing these output files until the new job refers to them.
    let naming = match earlier.is_empty() {
        true => None,
        false => Some(node.stored.retention.pause_collector().await),
    };
    check_outputs_retained(&node.stored, earlier).await?;
    node.stored.must_have_room()?;
    let at = |group: usize| positions.get(group).copied().unwrap_or(group);
    let spare_ids = submission.flow.spare_ids();
    let has_gate = spare_ids > 0 || submission.groups.iter().any(|group| group.spec.options.cache.is_some());
    let (answer, level) = node.live.control.propose_at_level(command(submission)).await?;
    drop(naming);
    if has_gate {
        node.cache.new_gates.notify_one();
    }
    match answer.map_err(|rejection| rejected(&placed(rejection, at)))? {
        Answer::Submitted { job, tasks, duplicate } => {
            if !duplicate {
                claims::move_to_job(&node.stored, (tenant, job, tasks.first), named, unnamed).await;
            }
            Ok((JobCreated { notes, ..job_created(job, (tasks, spare_ids), duplicate) }, level))
        }
        other => Err(Problem::new(ErrorCode::Internal, format!("unexpected answer {other:?}"))),
    }
}

fn job_created(job: JobId, (ids, spare_ids): (TaskRange, u32), duplicate: bool) -> JobCreated {
    JobCreated {
        job: job.to_string(),
        first_task: ids.first.to_string(),
        tasks: ids.count.saturating_sub(spare_ids),
        duplicate,
        notes: Vec::new(),
    }
}

/// The job that the same submission has created with its idempotency key.
async fn repeated(live: &LiveState, submission: &Submit) -> Result<Option<JobCreated>, Problem> {
    let (tenant, Some(key)) = (submission.tenant, submission.key.clone()) else { return Ok(None) };
    let found =
        live.control.read_linearizable(move |replica: &Replica| replica.state().job_of_key(tenant, &key));
    Ok(found.await?.map(|(job, tasks)| job_created(job, (tasks, submission.flow.spare_ids()), true)))
}
