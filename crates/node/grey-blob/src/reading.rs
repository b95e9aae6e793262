//! Reads a blob from an offset on, and verifies it on the way.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use grey_proof::{Digest, StreamDigest};
use tokio::task::spawn_blocking;

use crate::error::BlobError;
use crate::growing::READ_BYTES;
use crate::resume_points::Recording;
use crate::store::Pieces;
use crate::sweep::Watch;

/// A piece of a file, and the file unless that was its last piece.
type Piece = (Bytes, Option<File>);

fn read_piece(file: File) -> io::Result<Piece> {
    let mut piece = Vec::with_capacity(READ_BYTES);
    let is_full = (&file).take(READ_BYTES as u64).read_to_end(&mut piece)? == READ_BYTES;
    Ok((piece.into(), is_full.then_some(file)))
}

/// A blob's length, and its content from `offset` on. A small one needs only 1 change of threads.
pub(crate) async fn verified(
    path: PathBuf,
    digest: Digest,
    offset: u64,
    watch: Arc<Watch>,
) -> Result<(u64, Pieces), BlobError> {
    let point = watch.resume_points.before(&digest, offset);
    let is_whole = point.is_none();
    let (position, hash) = point.unwrap_or_default();
    let open = move || {
        let mut file = File::open(path)?;
        let size_bytes = file.metadata()?.len();
        file.seek(SeekFrom::Start(position))?;
        io::Result::Ok((size_bytes, read_piece(file)))
    };
    let (size_bytes, first) = match spawn_blocking(open).await.unwrap_or_else(|error| Err(error.into())) {
        Ok(opened) => opened,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(BlobError::NotFound { digest }),
        Err(error) => return Err(BlobError::failed("open", format!("blob {digest}"))(error)),
    };
    let recording = is_whole.then(|| Recording::new(size_bytes));
    let pieces = pieces_from(first);
    let reading =
        Reading { digest, watch, pieces, hash: Some(hash), position, offset, recording, held: None };
    Ok((size_bytes, stream::unfold(reading, Reading::next).boxed()))
}

fn pieces_from(first: io::Result<Piece>) -> BoxStream<'static, io::Result<Bytes>> {
    let (first, file) = match first {
        Ok((piece, file)) => (Ok(piece), file),
        Err(error) => (Err(error), None),
    };
    let next = async |file: Option<File>| match file {
        Some(file) => spawn_blocking(move || read_piece(file)).await?.map(Some),
        None => Ok(None),
    };
    stream::iter([first]).chain(stream::try_unfold(file, next)).boxed()
}

/// A verified read in progress.
struct Reading {
    digest: Digest,
    watch: Arc<Watch>,
    pieces: BoxStream<'static, io::Result<Bytes>>,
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
