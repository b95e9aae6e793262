//! Blobs, which tasks refer to by digest.

mod charged;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::body::{Body, Bytes};
use axum::extract::rejection::BytesRejection;
use axum::extract::{Extension, Path, Query, Request, State};
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use futures_util::StreamExt;
use grey_api::batch::{self, BatchError};
use grey_api::{
    BlobCreated, BlobParts, BlobQuery, BlobRequest, BlobsCreated, BlobsMissing, ErrorCode, Problem, Reason,
    UploadsDeleted,
};
use grey_blob::{BlobError, BlobStore, Received, UploadKey, hashed_batch};
use grey_core::{BlobReference, limits};
use grey_node::blobs::{BlobsError, Search, Sender, Upload};
use grey_node::spawn::spawn_future;
use grey_proof::Digest;
use grey_server::auth;
use grey_server::auth::{Principal, Scope};
use grey_server::node::{Node, StoredWork};
use grey_server::problems::{batch_refused, blob_refused, content_refused};
use grey_server::submission::checks::usable;
use grey_server::submission::{claims, uploads};

use super::body_timeout::{MIN_UPLOAD_RATE, NEXT_PIECE, steady};
use super::query::Parameters;
use super::reply::{Refusal, json, parse, typed, value, whole};

/// The path of uploads, whose body may be as large as an output.
pub(crate) const PATH: &str = "/v1/blobs";
pub(crate) const BATCH_PATH: &str = "/v1/blobs/batch";
pub(crate) const MISSING_PATH: &str = "/v1/blobs/missing";
pub(crate) const PARTS_PATH: &str = "/v1/blobs/parts";
/// The most digests in a request.
const DIGESTS: usize = 1_000;
/// The time for which the unused rest of an upload is read. Many clients look at the answer only after their last byte.
const DRAIN_TIME: Duration = Duration::from_secs(60);

/// The place of a request's body in an upload in parts.
#[derive(Clone, Copy)]
struct Part {
    blob: BlobReference,
    offset: u64,
}

/// The state of an upload after a request.
#[derive(Clone, Copy)]
enum Arrived {
    /// The request has completed the blob on this server.
    Whole(BlobReference),
    /// The cluster has so many bytes of it.
    Bytes(BlobReference),
}

fn upload_refused(error: BlobError) -> Problem {
    match error {
        BlobError::Mismatch { .. } => Problem::new(ErrorCode::InvalidRequest, error.to_string())
            .reason(Reason::DigestMismatch)
            .field("digest"),
        error => blob_refused(&error),
    }
}

fn check_size(size_bytes: u64) -> Result<(), Problem> {
    let limit_bytes = limits::OUTPUT_LIMIT_BYTES;
    if size_bytes > limit_bytes { Err(upload_refused(BlobError::Oversized { limit_bytes })) } else { Ok(()) }
}

/// Stores a body as it arrives. Refuses one that pauses for longer than `longest_pause` or is slower than `MIN_UPLOAD_RATE`.
async fn received(
    blobs: &BlobStore,
    body: Body,
    longest_pause: Duration,
    until: SystemTime,
) -> Result<(Digest, u64), Refusal> {
    let pieces = steady(body, longest_pause, MIN_UPLOAD_RATE);
    let kept = blobs.put_stream(pieces, limits::OUTPUT_LIMIT_BYTES, until).await;
    kept.map_err(|error| Refusal(blob_refused(&error)))
}

fn upload_key(scope: Scope, digest: Digest) -> UploadKey {
    match scope {
        Scope::Only(tenant) => (tenant.0.into(), digest),
        Scope::All | Scope::Nothing => (u64::MAX, digest),
    }
}

