//! Requests that submit a job: their bodies and idempotency keys. Each is answered once its command is durable and
//! applied.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Query, State};
use axum::http::{HeaderMap, header};
use axum::response::Response;
use grey_api::{JobCreated, TaskRequest};
use grey_core::{IdempotencyKey, Submit, TaskDefaults, TenantId, limits, validate};
use grey_health::Level;
use grey_node::clock::wall_ms;
use grey_proof::{Digest, DigestBuilder};
use grey_replica::Replica;
use grey_request::{JobFields, TaskGroup, TenantSettings, listed, push, submission};
use grey_server::auth;
use grey_server::auth::{Principal, Submitter};
use grey_server::node::{LiveState, Monitoring, Node};
use grey_server::submission::{Unplaceable, submit, trace_job};

use crate::reply::{Refusal, json, parse, whole, with_level};

pub(crate) fn refuse(field: &str, detail: impl Into<String>) -> Refusal {
    Refusal(grey_request::refuse(field, detail))
}

/// `POST /v1/jobs`.
pub(crate) async fn job(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let body = whole(body)?;
    let (fields, groups) = job_request(&body)?;
    let submitter =
        keyed_submitter(&node.live, &principal, fields.tenant.as_deref(), given_key(&headers)?).await?;
    let key = key(&headers, &submitter.tenant, &fields.name, &body)?;
    created(
        &node.monitoring,
        &headers,
        submit(&node, &submitter, key, fields, groups, unplaceable(&headers)?).await?,
    )
}

fn job_request(body: &[u8]) -> Result<(JobFields, Vec<TaskGroup>), Refusal> {
    Ok(listed(parse(body, "the job")?)?)
}

/// The treatment that a request wants for a task that the cluster cannot run.
pub(crate) fn unplaceable(headers: &HeaderMap) -> Result<Unplaceable, Refusal> {
    match headers.get(grey_api::UNPLACEABLE_HEADER).map(|value| value.as_bytes()) {
        None => Ok(Unplaceable::Usual),
        Some(b"queue") => Ok(Unplaceable::Queue),
        Some(b"refuse") => Ok(Unplaceable::Refuse),
        Some(_) => {
            Err(refuse("Grey-Unplaceable", "the header `Grey-Unplaceable` must be `queue` or `refuse`"))
        }
    }
}

/// The response to a submission, with the level of admission control near a limit.
pub(crate) fn created(
    monitoring: &Monitoring,
    headers: &HeaderMap,
    (created, level): (JobCreated, Level),
) -> Result<Response, Refusal> {
    trace_job(monitoring, Some(headers), &created);
    Ok(with_level(json(&created)?, level))
}

/// `POST /v1/tasks`.
pub(crate) async fn tasks(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(mut query): Query<HashMap<String, String>>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let body = whole(body)?;
    let media_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let (groups, listed) = if media_type.is_some_and(|text| text.starts_with("application/x-ndjson")) {
        lines(&body, 0)?
    } else {
        document(&body)?
    };
    let submitter = keyed_submitter(
        &node.live,
        &principal,
        query.get("tenant").map(String::as_str),
        given_key(&headers)?,
    )
    .await?;
    let name = query.remove("name").unwrap_or_default();
    let fields = JobFields { name, listed, ..JobFields::default() };
    let key = key(&headers, &submitter.tenant, &fields.name, &body)?;
    created(
        &node.monitoring,
        &headers,
        submit(&node, &submitter, key, fields, groups, unplaceable(&headers)?).await?,
    )
}

/// Parses one task a line, after `lines_before` others of a stream. Consecutive equal lines are parsed once.
pub(crate) fn lines(body: &[u8], lines_before: u64) -> Result<(Vec<TaskGroup>, usize), Refusal> {
    let mut groups: Vec<TaskGroup> = Vec::new();
    let (mut listed, mut last): (usize, Option<&[u8]>) = (0, None);
    for (number, line) in (lines_before + 1..).zip(body.split(|byte| *byte == b'\n')) {
        if line.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        listed += 1;
        if listed > limits::BATCH_TASKS {
            break;
        }
        match (last == Some(line), groups.last_mut()) {
            (true, Some(group)) if group.is_open() => group.count += 1,
            _ => {
                let request =
                    parse(line, &format!("line {number}")).map_err(|refusal| refusal.0.line(number))?;
                push(&mut groups, request, listed - 1)?;
            }
        }
        last = Some(line);
    }
    Ok((groups, listed))
}

