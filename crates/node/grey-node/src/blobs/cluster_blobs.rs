//! Blobs of a cluster: on this node, and on other servers or in a bucket. With a bucket, a server's disk has only the
//! lists that it reads, and content on its way.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::health::Condition;
use grey_blob::{BlobError, BlobStore, Pieces, Swept};
use grey_core::TaskId;
use grey_proof::Digest;

use super::bucket::{Bucket, BucketError, DirectError, DirectTransfers, Garbage, PutError, Sender};
use super::census::Census;
use super::downloads::Downloads;
use super::item_lists;
use super::missing_copies::MissingCopies;
use super::replication::Unfinished;
use crate::node_client::{PerBlob, RECEIVED, SENT, Servers};
use crate::troubles::Troubles;

/// How long content from another node stays without a record that names it. Records arrive far sooner.
pub const UPLOAD_GRACE: Duration = Duration::from_secs(48 * 3_600);

/// How long fetched content stays if something already names it. A sweep in flight may have missed that name, and takes
/// less time than this.
pub(super) const SWEEP_GRACE: Duration = Duration::from_secs(3_600);

/// Larger content leaves the disk as soon as the bucket has it. Smaller content waits for a sweep, because a request may
/// be about to read it.
const MAX_LEFT_BYTES: u64 = 1 << 20;

/// Blobs that are looked up at the same time.
const CONCURRENT_CHECKS: usize = 16;

/// A transfer without progress for this long is reported as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(10);
const STUCK_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How far a server looks for a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// Only where it keeps blobs itself.
    OwnCopies,
    /// Also on the other servers.
    Cluster,
}

/// The reason why a blob cannot be fetched or replicated.
#[derive(Debug, thiserror::Error)]
pub enum BlobsError {
    /// The local store failed.
    #[error(transparent)]
    Local(#[from] BlobError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// No server has the blob.
    #[error("this node does not have blob {digest}, and no server sent it: {reason}")]
    Elsewhere {
        digest: Digest,
        /// The last error of each server.
        reason: String,
        is_interrupted: bool,
    },
    /// Too few servers stored the blob.
    #[error("only {servers} of {needed} required servers have stored blob {digest}: {reason}")]
    TooFew {
        digest: Digest,
        /// Servers that have the blob.
        servers: u32,
        /// Servers that must have it.
        needed: u32,
        /// The last error of each server.
        reason: String,
        is_interrupted: bool,
    },
}

impl From<PutError> for BlobsError {
    fn from(error: PutError) -> BlobsError {
        match error {
            PutError::Local(error) => error.into(),
            PutError::Bucket(error) => error.into(),
        }
    }
}

/// The outcome of a direct transfer; `None` if a server has to relay it.
fn directly(outcome: Result<(), DirectError>) -> Option<Result<(), BlobsError>> {
    match outcome {
        Ok(()) => Some(Ok(())),
        Err(DirectError::Relay) => None,
        Err(DirectError::Bucket(error) | DirectError::BadParts(error)) => Some(Err(error.into())),
        Err(DirectError::Local(error)) => Some(Err(error.into())),
    }
}

impl BlobsError {
    /// Whether no copy of the blob was found.
    pub fn is_absent(&self) -> bool {
        matches!(self, BlobsError::Elsewhere { .. } | BlobsError::Local(BlobError::NotFound { .. }))
    }

    /// Whether a link broke or a server was unavailable. The next try continues the transfer.
    pub fn is_interrupted(&self) -> bool {
        matches!(
            self,
            BlobsError::Elsewhere { is_interrupted: true, .. }
                | BlobsError::TooFew { is_interrupted: true, .. }
        )
    }

    /// Whether a disk is full, which is a temporary condition.
    pub fn is_full(&self) -> bool {
        matches!(self, BlobsError::Local(BlobError::Full { .. }))
    }

