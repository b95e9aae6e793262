//! The uploads of tenants, of which no byte is stored before the quota has room for it.

use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use grey_api::{ErrorCode, Problem};
use grey_blob::{Received, hashed};
use grey_core::{BlobReference, TenantId, limits};
use grey_node::blobs::{Sender, Upload};
use grey_proof::StreamDigest;
use grey_server::auth::Scope;
use grey_server::node::Node;
use grey_server::problems::content_refused;
use grey_server::submission::checks::usable;
use grey_server::submission::claims;
use grey_server::submission::uploads::UploadTurn;

use super::{Arrived, Part, upload_refused};

/// An upload up to this size waits in memory, so that it needs no reservation, and only 1 entry of the log.
const SMALL_BYTES: u64 = 1 << 20;
/// An upload of unknown length reserves this much more than has arrived, or less near the quota.
const RESERVED_AHEAD_BYTES: u64 = 16 << 20;
/// The time for which a blob stays if its charge fails.
const UNCHARGED_TIME: Duration = Duration::from_secs(3_600);

pub(super) type Pieces = BoxStream<'static, Result<Bytes, Problem>>;

pub(super) fn is_of_quota(problem: &Problem) -> bool {
    matches!(problem.code, ErrorCode::QuotaInUse | ErrorCode::QuotaExceeded)
}

/// Reserves room for a blob. Returns false if there is none, but the tenant has this blob already.
async fn reserve(
    (node, tenant): (&Node, TenantId),
    turn: &UploadTurn<'_>,
    blob: BlobReference,
    is_signed: bool,
) -> Result<bool, Problem> {
    match turn.reserve(blob.size_bytes, is_signed).await {
        Err(problem) if is_of_quota(&problem) => {
            claims::learn(&node.stored, Scope::Only(tenant), vec![blob.digest]).await?;
            let found = usable(&node.stored, Scope::Only(tenant), &blob.digest, None).await?;
            if found == Some(blob.size_bytes) { Ok(false) } else { Err(problem) }
        }
        reserved => reserved.map(|()| true),
    }
}

/// Checks the parts that a tenant has written to the bucket. It gets further URLs only with a reservation.
pub(super) async fn receive_parts(
    (node, tenant): (&Node, TenantId),
    blob: BlobReference,
) -> Result<Upload, Problem> {
    let turn = UploadTurn::of_blob(node, tenant, blob).await;
    // The check keeps an existing copy for longer, so a deleted one needs its room first, too.
    let is_new = !turn.is_reserved().await?;
    if is_new && !reserve((node, tenant), &turn, blob, true).await? {
        return Ok(Upload::Whole);
    }
    let upload =
        node.stored.blobs.receive_parts(blob, Sender::Tenant(tenant)).await.map_err(content_refused)?;
    match upload {
        Upload::Whole => turn.finish(blob, None).await?,
        Upload::Unfinished(_) if !is_new => turn.reserve(blob.size_bytes, true).await?,
        Upload::Unfinished(_) | Upload::Mismatch => {}
    }
    Ok(upload)
}

/// Stores the body of a request, which has announced `length_bytes`. A whole blob is charged, and stays `until` then.
pub(super) async fn receive(
    (node, tenant): (&Node, TenantId),
    (part, length_bytes): (Option<Part>, Option<u64>),
    pieces: &mut Pieces,
    until: SystemTime,
) -> Result<Arrived, Problem> {
    let size_bytes = part.map(|part| part.blob.size_bytes).or(length_bytes);
    let (mut head, mut is_small) = (Vec::new(), size_bytes.unwrap_or(0) <= SMALL_BYTES);
    while is_small && let Some(piece) = pieces.try_next().await? {
        head.extend_from_slice(&piece);
        is_small = head.len() as u64 <= SMALL_BYTES;
    }
    let head = Bytes::from(head);
    if is_small {
        let (size_bytes, digest) =
            hashed(StreamDigest::new(), vec![head.clone()]).await.map_err(upload_refused)?.finish();
        let blob = BlobReference { digest, size_bytes };
        if part.is_none_or(|part| (part.blob, part.offset) == (blob, 0)) {
            UploadTurn::of_blob(node, tenant, blob).await.finish(blob, None).await?;
            node.stored.blobs.local.put(head, Some(until)).await.map_err(upload_refused)?;
            return Ok(Arrived::Whole(blob));
        }
    }
    let pieces = stream::iter([Ok(head)]).chain(pieces).boxed();
    let arrived = match part {
        Some(part) => receive_part((node, tenant), part, pieces).await?,
        None => {
            let turn = UploadTurn::of_stream(node, tenant).await?;
            let received = receive_stream((node, tenant), &turn, length_bytes, pieces).await;
            if received.is_err() {
                // The leader's loop makes up for a failure.
                drop(turn.end(Duration::ZERO).await);
            }
            Arrived::Whole(received?)
        }
    };
    if let Arrived::Whole(blob) = arrived {
        node.stored.blobs.local.retain_until(&blob.digest, until).await.map_err(upload_refused)?;
    }
    Ok(arrived)
}

