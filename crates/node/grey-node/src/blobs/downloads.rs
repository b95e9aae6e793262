//! Fetches blobs from servers, and serves their ranges to other nodes, also while they are still arriving here.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use grey_blob::{BlobError, Growing, Incoming, Pieces};
use grey_core::limits;
use grey_proof::Digest;
use tokio::sync::watch;
use tonic::Status;

use super::cluster_blobs::{Blobs, BlobsError};
use crate::node_client::{Download, PerBlob, Servers};
use crate::spawn::spawn_future;

/// A cancelled download loses at most this many pieces, which is 256 MiB.
const PIECES_IN_A_STEP: usize = 1_024;
/// The wait for a range that this server is still fetching, before the caller has to ask another one.
const RANGE_TIMEOUT: Duration = Duration::from_secs(8);

/// Work on a blob that all requests share, and that outlasts them.
#[derive(Default)]
struct SharedWork {
    outcome: watch::Sender<Option<Result<(), Status>>>,
    is_begun: AtomicBool,
}

impl SharedWork {
    async fn join(self: Arc<Self>, work: BoxFuture<'static, Result<(), BlobsError>>) -> Result<(), Status> {
        let mut outcome = self.outcome.subscribe();
        if !self.is_begun.swap(true, Ordering::Relaxed) {
            spawn_future(work.map(move |done| drop(self.outcome.send_replace(Some(done.map_err(refusal))))));
        }
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(Status::unavailable("the server is stopping")))
    }
}

#[derive(Default)]
pub(super) struct Downloads {
    /// The length and the file of each blob that is being fetched.
    arriving: PerBlob<watch::Sender<Option<(u64, Growing)>>>,
    fetches: PerBlob<SharedWork>,
    checks: PerBlob<SharedWork>,
}

/// The caller then asks the next server. It gives up only if all of them answer `NotFound`.
fn refusal(error: impl Into<BlobsError>) -> Status {
    let error: BlobsError = error.into();
    if error.is_interrupted() || matches!(error, BlobsError::Bucket(_)) {
        Status::unavailable(error.to_string())
    } else {
        Status::not_found(error.to_string())
    }
}

impl Blobs {
    /// Fetches the rest of a blob. After an interruption, the store keeps the bytes for the next call.
    pub(super) async fn download(
        &self,
        (servers, own): (&Servers, Option<u64>),
        digest: Digest,
        until: SystemTime,
    ) -> Result<(), BlobsError> {
        let mut start = self.local.continue_download(digest);
        let offset = start.incoming.as_ref().map_or(0, Incoming::length_bytes);
        let (mut download, arriving) =
            (Download::new(servers, own, digest, offset), self.downloads.arriving.of(digest));
        let mut next = download.next().await;
        loop {
            let piece = next.map_err(|failures| BlobsError::Elsewhere {
                digest,
                reason: failures.to_string(),
                is_interrupted: failures.is_interrupted(),
            })?;
            let incoming = match start.incoming.take() {
                Some(incoming) => incoming,
                None => self.local.begin(false).await?,
            };
            if piece.is_none() {
                let found = self.local.finish(incoming, digest, until).await?;
                if found == digest {
                    return Ok(());
                }
                tracing::warn!(blob = %digest, "a fetched blob has another digest; its servers check their copies");
                if !download.begin_again().await {
                    let reason = format!("the servers sent data with digest {found}");
                    return Err(BlobsError::Elsewhere { digest, reason, is_interrupted: false });
                }
                next = download.next().await;
                continue;
            }
            if let Some(size_bytes) = download.size_bytes() {
                if !self.local.has_room(size_bytes.saturating_sub(incoming.length_bytes()), size_bytes) {
                    return Err(
                        BlobError::Full { what: format!("blob {digest} of {size_bytes} bytes") }.into()
                    );
                }
                arriving.send_replace(Some((size_bytes, incoming.growing())));
            }
            // A failure stays in `next` and only ends the stream, so that the store keeps the pieces before it.
            next = Ok(piece);
            let pieces = stream::unfold((&mut download, &mut next), |(download, next)| async move {
                let piece = next.as_mut().ok()?.take()?;
                *next = download.next().await;
                Some((Ok::<_, Infallible>(piece), (download, next)))
            });
            let (incoming, pieces) = (start.incoming.insert(incoming), pieces.take(PIECES_IN_A_STEP).boxed());
            let appended = self.local.append(incoming, pieces, limits::OUTPUT_LIMIT_BYTES).boxed().await;
            // On a full disk, the start would hold the space that others wait for.
            appended.inspect_err(|_| start.incoming = None)?;
        }
    }

    /// Checks this server's copy of a blob, and replaces a damaged one.
    pub async fn verify_for_node(self: &Arc<Self>, digest: Digest) -> Result<(), Status> {
        let blobs = self.clone();
        self.downloads.checks.of(digest).join(async move { blobs.verify(&digest, 0).await }.boxed()).await
    }

    /// A blob's length, and the start of a range or all of it. With `anywhere`, this server fetches a blob that it lacks.
    pub async fn read_for_node(
        self: &Arc<Self>,
        digest: Digest,
        range: Option<Range<u64>>,
        anywhere: bool,
    ) -> Result<(u64, Pieces), Status> {
        let wanted = range.clone().unwrap_or(0..u64::MAX);
        match self.local.range(&digest, wanted.clone()).await {
            Err(BlobError::NotFound { .. } | BlobError::Damaged { .. }) if anywhere => {}
            read => return read.map_err(refusal),
        }
        if let Some(bucket) = self.bucket() {
            // Stripes would have several servers read the same parts, so this one sends all the rest.
            let copy = bucket.find(digest, |_| true).await.map_err(refusal)?;
            let copy = copy.ok_or_else(|| refusal(BlobError::NotFound { digest }))?;
            let offset = wanted.start.min(copy.size_bytes);
            let pieces =
                if offset == 0 { bucket.reader(copy, 0) } else { bucket.unchecked_reader(copy, offset) };
            return Ok((copy.size_bytes, pieces));
        }
        let blobs = self.clone();
        let fetched =
            self.downloads.fetches.of(digest).join(async move { blobs.ensure(&digest).await }.boxed());
        tokio::select! {
            fetched = fetched => fetched?,
            Some(read) = self.read_arriving(digest, wanted.clone()), if range.is_some() => return Ok(read),
            () = tokio::time::sleep(RANGE_TIMEOUT), if range.is_some() => {
                return Err(Status::unavailable("it is still fetching its own copy"));
            }
        }
        self.local.range(&digest, wanted).await.map_err(refusal)
    }

    async fn read_arriving(&self, digest: Digest, range: Range<u64>) -> Option<(u64, Pieces)> {
        let arriving = self.downloads.arriving.of(digest);
        let (size_bytes, mut growing) = arriving.subscribe().wait_for(Option::is_some).await.ok()?.clone()?;
        let end = growing.beyond(range.start).await?.min(range.end);
        Some((size_bytes, growing.read(range.start..end)))
    }
}
