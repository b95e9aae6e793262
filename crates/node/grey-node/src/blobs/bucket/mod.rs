//! Content in an S3-compatible bucket, as a server uses it. docs/design/files.md has the reasons.

mod check;
mod damage;
mod direct;
mod keys;
mod layout;
mod place;
mod providers;
mod reach;
mod refusal;
mod requests;
mod server_copy;
mod signature;
mod store;
mod sweep;
mod uploads;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
pub(crate) use direct::{DirectError, DirectTransfers};
use futures_util::{StreamExt, TryStreamExt, future, stream};
use grey_blob::{BlobError, BlobStore, Pieces, hashed};
use grey_document::Location;
use grey_proof::{Digest, StreamDigest};
pub use keys::{BucketKeys, KeySource};
pub use layout::Sender;
pub(crate) use layout::{BlobCopy, PART_BYTES, part_bytes, part_count};
use object_store::path::Path;
use object_store::{ObjectMeta, PutPayload};
use parking_lot::{Mutex, MutexGuard};
pub use place::{check_place, record_place, until_another_has_a_bucket};
pub(crate) use refusal::BucketError;
pub(crate) use requests::RequestCounts;
use reqwest::Method;
use store::Store;
pub use store::{ADDRESS_LIFETIME, BucketAccess};
pub use sweep::Garbage;
use tokio::sync::Semaphore;
pub(crate) use uploads::Progress;

/// How long a deleted blob stays after a client was told that it is there: twice the deadline of a submission.
pub const SUBMISSION_GRACE: Duration = Duration::from_secs(120);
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

/// The reason why a blob cannot be written to the bucket.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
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
pub struct Bucket {
    store: Store,
    probes: Store,
    /// The name of this server, and that of the object of its checks.
    server: String,
    check_name: String,
    location: Location,
    root: Path,
    promises: Mutex<Promises>,
    /// Held for a promise or a removal. The digest's last byte selects the lock.
    turns: [tokio::sync::Mutex<()>; 64],
    uploads: uploads::Uploads,
    damage: damage::Damage,
    writes: Semaphore,
}

impl Bucket {
    /// Sends nothing.
    pub fn open(
        access: BucketAccess,
        location: &Location,
        cluster: Digest,
        server: &str,
    ) -> Result<Bucket, BucketError> {
        let (store, probes) = Store::open(access)?;
        let seed = crate::random::seed().map_err(|error| BucketError(error.to_string()))?;
        // Clusters that share a prefix would remove each other's objects.
        let folder: String = cluster.to_string().chars().take(CLUSTER_DIGITS).collect();
        Ok(Bucket {
            store,
            probes,
            server: server.to_owned(),
            check_name: format!("{seed:016x}"),
            location: location.clone(),
            root: Path::from(location.key.as_str()).join(folder),
            promises: Mutex::default(),
            turns: core::array::from_fn(|_| tokio::sync::Mutex::default()),
            uploads: uploads::Uploads::default(),
            damage: damage::Damage::default(),
            writes: Semaphore::new(CONCURRENT_WRITES),
        })
    }

    pub fn location(&self) -> &Location {
        &self.location
    }

    pub async fn is_empty(&self) -> Result<bool, BucketError> {
        let checks = self.root.clone().join(layout::CHECKS);
        let is_of_check = |object: ObjectMeta| future::ready(object.location.prefix_matches(&checks));
        Ok(self.store.list(Some(&self.root)).try_all(is_of_check).await?)
    }

    pub(crate) fn request_counts(&self) -> BTreeMap<[&'static str; 2], u64> {
        self.store.requests.counts.all()
    }

    fn promises(&self) -> MutexGuard<'_, Promises> {
        self.promises.lock()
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
    pub async fn retain(&self, digest: Digest) -> Result<Option<u64>, BucketError> {
        if let Some(size_bytes) = self.promise(digest).await {
            return Ok(Some(size_bytes));
        }
        let copy = self.find(digest, |_| true).await?.filter(|copy| !self.damage.has(copy));
        let size_bytes = copy.map(|copy| copy.size_bytes);
        self.note_size(digest, size_bytes);
        Ok(size_bytes)
    }

