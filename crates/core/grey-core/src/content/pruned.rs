//! Inputs that a tenant has given up before their retention time was over, such as the layers of an old environment.
//!
//! The records of ended jobs still name such a blob. Servers ignore those of jobs that ended before it was pruned.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::discarded::RemovalTimes;
use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, TenantId};
use crate::state::{State, Stop, Transaction, too_many};

/// The most pruned inputs within one retention time.
const MAX_PRUNED: usize = 65_536;

/// Takes blobs from a tenant and from its ended jobs. Those that a live job or a schedule names stay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PruneInputs {
    pub tenant: TenantId,
    pub times: RemovalTimes,
    pub digests: Vec<Digest>,
}

impl Audited for PruneInputs {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("environment.prune", format!("{} layer(s)", self.digests.len()))
            .in_tenant(transaction.tenant_name(self.tenant))
    }
}

impl State {
    /// The pruned blobs that no tenant has, each with the time of pruning: wall clock, milliseconds since 1970.
    pub fn pruned_inputs(&self) -> impl Iterator<Item = (Digest, u64)> {
        self.pruned
            .iter()
            .map(|(digest, at_ms)| (*digest, *at_ms))
            .filter(|(digest, _)| !self.is_input(*digest))
    }
}

impl Transaction<'_> {
    pub(crate) fn prune_inputs(&mut self, body: PruneInputs) -> Result<Answer, Stop> {
        let PruneInputs { tenant, times, digests } = body;
        let base = self.rows.base;
        if !self.rows.tenants.contains(&tenant) {
            return Err(Rejection::UnknownTenant(tenant).into());
        }
        let is_idle =
            |digest: &Digest| base.has_input(tenant, *digest) && !base.is_input_in_use(tenant, *digest);
        let digests: BTreeSet<Digest> = digests.into_iter().filter(is_idle).collect();
        if base.pruned.len() + digests.len() > MAX_PRUNED {
            return Err(too_many("pruned layers", MAX_PRUNED as u64));
        }
        let mut bytes = 0u64;
        for digest in &digests {
            bytes =
                bytes.saturating_add(base.known_blob(tenant, *digest).map_or(0, |known| known.size_bytes));
            self.rows.inputs.remove(&(tenant, *digest));
            self.rows.pruned.insert(*digest, times.at_ms);
        }
        self.discard(tenant, digests, bytes, times);
        Ok(Answer::Identity)
    }

    /// Forgets the blobs that were pruned up to a time, because the inputs of all earlier jobs have expired.
    pub(super) fn expire_pruned(&mut self, until_ms: u64) {
        for (digest, _) in self.rows.base.pruned.iter().filter(|(_, at_ms)| **at_ms <= until_ms) {
            self.rows.pruned.remove(digest);
        }
    }
}
