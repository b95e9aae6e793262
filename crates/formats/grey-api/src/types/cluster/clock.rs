//! The clocks of the servers, and the date that the cluster has confirmed.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The cluster's view of the date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClockStatus {
    /// The leader's time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether this is the time of a majority of several servers.
    pub agreed: bool,
    /// A date that has surely passed, in milliseconds since 1970. Absent until `grey cluster upgrade`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_ms: Option<u64>,
    /// How much longer than their retention time output files are kept, because no second clock confirms the date.
    pub retention_delay_ms: u64,
    /// The servers that have answered. A local cluster lists none.
    pub servers: Vec<ServerClock>,
}

/// The clock of one server's machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServerClock {
    /// The server's name.
    pub name: String,
    /// The milliseconds by which it is ahead of `time_ms`; negative if it is behind.
    pub offset_ms: i64,
}

/// Vouches for the leader's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptClockRequest {
    /// The caller's time, in milliseconds since 1970. It must be within 5 minutes of the leader's.
    pub time_ms: u64,
}
