//! Signs the addresses at which workers read and write the parts of blobs in the bucket.

use std::time::Duration;

use grey_core::{BlobReference, TaskId, limits};
use grey_proof::Digest;
use grey_wire::{PartAddress, ReadPartRequest, WritePartRequest, decode_digest};
use tonic::Status;

use super::bucket::{BlobCopy, Bucket, BucketError, Progress, Sender, part_count};
use super::cluster_blobs::Blobs;

/// Shorter than the timeout of workers, which would take a silent bucket for a silent server and give up the attempt.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(20);
/// Each part with a multiple of this number waits for the check of the earlier ones, so that the end of a large upload
/// has little left to check. After the timeout the upload goes on, and the next check continues.
const CHECKED_TOGETHER: u64 = 8;
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

fn digest_of(bytes: &[u8]) -> Result<Digest, Status> {
    decode_digest(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}

async fn answer(signing: impl Future<Output = Result<PartAddress, BucketError>>) -> PartAddress {
    let silent = |_| Err(BucketError(format!("no answer within {} s", BUCKET_TIMEOUT.as_secs())));
    let outcome = tokio::time::timeout(BUCKET_TIMEOUT, signing).await.unwrap_or_else(silent);
    let answer =
        outcome.unwrap_or_else(|BucketError(failure)| PartAddress { failure, ..PartAddress::default() });
    PartAddress { has_bucket: true, ..answer }
}

impl Blobs {
    /// Hashes the parts of a copy that are not checked yet, and declares it whole if it has its digest. Returns the
    /// fault of the parts otherwise.
    async fn check_parts(&self, bucket: &Bucket, copy: BlobCopy) -> Result<Option<String>, BucketError> {
        let lock = self.fetch_lock(Digest::of(format!("{}/{}", copy.digest, copy.name()).as_bytes()));
        let _only = lock.lock().await;
        loop {
            match bucket.receive(copy).await? {
                Progress::Checked(_) => {}
                Progress::Whole => return Ok(None),
                Progress::Lacks(part) => {
                    return Ok(Some(format!("part {part} of an output is missing")));
                }
                Progress::Mismatch => {
                    return Ok(Some("the parts of an output have another digest".to_owned()));
                }
            }
        }
    }

    /// Answers a worker that wants to read a part. Without a bucket, the answer sends it to the servers.
    pub async fn address_to_read(&self, request: ReadPartRequest) -> Result<PartAddress, Status> {
        let Some(bucket) = self.bucket() else { return Ok(PartAddress::default()) };
        let digest = digest_of(&request.digest)?;
        let signed = async {
            let Some(copy) = BlobCopy::named(digest, &request.copy) else {
                let found = bucket.find(digest, |_| true).await?;
                let (copy, size_bytes) = found.map(|copy| (copy.name(), copy.size_bytes)).unwrap_or_default();
                return Ok(PartAddress { copy, size_bytes, ..PartAddress::default() });
            };
            if request.probe {
                bucket.is_whole(&copy).await?;
            }
            Ok(PartAddress { url: bucket.read_address(&copy, request.part).await?, ..PartAddress::default() })
        };
        Ok(answer(signed).await)
    }

    /// Answers a worker that wants to write a part, or that has written all. The server reads the parts once,
    /// because a worker could otherwise claim a blob of which it knows only the digest.
    pub async fn address_to_write<Noted: Future<Output = std::io::Result<()>>>(
        &self,
        worker: Digest,
        request: WritePartRequest,
        on_whole: impl FnOnce(BlobReference) -> Noted,
    ) -> Result<PartAddress, Status> {
        let Some(bucket) = self.bucket() else { return Ok(PartAddress::default()) };
        let (WritePartRequest { size_bytes, task, part, probe, .. }, [a, b, c, d, e, f, g, h, ..]) =
            (request.clone(), worker.0);
        if size_bytes > limits::OUTPUT_LIMIT_BYTES || part > part_count(size_bytes) {
            return Err(Status::invalid_argument("the blob is too large, or has no such part"));
        }
        let sender = Sender::Task(TaskId(task), u64::from_be_bytes([a, b, c, d, e, f, g, h]));
        let copy = BlobCopy { digest: digest_of(&request.digest)?, sender, size_bytes };
        let signed = async {
            if part == part_count(size_bytes) {
                if let Some(failure) = self.check_parts(bucket, copy).await? {
                    return Ok(PartAddress { failure, has_bad_parts: true, ..PartAddress::default() });
                }
                let noted = on_whole(BlobReference { digest: copy.digest, size_bytes }).await;
                return noted
                    .map(|()| PartAddress::default())
                    .map_err(|error| BucketError(error.to_string()));
            }
            if part > 0 && part.is_multiple_of(CHECKED_TOGETHER) {
                // Parts that are still in flight are no fault here.
                drop(tokio::time::timeout(CHECK_TIMEOUT, self.check_parts(bucket, copy)).await);
            }
            if probe {
                bucket.is_whole(&copy).await?;
            }
            Ok(PartAddress { url: bucket.write_address(&copy, part).await?, ..PartAddress::default() })
        };
        Ok(answer(signed).await)
    }
}
