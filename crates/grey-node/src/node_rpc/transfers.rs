//! Blobs to and from other nodes. The gate has checked that the caller may transfer them.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use grey_core::{BlobReference, limits};
use grey_proof::Digest;
use grey_wire::{BlobPiece, FetchBlobRequest, PIECE_BYTES, StoreBlobReply, decode_digest};
use tonic::{Status, Streaming};

use super::gate::invalid;
use super::rights::{Allowance, Rights};
use crate::blobs::{Blobs, BlobsError};
use crate::node_client::pieces_of;

/// The longest pause between 2 pieces of a blob that a node sends.
const NEXT_PIECE: Duration = Duration::from_secs(30);

pub(super) async fn fetch(
    blobs: &Blobs,
    FetchBlobRequest { digest, anywhere }: FetchBlobRequest,
) -> Result<BoxStream<'static, Result<BlobPiece, Status>>, Status> {
    let digest = decode_digest(&digest).map_err(invalid)?;
    let read = if anywhere {
        blobs.reader(&digest, 0).await
    } else {
        blobs.own_reader(&digest).await.map_err(BlobsError::from)
    };
    // The caller then asks the next server.
    let (_, pieces) = read.map_err(|error| Status::not_found(error.to_string()))?;
    let pieces = pieces.flat_map(|piece| {
        stream::iter(match piece {
            Ok(piece) => pieces_of(piece).into_iter().map(Ok).collect(),
            Err(error) => vec![Err(Status::data_loss(error.to_string()))],
        })
    });
    Ok(pieces.boxed())
}

/// Workers wait for disk space after `ResourceExhausted`.
fn unless_full(error: &BlobsError, otherwise: fn(String) -> Status) -> Status {
    if error.is_full() { Status::resource_exhausted(error.to_string()) } else { otherwise(error.to_string()) }
}

pub(super) fn without_receipt(error: &io::Error) -> Status {
    match error.kind() {
        io::ErrorKind::StorageFull => Status::resource_exhausted(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    }
}

/// Stores a blob. A worker's blob counts against its allowance, and earns it a receipt.
pub(super) async fn store(
    (blobs, rights): (&Blobs, &Rights),
    uploader: Option<(Digest, Allowance)>,
    (opening, rest): (BlobPiece, Streaming<BlobPiece>),
) -> Result<StoreBlobReply, Status> {
    let digest = decode_digest(&opening.digest).map_err(invalid)?;
    let (worker, mut transfer) =
        uploader.map(|(worker, allowance)| (worker, allowance.begin(digest))).unzip();
    let rest = stream::try_unfold(rest, |mut rest| async move {
        let piece = tokio::time::timeout(NEXT_PIECE, rest.message()).await;
        let piece = piece
            .map_err(|_| Status::deadline_exceeded("the next piece of a blob took more than 30 s"))??;
        match piece {
            // The store collects pieces up to a size, which empty ones would never reach.
            Some(piece) if piece.data.is_empty() => Err(invalid("a piece of a blob is empty")),
            // A small piece would keep the whole buffer of its message in memory.
            Some(piece) if piece.data.len() < PIECE_BYTES / 2 => {
                Ok(Some((Bytes::copy_from_slice(&piece.data), rest)))
            }
            piece => Ok(piece.map(|piece| (piece.data, rest))),
        }
    });
    let (mut size_bytes, mut refusal) = (0_u64, None);
    let pieces = stream::iter([Ok(opening.data)]).chain(rest).map(|piece| {
        let counted = piece.and_then(|piece| {
            size_bytes = size_bytes.saturating_add(piece.len() as u64);
            transfer.as_mut().map_or(Ok(()), |transfer| transfer.grow_to(size_bytes))?;
            Ok(piece)
        });
        counted.inspect_err(|status| refusal = Some(status.clone()))
    });
    let kept = blobs.keep(digest, pieces.boxed(), limits::OUTPUT_LIMIT_BYTES).boxed().await;
    kept.map_err(|error| refusal.unwrap_or_else(|| unless_full(&error, Status::failed_precondition)))?;
    if let Some(transfer) = transfer {
        transfer.finish();
    }
    let receipt = async {
        let Some(worker) = worker else { return Ok(()) };
        rights.receipts.issue(worker, BlobReference { digest, size_bytes }).await
    };
    let (servers, receipt) = tokio::join!(blobs.finish_transfer(&digest, opening.replicate), receipt);
    let servers = servers.map_err(|error| unless_full(&error, Status::unavailable))?;
    receipt.map(|()| StoreBlobReply { servers }).map_err(|error| without_receipt(&error))
}
