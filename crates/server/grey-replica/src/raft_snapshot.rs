//! Installation of a snapshot, which replaces everything that a server has, because the log has dropped entries that it
//! needs. The server has fetched it before ([`crate::transfer`]).

use grey_core::State;
use raft::eraftpb::Snapshot;

use crate::error::ReplicaError;
use crate::output::Output;
use crate::ports::Membership;
use crate::raft_log::from_conf_state;
use crate::replica::Replica;

/// The place of an installed state's rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateRows {
    /// In memory, from a backup. In key order.
    Carried(Vec<(Vec<u8>, Vec<u8>)>),
    /// On the disk, where the server wrote them while it fetched them.
    Fetched,
}

/// A snapshot from another server. It replaces everything that this one has: rows, log and membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftSnapshot {
    /// Index of the last entry in it.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// Membership as of that index.
    pub membership: Membership,
    /// All rows.
    pub rows: StateRows,
    /// The number of hashes in the log of reports at that index ([`grey_proof::stored_hash_count`]).
    pub tree_hashes: u64,
}

/// A snapshot that is being made durable.
pub(crate) struct Installing {
    pub(crate) batch: u64,
    pub(crate) index: u64,
    pub(crate) state: State,
}

impl Replica {
    /// Begins to install a snapshot. The engine receives nothing until it is durable.
    pub(crate) fn begin_installation(
        &mut self,
        snapshot: &Snapshot,
    ) -> Result<Box<RaftSnapshot>, ReplicaError> {
        let state = self.take_fetched()?;
        #[cfg(feature = "mutants")]
        let state = {
            let mut state = state;
            state.mutate(self.mutant);
            state
        };
        let metadata = snapshot.get_metadata();
        let (index, term) = (metadata.index, metadata.term);
        let raft_snapshot = RaftSnapshot {
            index,
            term,
            membership: from_conf_state(metadata.get_conf_state()),
            rows: StateRows::Fetched,
            tree_hashes: grey_proof::stored_hash_count(state.meta().log.size()),
        };
        self.engine.mut_store().install(index, term, metadata.get_conf_state().clone());
        self.installing = Some(Installing { batch: self.next_batch, index, state });
        Ok(Box::new(raft_snapshot))
    }

    pub(crate) fn installed(&mut self, installing: Installing) {
        let replaced = Box::new(core::mem::replace(&mut self.state, installing.state));
        self.invariants.restored(installing.index, self.state.applied_term());
        self.clock_ms = self.clock_ms.max(self.state.meta().time_ms);
        self.engine.advance_apply_to(installing.index);
        self.nothing_to_place = false;
        (self.grown_at, self.bytes_since_growth) = (installing.index, 0);
        let unknown = core::mem::take(&mut self.proposals).into_values().map(|(_, ticket)| ticket);
        self.outputs.extend(unknown.map(Output::Unknown));
        self.outputs.push_back(Output::Installed { index: installing.index, replaced });
    }
}
