//! Directories and archives that a task sees beside its own files.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::words::DigestText;

/// A directory of the worker that a task sees.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MountRequest {
    /// The name by which the operators of workers declare it.
    #[schema(pattern = "^[a-z0-9_-]{1,32}$")]
    pub name: String,
    /// Absolute path at which the task sees it. When left out, its path on the worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 1024)]
    pub path: Option<String>,
    /// Whether the task may write to it. The operator has to allow it, too.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub writable: bool,
}

/// An uploaded archive whose files the task sees, read-only.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TreeRequest {
    /// Absolute path at which the task sees it.
    #[schema(max_length = 1024)]
    pub path: String,
    /// SHA-256 of the archive.
    #[schema(value_type = DigestText)]
    pub digest: String,
    /// Length of the archive in bytes.
    pub size_bytes: u64,
}
