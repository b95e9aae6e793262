//! Tasks, their streams, files and proofs.

pub(crate) mod cache;
pub(crate) mod changes;
mod combined;
pub(crate) mod ended;
mod entering;
pub(crate) mod exec;
pub(crate) mod logs;
pub(crate) mod output_blobs;
pub(crate) mod outputs;
pub(crate) mod provenance;
pub(crate) mod reads;
pub(crate) mod recheck;
pub(crate) mod usage;
pub(crate) mod verification;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, State};
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use grey_api::{
    CancelResponse, ErrorCode, ExecutionKey, Problem, RetriesRequest, TaskExplanation, TaskResources,
};
use grey_core::{
    Command, Content, KeyboardInterrupt, Requeue, StatementVersion, Target, TaskId, TaskSpec, TenantId,
};
use grey_node::blobs::BlobsError;
use grey_node::clock::wall_ms;
use grey_proof::{LeafSalts, Proof};
use grey_server::auth::Principal;
use grey_server::history::reports::LastReport;
use grey_server::node::{Node, StoredWork};
use grey_server::problems::content_refused;
use grey_server::proofs::ResultProofs;
use grey_server::retention::Class;
use grey_server::submission::outputs::note_shown;
use grey_server::submission::run_as::must_be_or_operate;
use grey_server::views;
use grey_server::views::task_item::TaskItems;
use grey_server::views::verdicts;

use super::jobs::{cancel_command, change_timeout, has_ended, propose_cancel, task_page, task_state};
use super::query::{Parameters, page, wait};
use super::reply::{Refusal, json, parse, typed, value, whole};
use crate::part::Part;

pub(super) fn epoch(query: &Parameters) -> Result<Option<u32>, Refusal> {
    query.get("attempt").map(|text| value("attempt", text)).transpose()
}

/// `GET /v1/tasks`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let from = query.get("from").map(|text| value::<TaskId>("from", text)).transpose()?.unwrap_or_default();
    let limit = page(&query)?;
    let state = task_state(&query)?;
    let (found, next) = views::facts_of_live(&node.live, from, limit, principal.visible(), state).await?;
    task_page(&node.stored, principal.scope(), &found, next, state).await
}

/// The resources that a task asks for, and the limits of its attempts.
fn resources(spec: &TaskSpec) -> TaskResources {
    let retries =
        RetriesRequest { failure: spec.retries.failure, infrastructure: spec.retries.infrastructure };
    TaskResources {
        cpu_millicores: spec.resources.cpu_millicores,
        memory_bytes: spec.resources.memory_bytes,
        disk_bytes: spec.resources.disk_bytes,
        timeout_ms: spec.timeout_ms,
        output_limit_bytes: spec.output_limit_bytes,
        priority: spec.priority,
        retries,
        devices: spec.devices.iter().map(|kind| (kind.name.clone(), kind.count)).collect(),
        labels: spec.constraints.labels.iter().cloned().collect(),
        placement: spec
            .options
            .placement
            .as_deref()
            .map(views::placement::rules_in_words)
            .unwrap_or_default(),
        architecture: spec.needs().architecture.and_then(|wanted| wanted.name()).map(str::to_owned),
        sandbox: spec.least_isolation().name().to_owned(),
        environment_layers: Vec::from_iter(spec.options.environment_layers.iter().flatten().map(|layer| {
            grey_api::ContentStatus { size_bytes: layer.size_bytes, digest: layer.digest.to_string() }
        })),
    }
}

/// `GET /v1/tasks/{id}`.
pub(crate) async fn show(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let mut facts = views::facts(&node.stored, id).await?;
    if let Some(longest) = wait(&query)? {
        let _waiter = node.waiters.enter(facts.job);
        node.live.control.wait_ended(facts.job, Some(id), longest).await;
        facts = views::facts(&node.stored, id).await?;
    }
    let (mut status, attempt) = views::status_and_attempt(&node.stored, &facts, &mut LastReport::default())?;
    status.verification = verdicts::of_task(&node.stored, id).await?;
    status.resources = Some(resources(&facts.spec));
    status.dropped_checkpoint = views::dropped_checkpoint(&node.stored, &facts)?;
    status.item = TaskItems::default().of(&node.stored, &facts).await;
    status.filled_command = views::task_item::filled_command(&facts.spec, status.item.as_deref());
    views::health::add_to_reason(&node, id, &mut status.reason).await?;
    if status.state == "running" {
        let tolerance = node
            .live
            .control
            .read_local(move |replica| replica.state().tolerance(id).map(|tolerance| tolerance.longest_ms));
        status.tolerance_ms = tolerance.await?;
        views::add_running_times(&node.stored, core::slice::from_mut(&mut status)).await?;
    }
    if let Some(attempt) = attempt {
        note_shown(&node.stored, principal.scope(), id, &attempt);
    }
    json(&status)
}