    /// The first whole copy of a blob whose sender `is_wanted`. A damaged one is the last resort.
    pub async fn find(
        &self,
        digest: Digest,
        is_wanted: impl Fn(Sender) -> bool,
    ) -> Result<Option<BlobCopy>, BucketError> {
        let folder = self.root.clone().join(layout::COPIES).join(digest.to_string());
        let wanted =
            |mark: ObjectMeta| BlobCopy::of_object(&mark.location).filter(|copy| is_wanted(copy.sender));
        let marks = self.store.list(Some(&folder)).take(MAX_COPIES);
        let (mut copies, mut damaged) = (marks.try_filter_map(|mark| future::ok(wanted(mark))), None);
        while let Some(copy) = copies.try_next().await? {
            if !self.damage.has(&copy) {
                return Ok(Some(copy));
            }
            damaged = Some(copy);
        }
        Ok(damaged)
    }

    pub(crate) async fn is_whole(&self, copy: &BlobCopy) -> Result<bool, BucketError> {
        // Unlike the answer to HEAD, this one tells a missing object from a missing bucket.
        Ok(self.store.read(&copy.mark(&self.root)).await?.is_some())
    }

    /// Declares that all parts of a copy are written.
    pub async fn finish(&self, copy: &BlobCopy) -> Result<(), BucketError> {
        self.damage.forget(copy);
        Ok(self.store.put(&copy.mark(&self.root), PutPayload::new()).await?)
    }

    /// An address at which its holder can read one part.
    pub(crate) async fn read_address(&self, copy: &BlobCopy, part: u64) -> Result<String, BucketError> {
        Ok(self.store.signed_url(Method::GET, &copy.part(&self.root, part)).await?.into())
    }

    /// An address at which its holder can write one part, with exactly its length.
    pub(crate) async fn write_address(&self, copy: &BlobCopy, part: u64) -> Result<String, BucketError> {
        Ok(self.store.url_to_write(&copy.part(&self.root, part), part_bytes(copy.size_bytes, part)).await?)
    }

    /// Writes a blob of this server's disk as the copy of a sender. Returns its size.
    pub async fn put(&self, local: &BlobStore, digest: Digest, sender: Sender) -> Result<u64, PutError> {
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
        Ok(self.store.delete(paths).await?)
    }

    /// Removes a copy. Its mark goes first, so that a crash leaves no mark without parts.
    async fn remove(&self, copy: &BlobCopy) -> Result<(), BucketError> {
        self.damage.forget(copy);
        self.note_size(copy.digest, None);
        self.delete(vec![copy.mark(&self.root)]).await?;
        self.delete((0..part_count(copy.size_bytes)).map(|number| copy.part(&self.root, number)).collect())
            .await
    }

    /// The content of a copy from `offset` on. The last piece comes only after the whole content is verified.
    pub fn reader(self: &Arc<Bucket>, copy: BlobCopy, offset: u64) -> Pieces {
        self.read_from(copy, offset, Some(StreamDigest::new()))
    }

    /// The same without the earlier parts, for a receiver that checks the digest itself.
    pub(crate) fn unchecked_reader(self: &Arc<Bucket>, copy: BlobCopy, offset: u64) -> Pieces {
        self.read_from(copy, offset, None)
    }

    fn read_from(self: &Arc<Bucket>, copy: BlobCopy, offset: u64, hash: Option<StreamDigest>) -> Pieces {
        let next_part = if hash.is_some() { 0 } else { offset / PART_BYTES };
        let (pieces, read_bytes) = (stream::empty().boxed(), next_part * PART_BYTES);
        let reading = Reading { bucket: self.clone(), copy, next_part, pieces, hash, read_bytes };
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
    hash: Option<StreamDigest>,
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
                self.read_bytes += piece.len() as u64;
                let Some(hash) = &mut self.hash else { return Ok(piece) };
                *hash = hashed(hash.clone(), vec![piece.clone()]).await?;
                if self.read_bytes < size_bytes {
                    return Ok(piece);
                }
                if hash.clone().finish() == (size_bytes, digest) {
                    self.bucket.damage.forget(&self.copy);
                    return Ok(piece);
                }
                break;
            }
            match self
                .bucket
                .store
                .read(&self.copy.part(&self.bucket.root, self.next_part))
                .await
                .map_err(failed)?
            {
                Some(part) if part.meta.size == part_bytes(size_bytes, self.next_part) => {
                    self.pieces = part.into_stream()
                }
                _ => break,
            }
            self.next_part += 1;
        }
        self.bucket.note_damage(self.copy);
        Err(BlobError::Damaged {
            digest,
            found: self.hash.take().map_or(Digest::ZERO, |hash| hash.finish().1),
        })
    }
}
