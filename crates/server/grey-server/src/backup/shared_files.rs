//! The files of incremental backups. Each lies once in a directory beside the backups, under its digest, and a backup
//! only names it.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use futures_util::StreamExt;
use grey_blob::Pieces;
use grey_node::error::NodeError;
use grey_node::random::random;
use grey_proof::{Digest, StreamDigest};
use rustix::fs::Advice;
use tokio::runtime::Handle;

use super::BackupError;
use super::check::damaged;

/// Each backup reads this fraction of the files again, and at least this much.
const REREAD_PART: usize = 16;
const MIN_REREAD_BYTES: u64 = 1 << 30;
const READ_BYTES: usize = 256 * 1024;
/// Bytes between 2 syncs. A larger sync would delay other writes to the same disk.
pub(super) const SYNC_INTERVAL_BYTES: usize = 8 * 1024 * 1024;

pub(super) struct SharedFiles(pub(super) PathBuf);

/// The outcome of reading a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    Intact {
        size_bytes: u64,
    },
    /// Its content has another digest.
    Altered,
    /// The disk fails within it. It may be good at another time.
    Unreadable,
}

/// Calls `each` for the pieces of a file, and checks their digest.
fn read_checked(
    path: &Path,
    digest: &Digest,
    mut each: impl FnMut(&[u8]) -> Result<(), NodeError>,
) -> Result<Reading, NodeError> {
    let mut file = File::open(path).map_err(NodeError::io("open", path.display()))?;
    let mut hash = StreamDigest::new();
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let Ok(length) = file.read(&mut buffer) else { return Ok(Reading::Unreadable) };
        let Some(piece) = buffer.get(..length).filter(|piece| !piece.is_empty()) else { break };
        hash.update(piece);
        each(piece)?;
    }
    let (size_bytes, found) = hash.finish();
    Ok(if found == *digest { Reading::Intact { size_bytes } } else { Reading::Altered })
}

impl SharedFiles {
    fn directory_of(&self, digest: &Digest) -> PathBuf {
        self.0.join(format!("{:02x}", digest.0[0]))
    }

    fn path_of(&self, digest: &Digest) -> PathBuf {
        self.directory_of(digest).join(digest.to_string())
    }

    pub(super) fn has(&self, digest: &Digest) -> Result<bool, NodeError> {
        let path = self.path_of(digest);
        path.try_exists().map_err(NodeError::io("read", path.display()))
    }

    /// Calls `each` for the pieces of a file.
    pub(super) fn read(
        &self,
        digest: &Digest,
        each: impl FnMut(&[u8]) -> Result<(), NodeError>,
    ) -> Result<Reading, NodeError> {
        read_checked(&self.path_of(digest), digest, each)
    }

    /// Adds a blob of the same file system as a hard link. Blobs never change.
    pub(super) fn link(&self, digest: &Digest, blob: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.directory_of(digest))?;
        std::fs::hard_link(blob, self.path_of(digest))
    }

    /// Writes a file as `unfinished`, reads it back, and only then gives it its name. `goes_on` precedes each step.
    pub(super) fn add(
        &self,
        digest: &Digest,
        mut pieces: Pieces,
        runtime: &Handle,
        unfinished: &str,
        mut goes_on: impl FnMut() -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let directory = self.directory_of(digest);
        let unfinished = self.0.join(unfinished);
        let failed = |error| NodeError::io("write", unfinished.display())(error);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(failed)?;
        let mut options = OpenOptions::new();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(&unfinished).map_err(failed)?;
        let mut unsynced_bytes = 0;
        while let Some(piece) = runtime.block_on(pieces.next()) {
            let piece = piece.map_err(|error| BackupError::BrokenOff(error.to_string()))?;
            goes_on()?;
            file.write_all(&piece).map_err(failed)?;
            unsynced_bytes += piece.len();
            if unsynced_bytes >= SYNC_INTERVAL_BYTES {
                file.sync_data().map_err(failed)?;
                unsynced_bytes = 0;
            }
        }
        file.sync_all().map_err(failed)?;
        // Without the page cache, reading it back tests the disk.
        let _ = rustix::fs::fadvise(&file, 0, None, Advice::DontNeed);
        let reading = read_checked(&unfinished, digest, |_| {
            // Only writing needs room.
            drop(goes_on());
            Ok(())
        })?;
        if !matches!(reading, Reading::Intact { .. }) {
            return Err(damaged(&unfinished, "the disk does not return what was written").into());
        }
        Ok(std::fs::rename(&unfinished, self.path_of(digest)).map_err(failed)?)
    }

    /// Reads a part of the files, from a random one on, and removes the damaged ones so that they are written again.
    pub(super) fn remove_damaged(&self, mut goes_on: impl FnMut()) -> Result<(), NodeError> {
        let all = self.list(&mut goes_on)?;
        let first = Digest(random()?);
        let mut read_bytes = 0_u64;
        for (count, digest) in all.range(first..).chain(all.range(..first)).enumerate() {
            if read_bytes >= MIN_REREAD_BYTES && count >= all.len() / REREAD_PART {
                break;
            }
            let read = self.read(digest, |piece| {
                read_bytes = read_bytes.saturating_add(piece.len() as u64);
                goes_on();
                Ok(())
            });
            // Another server may have removed it, and a file that fails to open may be good.
            if let Ok(Reading::Altered) = read {
                tracing::warn!(%digest, "a file of the backups is damaged, and is written again");
                self.remove(digest)?;
            }
        }
        Ok(())
    }

    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        (0..=u8::MAX).map(|first| self.directory_of(&Digest([first; 32])))
    }

    /// Makes the names of all files durable.
    pub(super) fn sync(&self) -> Result<(), NodeError> {
        for path in self.directories().chain([self.0.clone()]) {
            match File::open(&path).and_then(|directory| directory.sync_all()) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(NodeError::io("sync", path.display())(error));
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) fn list(&self, mut goes_on: impl FnMut()) -> Result<BTreeSet<Digest>, NodeError> {
        let mut digests = BTreeSet::new();
        for path in self.directories() {
            let names = path.read_dir().and_then(|entries| entries.collect::<io::Result<Vec<_>>>());
            let names = match names {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                names => names.map_err(NodeError::io("read", path.display()))?,
            };
            digests
                .extend(names.iter().filter_map(|entry| entry.file_name().to_str()?.parse::<Digest>().ok()));
            goes_on();
        }
        Ok(digests)
    }

    pub(super) fn remove(&self, digest: &Digest) -> Result<(), NodeError> {
        let path = self.path_of(digest);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(NodeError::io("remove", path.display())(error))
            }
            _ => Ok(()),
        }
    }
}
