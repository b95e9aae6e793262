//! Messages about the audit log.

use grey_proof::AuditRecord;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::words::AuditOutcomeName;

/// A change of tenants, tokens, nodes or the cluster, or refused requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    /// The number of the record, from 1 without gaps.
    pub number: u64,
    /// The time of the request, such as `2026-12-01T09:30:00.000Z`.
    pub time: String,
    /// The action, such as `tenant.create`; for refused requests, the method and the path of the last one.
    pub action: String,
    /// The tenant, node or token that it is about. Empty for refused requests.
    pub target: String,
    /// The new values, or the error code of refused requests.
    pub change: String,
    /// `applied` or `refused`.
    #[schema(value_type = AuditOutcomeName)]
    pub outcome: String,
    /// The number of refused requests; 1 for a change.
    pub count: u64,
    /// The name of the token or node, `owner`, or `cluster` for changes that the cluster made itself. Empty for requests
    /// without a valid token.
    pub actor: String,
    /// The role of the actor.
    pub role: String,
    /// The tenant that it is about, or to which the actor belongs.
    pub tenant: String,
    /// The address of the client.
    pub origin: String,
    /// The id of the request.
    pub request: String,
    /// Index of the log entry that committed it.
    pub index: u64,
}

impl From<AuditRecord> for AuditEntry {
    fn from(record: AuditRecord) -> AuditEntry {
        AuditEntry {
            number: record.number,
            time: record.time,
            action: record.action,
            target: record.target,
            change: record.change,
            outcome: record.outcome.name().to_owned(),
            count: record.count,
            actor: record.actor,
            role: record.role,
            tenant: record.tenant,
            origin: record.origin,
            request: record.request,
            index: record.index,
        }
    }
}

/// Audit records, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditList {
    /// The records.
    pub records: Vec<AuditEntry>,
    /// `before` for the next page. Absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