/// `GET /v1/tasks/{id}/explain`.
pub(crate) async fn explain(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let mut explanation = views::explanation(&node, id).await?;
    views::health::add_to_reason(&node, id, &mut explanation.reason).await?;
    let cache = grey_server::cache::explanation(&node, id).await?;
    json(&TaskExplanation { cache: cache.lines, only_index_differs: cache.only_index_differs, ..explanation })
}

/// `GET /v1/tasks/{id}/result`.
pub(crate) async fn result(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let (facts, attempt) = views::attempt_with_files(&stored, id, epoch(&query)?).await?;
    note_shown(&stored, principal.scope(), id, &attempt);
    let damaged = || Problem::new(ErrorCode::Internal, "the report does not contain the attempt");
    json(&views::result_with_gpus(&stored, &facts, &attempt)?.ok_or_else(damaged)?)
}

/// `GET /v1/tasks/{id}/outputs/{number}`.
pub(crate) async fn output(
    State(node): State<Arc<Node>>,
    Path((id, number)): Path<(String, String)>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let (facts, content, offset) = output_file(&node.stored, &id, &number, &query).await?;
    serve(&node, &facts, Class::Results, &content, offset).await
}

/// The task, the output file and the offset that a request names.
async fn output_file(
    stored: &StoredWork,
    id: &str,
    number: &str,
    query: &Parameters,
) -> Result<(views::TaskFacts, Content, u64), Refusal> {
    let id: TaskId = value("id", id)?;
    let number: usize = value("number", number)?;
    let (facts, attempt) = views::attempt_with_files(stored, id, epoch(query)?).await?;
    let file = attempt.run().and_then(|(run, _)| run.finished.result.files.get(number));
    let file = file.ok_or_else(|| views::no_such("output file", format!("{number} of task {id}")))?;
    let offset = query.get("offset").map(|text| value::<u64>("offset", text)).transpose()?.unwrap_or(0);
    Ok((facts, file.content.clone(), offset))
}

/// Clients print a log while it arrives, and resume it after a broken connection. So a log is verified before its
/// first byte is sent, unless that would take longer than clients wait.
const MAX_VERIFIED_AHEAD_BYTES: u64 = 4 << 30;

/// The content of a stream or a file of a task.
pub(super) async fn serve(
    node: &Node,
    facts: &views::TaskFacts,
    class: Class,
    content: &Content,
    offset: u64,
) -> Result<Response, Refusal> {
    const MEDIA_TYPE: &str = "application/octet-stream";
    const MISSING_BLOB: &str = "no server that answers has it; if all servers run, a disk, the bucket or a restored backup \
                                has lost it. `grey job rerun --task` runs the task again; a cached task needs a \
                                new submission with `--cache=refresh`";
    let what = if class == Class::Logs { "the log" } else { "the output file" };
    node.stored.retention.must_not_be_deleted(facts.job, format_args!("{what} of task {}", facts.task))?;
    match content {
        Content::Inline(bytes) => {
            let from = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
            Ok(typed(MEDIA_TYPE, Bytes::copy_from_slice(bytes.get(from..).unwrap_or_default())))
        }
        Content::Directory(_) => {
            let problem = Problem::new(
                ErrorCode::NotFound,
                format!("the output files of task {} are too many to list", facts.task),
            );
            Err(Refusal(problem.hint("GET /v1/tasks/{id}/outputs has them as an archive")))
        }
        // The file may stay for longer, for example if an upload has promised it to another client.
        Content::Blob(_) if has_expired(&node.stored, facts, class) => {
            Err(Refusal(node.stored.retention.not_retained(format!("{what} of task {}", facts.task), class)))
        }
        Content::Blob(blob) => {
            crate::metered::take_for_download(blob.size_bytes)?;
            let opened = async {
                if class == Class::Logs && blob.size_bytes <= MAX_VERIFIED_AHEAD_BYTES {
                    node.stored.blobs.verify(&blob.digest, offset).await?;
                }
                node.stored.blobs.reader(&blob.digest, offset).await
            };
            let (_, pieces) = opened.await.map_err(|error| {
                tracing::error!(%error, "reading a blob failed");
                let detail = format!("{what} of task {} cannot be read: {error}", facts.task);
                let problem = Problem::new(ErrorCode::Internal, detail);
                Refusal(match error {
                    BlobsError::Bucket(_) => content_refused(error),
                    _ if error.is_absent() => problem.hint(MISSING_BLOB),
                    _ => problem,
                })
            })?;
            // A blob that turns out damaged ends the response early, so the client sees a broken connection.
            let open = node.monitoring.activity.enter();
            let pieces = pieces.map(move |piece| {
                // An open response keeps the node from being idle.
                let _reading = &open;
                if let Err(error) = &piece {
                    tracing::error!(%error, "reading a blob failed before its end");
                }
                piece
            });
            Ok(typed(MEDIA_TYPE, Body::from_stream(pieces)))
        }
    }
}

