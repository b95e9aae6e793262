//! Content while it arrives. It can come in parts, so that a broken upload continues where it has ended.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{Stream, StreamExt};
use grey_proof::{Digest, StreamDigest};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::error::BlobError;
use crate::growing::{Growing, Written};

/// Bytes that are written at once, while the next ones are hashed.
const WRITE_BYTES: usize = 4 << 20;
/// The disk gets this much at a time, so that the last sync is short and other files do not wait behind it.
const SYNC_BYTES: u64 = 8 << 20;
/// The most transfers that wait for their next part.
const MAX_WAITING: usize = 256;
/// The longest wait of a client's upload, and of a download, whose user tries again far sooner.
pub(crate) const MAX_UPLOAD_WAIT: Duration = Duration::from_secs(6 * 3_600);
pub(crate) const MAX_DOWNLOAD_WAIT: Duration = Duration::from_secs(600);

/// A file with the start of a blob. It is removed unless it becomes the blob.
#[derive(Debug)]
pub struct Incoming {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<File>,
    hash: StreamDigest,
    pub(crate) length_bytes: u64,
    pub(crate) synced_bytes: u64,
    pub(crate) written: watch::Sender<Written>,
    /// Learns of this content once it turns out to be large.
    observer: Option<mpsc::Sender<Growing>>,
}

impl Drop for Incoming {
    fn drop(&mut self) {
        // The file is gone if it is in its place.
        drop(std::fs::remove_file(&self.path));
    }
}

/// Adds pieces to a hash on another thread. On one of the runtime, that would delay the requests of everybody else.
pub async fn hashed(mut hash: StreamDigest, pieces: Vec<Bytes>) -> Result<StreamDigest, BlobError> {
    let add = move || {
        pieces.iter().for_each(|piece| hash.update(piece));
        hash
    };
    tokio::task::spawn_blocking(add).await.map_err(BlobError::failed("hash", "content"))
}

type Writing = Option<JoinHandle<std::io::Result<()>>>;

async fn done(writing: &mut Writing) -> Result<(), BlobError> {
    let Some(writing) = writing.take() else { return Ok(()) };
    let written = writing.await.map_err(BlobError::failed("write", "incoming content"))?;
    written.map_err(BlobError::failed("write", "incoming content"))
}

impl Incoming {
    pub(crate) async fn create(
        path: PathBuf,
        observer: Option<mpsc::Sender<Growing>>,
    ) -> Result<Incoming, BlobError> {
        let mut options = tokio::fs::File::options();
        let file = options.read(true).write(true).create(true).truncate(true).open(&path).await;
        let file = file.map_err(BlobError::failed("write", "incoming content"))?;
        Ok(Incoming {
            path,
            file: Arc::new(file.into_std().await),
            hash: StreamDigest::new(),
            length_bytes: 0,
            synced_bytes: 0,
            written: watch::Sender::default(),
            observer,
        })
    }

    pub fn length_bytes(&self) -> u64 {
        self.length_bytes
    }

    /// A reader of the bytes that have arrived.
    pub fn growing(&self) -> Growing {
        Growing { file: self.file.clone(), written: self.written.subscribe() }
    }

    pub(crate) fn digest(&self) -> Digest {
        self.hash.clone().finish().1
    }

