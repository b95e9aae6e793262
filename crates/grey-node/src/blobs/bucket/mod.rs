//! Content in an S3-compatible bucket, as a server uses it. Decision 63 has the reasons for this design.

mod direct;
mod layout;
mod place;
mod server_copy;
mod signature;
mod sweep;
mod uploads;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
pub(crate) use direct::{DirectError, DirectTransfers};
use futures_util::{StreamExt, TryStreamExt, future, stream};
use grey_blob::{BlobError, BlobStore, Pieces, hashed};
use grey_proof::{Digest, StreamDigest};
use grey_taskfile::inputs::Location;
pub(crate) use layout::{BlobCopy, PART_BYTES, Sender, part_bytes, part_count};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{BackoffConfig, ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
pub(crate) use place::{check_place, record_place, until_another_has_a_bucket};
use reqwest::Method;
pub(crate) use sweep::Garbage;
use tokio::sync::Semaphore;
pub(crate) use uploads::Progress;

/// How long a signed address is valid.
pub(crate) const ADDRESS_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// How long a deleted blob stays after a client was told that it is there: twice the deadline of a submission.
pub(crate) const SUBMISSION_GRACE: Duration = Duration::from_secs(120);
/// How long a failed request is repeated. Callers have retries of their own, and requests of clients a deadline.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a blob stays after a client was told that it is there.
const PROMISE: Duration = Duration::from_secs(24 * 3_600);
/// The most promises, of about 80 bytes each. When they are dropped, everything stays for `ADDRESS_LIFETIME`.
const MAX_PROMISES: usize = 1 << 20;
/// The most copies of a blob that a search reads.
const MAX_COPIES: usize = 10_000;
/// Parts that a server holds in memory to write them.
const CONCURRENT_WRITES: usize = 8;
/// The digits of the cluster's id in the name of its folder.
const CLUSTER_DIGITS: usize = 16;

/// The reason why a request to the bucket failed. It may succeed later.
#[derive(Debug, thiserror::Error)]
#[error("the bucket of the cluster's content fails: {0}")]
pub(crate) struct BucketError(pub(crate) String);

impl From<object_store::Error> for BucketError {
    fn from(error: object_store::Error) -> BucketError {
        // The start of the library's message has the request's address, which can name the copy of another tenant.
        let text = error.to_string();
        let cause = text.rsplit_once(" - ").map_or(text.as_str(), |(_, cause)| cause);
        let code =
            cause.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map(|(code, _)| code);
        let cause =
            if cause.contains("error sending request") { "no server answers at its address" } else { cause };
        BucketError(code.unwrap_or(cause).chars().take(300).collect())
    }
}

/// The reason why a blob cannot be written to the bucket.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PutError {
    #[error(transparent)]
    Local(#[from] BlobError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

/// Blobs that stay, although nothing may name them yet. Only the leader removes objects, and only it takes submissions.
#[derive(Default)]
struct Promises {
    /// The time of each promise, and the size of the blob once a copy was found.
    blobs: HashMap<Digest, (Instant, Option<u64>)>,
    dropped_at: Option<Instant>,
}

/// The folder of a cluster in a bucket.
pub(crate) struct Bucket {
    store: AmazonS3,
    location: Location,
    root: Path,
    promises: Mutex<Promises>,
    /// Held for a promise or a removal. The digest's last byte selects the lock.
    turns: [tokio::sync::Mutex<()>; 64],
    uploads: uploads::Uploads,
    writes: Semaphore,
}

fn is_absent(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. }) && !error.to_string().contains("NoSuchBucket")
}

impl Bucket {
    /// Sends nothing. `access` has the bucket's name, address and keys.
    pub(crate) fn open(
        access: AmazonS3Builder,
        location: &Location,
        cluster: Digest,
    ) -> Result<Bucket, BucketError> {
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        let store = access
            .with_retry(RetryConfig { backoff, max_retries: 6, retry_timeout: RETRY_TIMEOUT })
            .build()?;
        // Clusters that share a prefix would remove each other's objects.
        let folder: String = cluster.to_string().chars().take(CLUSTER_DIGITS).collect();
        Ok(Bucket {
            store,
            location: location.clone(),
            root: Path::from(location.key.as_str()).join(folder),
            promises: Mutex::default(),
            turns: core::array::from_fn(|_| tokio::sync::Mutex::default()),
            uploads: uploads::Uploads::default(),
            writes: Semaphore::new(CONCURRENT_WRITES),
        })
    }