fn document(body: &[u8]) -> Result<(Vec<TaskGroup>, usize), Refusal> {
    let mut groups = Vec::new();
    let is_array = body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[');
    let requests: Vec<TaskRequest> =
        if is_array { parse(body, "the array")? } else { vec![parse(body, "the task")?] };
    let listed = requests.len();
    for (position, request) in requests.into_iter().enumerate() {
        push(&mut groups, request, position)?;
    }
    Ok((groups, listed))
}

/// For the fuzz targets: the valid submissions that the endpoints make of a body.
pub(crate) fn submissions(body: &[u8], defaults: &TaskDefaults) -> Vec<Submit> {
    let of_job = || {
        let (fields, groups) = job_request(body)?;
        Ok(submission(TenantId(2), &TenantSettings::free(defaults), None, fields, groups, wall_ms())?)
    };
    let of_tasks = |(groups, listed): (Vec<TaskGroup>, usize)| {
        let fields = JobFields { listed, ..JobFields::default() };
        Ok(submission(TenantId(2), &TenantSettings::free(defaults), None, fields, groups, wall_ms())?)
    };
    let found = [of_job(), document(body).and_then(of_tasks), lines(body, 0).and_then(of_tasks)];
    found.into_iter().filter_map(Result::ok).filter(|found| validate::submission(found).is_ok()).collect()
}

/// Like [`auth::submitter_of`]. A suspended tenant may repeat an accepted submission, because its client may lack the
/// answer.
pub(crate) async fn keyed_submitter(
    live: &LiveState,
    principal: &Principal,
    named: Option<&str>,
    key: Option<String>,
) -> Result<Submitter, Refusal> {
    let (submitter, is_suspended) = auth::submitter_and_suspension(&live.membership(), principal, named)?;
    if !is_suspended {
        return Ok(submitter);
    }
    let tenant = submitter.id;
    let is_known = move |replica: &Replica| key.is_some_and(|key| replica.state().knows_key(tenant, &key));
    match live.control.read_linearizable(is_known).await? {
        true => Ok(submitter),
        false => Err(Refusal(auth::suspended(&submitter.tenant))),
    }
}

/// The request's idempotency key, with the digest of the submission.
pub(crate) fn key(
    headers: &HeaderMap,
    tenant: &str,
    name: &str,
    body: &[u8],
) -> Result<Option<IdempotencyKey>, Refusal> {
    let given = given_key(headers)?;
    let compared =
        headers.get(grey_api::FINGERPRINT_HEADER).map_or(body, |fingerprint| fingerprint.as_bytes());
    Ok(given.map(|key| IdempotencyKey { key, body: body_digest(tenant, name, compared) }))
}

/// The request's idempotency key.
pub(crate) fn given_key(headers: &HeaderMap) -> Result<Option<String>, Refusal> {
    let most_bytes = limits::KEY_BYTES;
    let Some(given) = headers.get("idempotency-key") else { return Ok(None) };
    let key = given.to_str().ok().filter(|key| (1..=most_bytes).contains(&key.len()));
    let key = key.ok_or_else(|| {
        refuse("Idempotency-Key", format!("the key must have 1 to {most_bytes} printable ASCII characters"))
    })?;
    Ok(Some(key.to_owned()))
}

/// The digest of a submission. It detects a key that is reused for another submission.
pub(crate) fn body_digest(tenant: &str, name: &str, body: &[u8]) -> Digest {
    let mut digest = DigestBuilder::domain("grey/submission/v1");
    [tenant.as_bytes(), name.as_bytes(), body].into_iter().for_each(|field| digest.field(field));
    digest.finish()
}
