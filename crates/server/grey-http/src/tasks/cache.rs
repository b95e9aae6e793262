//! The result cache without a submission: lookups, and what clients store under keys of their own.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use grey_api::{
    BlobRequest, CacheSettings, ErrorCode, InputRequest, JobRequest, Problem, TaskRequest, UnprovedRequest,
    UnprovedResult,
};
use grey_core::{AllowUnprovedResults, Command, Submit, TenantId, limits, validate};
use grey_proof::{Digest, DigestBuilder};
use grey_request::{listed, refuse, rejected};
use grey_server::auth::{Principal, Submitter};
use grey_server::cache::{Lookup, Selections};
use grey_server::node::{LiveState, Node};
use grey_server::provenance::on_thread;
use grey_server::submission::{Unplaceable, prepared, propose};
use grey_server::{auth, views};

use crate::part::Part;
use crate::query::Parameters;
use crate::reply::{Refusal, json, parse, value, whole};

pub(crate) const LOOKUP_PATH: &str = "/v1/cache/lookup";
/// The name and the group of the jobs that hold the results of clients.
const UNPROVED: &str = "unproved results";
/// The same for the jobs that hold named images.
const IMAGES: &str = "images";
const UNPROVED_DOMAIN: &str = "grey/cache/unproved/v1";
const IMAGE_DOMAIN: &str = "grey/cache/image/v1";
/// The longest wait for such a job, after whose end a lookup is sure to find its result.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);

fn user(live: &LiveState, principal: &Principal, query: &Parameters) -> Result<Submitter, Problem> {
    Ok(auth::submitter_and_suspension(
        &live.membership(),
        principal,
        query.get("tenant").map(String::as_str),
    )?
    .0)
}

fn miss() -> Refusal {
    Refusal(Problem::new(ErrorCode::NotFound, "the cache has no such result"))
}

async fn as_submission(node: &Node, user: &Submitter, task: TaskRequest) -> Result<Submit, Problem> {
    let (fields, groups) = listed(JobRequest { tasks: vec![task], ..JobRequest::default() })?;
    Ok(prepared(node, user, None, fields, groups).await?.0)
}

/// `POST /v1/cache/lookup`.
pub(crate) async fn lookup(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let user = user(&node.live, &principal, &query)?;
    let mut submission = as_submission(&node, &user, parse(&whole(body)?, "the task")?).await?;
    validate::submission(&submission).map_err(|rejection| rejected(&rejection))?;
    let single =
        submission.groups.pop().filter(|group| group.count == 1 && submission.flow.stages.is_empty());
    let mut spec = single
        .ok_or_else(|| refuse("count", "a lookup takes 1 task, without items and files of other tasks"))?
        .spec;
    let read = node.live.control.read_with_history(move |state| {
        state.admit(user.id, user.least_isolation, &mut spec);
        (Selections::of(state, user.id, &spec), spec)
    });
    let (selections, spec) = read.await?;
    let (task, attempt) =
        on_thread(&node, move |node| Lookup::new(node).single(spec, selections)).await?.ok_or_else(miss)?;
    // A miss is not final, because a build tool asks for an unproved result next.
    node.monitoring.meters.lookups.count(user.id, true);
    let job = attempt.run().and_then(|(run, _)| Some(run.context.as_ref()?.job));
    json(&job.and_then(|job| views::task_result(&node.live, task, job, &attempt)).ok_or_else(miss)?)
}

async fn allows_unproved(live: &LiveState, tenant: TenantId) -> Result<bool, Problem> {
    live.control.read_linearizable(move |replica| replica.state().allows_unproved_results(tenant)).await
}

/// `GET /v1/cache`.
pub(crate) async fn settings(
    Part(live): Part<LiveState>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = user(&live, &principal, &query)?.id;
    json(&CacheSettings { unproved: allows_unproved(&live, tenant).await? })
}

/// `GET /v1/cache/lookups`.
pub(crate) async fn lookups(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    json(&node.monitoring.meters.lookups.of(user(&node.live, &principal, &query)?.id))
}

/// `POST /v1/cache`.
pub(crate) async fn change_settings(
    Part(live): Part<LiveState>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let (tenant, settings): (_, CacheSettings) =
        (user(&live, &principal, &query)?.id, parse(&whole(body)?, "the settings")?);
    live.control
        .propose(Command::AllowUnprovedResults(AllowUnprovedResults {
            tenant,
            is_allowed: settings.unproved,
        }))
        .await?;
    json(&settings)
}

