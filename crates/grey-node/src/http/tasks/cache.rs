//! The result cache without a submission: lookups, and the results of clients.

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

use crate::auth::{self, Principal, Submitter};
use crate::cache::{Lookup, Selections};
use crate::http::query::Parameters;
use crate::http::reply::{Refusal, json, parse, value, whole};
use crate::node::Node;
use crate::provenance::on_thread;
use crate::submission::{prepared, propose};
use crate::views;

pub(crate) const LOOKUP_PATH: &str = "/v1/cache/lookup";
/// The name and the group of the jobs that hold the results of clients.
const UNPROVED: &str = "unproved results";
/// The longest wait for such a job, after whose end a lookup is sure to find its result.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);

fn user(node: &Node, principal: &Principal, query: &Parameters) -> Result<Submitter, Problem> {
    Ok(auth::submitter_and_suspension(
        &node.membership(),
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
    let user = user(&node, &principal, &query)?;
    let mut submission = as_submission(&node, &user, parse(&whole(body)?, "the task")?).await?;
    validate::submission(&submission).map_err(|rejection| rejected(&rejection))?;
    let single =
        submission.groups.pop().filter(|group| group.count == 1 && submission.flow.stages.is_empty());
    let mut spec = single
        .ok_or_else(|| refuse("count", "a lookup takes 1 task, without items and files of other tasks"))?
        .spec;
    let read = node.control.read_with_history(move |state| {
        state.admit(user.id, user.least_isolation, &mut spec);
        (Selections::of(state, user.id, &spec), spec)
    });
    let (selections, spec) = read.await?;
    let (task, attempt) =
        on_thread(&node, move |node| Lookup::new(node).single(spec, selections)).await?.ok_or_else(miss)?;
    let job = attempt.run().and_then(|(run, _)| Some(run.context.as_ref()?.job));
    json(&job.and_then(|job| views::task_result(&node, task, job, &attempt)).ok_or_else(miss)?)
}

async fn allows_unproved(node: &Node, tenant: TenantId) -> Result<bool, Problem> {
    node.control.read_linearizable(move |replica| replica.state().allows_unproved_results(tenant)).await
}

/// `GET /v1/cache`.
pub(crate) async fn settings(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let tenant = user(&node, &principal, &query)?.id;
    json(&CacheSettings { unproved: allows_unproved(&node, tenant).await? })
}

/// `POST /v1/cache`.
pub(crate) async fn change_settings(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let (tenant, settings): (_, CacheSettings) =
        (user(&node, &principal, &query)?.id, parse(&whole(body)?, "the settings")?);
    node.control
        .propose(Command::AllowUnprovedResults(AllowUnprovedResults {
            tenant,
            is_allowed: settings.unproved,
        }))
        .await?;
    json(&settings)
}

/// The key in the cache for a client's key. It is never that of another tenant or Unix user, or of a proved result.
fn unproved_key(user: &Submitter, given: &str) -> Result<Digest, Refusal> {
    let mut key = DigestBuilder::domain("grey/cache/unproved/v1");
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
    let user = user(&node, &principal, &query)?;
    let key = unproved_key(&user, &given)?;
    allows_unproved(&node, user.id).await?.then_some(()).ok_or_else(miss)?;
    node.control.read_with_history(|_| ()).await?;
    let holder = on_thread(&node, move |node| Lookup::new(node).holders(&[key])).await?.pop().flatten();
    let facts = views::facts(&node, holder.ok_or_else(miss)?).await?;
    let blob = facts.spec.stdin.filter(|_| facts.spec.options.unproved_key == Some(key)).ok_or_else(miss)?;
    node.retention.must_not_be_deleted(facts.job, "the result")?;
    let value = BlobRequest { digest: blob.digest.to_string(), size_bytes: blob.size_bytes };
    json(&UnprovedResult { value, job: facts.job.to_string(), submitter: facts.info.submitter.clone() })
}

/// `POST /v1/cache/unproved/{digest}`. A task that runs nothing holds the result, so that quotas and retention apply.
pub(crate) async fn store_unproved(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(given): Path<String>,
    Query(query): Query<Parameters>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let user = user(&node, &principal, &query)?;
    let (key, mut request): (_, UnprovedRequest) =
        (unproved_key(&user, &given)?, parse(&whole(body)?, "the result")?);
    if !allows_unproved(&node, user.id).await? {
        let problem =
            Problem::new(ErrorCode::Forbidden, "the cache takes only results that the cluster has computed");
        return Err(problem
            .hint(format!("an admin can allow others: `grey tenant cache {} --unproved true`", user.tenant))
            .into());
    }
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
        &node,
        &user,
        TaskRequest { executor, stdin, inputs: inputs.collect(), ..TaskRequest::default() },
    )
    .await?;
    (submission.name, submission.labels) =
        (UNPROVED.to_owned(), vec![("group".to_owned(), UNPROVED.to_owned())]);
    for group in &mut submission.groups {
        (group.spec.options.cache, group.spec.options.unproved_key) = (Some(()), Some(key));
    }
    let (created, _) = propose(&node, user.scope, submission, &[], None).await?;
    node.control.wait_ended(value("job", &created.job)?, None, HOLDER_TIMEOUT).await;
    json(&UnprovedResult { value: request.value, job: created.job, submitter: user.name })
}
