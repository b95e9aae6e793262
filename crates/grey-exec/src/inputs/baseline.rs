//! The inputs of an attempt as they were placed, to tell them from the files that the task creates or changes.
//!
//! Times alone cannot: `gzip` and `mv` keep them. The baseline is a file, because another worker may end the attempt.

use std::fs::File;
use std::io::{self, Read, Write};
use std::time::{Duration, SystemTime};

use grey_proof::DigestBuilder;
use rustix::fs::{FileType, Mode, OFlags, Stat};

use crate::directory::{AttemptDirectory, BASELINE};

/// The most bytes of the file that are read.
const MAX_BYTES: u64 = 1 << 30;

type Mark = [u8; 8];

pub(crate) struct Baseline {
    time: SystemTime,
    marks: Vec<Mark>,
}

/// Changes with the path, the inode and the content of an entry. A directory stays the same when it gets other entries.
fn mark(path: &[u8], stat: &Stat) -> Mark {
    let mut hash = DigestBuilder::domain("grey/baseline");
    hash.field(path);
    hash.field(&stat.st_ino.to_le_bytes());
    if !FileType::from_raw_mode(stat.st_mode).is_dir() {
        hash.field(&stat.st_size.to_le_bytes());
        hash.field(&stat.st_mtime.to_le_bytes());
        hash.field(&stat.st_mtime_nsec.to_le_bytes());
    }
    hash.finish().0.first_chunk().copied().unwrap_or_default()
}

impl Baseline {
    pub(super) fn new() -> Baseline {
        let now = SystemTime::now();
        Baseline { time: now.checked_sub(Duration::from_secs(1)).unwrap_or(now), marks: Vec::new() }
    }

    /// The time of modification of all inputs. So `make` finds none newer than another one, and all older than the
    /// files that the task writes.
    pub(super) fn time(&self) -> SystemTime {
        self.time
    }

    pub(super) fn add(&mut self, path: &[u8], stat: &Stat) {
        self.marks.push(mark(path, stat));
    }

    pub(super) fn write(self, attempt: &AttemptDirectory) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        File::from(rustix::fs::openat(attempt.descriptor(), BASELINE, flags, Mode::RUSR)?)
            .write_all(self.marks.as_flattened())
    }

    /// An attempt without inputs has no such file, and all of its files are new.
    pub(crate) fn read(attempt: &AttemptDirectory) -> Baseline {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let mut bytes = Vec::new();
        if let Ok(file) = rustix::fs::openat(attempt.descriptor(), BASELINE, flags, Mode::empty()) {
            // An input that is missing here only counts as changed.
            drop(File::from(file).take(MAX_BYTES).read_to_end(&mut bytes));
        }
        let mut marks = bytes.as_chunks().0.to_vec();
        marks.sort_unstable();
        Baseline { time: SystemTime::UNIX_EPOCH, marks }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// Whether an entry of the working directory is an input as it was placed.
    pub(crate) fn has(&self, path: &[u8], stat: &Stat) -> bool {
        self.marks.binary_search(&mark(path, stat)).is_ok()
    }
}
