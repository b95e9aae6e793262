//! The service `Execution`. The name of an operation has its task and its action, so every server can follow it.

mod output_limit;

use bazel_remote_apis::build::bazel::remote::execution::v2::execution_server::Execution;
use bazel_remote_apis::build::bazel::remote::execution::v2::execution_stage::Value as Stage;
use bazel_remote_apis::build::bazel::remote::execution::v2::{
    ExecuteOperationMetadata, ExecuteRequest, ExecuteResponse, RequestMetadata, WaitExecutionRequest,
};
use bazel_remote_apis::google::longrunning::{Operation, operation};
use futures_util::{StreamExt, stream};
use grey_api::{JobRequest, JobStatus, TaskRequest, TaskStatus, calls};
use grey_directory::Blob;
use grey_request::limits;
use output_limit::FreeStorage;
use prost::Message;
use tonic::{Code, Request, Response, Status};

use super::{Answer, Answers, Services, USUAL_PRIORITY};
use crate::action::Action;
use crate::caller::{Caller, fresh_key, tenant_of};
use crate::digest::{check_function, digest, named, of_text};
use crate::input_root;
use crate::outputs::action_result;
use crate::status::{Result, any, embedded, if_found};

const METADATA_HEADER: &str = "build.bazel.remote.execution.v2.requestmetadata-bin";
/// The time after which the start of a task shows. Its end shows at once.
const QUEUED_POLL_MS: u64 = 1_000;
/// The time after which an unchanged operation is sent again. Clients and proxies end silent streams.
const REPEAT_MS: u64 = 20_000;

/// The state of the operation for an action and its task. Before the submission, it has no task.
fn operation((action, task): (Blob, &str), stage: Stage, response: Option<ExecuteResponse>) -> Operation {
    let metadata = ExecuteOperationMetadata {
        stage: stage.into(),
        action_digest: Some(digest(action)),
        ..Default::default()
    };
    Operation {
        name: format!("operations/{task}/{}/{}", action.digest, action.size_bytes),
        metadata: Some(any("build.bazel.remote.execution.v2.ExecuteOperationMetadata", &metadata)),
        done: response.is_some(),
        result: response.map(|response| {
            operation::Result::Response(any("build.bazel.remote.execution.v2.ExecuteResponse", &response))
        }),
    }
}

fn failed(status: &Status) -> ExecuteResponse {
    ExecuteResponse { status: Some(embedded(status)), ..ExecuteResponse::default() }
}

fn done(id: (Blob, &str), response: ExecuteResponse) -> Answers<Operation> {
    stream::iter([Ok(operation(id, Stage::Completed, Some(response)))]).boxed()
}

/// The response for a task that has ended. A failure of its own program is a result, and no error.
async fn response(caller: &Caller, action: &Action, task: &TaskStatus) -> Result<ExecuteResponse> {
    let message = format!("Grey's task {}: {}", task.id, task.reason.as_deref().unwrap_or(&task.state));
    let Some(result) = task.last_result().filter(|_| task.state != "cancelled") else {
        return Ok(failed(&Status::new(
            if task.state == "cancelled" { Code::Cancelled } else { Code::Unavailable },
            message,
        )));
    };
    let code = match result.outcome.as_str() {
        "exited" | "signaled" | "out_of_memory" | "command_not_found" | "command_not_executable" => Code::Ok,
        "timed_out" => Code::DeadlineExceeded,
        "output_limit" | "output_refused" | "input_refused" => Code::FailedPrecondition,
        _ => Code::Unavailable,
    };
    match action_result(caller, action, result).await {
        Ok(found) => Ok(ExecuteResponse {
            result: Some(found),
            cached_result: result.cached_from.is_some(),
            message: message.clone(),
            ..failed(&Status::new(code, if code == Code::Ok { String::new() } else { message }))
        }),
        Err(status) if status.code() == Code::FailedPrecondition => Ok(failed(&status)),
        // The next call runs the action again.
        Err(status) if status.code() == Code::NotFound => Ok(failed(&Status::unavailable(status.message()))),
        Err(status) => Err(status),
    }
}

/// Runs an action again whose task has exceeded an output limit that Grey chose. Returns the new task.
async fn run_with_more_room(caller: &Caller, action: &Action, ended: &TaskStatus) -> Result<Option<String>> {
    let has_exceeded =
        ended.state == "failed" && ended.last_result().is_some_and(|result| result.outcome == "output_limit");
    let Some(before) = ended.resources.as_ref().filter(|_| has_exceeded) else { return Ok(None) };
    let mut task = action.task(caller).await?;
    let limit = FreeStorage::of(caller, Some(&ended.tenant)).await?.limit_after(before.output_limit_bytes);
    let Some(limit) = limit.filter(|_| task.output_limit_bytes.is_none()) else { return Ok(None) };
    (task.output_limit_bytes, task.priority) = (Some(limit), Some(before.priority));
    task.name = Some(ended.name.clone()).filter(|name| !name.is_empty());
    // The first task has run, so the cache has no result that the client wants.
    task.cache = task.cache.map(|_| "refresh".to_owned());
    if let Some(root) = task.directories.first_mut() {
        *root = input_root::stored(caller, action.root).await?;
    }
    let JobStatus { name, tenant, labels, .. } = caller.call(calls::get_job(&ended.job)).await?;
    let job = JobRequest { name, tenant: Some(tenant), labels, tasks: vec![task], ..JobRequest::default() };
    // The operation keeps its name, so a client that connects again comes here again, and finds the job by its key.
    let key = format!("output-limit-{}-{limit}", ended.id);
    Ok(Some(caller.call(calls::submit_job(&job, Some(&key))).await?.first_task))
}

