//! Results that clients put into the cache themselves.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::BlobRequest;

/// The settings of a tenant's result cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CacheSettings {
    /// Whether clients may store and find their own results, which have no proof.
    pub unproved: bool,
}

/// A client's own result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UnprovedRequest {
    /// Its uploaded description, in any format.
    pub value: BlobRequest,
    /// The uploaded blobs that it names. The 1,024 largest count as inputs of the tenant.
    #[serde(default)]
    pub blobs: Vec<BlobRequest>,
}

/// A result that a client has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnprovedResult {
    /// Its description.
    pub value: BlobRequest,
    /// The job that holds it. Deleting the job's content removes it.
    pub job: String,
    /// The name of the token that has stored it.
    pub submitter: String,
}
