//! The notes of a result, as the API shows them.

use grey_api::{NoteKind, ResultNote, released};
use grey_core::{AttemptResult, Note};

/// The notes that the worker of a result has sent, or else those that its message has.
pub fn result_notes(result: &AttemptResult) -> Vec<ResultNote> {
    match &result.added.notes {
        Some(notes) => notes.iter().map(shown).collect(),
        None => released::facts_in(&result.message),
    }
}

fn shown(note: &Note) -> ResultNote {
    let kind = match note.kind {
        grey_core::NoteKind::FilesLeftOut => NoteKind::FilesLeftOut,
        grey_core::NoteKind::FilesRemoved => NoteKind::FilesRemoved,
        grey_core::NoteKind::ProcessesKilled => NoteKind::ProcessesKilled,
        grey_core::NoteKind::NewFilesDropped => NoteKind::NewFilesDropped,
        grey_core::NoteKind::CachesSkipped => NoteKind::CachesSkipped,
        grey_core::NoteKind::LeaseExpired => NoteKind::LeaseExpired,
        grey_core::NoteKind::Returned => NoteKind::Returned,
        grey_core::NoteKind::CheckpointDropped => NoteKind::CheckpointDropped,
    };
    ResultNote { kind, text: note.text.clone() }
}
