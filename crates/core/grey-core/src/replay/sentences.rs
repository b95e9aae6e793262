//! The facts in the message of a result without notes. Old logs have such results, and a worker of 0.5.0 reports
//! them until it has got [`WorkerMessage::OfferNotes`](crate::WorkerMessage::OfferNotes).

use crate::model::{AttemptResult, NoteKind};

impl AttemptResult {
    /// The start of the message of an attempt that its worker has ended for lack of contact.
    pub const LEASE_EXPIRED: &str = "the worker's lease expired";
    /// The start of the message of an attempt that its worker returns to the queue. The reason follows.
    pub const RETURNED: &str = "its worker returned it: ";
    /// The start of a message, or of such a reason, about a checkpoint that has not reached the cluster.
    pub const CHECKPOINT_DROPPED: &str = "its last checkpoint was dropped";

    /// The part of its message that states a fact. No rule of the core reads the kinds about files.
    pub(crate) fn note_in_message(&self, kind: NoteKind) -> Option<&str> {
        let message = self.message.as_str();
        let (text, start) = match kind {
            NoteKind::LeaseExpired => (message, Self::LEASE_EXPIRED),
            NoteKind::Returned => (message, Self::RETURNED),
            NoteKind::CheckpointDropped => {
                (message.strip_prefix(Self::RETURNED).unwrap_or(message), Self::CHECKPOINT_DROPPED)
            }
            _ => return None,
        };
        text.starts_with(start).then_some(text)
    }
}
