//! Blobs to and from other nodes. The gate has checked that the caller may transfer them.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use grey_blob::{BlobError, Incoming};
use grey_core::{BlobReference, limits};
use grey_node::blobs::{Blobs, BlobsError, UPLOAD_GRACE};
use grey_node::node_client::{NEXT_PIECE, RECEIVED, pieces_of};
use grey_proof::Digest;
use grey_wire::{BlobPiece, FetchBlobRequest, PIECE_BYTES, StoreBlobReply, decode_digest};
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::gate::invalid;
use super::rights::{Allowance, Arrived, Rights, Transfer, Uploader};

pub(super) async fn fetch(
    blobs: &Arc<Blobs>,
    FetchBlobRequest { digest, anywhere, offset, length, verify }: FetchBlobRequest,
) -> Result<BoxStream<'static, Result<BlobPiece, Status>>, Status> {
    let digest = decode_digest(&digest).map_err(invalid)?;
    if verify {
        blobs.verify_for_node(digest).await?;
    }
    let range = (length > 0).then(|| offset..offset.saturating_add(length));
    let (size_bytes, pieces) = blobs.read_for_node(digest, range, anywhere).await?;
    let opening =
        (length > 0).then(|| Ok(BlobPiece { size_bytes: Some(size_bytes), ..BlobPiece::default() }));
    let is_relayed = blobs.is_disk_a_cache();
    let pieces = pieces.flat_map(move |piece| {
        stream::iter(match piece {
            Ok(piece) => pieces_of(piece).into_iter().map(Ok).collect(),
            Err(error @ BlobError::Io { .. }) if is_relayed => {
                vec![Err(Status::unavailable(error.to_string()))]
            }
            Err(error) => vec![Err(Status::data_loss(error.to_string()))],
        })
    });
    Ok(stream::iter(opening).chain(pieces).boxed())
}

/// Workers wait for disk space after `ResourceExhausted`.
pub(super) fn unless_full(error: &BlobsError, otherwise: fn(String) -> Status) -> Status {
    if error.is_full() { Status::resource_exhausted(error.to_string()) } else { otherwise(error.to_string()) }
}

pub(super) fn without_receipt(error: &io::Error) -> Status {
    match error.kind() {
        io::ErrorKind::StorageFull => Status::resource_exhausted(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    }
}

pub(super) fn not_stored(error: BlobError) -> Status {
    unless_full(&error.into(), Status::failed_precondition)
}

/// The data of one call.
struct Pieces {
    first: Option<Bytes>,
    rest: Streaming<BlobPiece>,
    later_calls: watch::Receiver<()>,
    /// The reason why it ended early. A break is no error of the stream, so that the store keeps the bytes before it.
    broken: Option<Status>,
}

impl Pieces {
    async fn read(&mut self) -> Result<Option<Bytes>, Status> {
        if self.first.is_some() {
            return Ok(self.first.take());
        }
        let piece = tokio::select! {
            piece = self.rest.message() => piece,
            _ = self.later_calls.changed() => Err(Status::cancelled("a later call continues the upload")),
            () = tokio::time::sleep(NEXT_PIECE) => Err(Status::deadline_exceeded("the next piece of a blob took more than 30 s")),
        };
        match piece {
            // The store collects pieces up to a size, which empty ones would never reach.
            Ok(Some(piece)) if piece.data.is_empty() => Err(invalid("a piece of a blob is empty")),
            // A small piece would keep the whole buffer of its message in memory.
            Ok(Some(piece)) if piece.data.len() < PIECE_BYTES / 2 => {
                Ok(Some(Bytes::copy_from_slice(&piece.data)))
            }
            Ok(piece) => Ok(piece.map(|piece| piece.data)),
            Err(status) => {
                self.broken = Some(status);
                Ok(None)
            }
        }
    }
}

/// One call of an upload.
pub(super) struct Receiver<'a> {
    pub(super) blobs: &'a Blobs,
    pub(super) rights: &'a Rights,
    pub(super) sender: Uploader,
    /// Servers need none.
    pub(super) allowance: Option<Allowance>,
}

