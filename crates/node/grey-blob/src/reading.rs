//! Reads a blob from an offset on, and verifies it on the way.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use grey_proof::{Digest, StreamDigest};
use object_store::{GetResult, GetResultPayload};

use crate::error::BlobError;
use crate::growing::READ_BYTES;
use crate::resume_points::Recording;
use crate::sweep::Watch;

/// The content of an open blob from `offset` on.
pub(crate) fn verified(
    opened: GetResult,
    digest: Digest,
    offset: u64,
    watch: Arc<Watch>,
) -> Result<BoxStream<'static, Result<Bytes, BlobError>>, BlobError> {
    let size_bytes = opened.meta.size;
    let (point, pieces) = match opened.payload {
        GetResultPayload::File(mut file, _) => {
            let point = watch.resume_points.before(&digest, offset);
            if let Some((position, _)) = &point {
                file.seek(SeekFrom::Start(*position))
                    .map_err(BlobError::failed("read", format!("blob {digest}")))?;
            }
            (point, pieces_of(file))
        }
        GetResultPayload::Stream(pieces) => (None, pieces),
    };
    let recording = point.is_none().then(|| Recording::new(size_bytes));
    let (position, hash) = point.unwrap_or_default();
    let reading =
        Reading { digest, watch, pieces, hash: Some(hash), position, offset, recording, held: None };
    Ok(stream::unfold(reading, Reading::next).boxed())
}

/// The library's own stream changes threads for every 8 KiB, which is slow on a busy machine.
fn pieces_of(file: File) -> BoxStream<'static, object_store::Result<Bytes>> {
    let read = |file: File| {
        let mut piece = Vec::with_capacity(READ_BYTES);
        let read = (&file).take(READ_BYTES as u64).read_to_end(&mut piece);
        read.map(|read| (read > 0).then(|| (Bytes::from(piece), file)))
    };
    let next = move |file| async move {
        let read = tokio::task::spawn_blocking(move || read(file)).await?;
        read.map_err(|error| object_store::Error::Generic { store: "the disk", source: error.into() })
    };
    stream::try_unfold(file, next).boxed()
}

/// A verified read in progress.
struct Reading {
    digest: Digest,
    watch: Arc<Watch>,
    pieces: BoxStream<'static, object_store::Result<Bytes>>,
    /// Taken when the stream has ended.
    hash: Option<StreamDigest>,
    /// The offset of the next piece of the file, and that of the first byte which is returned.
    position: u64,
    offset: u64,
    /// Only a read from the start of the blob has one.
    recording: Option<Recording>,
    /// The newest piece. It is returned when another piece follows, or when the digest is right.
    held: Option<Bytes>,
}

impl Reading {
    async fn next(mut self) -> Option<(Result<Bytes, BlobError>, Reading)> {
        let mut hash = self.hash.take()?;
        loop {
            match self.pieces.next().await {
                Some(Ok(piece)) => {
                    hash.update(&piece);
                    let skipped = self.offset.saturating_sub(self.position).min(piece.len() as u64);
                    self.position += piece.len() as u64;
                    if let Some(recording) = &mut self.recording {
                        recording.pass(self.position, &hash);
                    }
                    let rest = piece.slice(usize::try_from(skipped).unwrap_or(piece.len())..);
                    if rest.is_empty() {
                        continue;
                    }
                    if let Some(held) = self.held.replace(rest) {
                        self.hash = Some(hash);
                        return Some((Ok(held), self));
                    }
                }
                Some(Err(error)) => {
                    let what = format!("blob {}", self.digest);
                    return Some((Err(BlobError::failed("read", what)(error)), self));
                }
                None => {
                    let digest = self.digest;
                    let (_, found) = hash.finish();
                    // A sound end says nothing about the rest.
                    if found != digest || self.recording.is_some() {
                        self.watch.damage.note(digest, found);
                    }
                    if found != digest {
                        tracing::warn!(blob = %digest, "a blob on this node's disk is damaged; its next use asks for another copy");
                        return Some((Err(BlobError::Damaged { digest, found }), self));
                    }
                    if let Some(recording) = self.recording.take() {
                        self.watch.resume_points.keep(digest, recording);
                    }
                    return self.held.take().map(|held| (Ok(held), self));
                }
            }
        }
    }
}
