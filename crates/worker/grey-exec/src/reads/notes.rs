//! The file in which the tracer leaves its notes for the worker.
//!
//! A note is written before the task's call goes on, and the task dies with the tracer. So the file is complete whenever
//! it exists after a task has exited by itself. Its format belongs to the protocol between shim and worker.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use crate::directory::{AttemptDirectory, READS};
use crate::reading::open;
use grey_machine::reads::state::{Access, State};

/// The size after which the tracer takes no further paths. A last note follows.
const MAX_NOTES_BYTES: u64 = 64 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Note {
    /// A path before the task has used it in a new way. `access` has all ways so far.
    Path { path: Vec<u8>, access: Access, state: State, stamp: Option<u64> },
    /// The reason why the notes lack paths.
    Incomplete(String),
    /// The task has used a program or a file of `make`, Snakemake or ninja.
    UsesTimes,
    /// The task has looked for one of its absent files, with this path in its working directory.
    Missed(Vec<u8>),
}

pub(super) struct Notes {
    path: PathBuf,
    /// `None` once further notes are of no use.
    file: Option<File>,
    size_bytes: u64,
}

impl Notes {
    pub(super) fn create(directory: &Path) -> Notes {
        let path = directory.join(READS);
        Notes {
            file: File::options().write(true).create_new(true).mode(0o600).open(&path).ok(),
            path,
            size_bytes: 0,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.file.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        self.size_bytes > MAX_NOTES_BYTES
    }

    pub(super) fn add(&mut self, note: &Note) {
        let Some(file) = &mut self.file else { return };
        match postcard::to_vec(note).ok().filter(|bytes| file.write_all(bytes).is_ok()) {
            Some(bytes) => self.size_bytes += bytes.len() as u64,
            None => {
                // Removing needs no room on the disk. The tracer of a mapped user may not, but 1 byte is no note either.
                let _ = std::fs::remove_file(&self.path).or_else(|_| file.set_len(1));
                self.file = None;
            }
        }
    }

    pub(super) fn give_up(&mut self, reason: impl Into<String>) {
        self.add(&Note::Incomplete(reason.into()));
        self.file = None;
    }
}

/// Reads the notes of an attempt that has ended.
pub(super) fn read(directory: &AttemptDirectory) -> io::Result<Vec<Note>> {
    let file = File::from(open(directory.descriptor(), READS.as_bytes(), OFlags::empty())?);
    let (mut bytes, mut notes) = (Vec::new(), Vec::new());
    file.take(2 * MAX_NOTES_BYTES).read_to_end(&mut bytes)?;
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        let (note, after) = postcard::take_from_bytes(rest).map_err(io::Error::other)?;
        notes.push(note);
        rest = after;
    }
    Ok(notes)
}