/// The key in the cache for a client's key. It is never that of another tenant or Unix user, or of a proved result.
fn client_key(domain: &'static str, user: &Submitter, given: &str) -> Result<Digest, Refusal> {
    let mut key = DigestBuilder::domain(domain);
    key.number(user.id.0.into());
    key.field(&value::<Digest>("digest", given)?.0);
    user.run_as.iter().for_each(|user| key.field(user.as_variable().as_bytes()));
    Ok(key.finish())
}

/// `GET /v1/cache/unproved/{digest}`.
pub(crate) async fn unproved(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(given): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let user = user(&node.live, &principal, &query)?;
    let key = client_key(UNPROVED_DOMAIN, &user, &given)?;
    let found =
        if allows_unproved(&node.live, user.id).await? { held(&node, key).await } else { Err(miss()) };
    if !found.as_ref().is_err_and(|Refusal(problem)| ![404, 410].contains(&problem.status)) {
        node.monitoring.meters.lookups.count(user.id, found.is_ok());
    }
    found
}

/// `GET /v1/images/{digest}`.
pub(crate) async fn image(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(given): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    held(&node, client_key(IMAGE_DOMAIN, &user(&node.live, &principal, &query)?, &given)?).await
}

/// `POST /v1/images/{digest}`.
pub(crate) async fn store_image(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(given): Path<String>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let user = user(&node.live, &principal, &query)?;
    let (key, request) = (client_key(IMAGE_DOMAIN, &user, &given)?, parse(&whole(body)?, "the image")?);
    hold(&node, user, (IMAGES, key), request).await
}

/// The latest value under a client's key.
async fn held(node: &Arc<Node>, key: Digest) -> Result<Response, Refusal> {
    node.live.control.read_with_history(|_| ()).await?;
    let holder = on_thread(node, move |node| Lookup::new(node).holders(&[key])).await?.pop().flatten();
    let facts = views::facts(&node.stored, holder.ok_or_else(miss)?).await?;
    let blob = facts.spec.stdin.filter(|_| facts.spec.options.unproved_key == Some(key)).ok_or_else(miss)?;
    node.stored.retention.must_not_be_deleted(facts.job, "the result")?;
    let value = BlobRequest { digest: blob.digest.to_string(), size_bytes: blob.size_bytes };
    json(&UnprovedResult { value, job: facts.job.to_string(), submitter: facts.info.submitter.clone() })
}

/// `POST /v1/cache/unproved/{digest}`.
pub(crate) async fn store_unproved(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(given): Path<String>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let user = user(&node.live, &principal, &query)?;
    let (key, request): (_, UnprovedRequest) =
        (client_key(UNPROVED_DOMAIN, &user, &given)?, parse(&whole(body)?, "the result")?);
    if !allows_unproved(&node.live, user.id).await? {
        let problem =
            Problem::new(ErrorCode::Forbidden, "the cache takes only results that the cluster has computed");
        return Err(problem
            .hint(format!("an admin can allow others: `grey tenant cache {} --unproved true`", user.tenant))
            .into());
    }
    hold(&node, user, (UNPROVED, key), request).await
}

/// Submits a task that runs nothing and holds a value, so that quotas and retention apply.
async fn hold(
    node: &Node,
    user: Submitter,
    (name, key): (&str, Digest),
    mut request: UnprovedRequest,
) -> Result<Response, Refusal> {
    request.blobs.sort_by_key(|blob| core::cmp::Reverse(blob.size_bytes));
    let inputs = request.blobs.into_iter().zip(0..limits::INPUT_FILES).map(
        |(BlobRequest { digest, size_bytes }, number)| InputRequest {
            path: number.to_string(),
            digest,
            size_bytes,
            executable: false,
        },
    );
    let (executor, stdin) = (Some("noop".to_owned()), Some(request.value.clone()));
    let mut submission = as_submission(
        node,
        &user,
        TaskRequest { executor, stdin, inputs: inputs.collect(), ..TaskRequest::default() },
    )
    .await?;
    (submission.name, submission.labels) = (name.to_owned(), vec![("group".to_owned(), name.to_owned())]);
    for group in &mut submission.groups {
        (group.spec.options.cache, group.spec.options.unproved_key) = (Some(()), Some(key));
    }
    let (created, _) = propose(node, user.scope, submission, &[], None, Unplaceable::Refuse).await?;
    node.live.control.wait_ended(value("job", &created.job)?, None, HOLDER_TIMEOUT).await;
    json(&UnprovedResult { value: request.value, job: created.job, submitter: user.name })
}
