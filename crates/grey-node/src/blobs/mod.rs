//! Blobs of the cluster: on this node and on other servers.

mod access;
pub(crate) mod bucket;
mod cluster_blobs;
pub(crate) mod directories;
pub(crate) mod item_lists;
mod replication;
mod shown_outputs;

pub(crate) use access::BlobAccess;
pub(crate) use bucket::Bucket;
pub(crate) use cluster_blobs::{Blobs, BlobsError, UPLOAD_GRACE};
pub(crate) use replication::copy;
pub(crate) use shown_outputs::{OutputPlace, ShownOutputs};
