//! Rights and roles. A role has only the rights that this file gives it.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The right that an endpoint requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// No right: the endpoint is open to every client that reaches the node.
    None,
    /// Authentication, with any role.
    BeKnown,
    /// Reading jobs and tasks, their outputs and their events.
    ReadWork,
    /// Submitting, cancelling and changing jobs and tasks, and uploading their content.
    ChangeWork,
    /// Seeing tenants.
    ReadTenants,
    /// Making, suspending and resuming tenants.
    ChangeTenants,
    /// Making, seeing and revoking tokens. Setting and removing secrets. Choosing the owners that a tenant permits.
    ChangeTokens,
    /// Seeing the cluster and its nodes.
    ReadCluster,
    /// Reading the audit log.
    ReadAudit,
    /// Admitting and blocking nodes.
    ChangeNodes,
    /// Stopping the process that answers.
    EndProcess,
    /// Looking tasks up in the result cache, and reading blobs by their digests. These include input files.
    ReadCache,
}

impl Right {
    /// Every right.
    pub const ALL: [Right; 12] = [
        Right::None,
        Right::BeKnown,
        Right::ReadWork,
        Right::ChangeWork,
        Right::ReadTenants,
        Right::ChangeTenants,
        Right::ChangeTokens,
        Right::ReadCluster,
        Right::ReadAudit,
        Right::ChangeNodes,
        Right::EndProcess,
        Right::ReadCache,
    ];
}

/// The role of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Reads a tenant's jobs.
    Viewer,
    /// Reads a tenant's jobs, its result cache and its blobs.
    CacheReader,
    /// Submits and changes a tenant's jobs.
    Submitter,
    /// Submits and changes a tenant's jobs, and manages the tenant's tokens.
    TenantAdmin,
    /// Administers the cluster and all tenants.
    Operator,
    /// Reads everything, changes nothing.
    Auditor,
    /// Reads the audit log and nothing else.
    AuditReader,
}

impl Role {
    /// Every role.
    pub const ALL: [Role; 7] = [
        Role::Viewer,
        Role::Submitter,
        Role::TenantAdmin,
        Role::Operator,
        Role::Auditor,
        Role::AuditReader,
        Role::CacheReader,
    ];

    /// The role's text, such as `tenant-admin`.
    pub fn name(self) -> &'static str {
        match self {
            Role::Viewer => "viewer",
            Role::CacheReader => "cache-reader",
            Role::Submitter => "submitter",
            Role::TenantAdmin => "tenant-admin",
            Role::Operator => "operator",
            Role::Auditor => "auditor",
            Role::AuditReader => "audit-reader",
        }
    }

    /// Whether tokens of this role belong to one tenant. Tokens of other roles belong to the whole cluster.
    pub fn is_of_a_tenant(self) -> bool {
        matches!(self, Role::Viewer | Role::CacheReader | Role::Submitter | Role::TenantAdmin)
    }

    /// Whether the role has a right.
    pub fn may(self, right: Right) -> bool {
        match right {
            Right::None | Right::BeKnown => true,
            Right::ReadWork | Right::ReadTenants => self != Role::AuditReader,
            Right::ChangeWork => matches!(self, Role::Submitter | Role::TenantAdmin | Role::Operator),
            Right::ReadCache => self == Role::CacheReader || self.may(Right::ChangeWork),
            Right::ChangeTokens => matches!(self, Role::TenantAdmin | Role::Operator),
            Right::ReadCluster => matches!(self, Role::Operator | Role::Auditor),
            Right::ReadAudit => matches!(self, Role::Operator | Role::Auditor | Role::AuditReader),
            Right::ChangeTenants | Right::ChangeNodes => self == Role::Operator,
            // No token has this right. Only the socket of a local cluster gives it.
            Right::EndProcess => false,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A text that names no role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a role; the roles are viewer, cache-reader, submitter, tenant-admin, operator, auditor and audit-reader"
)]
pub struct UnknownRole(String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(text: &str) -> Result<Role, UnknownRole> {
        let found = Role::ALL.into_iter().find(|role| role.name() == text);
        found.ok_or_else(|| UnknownRole(text.chars().take(64).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_has_the_rights_of_this_table_and_no_others() {
        // viewer, submitter, tenant-admin, operator, auditor, audit-reader, cache-reader
        for (right, may) in [
            (Right::None, "yyyyyyy"),
            (Right::BeKnown, "yyyyyyy"),
            (Right::ReadWork, "yyyyy.y"),
            (Right::ReadCache, ".yyy..y"),
            (Right::ChangeWork, ".yyy..."),
            (Right::ReadTenants, "yyyyy.y"),
            (Right::ChangeTenants, "...y..."),
            (Right::ChangeTokens, "..yy..."),
            (Right::ReadCluster, "...yy.."),
            (Right::ReadAudit, "...yyy."),
            (Right::ChangeNodes, "...y..."),
            (Right::EndProcess, "......."),
        ] {
            let found: String =
                Role::ALL.into_iter().map(|role| if role.may(right) { 'y' } else { '.' }).collect();
            assert_eq!(found, may, "{right:?}");
        }
    }

    #[test]
    fn role_name_round_trips_and_unknown_role_is_rejected() {
        for role in Role::ALL {
            assert_eq!(role.name().parse(), Ok(role));
            assert_eq!(serde_json::to_string(&role).unwrap(), format!("\"{role}\""));
        }
        assert!("root".parse::<Role>().is_err());
    }
}
