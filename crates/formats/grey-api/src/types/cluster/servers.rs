//! Replication state of a cluster's servers, and the number of servers that the cluster can lose.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::types::words::ReplicationName;

/// Replication state of a server, as the leader reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationStatus {
    /// `leads`; `in_step`; `behind`: it answers and lacks entries that were committed 2 s ago; `snapshot`: it receives
    /// a Raft snapshot, because the log starts after its last entry; `lost`: it has not answered for 2 s.
    #[schema(value_type = ReplicationName)]
    pub state: String,
    /// Start of this state, milliseconds since 1970, to the second; absent for the leader. A new leader counts from its
    /// election.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Number of committed entries that it lacks. If it has not answered the current leader, only entries since the
    /// election count.
    pub behind_entries: u64,
    /// Whether it votes.
    pub votes: bool,
    /// Whether it is a spare, which takes the place of a server that stays lost.
    #[serde(default)]
    pub spare: bool,
    /// Whether its disk is too full for new work.
    #[serde(default)]
    pub disk_full: bool,
    /// Its copies of the stored files. Absent if it does not answer, and with a bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<CopyStatus>,
}

/// A server's copies of the files that jobs need, as of its last scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyStatus {
    /// Whether it has all of them that are not lost. Only then does it count as a copy.
    pub complete: bool,
    /// Their approximate number; 0 before its first scan.
    pub needed: u64,
    /// The number that it still has to fetch.
    pub lacking: u64,
}

/// A server and its replication state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServerStatus {
    /// Its number.
    pub server: u64,
    /// Its name.
    pub name: String,
    /// Whether the trust policy refuses it, so that it cannot renew its certificate.
    #[serde(default)]
    pub refused: bool,
    /// Whether an operator has removed it, and it has not left yet.
    #[serde(default)]
    pub leaving: bool,
    /// Its replication state.
    #[serde(flatten)]
    pub replication: ReplicationStatus,
}

/// Describes in words how many lost servers stop the cluster.
pub fn losses_in_words(tolerated: u64) -> String {
    match tolerated {
        0 => "the loss of 1 more server stops the cluster".to_owned(),
        _ => format!("the loss of {} more servers stops the cluster", tolerated.saturating_add(1)),
    }
}