    /// Whether the local copy was damaged, and no server sent another one.
    pub fn is_damage(&self) -> bool {
        matches!(self, BlobsError::Local(BlobError::Damaged { .. }))
    }
}

/// Held during a fetch. It has the last failure to get the blob from a server: time, reason, and whether it was an
/// interruption.
type FetchLock = tokio::sync::Mutex<Option<(Instant, String, bool)>>;

/// The blobs of the cluster as one node reaches them. A server's *own copy* of a blob is on its disk, or in the bucket if
/// the cluster has one.
pub struct Blobs {
    pub local: Arc<BlobStore>,
    /// Other servers; none for a cluster of one process.
    others: Option<Others>,
    pub census: Census,
    /// A lock for each blob that is being fetched, so that the attempts of an array share 1 download.
    fetches: PerBlob<FetchLock>,
    pub(super) downloads: Downloads,
    pub(super) unfinished: Unfinished,
    pub missing: MissingCopies,
    pub troubles: Troubles,
}

struct Others {
    servers: Servers,
    /// The number of this server; none on a worker.
    own: Option<u64>,
    /// The bucket of a server.
    bucket: Option<Arc<Bucket>>,
    /// A worker's way to that bucket.
    direct: DirectTransfers,
}

impl Blobs {
    /// Blobs of a cluster of one process.
    pub fn alone(local: Arc<BlobStore>) -> Blobs {
        Blobs {
            local,
            others: None,
            census: Census::default(),
            fetches: PerBlob::default(),
            downloads: Downloads::default(),
            unfinished: Unfinished::default(),
            missing: MissingCopies::default(),
            troubles: Troubles::default(),
        }
    }

    /// Blobs of one node of several. `own` is the node's number if it is a server.
    pub fn among(local: Arc<BlobStore>, servers: Servers, own: Option<u64>) -> Blobs {
        Blobs {
            others: Some(Others { servers, own, bucket: None, direct: DirectTransfers::default() }),
            ..Blobs::alone(local)
        }
    }

    pub fn with_troubles(self, troubles: Troubles) -> Blobs {
        Blobs { missing: MissingCopies::new(troubles.clone()), troubles, ..self }
    }

    /// The servers, and the number of this node among them.
    pub(super) fn peers(&self) -> Option<(&Servers, Option<u64>)> {
        self.others.as_ref().map(|others| (&others.servers, others.own))
    }

    pub(super) fn is_worker(&self) -> bool {
        self.peers().is_some_and(|(_, own)| own.is_none())
    }

    /// The last progress of a transfer that is in flight or [watched](Blobs::watched).
    pub fn advanced_at(&self, digest: &Digest) -> Option<Instant> {
        self.servers()?.progress.of(*digest).advanced_at()
    }

    /// Runs all tries of a blob's transfer, and raises `transfer_stuck` while they make no progress.
    pub async fn watched<T>(
        &self,
        task: Option<TaskId>,
        digest: Digest,
        tries: impl Future<Output = T>,
    ) -> T {
        let Some(servers) = self.servers() else { return tries.await };
        let (progress, mut tries, mut raised) = (servers.progress.of(digest), Box::pin(tries), None);
        loop {
            if let Ok(outcome) = tokio::time::timeout(STUCK_POLL_INTERVAL, &mut tries).await {
                return outcome;
            }
            raised = progress.stuck_for(STUCK_AFTER).map(|reason| {
                if raised.is_none() {
                    tracing::warn!(blob = %digest, reason, "a transfer makes no progress; it keeps trying");
                }
                let detail =
                    format!("a file has not advanced for over {} s: {reason}", STUCK_AFTER.as_secs());
                self.troubles.raise(Condition::TransferStuck, task, detail)
            });
        }
    }

    /// Lets a server keep content in a bucket.
    pub fn with_bucket(mut self, bucket: Option<Bucket>) -> Blobs {
        if let Some(others) = &mut self.others {
            others.bucket = bucket.map(Arc::new);
        }
        self
    }

    pub(super) fn bucket(&self) -> Option<&Arc<Bucket>> {
        self.others.as_ref()?.bucket.as_ref()
    }

    /// The URL of the store that all servers share, if there is one.
    pub fn store_url(&self) -> Option<String> {
        self.bucket().map(|bucket| bucket.location().to_string())
    }

    /// Whether the disk of this server is only a cache of a shared store, which needs [`Blobs::sweep_shared`].
    pub fn is_disk_a_cache(&self) -> bool {
        self.bucket().is_some()
    }

    /// Removes garbage from the shared store, and counts the rest. Only the leader may. The search for the parts of
    /// broken uploads lists every object.
    pub async fn sweep_shared(&self, garbage: &impl Garbage, with_parts: bool) -> Result<Swept, BlobsError> {
        let Some(bucket) = self.bucket() else { return Ok(Swept::default()) };
        if with_parts {
            bucket.sweep_parts(garbage, UPLOAD_GRACE).await?;
        }
        Ok(bucket.sweep(garbage).await?)
    }

    /// The time until which this disk keeps content that the cluster keeps `until` then.
    pub fn kept_here(&self, until: SystemTime) -> SystemTime {
        if self.is_disk_a_cache() { SystemTime::now() + SWEEP_GRACE } else { until }
    }

