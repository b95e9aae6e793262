//! The permission to enter running tasks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The permission to enter running tasks, as an operator sets it for a tenant or for the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EnteringSetting {
    /// Whether users may start programs in them and connect to their ports. Task, tenant and cluster must all allow it.
    pub allowed: bool,
}
