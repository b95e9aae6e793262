//! The owners that a tenant permits, its Unix user, and the Unix users of people.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The owners whose workers may run a tenant's tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PermittedOwners {
    /// Their names. An empty list permits all workers, also those without an owner.
    pub owners: Vec<String>,
}

/// An operator's choice of a tenant's Unix user. Without both ids, the tenant has its automatic user again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantUserRequest {
    /// The user id; the automatic one if absent. Root and system users are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// The group id; the automatic one if absent. Root and system groups are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    /// Whether `uid` may have belonged to another tenant before. This tenant then owns the files that the other one
    /// left.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub reassign: bool,
}

/// The Unix user of a tenant's tasks at the isolation level `full`, on workers that run as root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TenantUser {
    /// The user id.
    pub uid: u32,
    /// The group id.
    pub gid: u32,
    /// Whether an operator has chosen it. Tasks with mounts then run under no other user.
    pub chosen: bool,
}

/// The Unix user of a person, as whom all tasks of that person run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MappedUser {
    /// The name in the user database of the workers.
    pub name: String,
    /// The user id.
    pub uid: u32,
}

impl core::fmt::Display for MappedUser {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(formatter, "{} (uid {})", self.name, self.uid)
    }
}