impl Receiver<'_> {
    fn kept_until(&self) -> SystemTime {
        self.blobs.kept_here(SystemTime::now() + UPLOAD_GRACE)
    }

    /// Stores a blob, or a part of it. A worker's blob counts against its allowance, and earns it a receipt.
    pub(super) async fn store(
        self,
        opening: BlobPiece,
        rest: Streaming<BlobPiece>,
    ) -> Result<StoreBlobReply, Status> {
        let is_named = opening.transfer == 0 || !opening.digest.is_empty();
        let digest = is_named.then(|| decode_digest(&opening.digest)).transpose().map_err(invalid)?;
        let upload = self.rights.uploads.open(self.sender, opening.transfer, &self.blobs.local);
        upload.calls.send_replace(());
        let mut pieces = Pieces {
            first: Some(opening.data.clone()),
            rest,
            later_calls: upload.calls.subscribe(),
            broken: None,
        };
        let mut arrived = upload.arrived.lock().await;
        if opening.offset == 0 || !self.is_kept(arrived.as_ref()).await? {
            *arrived = None;
        }
        if opening.offset == arrived.as_ref().map_or(0, Arrived::bytes) {
            // An error or a cancel removes the file. A write may still be in flight, which no later bytes may overtake.
            *arrived = self.receive(arrived.take(), (digest, &opening), &mut pieces).await?;
        }
        let (blob, durable) = match &*arrived {
            Some(Arrived::Whole(blob, durable)) if Some(blob.digest) == digest => (*blob, durable.clone()),
            unfinished => {
                let received_bytes = unfinished.as_ref().map_or(0, Arrived::bytes);
                return pieces.broken.map_or(Ok(StoreBlobReply { servers: 0, received_bytes }), Err);
            }
        };
        drop(arrived);
        let receipt = async {
            let Uploader::Worker(worker) = self.sender else { return Ok(()) };
            self.rights.receipts.issue(worker, vec![blob]).await
        };
        let spread = durable.get_or_try_init(|| self.blobs.finish_transfer(&blob.digest, opening.replicate));
        let (servers, receipt) = tokio::join!(spread, receipt);
        let servers = *servers.map_err(|error| unless_full(&error, Status::unavailable))?;
        receipt.map_err(|error| without_receipt(&error))?;
        Ok(StoreBlobReply { servers, received_bytes: blob.size_bytes })
    }

    /// Whether the bytes of earlier calls are still there. A deletion may have removed a whole blob.
    async fn is_kept(&self, arrived: Option<&Arrived>) -> Result<bool, Status> {
        let Some(Arrived::Whole(blob, durable)) = arrived else { return Ok(true) };
        self.blobs.local.note_reuse(blob.digest);
        let kept = if durable.initialized() {
            self.blobs.retain_until(&blob.digest, self.kept_until()).await
        } else {
            self.blobs.local.retain_until(&blob.digest, self.kept_until()).await.map_err(BlobsError::from)
        };
        Ok(kept.map_err(|error| Status::unavailable(error.to_string()))?.is_some())
    }

    /// Adds the data of a call to that of the earlier ones, and checks the digest at the end of the blob.
    async fn receive(
        &self,
        earlier: Option<Arrived>,
        (digest, opening): (Option<Digest>, &BlobPiece),
        pieces: &mut Pieces,
    ) -> Result<Option<Arrived>, Status> {
        let (mut incoming, mut transfer) = match earlier {
            Some(Arrived::Whole(..)) => return Ok(earlier),
            Some(Arrived::Start(incoming, transfer)) => (incoming, transfer),
            None => {
                let transfer =
                    self.allowance.clone().zip(digest).map(|(allowance, digest)| allowance.begin(digest));
                (Box::new(self.blobs.local.begin(opening.replicate).await.map_err(not_stored)?), transfer)
            }
        };
        // The retry of a counted blob is free, so it must not end as another one.
        if self.allowance.is_some()
            && transfer.as_ref().is_none_or(|transfer| Some(transfer.digest) != digest)
        {
            return Err(invalid("each call of a worker's upload must name the same digest"));
        }
        let limit_bytes = opening.size_bytes.unwrap_or(u64::MAX).min(limits::OUTPUT_LIMIT_BYTES);
        self.append((&mut incoming, &mut transfer), pieces, limit_bytes).await?;
        let size_bytes = incoming.length_bytes();
        let has_ended =
            opening.size_bytes.map_or(pieces.broken.is_none(), |announced| announced == size_bytes);
        let Some(digest) = digest.filter(|_| has_ended) else {
            return Ok((size_bytes > 0).then_some(Arrived::Start(incoming, transfer)));
        };
        let found =
            self.blobs.local.finish(*incoming, digest, self.kept_until()).await.map_err(not_stored)?;
        if found != digest {
            return Err(Status::failed_precondition(format!(
                "blob {digest} was announced, but data with digest {found} has arrived"
            )));
        }
        if let Some(transfer) = transfer {
            transfer.finish();
        }
        Ok(Some(Arrived::Whole(BlobReference { digest, size_bytes }, Arc::default())))
    }

    async fn append(
        &self,
        (incoming, transfer): (&mut Incoming, &mut Option<Transfer>),
        pieces: &mut Pieces,
        limit_bytes: u64,
    ) -> Result<(), Status> {
        let pieces = stream::try_unfold(pieces, |pieces| async move {
            Ok::<_, Status>(pieces.read().await?.map(|piece| (piece, pieces)))
        });
        let (mut size_bytes, mut refusal) = (incoming.length_bytes(), None);
        let pieces = pieces.map(|piece| {
            let counted = piece.and_then(|piece| {
                RECEIVED.count(&piece);
                size_bytes = size_bytes.saturating_add(piece.len() as u64);
                if let Some(transfer) = transfer.as_mut()
                    && transfer.grow_to(size_bytes).is_err()
                {
                    self.rights.uploads.drop_waiting(self.sender);
                    transfer.grow_to(size_bytes)?;
                }
                Ok(piece)
            });
            counted.inspect_err(|status| refusal = Some(status.clone()))
        });
        let appended = self.blobs.local.append(incoming, pieces.boxed(), limit_bytes).boxed().await;
        appended.map_err(|error| refusal.unwrap_or_else(|| not_stored(error)))
    }
}