    /// Promises to keep the own copy of a blob. Returns its length, or `None` without such a copy.
    pub async fn retain_until(&self, digest: &Digest, until: SystemTime) -> Result<Option<u64>, BlobsError> {
        Ok(match self.bucket() {
            Some(bucket) => bucket.retain(*digest).await?,
            None => self.local.retain_until(digest, until).await?,
        })
    }

    /// Like [`Blobs::retain_until`], but also for a blob that only other servers have. An earlier leader stored its blobs
    /// on a majority of the servers, which may not include this one.
    pub async fn retain_or_fetch(
        &self,
        digest: &Digest,
        until: SystemTime,
    ) -> Result<Option<u64>, BlobsError> {
        let found = self.retain_until(digest, until).await?;
        if found.is_some() || self.bucket().is_some() || self.ensure(digest).await.is_err() {
            return Ok(found);
        }
        self.retain_until(digest, until).await
    }

    /// Promises to keep many blobs. Returns the lengths of those that the search finds.
    pub async fn retain_all(
        &self,
        mut digests: Vec<Digest>,
        until: SystemTime,
        search: Search,
    ) -> Result<std::collections::BTreeMap<Digest, u64>, BlobsError> {
        let mut found = std::collections::BTreeMap::new();
        if self.bucket().is_none() {
            found.extend(self.local.clone().retain_all_until(digests.clone(), until).await?);
            digests.retain(|digest| search != Search::OwnCopies && !found.contains_key(digest));
        }
        let fetch = |digest| async move {
            self.retain_or_fetch(&digest, until).await.map(|size| size.map(|size| (digest, size)))
        };
        let fetched: Vec<_> =
            stream::iter(digests).map(fetch).buffered(CONCURRENT_CHECKS).try_collect().await?;
        found.extend(fetched.into_iter().flatten());
        Ok(found)
    }

    /// Fails if there is a bucket, and it lacks a blob.
    pub async fn find_in_bucket(&self, digest: &Digest) -> Result<(), BlobsError> {
        if let Some(bucket) = self.bucket() {
            bucket.find(*digest, |_| true).await?.ok_or(BlobError::NotFound { digest: *digest })?;
        }
        Ok(())
    }

    /// Reads this server's own copy of a blob to check it. A damaged one on the disk then counts as absent.
    pub async fn verify_own_copy(&self, digest: &Digest) -> Result<(), BlobsError> {
        let Some(bucket) = self.bucket() else {
            return Ok(self.local.verified_path(digest).await.map(drop)?);
        };
        let read = async || {
            let copy =
                bucket.find(*digest, |_| true).await?.ok_or(BlobError::NotFound { digest: *digest })?;
            Ok(bucket.reader(copy, 0).try_for_each(|_| core::future::ready(Ok(()))).await?)
        };
        // After a damaged copy, the next try takes another one.
        match read().await {
            Err(BlobsError::Local(BlobError::Damaged { .. })) => read().await,
            outcome => outcome,
        }
    }

    /// Brings the own copy of a blob to this disk. It waits for no other server, so the disk may still lack the blob.
    pub async fn load_own_copy(&self, digest: &Digest) -> Result<(), BlobsError> {
        if self.is_disk_a_cache() { self.ensure(digest).await } else { Ok(()) }
    }

    /// Whether this server has to fetch its own copy of a blob from another one.
    pub fn lacks_own_copy(&self, digest: &Digest) -> bool {
        self.bucket().is_none()
            && (!self.local.path_of(digest).exists() || self.local.damage(digest).is_some())
    }

    /// The length of a blob, wherever it is, and its content from `offset` on. Content from a bucket passes no disk.
    pub async fn reader(&self, digest: &Digest, offset: u64) -> Result<(u64, Pieces), BlobsError> {
        match self.bucket() {
            Some(bucket) if self.local.size_bytes(digest).await?.is_none() => {
                let copy =
                    bucket.find(*digest, |_| true).await?.ok_or(BlobError::NotFound { digest: *digest })?;
                return Ok((copy.size_bytes, bucket.reader(copy, offset)));
            }
            Some(_) => {}
            None => self.ensure(digest).await?,
        }
        Ok(self.local.reader(digest, offset).await?)
    }