    pub(crate) fn location(&self) -> &Location {
        &self.location
    }

    pub(crate) async fn is_empty(&self) -> Result<bool, BucketError> {
        Ok(self.store.list(Some(&self.root)).try_next().await?.is_none())
    }

    fn promises(&self) -> MutexGuard<'_, Promises> {
        self.promises.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn turn(&self, digest: &Digest) -> tokio::sync::MutexGuard<'_, ()> {
        let ([.., last], [first, ..]) = (digest.0, &self.turns);
        self.turns.get(usize::from(last) % self.turns.len()).unwrap_or(first).lock().await
    }

    /// Keeps all copies of a blob for `PROMISE`. Returns its size if an earlier promise has found one.
    async fn promise(&self, digest: Digest) -> Option<u64> {
        let _turn = self.turn(&digest).await;
        let mut promises = self.promises();
        if promises.blobs.len() >= MAX_PROMISES {
            *promises = Promises { blobs: HashMap::new(), dropped_at: Some(Instant::now()) };
        }
        let known =
            promises.blobs.get(&digest).filter(|(at, _)| at.elapsed() < PROMISE).and_then(|(_, size)| *size);
        promises.blobs.insert(digest, (Instant::now(), known));
        known
    }

    fn note_size(&self, digest: Digest, size_bytes: Option<u64>) {
        self.promises().blobs.entry(digest).and_modify(|(_, size)| *size = size_bytes);
    }

    /// Promises to keep a blob. Returns its length, or `None` if the bucket lacks it.
    pub(crate) async fn retain(&self, digest: Digest) -> Result<Option<u64>, BucketError> {
        if let Some(size_bytes) = self.promise(digest).await {
            return Ok(Some(size_bytes));
        }
        let size_bytes = self.find(digest, |_| true).await?.map(|copy| copy.size_bytes);
        self.note_size(digest, size_bytes);
        Ok(size_bytes)
    }

    /// The first whole copy of a blob whose sender `is_wanted`.
    pub(crate) async fn find(
        &self,
        digest: Digest,
        is_wanted: impl Fn(Sender) -> bool,
    ) -> Result<Option<BlobCopy>, BucketError> {
        let folder = self.root.clone().join(layout::COPIES).join(digest.to_string());
        let wanted =
            |mark: ObjectMeta| BlobCopy::of_object(&mark.location).filter(|copy| is_wanted(copy.sender));
        let marks = self.store.list(Some(&folder)).take(MAX_COPIES);
        Ok(marks.try_filter_map(|mark| future::ok(wanted(mark))).try_next().await?)
    }

    pub(crate) async fn is_whole(&self, copy: &BlobCopy) -> Result<bool, BucketError> {
        // Unlike the answer to HEAD, this one tells a missing object from a missing bucket.
        match self.store.get(&copy.mark(&self.root)).await {
            Err(error) if is_absent(&error) => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    /// Declares that all parts of a copy are written.
    pub(crate) async fn finish(&self, copy: &BlobCopy) -> Result<(), BucketError> {
        Ok(self.store.put(&copy.mark(&self.root), PutPayload::new()).await.map(drop)?)
    }

    /// An address at which its holder can read one part.
    pub(crate) async fn read_address(&self, copy: &BlobCopy, part: u64) -> Result<String, BucketError> {
        Ok(self.store.signed_url(Method::GET, &copy.part(&self.root, part), ADDRESS_LIFETIME).await?.into())
    }

    /// An address at which its holder can write one part, with exactly its length.
    pub(crate) async fn write_address(&self, copy: &BlobCopy, part: u64) -> Result<String, BucketError> {
        let url = self.store.signed_url(Method::PUT, &copy.part(&self.root, part), ADDRESS_LIFETIME).await?;
        let keys = self.store.credentials().get_credential().await?;
        signature::with_length(url, &keys, part_bytes(copy.size_bytes, part))
            .ok_or_else(|| BucketError("its URLs have no signature of version 4".to_owned()))
    }

    /// Writes a blob of this server's disk as the copy of a sender. Returns its size.
    pub(crate) async fn put(
        &self,
        local: &BlobStore,
        digest: Digest,
        sender: Sender,
    ) -> Result<u64, PutError> {
        self.promise(digest).await;
        let (size_bytes, mut pieces) = local.reader(&digest, 0).await?;
        let (copy, mut rest) = (BlobCopy { digest, sender, size_bytes }, Bytes::new());
        for number in 0..part_count(size_bytes) {
            let _place = self.writes.acquire().await;
            let (mut part, mut left) = (Vec::new(), part_bytes(size_bytes, number) as usize);
            while left > 0 {
                if rest.is_empty() {
                    rest = pieces.try_next().await?.ok_or(BlobError::NotFound { digest })?;
                }
                let piece = rest.split_to(left.min(rest.len()));
                left -= piece.len();
                part.push(piece);
            }
            self.store
                .put(&copy.part(&self.root, number), PutPayload::from_iter(part))
                .await
                .map_err(BucketError::from)?;
        }
        self.finish(&copy).await?;
        Ok(size_bytes)
    }

    async fn delete(&self, paths: Vec<Path>) -> Result<(), BucketError> {
        let mut deleted = self.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(outcome) = deleted.next().await {
            outcome.map(drop).or_else(|error| if is_absent(&error) { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Removes a copy. Its mark goes first, so that a crash leaves no mark without parts.
    async fn remove(&self, copy: &BlobCopy) -> Result<(), BucketError> {
        self.note_size(copy.digest, None);
        self.delete(vec![copy.mark(&self.root)]).await?;
        self.delete((0..part_count(copy.size_bytes)).map(|number| copy.part(&self.root, number)).collect())
            .await
    }

    /// The content of a copy from `offset` on. The last piece comes only after the whole content is verified. A damaged
    /// copy is removed, so that the next read takes another one, and a client can send the blob again.
    pub(crate) fn reader(self: &Arc<Bucket>, copy: BlobCopy, offset: u64) -> Pieces {
        let reading = Reading {
            bucket: self.clone(),
            copy,
            next_part: 0,
            pieces: stream::empty().boxed(),
            hash: StreamDigest::new(),
            read_bytes: 0,
        };
        let next = move |mut reading: Reading| async move {
            while reading.read_bytes < reading.copy.size_bytes {
                let skipped = offset.saturating_sub(reading.read_bytes);
                let piece = reading.next().await?;
                if let Some(skipped) = usize::try_from(skipped).ok().filter(|skipped| *skipped < piece.len())
                {
                    return Ok(Some((piece.slice(skipped..), reading)));
                }
            }
            Ok(None)
        };
        stream::try_unfold(reading, next).boxed()
    }
}

/// A read of a copy, part by part.
struct Reading {
    bucket: Arc<Bucket>,
    copy: BlobCopy,
    next_part: u64,
    pieces: stream::BoxStream<'static, object_store::Result<Bytes>>,
    hash: StreamDigest,
    read_bytes: u64,
}

impl Reading {
    async fn next(&mut self) -> Result<Bytes, BlobError> {
        let BlobCopy { digest, size_bytes, .. } = self.copy;
        let failed = |error| BlobError::Io {
            action: "read",
            what: format!("blob {digest}"),
            source: Box::new(BucketError::from(error)),
        };
        loop {
            if let Some(piece) = self.pieces.try_next().await.map_err(failed)? {
                self.hash = hashed(self.hash.clone(), vec![piece.clone()]).await?;
                self.read_bytes += piece.len() as u64;
                if self.read_bytes < size_bytes || self.hash.clone().finish() == (size_bytes, digest) {
                    return Ok(piece);
                }
                break;
            }
            match self.bucket.store.get(&self.copy.part(&self.bucket.root, self.next_part)).await {
                Ok(part) if part.meta.size == part_bytes(size_bytes, self.next_part) => {
                    self.pieces = part.into_stream()
                }
                Err(error) if !is_absent(&error) => return Err(failed(error)),
                _ => break,
            }
            self.next_part += 1;
        }
        tracing::warn!(blob = %digest, copy = self.copy.name(), "removing a damaged copy from the bucket");
        drop(self.bucket.remove(&self.copy).await);
        Err(BlobError::Damaged { digest, found: self.hash.clone().finish().1 })
    }
}
