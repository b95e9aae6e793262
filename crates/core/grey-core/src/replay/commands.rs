//! Commands that old logs can have, and that no server proposes.

use serde::{Deserialize, Serialize};

use crate::content::InputRow;
use crate::model::{Answer, BlobReference, Rejection, TenantId};
use crate::state::{Stop, Transaction};

/// Notes that a tenant has uploaded content, before [`TRUST_LEVEL`]. It is not charged until a job names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordUpload {
    pub tenant: TenantId,
    pub blob: BlobReference,
    /// Wall clock of the proposer, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Transaction<'_> {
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
