//! Signs the URLs at which clients read and write the parts of blobs without a server in between.

use grey_api::{BlobPart, BlobParts};
use grey_core::{BlobReference, TaskId};
use grey_proof::Digest;

use super::bucket::{BlobCopy, BucketError, PART_BYTES, Progress, Sender, part_bytes, part_count};
use super::cluster_blobs::Blobs;

/// The most URLs in an answer.
const SIGNED_PARTS: usize = 16;

/// The state of a client's upload in parts.
pub enum Upload {
    /// The bytes that are checked, and the URLs of the next parts that are missing.
    Unfinished(BlobParts),
    Whole,
    /// The parts have another digest. They are removed.
    Mismatch,
}

/// The URLs of a copy's parts from `first` on.
async fn signed_parts<Signing: Future<Output = Result<String, BucketError>>>(
    copy: &BlobCopy,
    first: u64,
    sign: impl Fn(u64) -> Signing,
) -> Result<Vec<BlobPart>, BucketError> {
    let mut parts = Vec::new();
    for number in (first..part_count(copy.size_bytes)).take(SIGNED_PARTS) {
        let (offset, size_bytes) = (number * PART_BYTES, part_bytes(copy.size_bytes, number));
        parts.push(BlobPart { offset, size_bytes, url: sign(number).await? });
    }
    Ok(parts)
}

impl Blobs {
    /// Whether clients can transfer parts at signed URLs.
    pub fn signs_parts(&self) -> bool {
        self.bucket().is_some()
    }

    /// Checks the parts that a client has written since its last request. Fails unless [`Blobs::signs_parts`].
    pub async fn receive_parts(&self, blob: BlobReference, sender: Sender) -> Result<Upload, BucketError> {
        let bucket = self.bucket().ok_or_else(|| BucketError("the cluster has none".to_owned()))?;
        let copy = BlobCopy::of(blob, sender);
        let (checked, parts) = match bucket.receive(copy).await? {
            Progress::Lacks(first) => {
                (first, signed_parts(&copy, first, |part| bucket.write_address(&copy, part)).await?)
            }
            Progress::Checked(count) => (count, Vec::new()),
            Progress::Whole => return Ok(Upload::Whole),
            Progress::Mismatch => return Ok(Upload::Mismatch),
        };
        Ok(Upload::Unfinished(BlobParts { size_bytes: blob.size_bytes.min(checked * PART_BYTES), parts }))
    }

    /// Removes the parts that a client has written of a blob that it has not finished.
    pub async fn abandon_parts(&self, blob: BlobReference, sender: Sender) -> Result<(), BucketError> {
        let Some(bucket) = self.bucket() else { return Ok(()) };
        bucket.abandon(BlobCopy::of(blob, sender)).await
    }

    /// The URLs of a task's output from `offset` on. Without any, the client reads it from a server.
    pub async fn parts_of_output(
        &self,
        task: TaskId,
        digest: Digest,
        offset: u64,
    ) -> Result<Vec<BlobPart>, BucketError> {
        let Some(bucket) = self.bucket() else { return Ok(Vec::new()) };
        // The URL of another copy would show that another tenant has the same content.
        let is_own = |sender| matches!(sender, Sender::Task(writer, _) if writer == task);
        let Some(copy) = bucket.find(digest, is_own).await? else { return Ok(Vec::new()) };
        signed_parts(&copy, offset / PART_BYTES, |part| bucket.read_address(&copy, part)).await
    }
}
