//! Uploads of clients and workers. They write parts to the bucket, and a server reads them once to check the digest.
//! Otherwise a tenant could claim content of which it knows only the digest, and get it from a worker's cache.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::TryStreamExt;
use grey_blob::hashed;
use grey_proof::StreamDigest;
use parking_lot::{Mutex, MutexGuard};

use super::layout::PARTS;
use super::{BlobCopy, Bucket, BucketError, Sender, part_bytes, part_count};

/// The most uploads whose check is remembered. A forgotten one is checked again from its start.
const MAX_UPLOADS: usize = 4_096;
/// A request begins to check no further part after this time.
const CHECK_TIME: Duration = Duration::from_secs(5);

/// The checked parts of an upload.
#[derive(Clone)]
struct Checked {
    parts: u64,
    hash: StreamDigest,
    at: Instant,
}

#[derive(Default)]
pub(super) struct Uploads(Mutex<BTreeMap<BlobCopy, Checked>>);

impl Uploads {
    fn locked(&self) -> MutexGuard<'_, BTreeMap<BlobCopy, Checked>> {
        self.0.lock()
    }

    fn keep(&self, copy: BlobCopy, checked: Checked) {
        let mut uploads = self.locked();
        uploads.insert(copy, checked);
        if uploads.len() > MAX_UPLOADS
            && let Some(oldest) = uploads.iter().min_by_key(|(_, checked)| checked.at).map(|(copy, _)| *copy)
        {
            uploads.remove(&oldest);
        }
    }
}

/// The state of an upload after a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The part with this number is the first that the bucket lacks.
    Lacks(u64),
    /// So many parts are checked, and the next one may be there.
    Checked(u64),
    /// The parts have another digest. They are removed.
    Mismatch,
    Whole,
}

impl Bucket {
    /// Removes the parts of a copy, unless it is whole.
    pub(crate) async fn abandon(&self, copy: BlobCopy) -> Result<(), BucketError> {
        self.uploads.locked().remove(&copy);
        if self.is_whole(&copy).await? {
            return Ok(());
        }
        // The sender has chosen the size, and may have written far fewer parts.
        let parts = self.store.list(Some(&self.root.clone().join(PARTS).join(copy.digest.to_string())));
        let own = parts
            .map_ok(|part| part.location)
            .try_filter(|path| core::future::ready(BlobCopy::of_object(path) == Some(copy)));
        self.delete(own.try_collect().await?).await
    }

    /// Checks the parts that a client has written since the last call, and finishes the copy after the last one.
    pub async fn receive(&self, copy: BlobCopy) -> Result<Progress, BucketError> {
        // Its live job keeps the copy of a task, and a promise would delay the deletion of that job.
        if !matches!(copy.sender, Sender::Task(..)) {
            self.promise(copy.digest).await;
        }
        let known = self.uploads.locked().get(&copy).cloned();
        let (mut parts, mut hash) = known.map_or((0, StreamDigest::new()), |known| (known.parts, known.hash));
        let begun = Instant::now();
        while parts < part_count(copy.size_bytes) {
            if begun.elapsed() >= CHECK_TIME {
                return Ok(Progress::Checked(parts));
            }
            let mut pieces = match self.store.read(&copy.part(&self.root, parts)).await? {
                Some(part) if part.meta.size == part_bytes(copy.size_bytes, parts) => part.into_stream(),
                _ => return Ok(Progress::Lacks(parts)),
            };
            while let Some(piece) = pieces.try_next().await? {
                hash = hashed(hash, vec![piece]).await.map_err(|error| BucketError(error.to_string()))?;
            }
            parts += 1;
            self.uploads.keep(copy, Checked { parts, hash: hash.clone(), at: Instant::now() });
        }
        self.uploads.locked().remove(&copy);
        if hash.finish() != (copy.size_bytes, copy.digest) {
            // The parts of a copy that was whole are not this sender's fault, and it has the file to replace them.
            let next = if self.is_whole(&copy).await? { Progress::Lacks(0) } else { Progress::Mismatch };
            return self.remove(&copy).await.map(|()| next);
        }
        self.finish(&copy).await?;
        self.note_size(copy.digest, Some(copy.size_bytes));
        Ok(Progress::Whole)
    }
}