/// The states of a task's operation, after one with `stage`. A task goes on when its client leaves.
fn follow(caller: Caller, action: Action, task: String, stage: Stage) -> Answers<Operation> {
    let begin = (caller, action, task.clone(), task, stage);
    let updates = stream::try_unfold(begin, |(caller, action, first, mut task, shown)| async move {
        let (wait_ms, polls) = match shown {
            Stage::Completed => return Ok(None),
            Stage::Queued => (QUEUED_POLL_MS, REPEAT_MS / QUEUED_POLL_MS),
            Stage::Executing => (REPEAT_MS, 1),
            Stage::Unknown | Stage::CacheCheck => (0, 1),
        };
        let (mut stage, mut answer) = (shown, None);
        for _ in 0..polls {
            let status = caller.call(calls::get_task(&task).wait_ms(wait_ms)).await?;
            stage = if status.state == "running" { Stage::Executing } else { Stage::Queued };
            if let Some(next) = run_with_more_room(&caller, &action, &status).await? {
                task = next;
            } else if status.ended() {
                (stage, answer) = (Stage::Completed, Some(response(&caller, &action, &status).await?));
            }
            if stage != shown {
                break;
            }
        }
        Ok(Some((operation((action.blob, &first), stage, answer), (caller, action, first, task, stage))))
    });
    updates.boxed()
}

/// A job for 1 action. The jobs of an invocation are a group.
fn job(tenant: Option<&str>, task: TaskRequest, about: &RequestMetadata) -> JobRequest {
    let short = |text: &str| {
        text.get(..text.floor_char_boundary(limits::NAME_BYTES))
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    let labels = [("group", &about.tool_invocation_id), ("target", &about.target_id)];
    JobRequest {
        name: about
            .tool_details
            .as_ref()
            .and_then(|tool| short(&tool.tool_name))
            .unwrap_or("build".to_owned()),
        tenant: tenant.map(str::to_owned),
        labels: labels.into_iter().filter_map(|(key, value)| Some((key.to_owned(), short(value)?))).collect(),
        tasks: vec![TaskRequest { name: short(&about.action_mnemonic), ..task }],
        ..JobRequest::default()
    }
}

async fn start(
    caller: Caller,
    blob: Blob,
    request: &ExecuteRequest,
    about: &RequestMetadata,
) -> Result<Answers<Operation>> {
    let action = Action::read(&caller, blob).await?;
    let (mut task, mut must_run) = (action.task(&caller).await?, request.skip_cache_lookup);
    let tenant = tenant_of(&request.instance_name);
    if task.cache.is_some()
        && !must_run
        && let Some(hit) = if_found(caller.call(calls::look_up_task(&task).tenant(tenant)).await)?
    {
        match if_found(action_result(&caller, &action, &hit).await)? {
            None => must_run = true,
            result => {
                return Ok(done(
                    (blob, &hit.task),
                    ExecuteResponse { result, cached_result: true, ..failed(&Status::ok("")) },
                ));
            }
        }
    }
    if must_run && task.cache.is_some() {
        task.cache = Some("refresh".to_owned());
    }
    let priority = request.execution_policy.map(|policy| policy.priority).filter(|priority| *priority != 0);
    task.priority =
        priority.map(|priority| USUAL_PRIORITY.saturating_sub(priority).clamp(0, u8::MAX.into()) as u8);
    if let Some(root) = task.directories.first_mut() {
        *root = input_root::stored(&caller, action.root).await?;
    }
    if task.output_limit_bytes.is_none() {
        task.output_limit_bytes = Some(FreeStorage::of(&caller, tenant).await?.first_limit());
    }
    let created = caller.call(calls::submit_job(&job(tenant, task, about), Some(&fresh_key()?))).await?;
    let queued = operation((blob, &created.first_task), Stage::Queued, None);
    Ok(stream::iter([Ok(queued)]).chain(follow(caller, action, created.first_task, Stage::Queued)).boxed())
}

#[tonic::async_trait]
impl Execution for Services {
    type ExecuteStream = Answers<Operation>;
    type WaitExecutionStream = Answers<Operation>;

    async fn execute(&self, request: Request<ExecuteRequest>) -> Answer<Answers<Operation>> {
        let about = request
            .metadata()
            .get_bin(METADATA_HEADER)
            .and_then(|value| RequestMetadata::decode(value.to_bytes().ok()?).ok());
        let (caller, request) = Caller::of(request)?;
        check_function(request.digest_function)?;
        let blob = named(request.action_digest.as_ref())?;
        match start(caller, blob, &request, &about.unwrap_or_default()).await {
            // The trailers of a call have no room for many missing blobs, and Bazel follows a delay only in a response.
            Err(status) if !status.details().is_empty() => {
                Ok(Response::new(done((blob, "none"), failed(&status))))
            }
            started => started.map(Response::new),
        }
    }

    async fn wait_execution(&self, request: Request<WaitExecutionRequest>) -> Answer<Answers<Operation>> {
        let (caller, request) = Caller::of(request)?;
        let unknown = || Status::not_found("there is no such operation; call Execute again");
        let (task, action) = request
            .name
            .strip_prefix("operations/t")
            .and_then(|rest| rest.split_once('/'))
            .ok_or_else(unknown)?;
        let (task, action) = task.parse::<u64>().ok().zip(of_text(action).ok()).ok_or_else(unknown)?;
        let action = Action::read(&caller, action)
            .await
            .map_err(|status| if status.code() == Code::FailedPrecondition { unknown() } else { status })?;
        Ok(Response::new(follow(caller, action, format!("t{task}"), Stage::Unknown)))
    }
}
