//! The blobs of a cluster. Only this folder knows whether they are on the disks of servers or in a bucket: others use
//! [`Blobs`], and only the start, the restore and the move of a server open a [`Bucket`].

mod batches;
mod bucket;
mod bucket_health;
mod census;
mod client_parts;
mod cluster_blobs;
pub mod directories;
mod downloads;
pub mod item_lists;
mod missing_copies;
mod replication;
mod worker_parts;

pub use bucket::{
    ADDRESS_LIFETIME, Bucket, BucketAccess, BucketKeys, Garbage, KeySource, PutError, SUBMISSION_GRACE,
    Sender, check_place, record_place, until_another_has_a_bucket,
};
pub use census::{Census, Losses};
pub use client_parts::Upload;
pub use cluster_blobs::{Blobs, BlobsError, Search, UPLOAD_GRACE};
pub use grey_wire::{BlobScan, CheckFiles};
pub use replication::copy;
