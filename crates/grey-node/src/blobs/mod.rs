//! The blobs of a cluster. Only this folder knows whether they are on the disks of servers or in a bucket: others use
//! [`Blobs`], and only the start, the restore and the move of a server open a [`Bucket`].

mod access;
mod batches;
mod bucket;
mod bucket_health;
mod client_parts;
mod cluster_blobs;
pub(crate) mod directories;
mod downloads;
pub(crate) mod item_lists;
mod missing_copies;
mod replication;
mod shown_outputs;
mod worker_parts;

pub(crate) use access::{Basis, BlobAccess, Claim, OPERATORS};
pub(crate) use bucket::{
    ADDRESS_LIFETIME, Bucket, Garbage, PutError, SUBMISSION_GRACE, Sender, check_place, record_place,
    until_another_has_a_bucket,
};
pub use bucket::{BucketAccess, BucketKeys, KeySource};
pub(crate) use client_parts::Upload;
pub(crate) use cluster_blobs::{Blobs, BlobsError, Search, UPLOAD_GRACE};
pub(crate) use replication::copy;
pub(crate) use shown_outputs::{OutputPlace, ShownOutputs};
