//! Transfers of a worker to and from the bucket, at addresses that a server signs for each part.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::{PartClient, PartError};
use grey_blob::{BlobError, BlobStore};
use grey_core::TaskId;
use grey_io::backoff::Backoff;
use grey_proof::Digest;
use grey_wire::{PartAddress, ReadPartRequest, WritePartRequest};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{BucketError, PART_BYTES, part_bytes, part_count};
use crate::node_client::Servers;
use crate::spawn::{spawn_blocking, spawn_future};

/// Parts of one blob that are transferred at the same time, and those of all. Each is in memory.
const PARTS_OF_ONE: u32 = 4;
const PARTS_OF_ALL: usize = 12;
/// Tries of a part, and the pause between them.
const TRIES: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const PART_TIMEOUT: Duration = Duration::from_secs(300);
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long servers relay content after a sign that there is no bucket.
const RELAY_TIME: Duration = Duration::from_secs(30);
/// The interval of probes while this worker cannot use the bucket. It doubles each time that a probe gets an answer and
/// transfers still fail, as behind a proxy that refuses them.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(32 * 60);
/// The most uploads that can continue. A forgotten one begins again.
const MAX_BROKEN_UPLOADS: usize = 4_096;

/// The reason why a direct transfer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DirectError {
    /// The transfer has to go through a server.
    #[error("a server has to relay the file")]
    Relay,
    /// The bucket fails for the servers, too.
    #[error(transparent)]
    Bucket(BucketError),
    /// The upload must begin again.
    #[error(transparent)]
    BadParts(BucketError),
    #[error(transparent)]
    Local(#[from] BlobError),
}

pub(crate) struct DirectTransfers {
    client: OnceLock<Option<Arc<PartClient>>>,
    /// Set while the bucket works only for servers.
    is_cut_off: Arc<AtomicBool>,
    /// The interval of probes for each time that this begins, until a transfer succeeds.
    probe_intervals: Mutex<Backoff>,
    parts: Semaphore,
    /// How many parts of each unfinished output are in the bucket.
    sent: Mutex<BTreeMap<(TaskId, Digest), u64>>,
    relayed_since: Mutex<Option<Instant>>,
}

impl Default for DirectTransfers {
    fn default() -> DirectTransfers {
        DirectTransfers {
            client: OnceLock::new(),
            is_cut_off: Arc::default(),
            probe_intervals: Mutex::new(Backoff::new(PROBE_INTERVAL, MAX_PROBE_INTERVAL)),
            parts: Semaphore::new(PARTS_OF_ALL),
            sent: Mutex::default(),
            relayed_since: Mutex::default(),
        }
    }
}

impl DirectTransfers {
    fn relay_for_a_while(&self) -> DirectError {
        *self.relayed_since.lock() = Some(Instant::now());
        DirectError::Relay
    }

    /// Lets servers relay until a probe in the background reaches the bucket, so that no task waits for one.
    fn cut_off(&self, client: Arc<PartClient>, url: String, reason: &PartError) -> DirectError {
        if !self.is_cut_off.swap(true, Ordering::Relaxed) {
            tracing::warn!(%reason, "a transfer with the bucket fails on this worker; a server relays the file");
            let interval = self.probe_intervals.lock().next_wait();
            let is_cut_off = self.is_cut_off.clone();
            spawn_future(async move {
                tokio::time::sleep(interval).await;
                while !client.reaches(&url).await {
                    tokio::time::sleep(interval).await;
                }
                is_cut_off.store(false, Ordering::Relaxed);
                tracing::info!("the bucket answers this worker again");
            });
        }
        DirectError::Relay
    }

    fn check_way(&self) -> Result<(), DirectError> {
        if self.is_cut_off.load(Ordering::Relaxed) { Err(DirectError::Relay) } else { Ok(()) }
    }