    /// Reads a blob from `offset` on to check it. Another copy replaces a damaged one.
    pub async fn verify(&self, digest: &Digest, offset: u64) -> Result<(), BlobsError> {
        let read = async || {
            Ok(self.reader(digest, offset).await?.1.try_for_each(|_| core::future::ready(Ok(()))).await?)
        };
        match read().await {
            Err(BlobsError::Local(BlobError::Damaged { .. })) => read().await,
            outcome => outcome,
        }
    }

    /// The servers of the cluster; `None` in a cluster of one process.
    pub fn servers(&self) -> Option<&Servers> {
        self.others.as_ref().map(|others| &others.servers)
    }

    /// Whether no server has a blob, or a file of a list, as far as this one knows without asking. Blocks the thread.
    pub fn is_lost(&self, digest: &Digest, is_list: bool) -> bool {
        if self.servers().is_some_and(|servers| servers.places().len() > 1) || self.is_disk_a_cache() {
            let losses = &self.census.findings().losses;
            // A task may have stored it again since the scan.
            let is_back = !self.is_disk_a_cache() && !self.lacks_own_copy(digest);
            return (losses.files.contains(digest) && !is_back) || losses.lists.contains(digest);
        }
        let mut is_lost = self.lacks_own_copy(digest);
        if is_list && !is_lost {
            let path = self.local.path_of(digest);
            let read = item_lists::files(&path, |file| is_lost |= self.lacks_own_copy(&file.digest));
            is_lost |= read.is_err();
        }
        is_lost
    }

    /// Fetches a missing blob from another server. A blob that is already on a server keeps its expiry, because reading a
    /// blob does not promise to keep it.
    pub async fn ensure(&self, digest: &Digest) -> Result<(), BlobsError> {
        if self.is_worker() {
            // The blobs of a worker are a cache, and each has the time of its last use.
            let now = SystemTime::now();
            return match self.local.retain_until(digest, now).await? {
                Some(_) => Ok(()),
                None => self.fetch(digest, now).await,
            };
        }
        // The record that names the blob may not have arrived yet.
        self.fetch(digest, SystemTime::now() + UPLOAD_GRACE).await
    }

    /// Fetches a missing blob that something here already names. This name alone keeps the blob, once a sweep has seen
    /// it.
    pub async fn copy_here(&self, digest: &Digest) -> Result<(), BlobsError> {
        if self.bucket().is_some() {
            return Ok(());
        }
        let copied = self.watched(None, *digest, self.fetch(digest, SystemTime::now() + SWEEP_GRACE)).await;
        self.missing.note(*digest, copied.as_ref().err());
        copied
    }

    pub(super) fn fetch_lock(&self, digest: Digest) -> Arc<FetchLock> {
        self.fetches.of(digest)
    }

    async fn fetch(&self, digest: &Digest, until: SystemTime) -> Result<(), BlobsError> {
        if self.local.size_bytes(digest).await?.is_some() {
            return Ok(());
        }
        let elsewhere = |reason: String, is_interrupted: bool| {
            self.local
                .damage(digest)
                .filter(|_| !is_interrupted || !self.is_worker())
                .map_or(BlobsError::Elsewhere { digest: *digest, reason, is_interrupted }, BlobsError::Local)
        };
        let Some(Others { servers, own, bucket, direct }) = &self.others else {
            return Err(self.local.damage(digest).unwrap_or(BlobError::NotFound { digest: *digest }).into());
        };
        let (lock, asked) = (self.fetch_lock(*digest), Instant::now());
        let mut failure = lock.lock().await;
        if self.local.size_bytes(digest).await?.is_some() {
            return Ok(());
        }
        // Each search can take seconds, so those that have waited for a failed one do not repeat it in turn.
        if let Some((_, reason, is_interrupted)) = failure.as_ref().filter(|(failed, ..)| *failed > asked) {
            return Err(elsewhere(reason.clone(), *is_interrupted));
        }
        if let Some(bucket) = bucket {
            // After a damaged copy, the next try takes another one or reads it again.
            let mut tries = 0..2;
            loop {
                let copy = bucket.find(*digest, |_| true).await?;
                let copy = copy.ok_or_else(|| elsewhere("the bucket has no copy".to_owned(), false))?;
                let kept = self.keep_until(*digest, bucket.reader(copy, 0), copy.size_bytes, until).await;
                if kept.is_ok() || tries.next().is_none() {
                    return kept;
                }
            }
        }
        let progress = servers.progress.of(*digest);
        let on_part = |bytes| progress.part_done(&RECEIVED, bytes);
        if own.is_none()
            && let Some(outcome) =
                directly(direct.fetch((servers, &self.local), *digest, until, &on_part).await)
        {
            progress.end_try(&outcome);
            return outcome;
        }
        match self.download((servers, *own), *digest, until).await {
            Err(BlobsError::Elsewhere { reason, is_interrupted, .. }) => {
                *failure = Some((Instant::now(), reason.clone(), is_interrupted));
                Err(elsewhere(reason, is_interrupted))
            }
            outcome => {
                progress.rest();
                outcome
            }
        }
    }

