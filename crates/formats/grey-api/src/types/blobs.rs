//! Content that clients upload.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::words::DigestText;

/// A stored blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobCreated {
    /// SHA-256.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
    /// Length in bytes; after a part that is not the last one, the bytes that have arrived.
    pub size_bytes: u64,
}

/// The stored files of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobsCreated {
    /// In the order of the batch.
    #[schema(value_type = Vec<DigestText>)]
    pub digests: Vec<String>,
}

/// Digests of blobs that a client may upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BlobQuery {
    /// At most 1000 digests.
    #[schema(max_items = 1000, value_type = Vec<DigestText>)]
    pub digests: Vec<String>,
}

/// Blobs that the client has to upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobsMissing {
    /// Digests that the cluster does not have.
    pub missing: Vec<String>,
    /// For each of them whose upload in parts was interrupted, the bytes that have arrived. Absent if the server takes
    /// no parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<BTreeMap<String, u64>>,
    /// Whether the cluster keeps its files in a bucket. `POST /v1/blobs/parts` gives the URLs for uploading to it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub has_bucket: bool,
    /// The length of each blob in the order of the request, with 0 for a missing one. Absent if all are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sizes_bytes: Vec<u64>,
}

/// A part of a blob in the cluster's bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobPart {
    /// Its position in the blob.
    pub offset: u64,
    /// Its length in bytes.
    pub size_bytes: u64,
    /// The URL for one `PUT` or `GET` without a token. It is valid for 15 minutes.
    pub url: String,
}

/// The next parts of a transfer with the cluster's bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlobParts {
    /// For a download, the length of the output file. For an upload, the bytes that the cluster has checked so far; the
    /// upload is complete when this equals the length of the blob.
    pub size_bytes: u64,
    /// The parts to transfer before the next request. Without any, an output file has to come from the server.
    pub parts: Vec<BlobPart>,
}
