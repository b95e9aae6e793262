//! Commands that old logs can have, and that no server proposes.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::cluster::{NodeRole, check_address};
use crate::content::InputRow;
use crate::model::{Answer, BlobReference, Rejection, TenantId};
use crate::state::{Stop, Transaction, refuse};

/// Changes the address of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNodeAddress {
    pub node: Digest,
    /// Host and port.
    pub address: String,
}

impl Audited for SetNodeAddress {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("node.address", transaction.node_name(&self.node)).with("address", &self.address)
    }
}

/// Notes that a tenant has uploaded content, before [`TRUST_LEVEL`]. It is not charged until a job names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordUpload {
    pub tenant: TenantId,
    pub blob: BlobReference,
    /// Wall clock of the proposer, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Transaction<'_> {
    pub(crate) fn set_node_address(&mut self, body: SetNodeAddress) -> Result<Answer, Stop> {
        check_address(&body.address)?;
        let row = self.node_row(body.node)?;
        if row.role != NodeRole::Server {
            return refuse("address", "is only for servers", 0);
        }
        row.address = body.address;
        Ok(Answer::Identity)
    }

    pub(crate) fn record_upload(&mut self, body: RecordUpload) -> Result<Answer, Stop> {
        let RecordUpload { tenant, blob: BlobReference { digest, size_bytes }, wall_ms } = body;
        if !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        if let Some(row) = self.rows.inputs.get_mut(&(tenant, digest)) {
            row.used_ms = row.used_ms.max(wall_ms);
        } else if self.rows.base.has_row_for(tenant, size_bytes, 0) {
            self.rows.inputs.insert((tenant, digest), InputRow::uploaded(size_bytes, wall_ms));
        }
        Ok(Answer::Done)
    }
}
