//! Turns output files that are too many to list into a directory.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use grey_agent::{Captured, CapturedFile};
use grey_core::{BlobReference, DirectoryReference};
use grey_directory::{Blob, Builder, Kind, Summary};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::file::Refusal;
use crate::directory::{AttemptDirectory, OPEN_DIRECTORY};
use crate::reading::digest_of;

/// Takes entries in the order of a walk, and writes their packs into the directory of an attempt.
pub(super) struct Packer {
    folder: OwnedFd,
    path: PathBuf,
    builder: Builder,
    blobs: Vec<Captured>,
    /// The number of files in the folder.
    created: usize,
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
            created: 0,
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

    /// Copies a file that its task may still change.
    pub(super) fn copy(&mut self, content: impl Read) -> io::Result<Captured> {
        let (file, path) = self.create()?;
        let Blob { digest, size_bytes } = digest_of(content, file)?;
        Ok(Captured::File { path, size_bytes, digest })
    }

    fn create(&mut self) -> io::Result<(File, PathBuf)> {
        let name = self.created.to_string();
        self.created += 1;
        // A file of an earlier worker may be a blob by now, so it must not be overwritten.
        let _ = rustix::fs::unlinkat(&self.folder, &name, AtFlags::empty());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = rustix::fs::openat(&self.folder, &name, flags, Mode::RUSR | Mode::WUSR)?;
        Ok((file.into(), self.path.join(name)))
    }

    fn store_new_blobs(&mut self) -> io::Result<()> {
        for (Blob { digest, size_bytes }, bytes) in self.builder.take_blobs() {
            let (mut file, path) = self.create()?;
            file.write_all(&bytes)?;
            self.blobs.push(Captured::File { path, size_bytes, digest });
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
