//! The notes of a result, as the API shows them.

use grey_api::{NoteKind, ResultNote};
use grey_core::{AttemptResult, Note};

/// The words with which a note begins in the message of a result that was stored without notes.
const NOTES: [(NoteKind, &str); 9] = [
    (NoteKind::FilesLeftOut, "left out: "),
    (NoteKind::FilesLeftOut, "its output files are lost: "),
    (NoteKind::FilesRemoved, "the task has removed files that stay in your project: "),
    (NoteKind::ProcessesKilled, "background processes were killed when the task exited"),
    (NoteKind::NewFilesDropped, "new files were dropped: "),
    (NoteKind::CachesSkipped, "caches and environments stay behind unless you name them: "),
    (NoteKind::LeaseExpired, "the worker's lease expired"),
    (NoteKind::Returned, "its worker returned it: "),
    (NoteKind::CheckpointDropped, "its last checkpoint was dropped"),
];

/// The notes that the worker of a result has sent, or else those that its message has.
pub fn result_notes(result: &AttemptResult) -> Vec<ResultNote> {
    match &result.added.notes {
        Some(notes) => notes.iter().map(shown).collect(),
        None => facts_in(&result.message),
    }
}

/// The facts in the message of a result that was stored without notes. Each text reaches up to the next one.
fn facts_in(message: &str) -> Vec<ResultNote> {
    let mut starts = Vec::new();
    for (kind, words) in NOTES {
        if let Some(start) = message.find(words) {
            starts.push((start, kind));
        }
    }
    starts.sort_by_key(|(start, _)| *start);
    let ends = starts.iter().skip(1).map(|(start, _)| *start).chain([message.len()]);
    let mut notes = Vec::new();
    for (&(start, kind), end) in starts.iter().zip(ends) {
        let text = message.get(start..end).unwrap_or_default();
        notes.push(ResultNote { kind, text: text.trim_end_matches([';', ':', ' ']).to_owned() });
    }
    notes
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_message_without_notes_gives_its_facts() {
        let killed =
            "background processes were killed when the task exited, so their output may be incomplete";
        let dropped = "new files were dropped: `ä`; `--out` or `outputs` keeps them";
        let skipped = "caches and environments stay behind unless you name them: `.venv`";
        for (note, kind) in [
            ("left out: `a` is a named pipe; `b` is a socket", NoteKind::FilesLeftOut),
            ("its output files are lost: no space left on device", NoteKind::FilesLeftOut),
            ("the task has removed files that stay in your project: `sent`", NoteKind::FilesRemoved),
            ("the worker's lease expired", NoteKind::LeaseExpired),
        ] {
            let expected = [ResultNote { kind, text: note.to_owned() }];
            assert_eq!(facts_in(&format!("it was cancelled; {note}")), expected);
        }
        let facts =
            |message: &str| Vec::from_iter(facts_in(message).into_iter().map(|note| (note.kind, note.text)));
        assert_eq!(facts("signal 9 killed the program"), []);
        assert_eq!(
            facts(&format!("{killed}; {dropped}; {skipped}")),
            [
                (NoteKind::ProcessesKilled, killed.to_owned()),
                (NoteKind::NewFilesDropped, dropped.to_owned()),
                (NoteKind::CachesSkipped, skipped.to_owned()),
            ]
        );
        assert_eq!(
            facts("its worker returned it: its last checkpoint was dropped: no answer"),
            [
                (NoteKind::Returned, "its worker returned it".to_owned()),
                (NoteKind::CheckpointDropped, "its last checkpoint was dropped: no answer".to_owned()),
            ]
        );
    }
}