/// Whether the retention time of a class of the task's job is over.
fn has_expired(stored: &StoredWork, facts: &views::TaskFacts, class: Class) -> bool {
    stored.retention.has_expired(&stored.records, facts.ended_at_ms, class)
}

/// `GET /v1/tasks/{id}/proof`.
pub(crate) async fn proof(
    State(node): State<Arc<Node>>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let (_, attempt) = views::ended_attempt(&node.stored, id, epoch(&query)?).await?;
    let bundle = ResultProofs::new(&node.keys.prover, &node.stored.records).single(id, &attempt).await?;
    let media_type = match bundle {
        Proof::V1(_) => "application/vnd.grey.proof.v1+json",
        Proof::V2(_) => "application/vnd.grey.proof.v2+json",
    };
    Ok(typed(media_type, bundle.encode()))
}

/// `GET /v1/tasks/{id}/exec-key`.
pub(crate) async fn exec_key(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let (_, attempt) = views::ended_attempt(&stored, id, epoch(&query)?).await?;
    let exec_key = attempt.run().and_then(|(run, offset)| Some(run.context.as_ref()?.exec_key_of(offset)));
    let damaged = || Problem::new(ErrorCode::Internal, "the report does not contain the attempt");
    let (signed, leaf) = (&attempt.report.signed, attempt.signed_leaf());
    let exec_salt = match signed.version {
        StatementVersion::V1 => None,
        StatementVersion::V2 => Some(LeafSalts::of(&signed.salt, leaf).exec_key.to_string()),
    };
    json(&ExecutionKey {
        task: id.to_string(),
        attempt: attempt.found.epoch,
        exec_key: exec_key.ok_or_else(damaged)?.to_string(),
        exec_salt,
    })
}

/// `POST /v1/tasks/{id}/cancel`.
pub(crate) async fn cancel(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let cancel = |tenant, task| cancel_command(&stored.live, &principal, tenant, Target::Task(task));
    cancel_by(&stored, value("id", &id)?, cancel).await
}

/// `POST /v1/tasks/{id}/interrupt`.
pub(crate) async fn interrupt(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let interrupt =
        |tenant, task| Command::KeyboardInterrupt(KeyboardInterrupt { tenant, task, wall_ms: wall_ms() });
    cancel_by(&stored, value("id", &id)?, interrupt).await
}

async fn cancel_by(
    stored: &StoredWork,
    task: TaskId,
    command: impl Fn(TenantId, TaskId) -> Command,
) -> Result<Response, Refusal> {
    let facts = views::facts(stored, task).await?;
    if views::task_status(stored, &facts, &mut LastReport::default())?.ended() && !facts.is_stopping() {
        return json(&CancelResponse { cancelled: 0, already_ended: 1 });
    }
    propose_cancel(&stored.live, command(facts.info.tenant, task)).await
}

/// `POST /v1/tasks/{id}/timeout`.
pub(crate) async fn timeout(
    Part(stored): Part<StoredWork>,
    Path(id): Path<String>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let id: TaskId = value("id", &id)?;
    let request = parse(&whole(body)?, "the timeout")?;
    let facts = views::facts(&stored, id).await?;
    if views::task_status(&stored, &facts, &mut LastReport::default())?.ended() {
        return Err(has_ended("task", id));
    }
    change_timeout(&stored.live, facts.info.tenant, Target::Task(id), request).await
}

/// `POST /v1/tasks/{id}/requeue`.
pub(crate) async fn requeue(
    Part(stored): Part<StoredWork>,
    Extension(principal): Extension<Principal>,
    Path(id): Path<String>,
) -> Result<Response, Refusal> {
    let task: TaskId = value("id", &id)?;
    let facts = views::facts(&stored, task).await?;
    must_be_or_operate(
        &stored.live,
        &principal,
        facts.spec.options.run_as.as_ref(),
        &format!("task {task}"),
        "requeue it",
    )?;
    match facts.live_state() {
        Some("running") => {
            stored.live.control.propose(Command::Requeue(Requeue { tenant: facts.info.tenant, task })).await?
        }
        Some(_) => {
            return Err(Problem::new(ErrorCode::Conflict, format!("task {task} is already waiting")).into());
        }
        None => return Err(has_ended("task", task)),
    };
    json(&views::task_status(&stored, &views::facts(&stored, task).await?, &mut LastReport::default())?)
}