/// `POST /v1/blobs`.
pub(crate) async fn create(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
    request: Request,
) -> Result<Response, Refusal> {
    let scope = principal.scope();
    let place = Arc::new(node.admit_upload(scope).await?);
    let until = node.stored.blobs.kept_here(node.stored.retention.promised_until());
    let number = |name| value::<u64>(name, query.get(name).map_or("", String::as_str));
    let part = match query.get("digest") {
        None => None,
        Some(digest) => {
            let (digest, offset, size_bytes) =
                (value("digest", digest)?, number("offset")?, number("size_bytes")?);
            Some(Part { blob: BlobReference { digest, size_bytes }, offset })
        }
    };
    let length_bytes =
        request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    check_size(part.map(|part| part.blob.size_bytes).or(length_bytes).unwrap_or(0))?;
    let arrived = if let Scope::Only(tenant) = scope {
        let (node, place) = (node.clone(), place.clone());
        let mut pieces = steady(request.into_body(), NEXT_PIECE, MIN_UPLOAD_RATE).fuse().boxed();
        detached(async move {
            let arrived = charged::receive((&node, tenant), (part, length_bytes), &mut pieces, until).await;
            if arrived
                .as_ref()
                .map_or_else(charged::is_of_quota, |arrived| matches!(arrived, Arrived::Bytes(_)))
            {
                spawn_future(tokio::time::timeout(DRAIN_TIME, async move {
                    while let Some(Ok(_)) = pieces.next().await {}
                    drop(place);
                }));
            }
            arrived.map_err(|problem| if node.live.leads() { problem } else { leader_changed() })
        })
        .await?
    } else {
        of_operator(&node.stored, part, request.into_body(), until).await?
    };
    let (Arrived::Whole(blob) | Arrived::Bytes(blob)) = arrived;
    if let Arrived::Whole(_) = arrived {
        // The blob is durable before the response, so the loss of any server is harmless.
        node.stored.blobs.spread(&blob.digest, sender(scope)).await.map_err(not_spread)?;
        acknowledge(&node.stored, scope, blob).await?;
    }
    json(&BlobCreated { digest: blob.digest.to_string(), size_bytes: blob.size_bytes })
}

fn not_spread(error: BlobsError) -> Problem {
    Problem::new(ErrorCode::Unavailable, error.to_string())
        .hint("upload the file again when more servers or the bucket can be reached")
        .retry_after_ms(1_000)
}

/// `POST /v1/blobs/batch`.
pub(crate) async fn create_batch(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    request: Request,
) -> Result<Response, Refusal> {
    let scope = principal.scope();
    let place = node.admit_upload(scope).await?;
    let (mut pieces, mut body) = (steady(request.into_body(), NEXT_PIECE, MIN_UPLOAD_RATE), Vec::new());
    while let Some(piece) = pieces.next().await {
        body.extend_from_slice(&piece?);
        if body.len() > batch::MAX_ENCODED_BYTES {
            return Err(Refusal(batch_refused(BatchError::TooLarge)));
        }
    }
    let files =
        hashed_batch(batch::decode(body.into()).map_err(batch_refused)?).await.map_err(upload_refused)?;
    let digests = files.iter().map(|(blob, _)| blob.digest.to_string()).collect();
    let blobs: BTreeSet<BlobReference> = files.iter().map(|(blob, _)| *blob).collect();
    let (own, charged) = (node.clone(), blobs.clone());
    detached(async move {
        let _place = place;
        if let Scope::Only(tenant) = scope {
            let charged = uploads::charge_batch(&own, tenant, charged).await;
            charged.map_err(|problem| if own.live.leads() { problem } else { leader_changed() })?;
        }
        let until = own.stored.blobs.kept_here(own.stored.retention.promised_until());
        own.stored.blobs.spread_batch(files, until, sender(scope)).await.map_err(|error| match error {
            BlobsError::Local(error) => upload_refused(error),
            error => not_spread(error),
        })
    })
    .await?;
    for blob in blobs {
        acknowledge(&node.stored, scope, blob).await?;
    }
    json(&BlobsCreated { digests })
}

/// Runs a tenant's upload to its end, even if the client leaves. It could otherwise stop between storing and charging.
async fn detached<T: Send + 'static>(
    upload: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    spawn_future(upload).await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?
}

