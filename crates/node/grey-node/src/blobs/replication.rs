//! Copies blobs to every server. A blob counts once a majority has it, so a server passes a large one on while it still
//! arrives. The others fetch it afterwards, so that a server that is left alone has it too.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use grey_blob::{BlobError, Growing};
use grey_core::{BlobReference, TaskId, limits};
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::{Receiver, channel};

use super::cluster_blobs::{Blobs, BlobsError};
use crate::node_client::{Progress, Servers, Source, Upload};
use crate::spawn::spawn_future;

/// The pause after a missing copy has failed again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The most uploads that are remembered. A forgotten one begins anew.
const MAX_UNFINISHED: usize = 4_096;

/// A blob, and the task whose output it is. Another task must not count on a copy that may be deleted by then.
type UploadKey = (Digest, Option<TaskId>);
/// It is locked while bytes are sent.
type SharedUpload = Arc<tokio::sync::Mutex<Upload>>;

enum Subject {
    Blob(UploadKey),
    /// Content whose digest is known only at its end.
    Arriving(Growing),
}

/// Uploads to servers that the next [`Blobs::spread`] of their blob continues.
#[derive(Default)]
pub(super) struct Unfinished(Mutex<VecDeque<(Subject, SharedUpload)>>);

impl Unfinished {
    fn all(&self) -> MutexGuard<'_, VecDeque<(Subject, SharedUpload)>> {
        self.0.lock()
    }

    fn keep(&self, subject: Subject, upload: SharedUpload) {
        let mut all = self.all();
        all.push_front((subject, upload));
        all.truncate(MAX_UNFINISHED);
    }

    fn take(&self, key: UploadKey) -> Option<SharedUpload> {
        let mut all = self.all();
        let position = all.iter().position(|(subject, _)| match subject {
            Subject::Blob(other) => *other == key,
            Subject::Arriving(growing) => growing.stored_as() == Some(key.0),
        })?;
        all.remove(position).map(|(_, upload)| upload)
    }

    /// Lets go of the file of content that has become a blob, or was given up.
    fn arrived(&self, upload: &SharedUpload, stored_as: Option<Digest>) {
        self.all().retain_mut(|(subject, other)| {
            let is_this = Arc::ptr_eq(upload, other);
            if is_this && let Some(digest) = stored_as {
                *subject = Subject::Blob((digest, None));
            }
            !is_this || stored_as.is_some()
        });
    }
}

impl Blobs {
    /// Brings a blob of this node to a majority of the servers. Returns how many are known to have it.
    pub(super) async fn replicate(
        &self,
        (servers, own): (&Servers, Option<u64>),
        key @ (digest, _): UploadKey,
        progress: &Progress,
    ) -> Result<u32, BlobsError> {
        let needed = own.map_or(1, |_| u32::try_from(servers.places().len() / 2 + 1).unwrap_or(u32::MAX));
        let absent = || self.local.damage(&digest).unwrap_or(BlobError::NotFound { digest });
        let size_bytes = self.local.size_bytes(&digest).await?.ok_or_else(absent)?;
        let (upload, source) =
            (self.unfinished.take(key).unwrap_or_default(), Source::Blob(&self.local, digest));
        let sent = upload.lock().await.send((servers, own), source, size_bytes, progress).await;
        let Err((made, failures)) = sent else { return Ok(needed) };
        self.unfinished.keep(Subject::Blob(key), upload);
        let full = failures.full();
        if !full.is_empty() {
            progress.rest();
            return Err(BlobError::Full { what: format!("blob {digest} on {}", full.join(" and ")) }.into());
        }
        let (reason, is_interrupted) = (failures.to_string(), failures.is_interrupted());
        Err(BlobsError::TooFew {
            digest,
            servers: made + u32::from(own.is_some()),
            needed,
            reason,
            is_interrupted,
        })
    }

    /// Sends content on as it reaches this disk. Its sender never waits for that, and a failure only leaves more to send
    /// at the end.
    async fn forward(self: Arc<Self>, mut growing: Growing) {
        let Some(peers) = self.peers() else { return };
        let (upload, progress, mut offset) = (SharedUpload::default(), Progress::default(), 0);
        self.unfinished.keep(Subject::Arriving(growing.clone()), upload.clone());
        while let Some(arrived_bytes) = growing.beyond(offset).await {
            let upload = upload.lock().await;
            if growing.stored_as().is_some() {
                break;
            }
            offset = match upload.send(peers, Source::Arriving(&growing), arrived_bytes, &progress).await {
                // Servers of an earlier version, or without room, would refuse each further part too.
                Err((_, failures)) if !failures.is_interrupted() => u64::MAX,
                _ => arrived_bytes,
            };
        }
        let stored_as = growing.stored_as();
        self.unfinished.arrived(&upload, stored_as);
        drop(growing);
        if stored_as.is_none() {
            upload.lock().await.discard(peers.0).await;
        }
    }
}

/// Forwards uploads, fetches the blobs that reports name, and retries missing copies, until the node ends.
pub async fn copy(blobs: Arc<Blobs>, mut named: Receiver<BlobReference>) {
    let (observer, mut arriving) = channel(MAX_UNFINISHED);
    if !blobs.is_disk_a_cache() {
        blobs.local.observe(observer);
    }
    let forward = async {
        while let Some(growing) = arriving.recv().await {
            spawn_future(blobs.clone().forward(growing));
        }
    };
    let fetch = async {
        let mut next = Vec::new();
        while named.recv_many(&mut next, limits::OUTPUT_FILES).await > 0 {
            let distinct = next.iter().copied().collect();
            blobs.fetch_small(distinct).await;
            for blob in next.drain(..) {
                // A failure makes it a missing copy.
                drop(blobs.copy_here(&blob.digest).await);
            }
        }
    };
    let retry = async {
        let mut last = Digest::ZERO;
        while let Some(digest) = blobs.missing.next_after(last).await {
            last = digest;
            if blobs.copy_here(&digest).await.is_err_and(|error| error.is_interrupted() || !error.is_absent())
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    };
    tokio::select! {
        () = fetch => {}
        _ = futures_util::future::join(forward, retry) => {}
    }
}
