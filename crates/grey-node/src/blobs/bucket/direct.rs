//! Transfers of a worker to and from the bucket, at addresses that a server signs for each part.

use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::PartClient;
use grey_blob::{BlobError, BlobStore};
use grey_core::TaskId;
use grey_proof::Digest;
use grey_wire::{PartAddress, ReadPartRequest, WritePartRequest};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{BucketError, PART_BYTES, part_bytes, part_count};
use crate::node_client::Servers;

/// Parts of one blob that are transferred at the same time, and those of all. Each is in memory.
const PARTS_OF_ONE: u32 = 4;
const PARTS_OF_ALL: usize = 12;
/// Tries of a part, and the pause between them.
const TRIES: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PART_TIMEOUT: Duration = Duration::from_secs(300);
/// How long servers relay content after a sign that there is no bucket, or that this worker cannot reach it.
const RELAY_TIME: Duration = Duration::from_secs(30);

/// The reason why a direct transfer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DirectError {
    /// The transfer has to go through a server.
    #[error("a server has to relay the content")]
    Relay,
    /// The bucket fails for the servers, too.
    #[error(transparent)]
    Bucket(BucketError),
    #[error(transparent)]
    Local(#[from] BlobError),
}

pub(crate) struct DirectTransfers {
    client: OnceLock<Option<PartClient>>,
    parts: Semaphore,
    relayed_since: Mutex<Option<Instant>>,
}

impl Default for DirectTransfers {
    fn default() -> DirectTransfers {
        DirectTransfers {
            client: OnceLock::new(),
            parts: Semaphore::new(PARTS_OF_ALL),
            relayed_since: Mutex::default(),
        }
    }
}

impl DirectTransfers {
    fn relay_for_a_while(&self) -> DirectError {
        *self.relayed_since.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        DirectError::Relay
    }

    /// The answer of a server, if it has a bucket that works.
    async fn asked(
        &self,
        asking: impl Future<Output = Option<PartAddress>>,
    ) -> Result<PartAddress, DirectError> {
        let since = *self.relayed_since.lock().unwrap_or_else(PoisonError::into_inner);
        if since.is_some_and(|since| since.elapsed() < RELAY_TIME) {
            return Err(DirectError::Relay);
        }
        match asking.await.ok_or(DirectError::Relay)? {
            answer if !answer.has_bucket => Err(self.relay_for_a_while()),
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

    /// Transfers a part. `address` is told whether the server must try the bucket itself, which tells a failure of the
    /// bucket from one of the way to it.
    async fn part<Asking: Future<Output = Option<PartAddress>>>(
        &self,
        address: impl Fn(bool) -> Asking,
        written: Option<Bytes>,
        length: u64,
    ) -> Result<Bytes, DirectError> {
        let build = || PartClient::new(CONNECT_TIMEOUT, PART_TIMEOUT).ok();
        let client = self.client.get_or_init(build).as_ref().ok_or(DirectError::Relay)?;
        let mut reason = String::new();
        for tries in 0..TRIES {
            let url = self.asked(address(tries > 0)).await?.url;
            let exchanged = match &written {
                Some(part) => client.write(&url, part.clone()).await.map(|()| Bytes::new()),
                None => client.read(&url, length).await,
            };
            match exchanged {
                Ok(read) => return Ok(read),
                Err(error) => reason = error.to_string(),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        self.asked(address(true)).await?;
        tracing::warn!(
            reason,
            "a transfer with the bucket fails on this worker; a server relays the content"
        );
        Err(self.relay_for_a_while())
    }

    /// Fetches a blob into the local store.
    pub(crate) async fn fetch(
        &self,
        (servers, local): (&Servers, &BlobStore),
        digest: Digest,
        until: SystemTime,
    ) -> Result<(), DirectError> {
        let request =
            ReadPartRequest { digest: Bytes::copy_from_slice(&digest.0), ..ReadPartRequest::default() };
        let PartAddress { copy, size_bytes, .. } = self.asked(servers.read_part(request.clone())).await?;
        // Small outputs of other tasks are only on a server.
        if copy.is_empty() {
            return Err(DirectError::Relay);
        }
        let (_place, request) = (self.place(size_bytes).await, &ReadPartRequest { copy, ..request });
        let part = |part| {
            let address = move |probe| servers.read_part(ReadPartRequest { part, probe, ..request.clone() });
            self.part(address, None, part_bytes(size_bytes, part))
        };
        let parts = stream::iter(0..part_count(size_bytes)).map(part).buffered(PARTS_OF_ONE as usize);
        match local.put_stream(Box::pin(parts), size_bytes, until).await {
            Ok((found, _)) if found == digest => Ok(()),
            // The server finds the damage, too, and removes the copy.
            Ok(_) => Err(DirectError::Relay),
            Err(BlobError::Io { action, what, source }) => Err(source
                .downcast::<DirectError>()
                .map_or_else(|source| BlobError::Io { action, what, source }.into(), |error| *error)),
            Err(error) => Err(error.into()),
        }
    }

    /// Stores an output of a task durably.
    pub(crate) async fn store(
        &self,
        (servers, local): (&Servers, &BlobStore),
        digest: Digest,
        task: TaskId,
    ) -> Result<(), DirectError> {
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
            let read = tokio::task::spawn_blocking(move || {
                file.read_exact_at(&mut bytes, part * PART_BYTES).map(|()| bytes)
            });
            let bytes = read.await.map_err(std::io::Error::other).flatten().map_err(unreadable)?;
            self.part(|probe| address(part, probe), Some(bytes.into()), 0).await.map(drop)
        };
        let parts = part_count(size_bytes);
        stream::iter(0..parts).map(Ok).try_for_each_concurrent(PARTS_OF_ONE as usize, send).await?;
        self.asked(address(parts, false)).await.map(drop)
    }
}
