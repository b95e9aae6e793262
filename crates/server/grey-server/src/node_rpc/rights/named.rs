//! The blobs that a worker names in a result or a checkpoint. The task's tenant and its later attempts may read them, so
//! a worker that knows only the digest of another tenant's file must not be able to name it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_blob::BlobError;
use grey_core::{
    AttemptId, BlobReference, Content, DirectoryReference, Finished, FromWorker, TaskRange, WorkerId, limits,
};
use grey_node::blobs::BlobsError;
use grey_node::blobs::directories::ReadError;
use grey_proof::Digest;

use super::Rights;
use super::allowance::{LISTING_BYTES, max_result_bytes};
use super::refusal::Refusal;

/// The interval of checks while the bucket or other servers are away.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The time after which an index that no server sends counts as lost.
const INDEX_TIMEOUT: Duration = Duration::from_secs(30);

/// The stored outputs of a run of attempts, or a checkpoint.
pub struct Named {
    pub worker: WorkerId,
    first: AttemptId,
    count: u32,
    /// With the index of `directory`.
    blobs: Vec<BlobReference>,
    directory: Option<DirectoryReference>,
    /// Whether a directory stands in the place of a log or of one file. Readers would take its digest for a blob's.
    has_misplaced_directory: bool,
}

impl Named {
    /// The parts of a message that name blobs.
    pub(crate) fn by(message: &FromWorker) -> Vec<Named> {
        match message {
            FromWorker::Report(report) => {
                report.finished.iter().filter_map(|run| Named::by_run(report.worker, run)).collect()
            }
            FromWorker::Save(save) => vec![Named {
                worker: save.worker,
                first: save.attempt,
                count: 1,
                blobs: vec![save.content.index],
                directory: Some(save.content),
                has_misplaced_directory: false,
            }],
            _ => Vec::new(),
        }
    }

    fn by_run(worker: WorkerId, Finished { tasks, epoch, result, .. }: &Finished) -> Option<Named> {
        let blobs: Vec<BlobReference> = result.blobs().map(|(_, blob)| blob).collect();
        let files = result.files.iter().filter(|_| result.files.len() > 1).map(|file| &file.content);
        let mut plain = files.chain([&result.stdout, &result.stderr]);
        (!blobs.is_empty()).then(|| Named {
            worker,
            first: AttemptId { task: tasks.first, epoch: *epoch },
            count: tasks.count.min(limits::REPORT_ATTEMPTS as u32),
            blobs,
            directory: result.directory().copied(),
            has_misplaced_directory: plain.any(|content| matches!(content, Content::Directory(_))),
        })
    }

    pub(crate) fn attempts(&self) -> Vec<AttemptId> {
        let tasks = TaskRange { first: self.first.task, count: self.count }.tasks();
        tasks.map(|task| AttemptId { task, ..self.first }).collect()
    }
}

fn total_bytes(blobs: &[BlobReference]) -> u64 {
    blobs.iter().map(|blob| blob.size_bytes).fold(0, u64::saturating_add)
}

impl Rights {
    /// Checks that a worker has uploaded the blobs of a message, and that they keep their limits. It waits for servers
    /// and the bucket while the worker holds the attempt.
    pub async fn may_name(
        self: Arc<Self>,
        worker: Digest,
        all: Vec<Named>,
    ) -> Result<(), (Box<Named>, Refusal)> {
        let (mut view, begun) = (self.view().await, Instant::now());
        let blobs: Vec<BlobReference> = all.iter().flat_map(|named| named.blobs.clone()).collect();
        let has_receipts = self.receipts.check(worker, &blobs).await.is_ok();
        for named in all {
            loop {
                // The worker may hold the attempt by the time that the message is applied, so it is checked anyway.
                let spec = view.as_ref().ok().and_then(|view| view.spec_of(worker, named.first).ok());
                let limit_bytes = spec.map_or(u64::MAX, max_result_bytes);
                match self.check((worker, &named), has_receipts, limit_bytes, begun).await {
                    Ok(()) => break,
                    Err(Refusal::Undecided(_)) if spec.is_some() => tokio::time::sleep(RETRY_INTERVAL).await,
                    Err(refusal) => return Err((Box::new(named), refusal)),
                }
                view = self.view().await;
            }
        }
        Ok(())
    }

    async fn check(
        &self,
        (worker, named): (Digest, &Named),
        has_receipts: bool,
        limit_bytes: u64,
        begun: Instant,
    ) -> Result<(), Refusal> {
        if named.has_misplaced_directory {
            return Err(Refusal::Invalid("a directory stands in the place of a file".to_owned()));
        }
        if !has_receipts {
            self.receipts.check(worker, &named.blobs).await?;
        }
        let mut size_bytes = total_bytes(&named.blobs);
        if let Some(directory) = &named.directory {
            let (index, _room) = self.listings.index(directory).await.map_err(|error| match error {
                ReadError::Directory(_) | ReadError::Blob(BlobError::TooLarge { .. }) => {
                    Refusal::Invalid(error.to_string())
                }
                ReadError::Blobs(BlobsError::Bucket(_)) => Refusal::undecided(error),
                ReadError::Blobs(error) if !error.is_full() && begun.elapsed() >= INDEX_TIMEOUT => {
                    Refusal::Invalid(error.to_string())
                }
                error => Refusal::undecided(error),
            })?;
            let blobs: Vec<BlobReference> = index.blobs().collect();
            drop(index);
            // The tenant is charged for the size that the worker states.
            if total_bytes(&blobs) > directory.size_bytes.saturating_add(LISTING_BYTES) {
                return Err(Refusal::Invalid("a directory is larger than its stated size".to_owned()));
            }
            self.receipts.check(worker, &blobs).await?;
            size_bytes = size_bytes.saturating_add(total_bytes(&blobs));
        }
        if size_bytes > limit_bytes { Err(Refusal::OverLimit(limit_bytes)) } else { Ok(()) }
    }
}