/// Stores the body of a principal that belongs to no tenant, and so has no quota.
async fn of_operator(
    stored: &StoredWork,
    part: Option<Part>,
    body: Body,
    until: SystemTime,
) -> Result<Arrived, Refusal> {
    let Some(Part { blob, offset }) = part else {
        let (digest, size_bytes) = received(&stored.blobs.local, body, NEXT_PIECE, until).await?;
        return Ok(Arrived::Whole(BlobReference { digest, size_bytes }));
    };
    let (key, pieces) = (upload_key(Scope::All, blob.digest), steady(body, NEXT_PIECE, MIN_UPLOAD_RATE));
    Ok(
        match stored
            .blobs
            .local
            .put_part(key, (offset, blob.size_bytes), pieces, until)
            .await
            .map_err(upload_refused)?
        {
            Received::Whole => Arrived::Whole(blob),
            Received::Bytes(size_bytes) => Arrived::Bytes(BlobReference { size_bytes, ..blob }),
        },
    )
}

fn sender(scope: Scope) -> Sender {
    match scope {
        Scope::Only(tenant) => Sender::Tenant(tenant),
        Scope::All | Scope::Nothing => Sender::Operator,
    }
}

fn leader_changed() -> Problem {
    let detail =
        "the leader changed during the upload, and the new leader does not know which tenant sent the file";
    Problem::new(ErrorCode::Unavailable, detail).hint("upload the file again").retry_after_ms(200)
}

/// Makes sure that the sender can name a blob.
async fn acknowledge(stored: &StoredWork, scope: Scope, blob: BlobReference) -> Result<(), Refusal> {
    if scope == Scope::All {
        claims::record_of_operator(stored, blob).await?;
    } else if !stored.live.leads() {
        return Err(Refusal(leader_changed()));
    }
    Ok(())
}

/// `POST /v1/blobs/parts`.
pub(crate) async fn parts(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let BlobRequest { digest, size_bytes } = parse(&whole(body)?, "the blob")?;
    let (blob, scope) = (BlobReference { digest: value("digest", &digest)?, size_bytes }, principal.scope());
    if !node.stored.blobs.signs_parts() {
        let problem =
            Problem::new(ErrorCode::Conflict, "this cluster keeps files on the disks of its servers");
        return Err(Refusal(problem.hint("send it with POST /v1/blobs")));
    }
    check_size(size_bytes)?;
    let (place, own) = (node.admit_upload(scope).await?, node.clone());
    let upload = detached(async move {
        let _place = place;
        match scope {
            Scope::Only(tenant) => charged::receive_parts((&own, tenant), blob).await,
            _ => own.stored.blobs.receive_parts(blob, sender(scope)).await.map_err(content_refused),
        }
    });
    match upload.await? {
        Upload::Unfinished(parts) => json(&parts),
        Upload::Whole => {
            acknowledge(&node.stored, scope, blob).await?;
            json(&BlobParts { size_bytes, parts: Vec::new() })
        }
        Upload::Mismatch => {
            let detail = format!("the parts in the bucket do not have the digest {digest}, and are removed");
            Err(Refusal(
                Problem::new(ErrorCode::InvalidRequest, detail)
                    .reason(Reason::DigestMismatch)
                    .field("digest"),
            ))
        }
    }
}

/// `DELETE /v1/tenants/{name}/uploads`.
pub(crate) async fn prune(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(name): Path<String>,
) -> Result<Response, Refusal> {
    let (user, _) = auth::submitter_and_suspension(&node.live.membership(), &principal, Some(&name))?;
    let (deleted_bytes, kept_bytes) = uploads::prune(&node, user.id).await?;
    json(&UploadsDeleted { tenant: user.tenant, deleted_bytes, kept_bytes })
}

