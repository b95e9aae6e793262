//! Moves small blobs in batches. They are only a shortcut: a missed blob takes the path of single blobs, which has
//! the retries and the messages, and works with buckets and earlier versions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::batch;
use grey_blob::{BlobError, SmallBlob, hashed_batch};
use grey_core::BlobReference;
use grey_proof::Digest;

use super::bucket::Sender;
use super::cluster_blobs::{Blobs, BlobsError, SWEEP_GRACE, UPLOAD_GRACE};
use super::directories::{ReadError, read};
use crate::node_client::BatchRound;

/// Blobs of a batch that travel one by one at the same time.
const CONCURRENT_SINGLES: usize = 8;

/// The digests of the small blobs, in batches that touch few folders of a store.
fn batches_of(blobs: BTreeSet<BlobReference>) -> Vec<Vec<Digest>> {
    let batches = batch::group(blobs, |blob| blob.size_bytes);
    batches.iter().map(|blobs| blobs.iter().map(|blob| blob.digest).collect()).collect()
}

impl Blobs {
    /// `None` if this node exchanges no blobs with servers.
    fn round(&self) -> Option<BatchRound<'_>> {
        self.peers().filter(|_| self.bucket().is_none()).map(BatchRound::new)
    }

    /// Stores blobs on this node's disk.
    pub async fn put_batch(
        &self,
        blobs: Vec<(BlobReference, Bytes)>,
        until: SystemTime,
    ) -> Result<(), BlobError> {
        let blobs = blobs.into_iter().map(|(blob, bytes)| (blob.digest, SmallBlob::Bytes(bytes))).collect();
        self.local.clone().put_batch(blobs, until).await.map(drop)
    }

    /// Stores blobs on this server, and makes them durable as [`Blobs::spread`] does.
    pub async fn spread_batch(
        &self,
        blobs: Vec<(BlobReference, Bytes)>,
        until: SystemTime,
        sender: Sender,
    ) -> Result<(), BlobsError> {
        let copies: BTreeMap<Digest, Bytes> =
            blobs.iter().map(|(blob, bytes)| (blob.digest, bytes.clone())).collect();
        let digests: Vec<Digest> = copies.keys().copied().collect();
        let elsewhere = async { Some(self.round()?.store(copies.into_iter().collect()).await) };
        let (here, elsewhere) = tokio::join!(self.put_batch(blobs, until), elsewhere);
        here?;
        if elsewhere == Some(true) {
            return Ok(());
        }
        let one = |digest: Digest| async move { self.spread(&digest, sender).await.map(drop) };
        stream::iter(digests).map(Ok).try_for_each_concurrent(CONCURRENT_SINGLES, one).await
    }

    /// Tries to make the small ones of a worker's blobs durable. Returns those that are, and calls `on_stored` for each.
    pub async fn send_small(
        &self,
        blobs: BTreeSet<BlobReference>,
        on_stored: impl Fn(Digest),
    ) -> BTreeSet<Digest> {
        let send = |digests: Vec<Digest>| async move {
            let round = self.round()?;
            let found = self.local.clone().get_batch(digests, batch::MAX_BYTES).await;
            let digests: Vec<Digest> = found.keys().copied().collect();
            round.store(found.into_iter().collect()).await.then_some(digests)
        };
        let (batches, mut stored) = (batches_of(blobs), BTreeSet::new());
        // An empty batch finds out whether the servers take any, so that no data is sent twice.
        if batches.is_empty() || send(Vec::new()).await.is_none() {
            return stored;
        }
        let mut sending = stream::iter(batches).map(send).buffer_unordered(batch::CONCURRENT);
        while let Some(Some(digests)) = sending.next().await {
            digests.iter().copied().for_each(&on_stored);
            stored.extend(digests);
        }
        stored
    }

    /// Tries to fetch the small ones of these blobs: before [`Blobs::ensure`] on a worker, and before
    /// [`Blobs::copy_here`] on a server.
    pub async fn fetch_small(&self, blobs: BTreeSet<BlobReference>) {
        let until = if self.is_worker() { SystemTime::now() } else { SystemTime::now() + SWEEP_GRACE };
        let fetch = |digests: Vec<Digest>| self.fetch_batch(digests, until);
        let mut fetching = stream::iter(batches_of(blobs)).map(fetch).buffer_unordered(batch::CONCURRENT);
        while let Some(Some(())) = fetching.next().await {}
    }

    /// Fetches the blobs that are neither here nor on their way. `None` if further batches are of no use.
    async fn fetch_batch(&self, digests: Vec<Digest>, until: SystemTime) -> Option<()> {
        let round = self.round()?;
        let (unclaimed, _locks): (Vec<Digest>, Vec<_>) = digests
            .into_iter()
            .filter_map(|digest| Some((digest, self.fetch_lock(digest).try_lock_owned().ok()?)))
            .unzip();
        let mut wanted = BTreeSet::from_iter(self.local.clone().absent(unclaimed).await);
        while !wanted.is_empty() {
            let asked: Vec<Digest> = wanted.iter().copied().collect();
            let mut blobs = hashed_batch(round.fetch(asked).await?).await.ok()?;
            blobs.retain(|(blob, _)| wanted.remove(&blob.digest));
            if !blobs.is_empty() {
                self.put_batch(blobs, until).await.ok()?;
            }
            // Its server has asked the others already.
            if self.is_worker() {
                break;
            }
        }
        Some(())
    }

    /// Those blobs of a batch that this server has, or gets from the others.
    pub async fn find_batch(&self, mut digests: Vec<Digest>) -> BTreeMap<Digest, Bytes> {
        let mut found = self.local.clone().get_batch(digests.clone(), batch::MAX_BYTES).await;
        digests.retain(|digest| !found.contains_key(digest));
        if !digests.is_empty() {
            self.fetch_batch(digests.clone(), SystemTime::now() + UPLOAD_GRACE).await;
            // Others may be fetching some of them.
            for digest in &digests {
                drop(self.fetch_lock(*digest).lock_owned().await);
            }
            let found_bytes: u64 = found.values().map(|bytes| bytes.len() as u64).sum();
            found.extend(self.local.clone().get_batch(digests, batch::MAX_BYTES - found_bytes).await);
        }
        found
    }

    /// All blobs of a batch, wherever they are.
    pub async fn read_batch(
        &self,
        mut blobs: BTreeSet<BlobReference>,
    ) -> Result<BTreeMap<Digest, Bytes>, ReadError> {
        let digests = blobs.iter().map(|blob| blob.digest).collect();
        let mut found = self.find_batch(digests).await;
        blobs.retain(|blob| !found.contains_key(&blob.digest));
        let one = |blob: BlobReference| async move {
            read(self, &blob.digest, blob.size_bytes).await.map(|bytes| (blob.digest, bytes))
        };
        let rest: Vec<_> =
            stream::iter(blobs).map(one).buffer_unordered(CONCURRENT_SINGLES).try_collect().await?;
        found.extend(rest);
        Ok(found)
    }
}
