//! The things that the notes of a watched attempt say about its own inputs.

use super::notes::{self, Note};
use crate::directory::AttemptDirectory;

#[derive(Default)]
pub(crate) struct InputUse {
    /// Whether it has used a program or a file of `make`, Snakemake or ninja.
    pub(crate) uses_times: bool,
    /// The absent files that it has looked for.
    pub(crate) missed: Vec<Vec<u8>>,
}

impl InputUse {
    /// `None` if the attempt has left no notes.
    pub(crate) fn of(directory: &AttemptDirectory) -> Option<InputUse> {
        let mut found = InputUse::default();
        for note in notes::read(directory).ok()? {
            match note {
                Note::UsesTimes => found.uses_times = true,
                Note::Missed(path) => found.missed.push(path),
                Note::Path { .. } | Note::Incomplete(_) => {}
            }
        }
        Some(found)
    }
}