    async fn keep_until(
        &self,
        digest: Digest,
        content: Pieces,
        limit_bytes: u64,
        until: SystemTime,
    ) -> Result<(), BlobsError> {
        let found = self.local.put_expected(digest, content, limit_bytes, self.kept_here(until)).await?;
        if found != digest {
            let reason = format!("the bucket sent data with digest {found}");
            return Err(BlobsError::Elsewhere { digest, reason, is_interrupted: false });
        }
        Ok(())
    }

    /// Makes a blob from another node this server's own copy, and with `replicate` durable. Returns how
    /// many servers have it.
    pub async fn finish_transfer(&self, digest: &Digest, replicate: bool) -> Result<u32, BlobsError> {
        if replicate || self.is_disk_a_cache() { self.spread(digest, Sender::Server).await } else { Ok(1) }
    }

    /// Makes a blob of this node durable: in the bucket, or on a majority of the servers. Returns how many have it.
    pub async fn spread(&self, digest: &Digest, sender: Sender) -> Result<u32, BlobsError> {
        let Some(Others { servers, own, bucket, direct }) = &self.others else { return Ok(1) };
        if let Some(bucket) = bucket {
            let mut hold = self.local.hold();
            hold.add(*digest);
            let size_bytes = bucket.put(&self.local, *digest, sender).await?;
            drop(hold);
            if size_bytes > MAX_LEFT_BYTES {
                self.local.discard(digest)?;
            }
            return Ok(1);
        }
        let task = if let Sender::Task(task, _) = sender { Some(task) } else { None };
        let progress = servers.progress.of(*digest);
        let on_part = |bytes| progress.part_done(&SENT, bytes);
        if let (None, Some(task)) = (own, task)
            && let Some(outcome) =
                directly(direct.store((servers, &self.local), *digest, task, &on_part).await)
        {
            progress.end_try(&outcome);
            return outcome.map(|()| 1);
        }
        let sent = self.replicate((servers, *own), (*digest, task), &progress);
        // A worker watches all of its tries together.
        if own.is_some() { self.watched(None, *digest, sent).await } else { sent.await }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_client::{answering, canned_response};

    /// A whole blob as a server sends it.
    fn piece(content: &'static [u8]) -> Vec<u8> {
        let size_bytes = Some(content.len() as u64);
        let piece = grey_wire::BlobPiece { data: content.into(), size_bytes, ..Default::default() };
        prost::Message::encode_to_vec(&piece)
    }

    fn among(directory: &std::path::Path) -> Blobs {
        let server = answering(|_| async { canned_response(&[&piece(b"a copy")]) });
        let local = Arc::new(BlobStore::open(directory).unwrap());
        Blobs::among(local, Servers::by(server), Some(2))
    }

    fn sweep(blobs: &Blobs, sweep: &mut grey_blob::Sweep) {
        for folder in 0..grey_blob::FOLDERS {
            let folder = u8::try_from(folder).unwrap();
            // The sweep began before anything named the copy.
            sweep.folder::<BlobError>(folder, |_| false, || Ok(()), || Ok(())).unwrap();
        }
        assert!(blobs.local.path_of(&Digest::of(b"nobody's")).metadata().is_err());
    }

    #[tokio::test]
    async fn running_sweep_keeps_newly_fetched_copy() {
        let directory = tempfile::tempdir().unwrap();
        let (blobs, copy) = (among(directory.path()), Digest::of(b"a copy"));
        blobs.local.put("nobody's".into(), None).await.unwrap();
        let mut look = blobs.local.begin_sweep();
        blobs.copy_here(&copy).await.unwrap();
        sweep(&blobs, &mut look);
        assert_eq!(blobs.local.size_bytes(&copy).await.unwrap(), Some(6));
        // Without a name, the copy expires within the longest time that a sweep takes.
        let kept_until = blobs.local.path_of(&copy).metadata().unwrap().modified().unwrap();
        let longest = SystemTime::now() + SWEEP_GRACE;
        assert!(kept_until <= longest && kept_until > longest - Duration::from_secs(60));
    }
}
