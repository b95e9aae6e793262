//! Deliberate bugs of the replica, which test the simulator's checkers.

use grey_core::Mutant;
use raft::eraftpb::{Entry, EntryType, Message};

use crate::replica::Replica;

/// Entries can only be swapped within a ready, so that mistake gets readies with several.
pub(crate) fn with_several_entries(config: raft::Config, mutant: Option<Mutant>) -> raft::Config {
    if mutant != Some(Mutant::ApplyOutOfOrder) {
        return config;
    }
    raft::Config { max_committed_size_per_ready: 256, ..config }
}

impl Replica {
    /// Servers with odd numbers apply neighbouring entries in the wrong order.
    pub(crate) fn disordered(&self, mut committed: Vec<Entry>) -> Vec<Entry> {
        if self.mutant != Some(Mutant::ApplyOutOfOrder) || self.engine.raft.id.is_multiple_of(2) {
            return committed;
        }
        if let [first, second, ..] = committed.as_mut_slice()
            && (first.entry_type, second.entry_type) == (EntryType::EntryNormal, EntryType::EntryNormal)
        {
            core::mem::swap(&mut first.data, &mut second.data);
        }
        committed
    }

    /// Sends messages before the disk has synced their batch.
    pub(crate) fn acknowledged_early(&mut self, messages: Vec<Message>) -> Vec<Message> {
        if self.mutant != Some(Mutant::AcknowledgeBeforeSync) {
            return messages;
        }
        self.send(messages);
        Vec::new()
    }
}
