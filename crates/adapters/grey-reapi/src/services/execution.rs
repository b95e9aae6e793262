//! The service `Execution`. The name of an operation has its task and its action, so every server can follow it.

mod no_worker;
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
use no_worker::WorkerWait;
use output_limit::FreeStorage;
use prost::Message;
use tonic::{Code, Request, Response, Status};

use super::{Answer, Answers, Services, USUAL_PRIORITY};
use crate::action::Action;
use crate::caller::{Caller, Sender, fresh_key};
use crate::digest::{check_function, digest, named, of_text};
use crate::outputs::action_result;
use crate::status::{Result, any, embedded, if_found};

const METADATA_HEADER: &str = "build.bazel.remote.execution.v2.requestmetadata-bin";
/// The time after which the start of a task shows. Its end shows at once.
const QUEUED_POLL_MS: u64 = 1_000;
/// The time after which an unchanged operation is sent again. Clients and proxies end silent streams.
const REPEAT_MS: u64 = 20_000;
/// The time without a waiting client after which the leader cancels an action.
const CLIENT_TIMEOUT: &str = "30s";

/// The state of the operation for an action and its task. Before the submission, it has no task.
fn operation(
    (caller, action, task): (&Caller, Blob, &str),
    stage: Stage,
    response: Option<ExecuteResponse>,
) -> Operation {
    let metadata = ExecuteOperationMetadata {
        stage: stage.into(),
        action_digest: Some(digest(action)),
        ..Default::default()
    };
    let separator = if caller.instance.is_empty() { "" } else { "/" };
    Operation {
        name: format!(
            "{}{separator}operations/{task}/{}/{}",
            caller.instance, action.digest, action.size_bytes
        ),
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

fn done(id: (&Caller, Blob, &str), response: ExecuteResponse) -> Answers<Operation> {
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
    action.store_inputs(caller, &mut task).await?;
    let JobStatus { name, tenant, labels, .. } = caller.call(calls::get_job(&ended.job)).await?;
    let job = JobRequest { name, tenant: Some(tenant), labels, tasks: vec![task], ..JobRequest::default() };
    // The operation keeps its name, so a client that connects again comes here again, and finds the job by its key.
    let key = format!("output-limit-{}-{limit}", ended.id);
    Ok(Some(caller.call(calls::submit_job(&job, Some(&key)).refuse_unplaceable(true)).await?.first_task))
}

fn unknown_operation() -> Status {
    Status::not_found("there is no such operation; call Execute again")
}

/// An operation for which a client waits. Its long polls keep the leader from cancelling the task.
struct Followed {
    caller: Caller,
    action: Action,
    /// The task in the operation's name.
    first: String,
    task: String,
    shown: Stage,
    worker_wait: WorkerWait,
}

impl Followed {
    /// The stage after a wait, with the response if it is the last one.
    async fn poll(&mut self, wait_ms: u64) -> Result<(Stage, Option<ExecuteResponse>)> {
        let Followed { caller, action, task, shown, worker_wait, .. } = self;
        let mut status = caller.call(calls::get_task(task).wait_ms(wait_ms)).await?;
        while let Some(next) = run_with_more_room(caller, action, &status).await? {
            status = caller.call(calls::get_task(&next).wait_ms(0)).await?;
            *task = next;
        }
        let answer = match status.state.as_str() {
            "running" => return Ok((Stage::Executing, None)),
            // The client was away for too long, and still wants the result.
            "cancelled" if *shown == Stage::Unknown => return Err(unknown_operation()),
            _ if status.ended() => Some(response(caller, action, &status).await?),
            _ => worker_wait.give_up(caller, task).await?.as_ref().map(failed),
        };
        Ok((if answer.is_some() { Stage::Completed } else { Stage::Queued }, answer))
    }

    async fn next(mut self) -> Result<Option<(Operation, Followed)>> {
        let (wait_ms, polls) = match self.shown {
            Stage::Completed => return Ok(None),
            Stage::Queued => (QUEUED_POLL_MS, REPEAT_MS / QUEUED_POLL_MS),
            Stage::Executing => (REPEAT_MS, 1),
            Stage::Unknown | Stage::CacheCheck => (0, 1),
        };
        let (mut stage, mut answer) = (self.shown, None);
        for _ in 0..polls {
            (stage, answer) = self.poll(wait_ms).await?;
            if stage != self.shown {
                break;
            }
        }
        self.shown = stage;
        Ok(Some((operation((&self.caller, self.action.blob, &self.first), stage, answer), self)))
    }
}

/// The states of a task's operation, after one with the stage `shown`.
fn follow(caller: Caller, action: Action, task: String, shown: Stage) -> Answers<Operation> {
    let (first, worker_wait) = (task.clone(), WorkerWait::new(&action));
    stream::try_unfold(Followed { caller, action, first, task, shown, worker_wait }, Followed::next).boxed()
}

/// A job for 1 action. The jobs of an invocation are a group.
fn job(tenant: Option<&str>, task: TaskRequest, about: &RequestMetadata) -> JobRequest {
    let short = |text: &str| {
        text.get(..text.floor_char_boundary(limits::NAME_BYTES))
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };
    let labels = [
        ("group", about.tool_invocation_id.as_str()),
        ("target", &about.target_id),
        (JobRequest::CLIENT_TIMEOUT_LABEL, CLIENT_TIMEOUT),
    ];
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
    let tenant = caller.tenant();
    if task.cache.is_some()
        && !must_run
        && let Some(hit) = if_found(caller.call(calls::look_up_task(&task).tenant(tenant)).await)?
    {
        match if_found(action_result(&caller, &action, &hit).await)? {
            None => must_run = true,
            result => {
                return Ok(done(
                    (&caller, blob, &hit.task),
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
    action.store_inputs(&caller, &mut task).await?;
    if task.output_limit_bytes.is_none() {
        task.output_limit_bytes = Some(FreeStorage::of(&caller, tenant).await?.first_limit());
    }
    let created = caller
        .call(calls::submit_job(&job(tenant, task, about), Some(&fresh_key()?)).refuse_unplaceable(true))
        .await?;
    let queued = operation((&caller, blob, &created.first_task), Stage::Queued, None);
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
        let (caller, request) = Caller::of(request, |request| &request.instance_name).await?;
        check_function(request.digest_function)?;
        let blob = named(request.action_digest.as_ref())?;
        match start(caller.clone(), blob, &request, &about.unwrap_or_default()).await {
            // The trailers of a call have no room for many missing blobs, and Bazel follows a delay only in a response.
            Err(status) if !status.details().is_empty() => {
                Ok(Response::new(done((&caller, blob, "none"), failed(&status))))
            }
            started => started.map(Response::new),
        }
    }

    async fn wait_execution(&self, request: Request<WaitExecutionRequest>) -> Answer<Answers<Operation>> {
        let ((sender, request), unknown) = (Sender::of(request)?, unknown_operation);
        let (instance, rest) = request.name.rsplit_once("operations/t").ok_or_else(unknown)?;
        let caller = sender.within(instance.strip_suffix('/').unwrap_or(instance)).await?;
        let (task, action) = rest.split_once('/').ok_or_else(unknown)?;
        let (task, action) = task.parse::<u64>().ok().zip(of_text(action).ok()).ok_or_else(unknown)?;
        let action = Action::read(&caller, action)
            .await
            .map_err(|status| if status.code() == Code::FailedPrecondition { unknown() } else { status })?;
        Ok(Response::new(follow(caller, action, format!("t{task}"), Stage::Unknown)))
    }
}
