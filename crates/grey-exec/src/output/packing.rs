//! Turns output files that are too many to list into a directory.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use grey_agent::{Captured, CapturedFile};
use grey_core::{BlobReference, DirectoryReference, OutputFile};
use grey_directory::{Blob, Cutter, Entry, Index, Kind, Merkle, Pack, Summary};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::file::Refusal;
use crate::directory::{AttemptDirectory, OPEN_DIRECTORY, PACKS};

/// Takes entries in the order of a walk, and adds the directories above them.
pub(super) struct Packer {
    folder: OwnedFd,
    path: PathBuf,
    /// The path of the last entry, with a `/` after that of a directory.
    last: Vec<u8>,
    merkle: Merkle,
    cutter: Cutter,
    pack: Pack,
    index: Index,
    blobs: Vec<Captured>,
}

impl Packer {
    pub(super) fn new(attempt: &AttemptDirectory) -> io::Result<Packer> {
        match rustix::fs::mkdirat(attempt.descriptor(), PACKS, Mode::RWXU) {
            Err(Errno::EXIST) => {}
            created => created?,
        }
        Ok(Packer {
            folder: rustix::fs::openat(attempt.descriptor(), PACKS, OPEN_DIRECTORY, Mode::empty())?,
            path: attempt.path.join(PACKS),
            last: Vec::new(),
            merkle: Merkle::default(),
            cutter: Cutter::default(),
            pack: Pack::default(),
            index: Index::default(),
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
                if self.index.files.insert(blob) {
                    self.blobs.push(content);
                }
                self.add(&path, Kind::Named { executable, blob })
            }
            Captured::Directory(..) => Err(io::Error::other("a directory in place of a file").into()),
        }
    }

    fn add(&mut self, path: &[u8], kind: Kind<'_>) -> Result<(), Refusal> {
        let ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(end, _)| end);
        for end in ends {
            if let Some((above, with_slash)) = path.get(..end).zip(path.get(..=end))
                && !self.last.starts_with(with_slash)
            {
                self.push(&Entry { path: above, kind: Kind::Directory })?;
            }
        }
        self.push(&Entry { path, kind })?;
        self.last = [path, if kind == Kind::Directory { b"/" } else { b"" }].concat();
        Ok(())
    }

    fn push(&mut self, entry: &Entry<'_>) -> Result<(), Refusal> {
        let added = self.merkle.add(entry);
        added.map_err(|error| Refusal::Refused(format!("the output directory cannot be kept: {error}")))?;
        self.pack.add(entry);
        let content_bytes = match entry.kind {
            Kind::Small { bytes, .. } | Kind::Link(bytes) => bytes.len() as u64,
            Kind::Directory | Kind::Named { .. } => 0,
        };
        if self.cutter.ends_after(entry.path, content_bytes) {
            self.end_pack()?;
        }
        Ok(())
    }

    fn end_pack(&mut self) -> io::Result<()> {
        if !self.pack.is_empty() {
            let bytes = core::mem::take(&mut self.pack).into_bytes();
            let blob = self.store(&bytes)?;
            self.index.packs.push(blob);
        }
        Ok(())
    }

    fn store(&mut self, bytes: &[u8]) -> io::Result<Blob> {
        let (blob, name) = (Blob::of(bytes), self.blobs.len().to_string());
        // A file of an earlier worker may be a blob by now, so it must not be overwritten.
        let _ = rustix::fs::unlinkat(&self.folder, &name, AtFlags::empty());
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        File::from(rustix::fs::openat(&self.folder, &name, flags, Mode::RUSR | Mode::WUSR)?)
            .write_all(bytes)?;
        self.blobs.push(Captured::File {
            path: self.path.join(name),
            size_bytes: blob.size_bytes,
            digest: blob.digest,
        });
        Ok(blob)
    }

    pub(super) fn finish(mut self) -> Result<CapturedFile, Refusal> {
        self.end_pack()?;
        let index = self.store(&self.index.encode())?;
        let index = BlobReference { digest: index.digest, size_bytes: index.size_bytes };
        let Summary { digest, files, size_bytes } = self.merkle.finish();
        let content = Captured::Directory(
            Box::new(DirectoryReference { digest, files, size_bytes, index }),
            self.blobs,
        );
        Ok(CapturedFile { path: OutputFile::WHOLE.to_vec(), executable: false, content })
    }
}
