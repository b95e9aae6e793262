//! Certificates that no node has any more move to history, where they stay as long as the results that name them. So the
//! state grows with the nodes that a cluster has, and not with all that it has ever had.

use std::collections::BTreeSet;

use grey_proof::Digest;

use crate::model::{CertificateRecord, Effect, HistoryRecord};
use crate::state::{ClusterKey, Transaction};

/// The most certificates that one entry moves.
const MAX_MOVED: usize = 64;

impl Transaction<'_> {
    /// Makes room for a new certificate. Call this at most once in an entry, before it adds one. Returns how many have moved.
    pub(super) fn archive_certificates(&mut self) -> usize {
        let state = self.rows.base;
        let unlisted = &state.cluster.index.unlisted_certificates;
        if self.old_rules().keeps_certificates_in_state() || unlisted.is_empty() {
            return 0;
        }
        // A worker signs under a replaced certificate until it registers again.
        let in_use: BTreeSet<Digest> = state.workers.values().map(|worker| worker.certificate).collect();
        let unused = unlisted.difference(&in_use).filter_map(|id| Some((*id, state.certificate(id)?)));
        // Those of issuing keys are few, and all proofs need them.
        let of_nodes = unused.filter(|(_, (holder, _))| Some(**holder) != state.meta.cluster);
        let mut moved = 0;
        for (id, (node, bytes)) in of_nodes.take(MAX_MOVED) {
            self.rows.cluster.remove(&ClusterKey::Certificate(id));
            let record = CertificateRecord { id, node: *node, bytes: bytes.to_vec() };
            self.effects.push(Effect::History(HistoryRecord::Certificate(Box::new(record))));
            moved += 1;
        }
        moved
    }
}