    /// Appends a stream, up to a whole length of `limit_bytes`. After an error, the length is that from before.
    pub(crate) async fn append<E: std::error::Error + Send + Sync + 'static>(
        &mut self,
        mut pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
        limit_bytes: u64,
        has_room: impl Fn(u64, u64) -> bool,
    ) -> Result<(), BlobError> {
        let (mut hash, mut written_bytes, mut synced_bytes) =
            (self.hash.clone(), self.length_bytes, self.synced_bytes);
        let (mut writing, mut syncing): (Writing, Writing) = (None, None);
        let appended = async {
            let mut has_ended = false;
            while !has_ended {
                let (mut batch, mut batch_bytes) = (Vec::new(), 0);
                while batch_bytes < WRITE_BYTES && !has_ended {
                    let piece =
                        pieces.next().await.transpose().map_err(BlobError::failed("receive", "content"))?;
                    has_ended = piece.is_none();
                    let piece = piece.unwrap_or_default();
                    batch_bytes += piece.len();
                    if written_bytes.saturating_add(batch_bytes as u64) > limit_bytes {
                        return Err(BlobError::Oversized { limit_bytes });
                    }
                    batch.push(piece);
                }
                hash = hashed(hash.clone(), batch.clone()).await?;
                done(&mut writing).await?;
                if !has_room(batch_bytes as u64, written_bytes + batch_bytes as u64) {
                    return Err(BlobError::Full { what: "incoming content".to_owned() });
                }
                let (file, mut offset) = (self.file.clone(), written_bytes);
                if written_bytes - synced_bytes >= SYNC_BYTES {
                    done(&mut syncing).await?;
                    let file = file.clone();
                    (syncing, synced_bytes) =
                        (Some(tokio::task::spawn_blocking(move || file.sync_data())), written_bytes);
                }
                written_bytes += batch_bytes as u64;
                if let Some(observer) = self.observer.take_if(|_| !has_ended) {
                    drop(observer.try_send(self.growing()));
                }
                let written = self.written.clone();
                writing = Some(tokio::task::spawn_blocking(move || {
                    for piece in batch {
                        file.write_all_at(&piece, offset)?;
                        offset += piece.len() as u64;
                    }
                    written.send_modify(|written| written.bytes = written.bytes.max(offset));
                    Ok(())
                }));
            }
            Ok(())
        }
        .await;
        appended.and(done(&mut writing).await).and(done(&mut syncing).await)?;
        (self.hash, self.length_bytes, self.synced_bytes) = (hash, written_bytes, synced_bytes);
        Ok(())
    }
}

/// The sender of an upload in parts, and the digest that it has announced. Senders learn nothing about each other.
pub type UploadKey = (u64, Digest);

/// The state of an upload after a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Received {
    /// The next part begins at this position.
    Bytes(u64),
    /// The blob is stored.
    Whole,
}

/// Uploads between 2 parts.
#[derive(Debug, Default)]
pub(crate) struct Waiting(Mutex<BTreeMap<UploadKey, (Instant, Incoming)>>);

impl Waiting {
    fn uploads(&self) -> MutexGuard<'_, BTreeMap<UploadKey, (Instant, Incoming)>> {
        self.0.lock()
    }

    pub(crate) fn received_bytes(&self, key: &UploadKey) -> u64 {
        self.uploads().get(key).map_or(0, |(_, incoming)| incoming.length_bytes)
    }

    pub(crate) fn take(&self, key: &UploadKey) -> Option<Incoming> {
        self.uploads().remove(key).map(|(_, incoming)| incoming)
    }

    pub(crate) fn keep(&self, key: UploadKey, incoming: Incoming) {
        let mut uploads = self.uploads();
        uploads.insert(key, (Instant::now(), incoming));
        if uploads.len() > MAX_WAITING
            && let Some(oldest) = uploads.iter().min_by_key(|(_, (since, _))| *since).map(|(key, _)| *key)
        {
            uploads.remove(&oldest);
        }
    }

    /// Removes the uploads that their senders have given up.
    pub(crate) fn expire(&self, max_wait: Duration) {
        self.uploads().retain(|_, (since, _)| since.elapsed() < max_wait);
    }
}

/// A transfer while a part arrives. It waits again if it ends early, also by a cancel.
pub struct Continued<'a> {
    pub(crate) waiting: &'a Waiting,
    pub(crate) key: UploadKey,
    pub incoming: Option<Incoming>,
}

impl Drop for Continued<'_> {
    fn drop(&mut self) {
        if let Some(incoming) = self.incoming.take().filter(|incoming| incoming.length_bytes > 0) {
            self.waiting.keep(self.key, incoming);
        }
    }
}
