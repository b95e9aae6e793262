//! Audit records: who changed tenants, tokens, nodes or the cluster, and whose requests were refused.
//!
//! From level 10 on, every applied change of this kind appends a leaf to the cluster's log. The requester travels
//! in the same entry as the command, so no change can be committed without its record.

use serde::{Deserialize, Serialize};

use crate::model::{TenantId, limits};
use crate::state::{ClusterKey, ClusterRow, State};

/// The actor of changes that the cluster makes itself.
pub const CLUSTER_ACTOR: &str = "cluster";

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The name of the token or node, or `owner`.
    pub name: String,
    /// The role; empty without one.
    pub role: String,
    /// The tenant of its token, if the role applies to a single one.
    pub tenant: Option<TenantId>,
    /// The address of the client.
    pub origin: String,
    /// The id of the request.
    pub request: String,
    /// Wall clock of the server that received the request, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Requester {
    /// The cluster itself, at this wall clock.
    pub fn cluster(wall_ms: u64) -> Requester {
        Requester {
            name: CLUSTER_ACTOR.to_owned(),
            role: String::new(),
            tenant: None,
            origin: String::new(),
            request: String::new(),
            wall_ms,
        }
    }
}

/// The beginning of a text, as long as an audit record may have one.
pub fn audit_text(text: &str) -> &str {
    text.get(..text.floor_char_boundary(limits::AUDIT_TEXT_BYTES)).unwrap_or_default()
}

/// Refused requests of one tenant with the same error code, within a short time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusals {
    /// The sender of the last of them.
    pub requester: Requester,
    /// Method and path of the last of them.
    pub action: String,
    /// The error code.
    pub code: String,
    pub count: u64,
}

/// Records refused requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordRefusals {
    /// At most [`crate::limits::REFUSALS`].
    pub refusals: Vec<Refusals>,
}

/// The row that numbers audit records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// Audit records so far.
    pub records: u64,
}

impl State {
    /// The number of audit records so far.
    pub fn audit_records(&self) -> u64 {
        match self.cluster.get(&ClusterKey::Audit) {
            Some(ClusterRow::Audit(row)) => row.records,
            _ => 0,
        }
    }

    pub(crate) fn check_audit(&self, row: &AuditRow) -> Result<(), String> {
        if self.old_rules().lacks_audit_records() || row.records > self.meta.log.size() {
            return Err(format!("the state counts {} audit records, which the log cannot have", row.records));
        }
        Ok(())
    }
}
