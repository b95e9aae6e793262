//! Installation of a snapshot, which replaces everything that a server has, because the log has dropped entries that it
//! needs. Servers of an earlier version receive the snapshot in a message of the engine. The others fetch it
//! ([`crate::transfer`]).

use grey_core::State;
use raft::eraftpb::Snapshot;
use serde::{Deserialize, Serialize};

use crate::error::ReplicaError;
use crate::level::understood;
use crate::output::Output;
use crate::ports::Membership;
use crate::raft_log::{from_conf_state, snapshot_without_data};
use crate::replica::Replica;

/// Version of the encoding.
const VERSION: u8 = 1;
/// The largest state in a message, in bytes. The outbox for a server has no room for more.
pub(crate) const CARRIED_BYTES: usize = 8 * 1024 * 1024 - 64 * 1024;
/// The wait in milliseconds before a state that was too large is encoded again, because this takes the leader's time.
const TOO_LARGE_FOR_MS: u64 = 60_000;

/// The place of an installed state's rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateRows {
    /// In memory, from a message. In key order.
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

#[derive(Serialize, Deserialize)]
struct Encoded {
    version: u8,
    tree_hashes: u64,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Encodes a state as a snapshot of the engine.
fn carried(state: &State, membership: &Membership) -> Snapshot {
    let (index, term) = (state.applied_index(), state.applied_term());
    let tree_hashes = grey_proof::stored_hash_count(state.meta().log.size());
    let encoded = Encoded { version: VERSION, tree_hashes, rows: state.all_rows() };
    // Serialising to memory fails only for types without a known length, and rows have none of those.
    let data = postcard::to_allocvec(&encoded).unwrap_or_default();
    Snapshot { data: data.into(), ..snapshot_without_data(index, term, membership) }
}

fn decoded(snapshot: &Snapshot) -> Result<Encoded, ReplicaError> {
    let encoded: Encoded = postcard::from_bytes(&snapshot.data).map_err(|_| ReplicaError::BadInstallation)?;
    if encoded.version != VERSION {
        return Err(ReplicaError::BadInstallation);
    }
    Ok(encoded)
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
        let (state, rows) = match snapshot.data.is_empty() {
            true => (self.take_fetched()?, StateRows::Fetched),
            false => {
                let rows = decoded(snapshot)?.rows;
                let mut state = State::load(rows.iter().map(|(key, value)| (&key[..], &value[..])))?;
                drop(state.take_changed_rows());
                (state, StateRows::Carried(rows))
            }
        };
        understood(&self.version, state.feature_level())?;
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
            rows,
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

    /// Encodes a snapshot for servers that do not fetch one, unless it was too large recently.
    pub(crate) fn offer(&mut self) {
        if self.too_large_for_ms > 0 {
            return;
        }
        let offer = carried(&self.state, &self.membership());
        if offer.data.len() > CARRIED_BYTES {
            self.too_large_for_ms = TOO_LARGE_FOR_MS;
        } else {
            self.engine.mut_store().set_offer(Some(offer));
        }
    }
}