    /// The answer of a server, if it has a bucket that works.
    async fn asked(
        &self,
        asking: impl Future<Output = Option<PartAddress>>,
    ) -> Result<PartAddress, DirectError> {
        let since = *self.relayed_since.lock();
        if since.is_some_and(|since| since.elapsed() < RELAY_TIME) {
            return Err(DirectError::Relay);
        }
        match asking.await.ok_or(DirectError::Relay)? {
            answer if !answer.has_bucket => Err(self.relay_for_a_while()),
            answer if answer.has_bad_parts => Err(DirectError::BadParts(BucketError(answer.failure))),
            answer if !answer.failure.is_empty() => Err(DirectError::Bucket(BucketError(answer.failure))),
            answer => Ok(answer),
        }
    }

    async fn place(&self, size_bytes: u64) -> Option<SemaphorePermit<'_>> {
        self.parts
            .acquire_many(u32::try_from(part_count(size_bytes)).unwrap_or(u32::MAX).min(PARTS_OF_ONE))
            .await
            .ok()
    }

    /// Waits until the bucket fails for all servers. A worker alone cannot tell a hanging bucket from a slow link.
    async fn outage<Asking: Future<Output = Option<PartAddress>>>(
        &self,
        address: &impl Fn(bool) -> Asking,
    ) -> DirectError {
        loop {
            tokio::time::sleep(OUTAGE_POLL_INTERVAL).await;
            if let Err(outage @ DirectError::Bucket(_)) = self.asked(address(false)).await {
                return outage;
            }
        }
    }

    /// Transfers a part. `address` is told whether the server must try the bucket itself, which tells a failure of the
    /// bucket from one of the way to it.
    async fn part<Asking: Future<Output = Option<PartAddress>>>(
        &self,
        address: impl Fn(bool) -> Asking,
        written: Option<Bytes>,
        length: u64,
    ) -> Result<Bytes, DirectError> {
        let build = || PartClient::new(CONNECT_TIMEOUT, PART_TIMEOUT).ok().map(Arc::new);
        let client = self.client.get_or_init(build).as_ref().ok_or(DirectError::Relay)?;
        let (mut url, mut retries) = (self.asked(address(false)).await?.url, 1..TRIES);
        loop {
            self.check_way()?;
            let exchange = async {
                match &written {
                    Some(part) => client.write(&url, part.clone()).await.map(|()| Bytes::new()),
                    None => client.read(&url, length).await,
                }
            };
            let exchanged = tokio::select! {
                exchanged = exchange => exchanged,
                outage = self.outage(&address) => return Err(outage),
            };
            let error = match exchanged {
                Ok(read) => {
                    self.probe_intervals.lock().reset();
                    return Ok(read);
                }
                Err(error) => error,
            };
            tokio::time::sleep(RETRY_PAUSE).await;
            // The new URL also has new keys, if the old ones have expired.
            url = self.asked(address(true)).await?.url;
            let is_silent = match error {
                // The server checks whether this copy is damaged.
                PartError::Length | PartError::Status(404) if written.is_none() => {
                    return Err(DirectError::Relay);
                }
                PartError::Request(_) => !client.reaches(&url).await,
                _ => false,
            };
            if is_silent || retries.next().is_none() {
                return Err(self.cut_off(client.clone(), url, &error));
            }
        }
    }

    /// Fetches a blob into the local store.
    pub(crate) async fn fetch(
        &self,
        (servers, local): (&Servers, &BlobStore),
        digest: Digest,
        until: SystemTime,
        on_part: &(dyn Fn(u64) + Sync),
    ) -> Result<(), DirectError> {
        let request =
            ReadPartRequest { digest: Bytes::copy_from_slice(&digest.0), ..ReadPartRequest::default() };
        let PartAddress { copy, size_bytes, .. } = self.asked(servers.read_part(request.clone())).await?;
        // Small outputs of other tasks are only on a server.
        if copy.is_empty() {
            return Err(DirectError::Relay);
        }
        // Only now, so that the attempt learns of a bucket that fails for everybody.
        self.check_way()?;
        let (_place, request) = (self.place(size_bytes).await, &ReadPartRequest { copy, ..request });
        let part = |part| {
            let address = move |probe| servers.read_part(ReadPartRequest { part, probe, ..request.clone() });
            let length = part_bytes(size_bytes, part);
            async move { self.part(address, None, length).await.inspect(|_| on_part(length)) }
        };
        // Another copy, or a server, may have sent the start. The digest decides on the whole.
        let mut download = local.continue_download(digest);
        let begun = match download.incoming.take().filter(|begun| begun.length_bytes() <= size_bytes) {
            Some(begun) => begun,
            None => local.begin(false).await?,
        };
        let incoming = download.incoming.insert(begun);
        let numbers = incoming.length_bytes() / PART_BYTES..part_count(size_bytes);
        let mut parts = Box::pin(stream::iter(numbers).map(part).buffered(PARTS_OF_ONE as usize));
        while let Some(part) = parts.try_next().await? {
            let rest = part.slice(part.len().min((incoming.length_bytes() % PART_BYTES) as usize)..);
            local.append(incoming, stream::iter([Ok::<_, BlobError>(rest)]), size_bytes).await?;
        }
        let found = local.finish(download.incoming.take().ok_or(DirectError::Relay)?, digest, until).await?;
        // The server checks whether this copy is damaged.
        if found == digest { Ok(()) } else { Err(DirectError::Relay) }
    }

    fn sent(&self) -> MutexGuard<'_, BTreeMap<(TaskId, Digest), u64>> {
        self.sent.lock()
    }

    fn note_sent(&self, output: (TaskId, Digest), parts: u64) {
        let mut sent = self.sent();
        sent.insert(output, parts);
        if sent.len() > MAX_BROKEN_UPLOADS {
            sent.pop_first();
        }
    }

    /// Stores an output of a task durably.
    pub(crate) async fn store(
        &self,
        (servers, local): (&Servers, &BlobStore),
        digest: Digest,
        task: TaskId,
        on_part: &(dyn Fn(u64) + Sync),
    ) -> Result<(), DirectError> {
        self.check_way()?;
        let size_bytes = local.size_bytes(&digest).await?.ok_or(BlobError::NotFound { digest })?;
        let request = &WritePartRequest {
            digest: Bytes::copy_from_slice(&digest.0),
            size_bytes,
            task: task.0,
            ..WritePartRequest::default()
        };
        let address = |part, probe| servers.write_part(WritePartRequest { part, probe, ..request.clone() });
        if size_bytes > 0 {
            self.asked(address(0, false)).await?;
        }
        let unreadable = |source| BlobError::Unavailable { what: format!("blob {digest}"), source };
        let file = &Arc::new(std::fs::File::open(local.checked_path(&digest).await?).map_err(unreadable)?);
        let _place = self.place(size_bytes).await;
        let send = |part: u64| async move {
            let (file, mut bytes) = (file.clone(), vec![0; part_bytes(size_bytes, part) as usize]);
            let read =
                spawn_blocking(move || file.read_exact_at(&mut bytes, part * PART_BYTES).map(|()| bytes));
            let bytes = read.await.map_err(std::io::Error::other).flatten().map_err(unreadable)?;
            self.part(|probe| address(part, probe), Some(bytes.into()), 0)
                .await
                .map(|_| on_part(part_bytes(size_bytes, part)))
        };
        let (parts, output) = (part_count(size_bytes), (task, digest));
        let mut sent = self.sent().get(&output).copied().unwrap_or(0);
        let mut sending = Box::pin(stream::iter(sent..parts).map(send).buffered(PARTS_OF_ONE as usize));
        while sending.try_next().await?.is_some() {
            sent += 1;
            self.note_sent(output, sent);
        }
        let finished = self.asked(address(parts, false)).await.map(drop);
        if !matches!(finished, Err(DirectError::Bucket(_))) {
            self.sent().remove(&output);
        }
        finished
    }
}
