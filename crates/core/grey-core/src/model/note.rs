//! The facts in the message of a result, for programs.

use serde::{Deserialize, Serialize};

use super::attempt::ResultFields;
use super::limits::MESSAGE_BYTES;

/// The fact that a note states. Kinds are stored by position, and a further one needs a feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteKind {
    /// The result lacks files that the task has asked for.
    FilesLeftOut,
    /// The task has removed files of its project, which a result cannot express.
    FilesRemoved,
    /// The task has exited before its other processes had finished.
    ProcessesKilled,
    /// No pattern keeps some new files.
    NewFilesDropped,
    /// Caches and environments are kept only by name.
    CachesSkipped,
    /// The worker has ended the attempt because no leader answered.
    LeaseExpired,
    /// The worker returns the attempt to the queue.
    Returned,
    /// The last checkpoint has not reached the cluster.
    CheckpointDropped,
}

/// A fact about an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub kind: NoteKind,
    /// The fact for people. At most 512 bytes.
    pub text: String,
}

impl Note {
    /// A note whose text is cut to its limit.
    pub fn new(kind: NoteKind, text: &str) -> Note {
        let text = text.get(..text.floor_char_boundary(MESSAGE_BYTES)).unwrap_or_default();
        Note { kind, text: text.to_owned() }
    }
}

impl ResultFields {
    /// Adds notes. Without any, a result of a plain success has no tagged field.
    pub fn add_notes(&mut self, notes: impl IntoIterator<Item = Note>) {
        notes.into_iter().for_each(|note| self.notes.get_or_insert_default().push(note));
    }
}
