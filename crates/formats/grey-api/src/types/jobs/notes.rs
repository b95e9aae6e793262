//! The facts in the message of a result, for programs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The fact that a note states. A result may be incomplete if it has a note of the kind `files_left_out`
/// or `processes_killed`, or of a kind that the client does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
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
    /// The worker has returned the attempt to the queue.
    Returned,
    /// The last checkpoint has not reached the cluster.
    CheckpointDropped,
    /// The message states none of the other facts.
    Remark,
    /// A kind of a later version. No server sends this word.
    #[serde(other)]
    Unknown,
}

impl NoteKind {
    /// Whether the result may lack something that its command would have left in a shell.
    pub fn is_incomplete(self) -> bool {
        match self {
            // A needless warning does less harm than a missing one.
            NoteKind::FilesLeftOut | NoteKind::ProcessesKilled | NoteKind::Unknown => true,
            NoteKind::FilesRemoved
            | NoteKind::NewFilesDropped
            | NoteKind::CachesSkipped
            | NoteKind::LeaseExpired
            | NoteKind::Returned
            | NoteKind::CheckpointDropped
            | NoteKind::Remark => false,
        }
    }
}

/// A fact about an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResultNote {
    /// The fact for programs.
    pub kind: NoteKind,
    /// The fact for users.
    pub text: String,
}

impl ResultNote {
    /// The notes of a result with these facts. A message always has a note.
    pub fn list(mut facts: Vec<ResultNote>, message: &str) -> Vec<ResultNote> {
        if facts.is_empty() && !message.is_empty() {
            facts.push(ResultNote { kind: NoteKind::Remark, text: message.to_owned() });
        }
        facts
    }
}