/// `POST /v1/blobs/missing`.
pub(crate) async fn missing(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let query: BlobQuery = parse(&whole(body)?, "the list of digests")?;
    if query.digests.len() > DIGESTS {
        let problem =
            Problem::new(ErrorCode::OutOfBounds, format!("the request has more than {DIGESTS} digests"));
        return Err(Refusal(problem.field("digests").limit(DIGESTS as u64)));
    }
    let digests = query.digests.iter().map(|digest| value("digests", digest));
    let digests = digests.collect::<Result<Vec<Digest>, Refusal>>()?;
    // The client does not send blobs that are present, so they must stay until a submission refers to them.
    let until = node.stored.retention.promised_until();
    let (node, scope) = (&*node, principal.scope());
    claims::learn(&node.stored, scope, digests.clone()).await?;
    // A blob that only other tenants have sent counts as missing.
    let sent = digests.iter().filter(|digest| node.stored.claims.may_name(scope, digest)).copied().collect();
    // An operator may name any digest, and most of these are new to the other servers, too.
    let search = if scope == Scope::All { Search::OwnCopies } else { Search::Cluster };
    let found = node.stored.blobs.retain_all(sent, until, search).await.map_err(content_refused)?;
    let sizes = digests.iter().map(|digest| found.get(digest).copied().unwrap_or(0));
    let sizes_bytes = if found.is_empty() { Vec::new() } else { sizes.collect() };
    let missing: Vec<Digest> = digests.into_iter().filter(|digest| !found.contains_key(digest)).collect();
    let received = missing.iter().map(|digest| {
        (digest, node.stored.blobs.local.received_bytes(&upload_key(principal.scope(), *digest)))
    });
    let received =
        received.filter(|(_, bytes)| *bytes > 0).map(|(digest, bytes)| (digest.to_string(), bytes));
    json(&BlobsMissing {
        sizes_bytes,
        received: Some(received.collect()),
        has_bucket: node.stored.blobs.signs_parts(),
        missing: missing.iter().map(Digest::to_string).collect(),
    })
}

/// `GET /v1/blobs/{digest}`. A read keeps the blob, as an upload does.
pub(crate) async fn read(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Path(digest): Path<String>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let number = |name| query.get(name).map(|text| value::<u64>(name, text)).transpose();
    let (digest, offset, size_bytes): (Digest, _, _) =
        (value("digest", &digest)?, number("offset")?, number("size_bytes")?);
    if principal.scope() == Scope::All && !node.live.is_local {
        // A new leader may not have applied the last deletion yet.
        node.live.control.read_linearizable(|_| ()).await?;
    }
    claims::learn(&node.stored, principal.scope(), vec![digest]).await?;
    let found = usable(&node.stored, principal.scope(), &digest, None).await?;
    if found.is_none() || size_bytes.or(found) != found {
        return Err(Problem::new(ErrorCode::NotFound, format!("there is no blob {digest}")).into());
    }
    super::metered::take_for_download(found.unwrap_or(0))?;
    let (_, pieces) =
        node.stored.blobs.reader(&digest, offset.unwrap_or(0)).await.map_err(content_refused)?;
    let open = node.monitoring.activity.enter();
    // An open response keeps the node from being idle.
    Ok(typed(
        "application/octet-stream",
        Body::from_stream(pieces.inspect(move |_| {
            let _reading = &open;
        })),
    ))
}

#[cfg(test)]
mod tests {
    use futures_util::stream::{self, StreamExt};

    use super::*;

    #[tokio::test]
    async fn stalled_upload_times_out_and_leaves_no_partial_file() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = BlobStore::open(directory.path()).unwrap();
        let stalled = stream::iter([Ok::<_, std::io::Error>("one")]).chain(stream::pending());
        let pause = Duration::from_millis(50);
        let refused = received(&blobs, Body::from_stream(stalled), pause, SystemTime::now()).await;
        let Refusal(problem) = refused.err().unwrap();
        assert_eq!((problem.code, problem.status), (ErrorCode::RequestTimeout, 408));
        assert_eq!(std::fs::read_dir(directory.path().join("incoming")).unwrap().count(), 0);
        let whole = received(&blobs, Body::from("one"), pause, SystemTime::now()).await;
        assert_eq!(whole.ok().unwrap(), (Digest::of(b"one"), 3));
    }
}
