//! Turns output files that are too many to list into a directory.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use grey_agent::{Captured, CapturedFile};
use grey_core::{BlobReference, DirectoryReference};
use grey_directory::{Blob, Builder, Kind, Summary};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::file::Refusal;
use crate::directory::{AttemptDirectory, OPEN_DIRECTORY};

/// Takes entries in the order of a walk, and writes their packs into the directory of an attempt.
pub(super) struct Packer {
    folder: OwnedFd,
    path: PathBuf,
    builder: Builder,
    blobs: Vec<Captured>,
}

impl Packer {
    pub(super) fn new(attempt: &AttemptDirectory, folder: &str) -> io::Result<Packer> {
        match rustix::fs::mkdirat(attempt.descriptor(), folder, Mode::RWXU) {
            Err(Errno::EXIST) => {}
            created => created?,
        }
        Ok(Packer {
            folder: rustix::fs::openat(attempt.descriptor(), folder, OPEN_DIRECTORY, Mode::empty())?,
            path: attempt.path.join(folder),
            builder: Builder::default(),
            blobs: Vec::new(),
        })
    }

    pub(super) fn directory(&mut self, path: &[u8]) -> Result<(), Refusal> {
        self.add(path, Kind::Directory)
    }

    pub(super) fn link(&mut self, path: &[u8], target: &[u8]) -> Result<(), Refusal> {
        self.add(path, Kind::Link(target))
    }

    pub(super) fn file(
        &mut self,
        CapturedFile { path, executable, content }: CapturedFile,
    ) -> Result<(), Refusal> {
        match content {
            Captured::Inline(bytes) => self.add(&path, Kind::Small { executable, bytes: &bytes }),
            Captured::File { digest, size_bytes, .. } => {
                let blob = Blob { digest, size_bytes };
                if !self.builder.names(&blob) {
                    self.blobs.push(content);
                }
                self.add(&path, Kind::Named { executable, blob })
            }
            Captured::Directory(..) => Err(io::Error::other("a directory in place of a file").into()),
        }
    }

    fn add(&mut self, path: &[u8], kind: Kind<'_>) -> Result<(), Refusal> {
        let added = self.builder.add(path, kind);
        added.map_err(|error| Refusal::Refused(format!("the output directory cannot be kept: {error}")))?;
        Ok(self.store_new_blobs()?)
    }

    fn store_new_blobs(&mut self) -> io::Result<()> {
        for (Blob { digest, size_bytes }, bytes) in self.builder.take_blobs() {
            let name = self.blobs.len().to_string();
            // A file of an earlier worker may be a blob by now, so it must not be overwritten.
            let _ = rustix::fs::unlinkat(&self.folder, &name, AtFlags::empty());
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            File::from(rustix::fs::openat(&self.folder, &name, flags, Mode::RUSR | Mode::WUSR)?)
                .write_all(&bytes)?;
            self.blobs.push(Captured::File { path: self.path.join(name), size_bytes, digest });
        }
        Ok(())
    }

    /// The directory and its blobs.
    pub(super) fn finish(mut self) -> io::Result<(DirectoryReference, Vec<Captured>)> {
        let (Summary { digest, files, size_bytes }, index) = self.builder.finish();
        self.store_new_blobs()?;
        let index = BlobReference { digest: index.digest, size_bytes: index.size_bytes };
        Ok((DirectoryReference { digest, files, size_bytes, index }, self.blobs))
    }
}