async fn receive_part(
    (node, tenant): (&Node, TenantId),
    Part { blob, offset }: Part,
    pieces: BoxStream<'_, Result<Bytes, Problem>>,
) -> Result<Arrived, Problem> {
    let (turn, key) = (UploadTurn::of_blob(node, tenant, blob).await, (tenant.0.into(), blob.digest));
    if !reserve((node, tenant), &turn, blob, false).await? {
        return Ok(Arrived::Bytes(blob));
    }
    let until = SystemTime::now() + UNCHARGED_TIME;
    match node.stored.blobs.local.put_part(key, (offset, blob.size_bytes), pieces, until).await {
        Ok(Received::Whole) => turn.finish(blob, None).await.map(|()| Arrived::Whole(blob)),
        Ok(Received::Bytes(size_bytes)) => Ok(Arrived::Bytes(BlobReference { size_bytes, ..blob })),
        Err(error) => {
            if node.stored.blobs.local.received_bytes(&key) == 0 {
                drop(turn.end(Duration::ZERO).await);
            }
            Err(upload_refused(error))
        }
    }
}

/// The pieces of an upload, each after the quota has room for it.
struct Metered<'a> {
    turn: &'a UploadTurn<'a>,
    pieces: BoxStream<'a, Result<Bytes, Problem>>,
    arrived_bytes: u64,
    reserved_bytes: u64,
    ahead_bytes: u64,
}

impl Metered<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        let Some(piece) = self.pieces.try_next().await? else { return Ok(None) };
        self.arrived_bytes += piece.len() as u64;
        while self.reserved_bytes < self.arrived_bytes {
            let wanted = self.arrived_bytes + self.ahead_bytes;
            match self.turn.reserve(wanted, false).await {
                Ok(()) => self.reserved_bytes = wanted,
                Err(problem) if is_of_quota(&problem) && self.ahead_bytes > 0 => self.ahead_bytes /= 16,
                Err(problem) => return Err(problem),
            }
        }
        Ok(Some(piece))
    }
}

async fn receive_stream<'a>(
    (node, tenant): (&Node, TenantId),
    turn: &'a UploadTurn<'a>,
    length_bytes: Option<u64>,
    pieces: BoxStream<'a, Result<Bytes, Problem>>,
) -> Result<BlobReference, Problem> {
    let reserved_bytes = length_bytes.unwrap_or(0);
    if reserved_bytes > 0 {
        turn.reserve(reserved_bytes, false).await?;
    }
    let metered =
        Metered { turn, pieces, arrived_bytes: 0, reserved_bytes, ahead_bytes: RESERVED_AHEAD_BYTES };
    let pieces: BoxStream<'a, Result<Bytes, Problem>> =
        Box::pin(stream::try_unfold(metered, |mut metered| async move {
            Ok(metered.next().await?.map(|piece| (piece, metered)))
        }));
    let stored = node.stored.blobs.local.put_stream(
        pieces,
        limits::OUTPUT_LIMIT_BYTES,
        SystemTime::now() + UNCHARGED_TIME,
    );
    let (digest, size_bytes) = stored.await.map_err(upload_refused)?;
    let blob = BlobReference { digest, size_bytes };
    UploadTurn::of_blob(node, tenant, blob).await.finish(blob, Some(turn)).await.map(|()| blob)
}
