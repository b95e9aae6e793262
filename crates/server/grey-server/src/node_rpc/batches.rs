//! Batches of small blobs to and from other nodes. The gate has checked that the caller may transfer them.

use std::time::SystemTime;

use grey_api::batch;
use grey_blob::hashed_batch;
use grey_core::BlobReference;
use grey_node::blobs::{Blobs, Sender, UPLOAD_GRACE};
use grey_node::node_client::{RECEIVED, SENT, digest_list};
use grey_proof::Digest;
use grey_wire::{BlobBatch, BlobDigests};
use tonic::Status;

use super::gate::{Caller, digests_of, invalid};
use super::rights::{Allowance, Rights};
use super::transfers::{not_stored, unless_full, without_receipt};

/// Workers reach a bucket without a server in between.
fn must_have_no_bucket(blobs: &Blobs) -> Result<(), Status> {
    if blobs.is_disk_a_cache() { Err(Status::unimplemented("a bucket takes no batches")) } else { Ok(()) }
}

pub(super) async fn fetch(blobs: &Blobs, caller: Caller, asked: BlobDigests) -> Result<BlobBatch, Status> {
    must_have_no_bucket(blobs)?;
    let digests = digests_of(&asked)?;
    let found = match caller {
        Caller::Worker(_) => blobs.find_batch(digests).await,
        Caller::Server(_) | Caller::Stranger => {
            blobs.local.clone().get_batch(digests, batch::MAX_BYTES).await
        }
    };
    let blobs = batch::encode(found.values());
    SENT.count(&blobs);
    Ok(BlobBatch { blobs })
}

/// The blobs of a worker count against its allowance before any is stored, and earn it receipts.
pub(super) async fn store(
    (blobs, rights): (&Blobs, &Rights),
    worker: Option<(Digest, Allowance)>,
    sent: BlobBatch,
) -> Result<BlobDigests, Status> {
    must_have_no_bucket(blobs)?;
    if sent.blobs.is_empty() {
        return Ok(BlobDigests::default());
    }
    RECEIVED.count(&sent.blobs);
    let files = hashed_batch(batch::decode(sent.blobs).map_err(invalid)?).await.map_err(not_stored)?;
    let named: Vec<BlobReference> = files.iter().map(|(blob, _)| *blob).collect();
    let until = SystemTime::now() + UPLOAD_GRACE;
    if let Some((worker, allowance)) = worker {
        named.iter().try_for_each(|blob| allowance.spend(*blob))?;
        blobs
            .spread_batch(files, until, Sender::Server)
            .await
            .map_err(|error| unless_full(&error, Status::unavailable))?;
        rights.receipts.issue(worker, named.clone()).await.map_err(|error| without_receipt(&error))?;
    } else {
        blobs.put_batch(files, until).await.map_err(not_stored)?;
    }
    Ok(digest_list(named.iter().map(|blob| blob.digest)))
}
