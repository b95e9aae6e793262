//! The blobs of this worker, as the source of one task's inputs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use std::{fmt, io};

use grey_agent::InputStore;
use grey_blob::BlobError;
use grey_core::{BlobReference, TaskId};
use grey_node::attempts::room_wait::{RoomWait, could_hold, waits_after};
use grey_node::blobs::{Blobs, BlobsError};
use grey_node::error::GatherError;
use grey_proof::Digest;
use tokio::runtime::Handle;

/// The pause before a transfer that broke off continues.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which attempts keep their resources while their inputs wait for the bucket.
pub(crate) const MAX_BUCKET_WAIT: Duration = Duration::from_secs(5);
/// The interval at which a repair checks whether its attempt was stopped.
const STOP_INTERVAL: Duration = Duration::from_millis(100);

/// The way in which a blob is checked before its use.
#[derive(Clone, Copy)]
pub(crate) enum Check {
    /// It is read only if its stamp has changed. The executor hashes the blobs that it copies.
    Stamp,
    Digest,
}

#[derive(Clone)]
pub(crate) struct Store {
    pub(super) blobs: Arc<Blobs>,
    pub(super) task: Option<TaskId>,
    pub(super) waits_for_bucket: Arc<AtomicBool>,
    pub(super) runtime: Handle,
}

impl Store {
    /// The path of a blob that the caller holds. A missing or damaged blob is fetched.
    pub(super) async fn path(&self, blob: &BlobReference, check: Check) -> Result<PathBuf, GatherError> {
        self.fetch(blob).await?;
        let mut path = match check {
            Check::Stamp => self.blobs.local.checked_path(&blob.digest).await,
            Check::Digest => self.blobs.local.verified_path(&blob.digest).await,
        };
        if matches!(path, Err(BlobError::Damaged { .. })) {
            // The store now reports the blob as absent, so this gets another copy, and hashes it on its way.
            self.fetch(blob).await?;
            path = self.blobs.local.checked_path(&blob.digest).await;
        }
        path.map_err(|error| GatherError::Failed(error.to_string()))
    }

    /// Fetches a missing blob that the caller holds. It waits for the link and the bucket, and for disk space unless the disk
    /// is too small for the blob.
    pub(super) async fn fetch(&self, blob: &BlobReference) -> Result<(), GatherError> {
        let fetching = async {
            let mut room = RoomWait::default();
            let mut advanced_at = Instant::now();
            while let Err(error) = self.blobs.ensure(&blob.digest).await {
                advanced_at = advanced_at.max(self.blobs.advanced_at(&blob.digest).unwrap_or(advanced_at));
                if matches!(error, BlobsError::Bucket(_)) && advanced_at.elapsed() >= MAX_BUCKET_WAIT {
                    self.waits_for_bucket.store(true, Ordering::Relaxed);
                }
                if error.is_interrupted() {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                } else if could_hold(self.blobs.local.directory(), blob.size_bytes) && waits_after(&error) {
                    room.wait().await;
                } else {
                    return Err(GatherError::Failed(error.to_string()));
                }
            }
            Ok(())
        };
        self.blobs.watched(self.task, blob.digest, fetching).await
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Store({})", self.blobs.local.directory().display())
    }
}

impl InputStore for Store {
    fn repair(&self, blob: BlobReference, is_stopped: &dyn Fn() -> bool) -> io::Result<()> {
        let store = self.clone();
        let (reply, answer) = channel();
        let repairing =
            self.runtime.spawn(async move { drop(reply.send(store.path(&blob, Check::Digest).await)) });
        while !is_stopped() {
            match answer.recv_timeout(STOP_INTERVAL) {
                Ok(path) => return path.map(drop).map_err(io::Error::other),
                Err(RecvTimeoutError::Timeout) => {}
                // The worker shuts down.
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        repairing.abort();
        Err(io::ErrorKind::Interrupted.into())
    }

    fn link(&self, digest: &Digest, name: &Path) -> io::Result<()> {
        self.blobs.local.link(digest, name)
    }

    fn unlink(&self, digest: &Digest, name: &Path) -> io::Result<()> {
        self.blobs.local.unlink(digest, name)
    }
}
