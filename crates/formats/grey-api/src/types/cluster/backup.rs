//! The cluster's backups, as a server reports them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Automatic backups, as the answering server reports them. Times are milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupStatus {
    /// The directory of the backups.
    pub to: String,
    /// Time between 2 backups.
    pub every_ms: u64,
    /// Number of backups to keep.
    pub keep: u32,
    /// Time of the newest backup, since 1970; absent when this server has found none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_ms: Option<u64>,
    /// The size of the newest backup, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_bytes: Option<u64>,
    /// Number of failures of this server to write a backup or to read the directory, since it started.
    pub failures: u64,
    /// The reason why an operator has to check the backups, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
