//! Attempts whose worker has lost contact with the cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// How long attempts keep running after their worker has lost contact. An operator sets it for a tenant or the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DisconnectSetting {
    /// The time for tasks that do not set their own, in milliseconds. With null, a tenant uses the cluster's default,
    /// and the cluster lets an attempt continue for as long as it has already run, up to 10 minutes.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true, maximum = 2_592_000_000_i64)]
    pub default_ms: Option<u64>,
    /// The maximum for any task, in milliseconds; null for none. If both tenant and cluster have one, the lower
    /// applies.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required = true, maximum = 2_592_000_000_i64)]
    pub longest_ms: Option<u64>,
}

/// An attempt that may still run on a worker without contact. It continues if the worker returns in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DisconnectedAttempt {
    /// When the cluster began to wait for it, in milliseconds since 1970.
    pub since_ms: u64,
    /// When the cluster gives it up, so that its task can run elsewhere, in milliseconds since 1970. An outage of the
    /// servers can delay that.
    pub given_up_at_ms: u64,
}
