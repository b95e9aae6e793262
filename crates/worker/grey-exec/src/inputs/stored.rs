//! Reads the blobs of an attempt. A fault of the disk changes no stamp, so all bytes are hashed on their way.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use grey_agent::Execution;
use grey_directory::Blob;
use grey_proof::Digest;

use super::NotPlaced;
use crate::reading::digest_of;

#[derive(Clone, Copy)]
pub(super) struct StoredBlobs<'a> {
    pub(super) execution: &'a Execution,
    pub(super) is_stopped: &'a dyn Fn() -> bool,
}

/// A file that ends early when its attempt is stopped.
struct UntilStopped<'a> {
    file: File,
    is_stopped: &'a dyn Fn() -> bool,
}

impl Read for UntilStopped<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if (self.is_stopped)() { Ok(0) } else { self.file.read(buffer) }
    }
}

impl<'a> StoredBlobs<'a> {
    /// The place of a blob of a directory.
    pub(super) fn path(&self, blob: Blob) -> Result<&'a Path, NotPlaced> {
        let refusal =
            || NotPlaced::Refused(format!("the index of a directory lacks its blob {}", blob.digest));
        let path = self.execution.blobs.get(&blob.digest).ok_or_else(refusal)?;
        if path.metadata()?.len() == blob.size_bytes { Ok(path) } else { Err(refusal()) }
    }

    /// The bytes of a blob of a directory.
    pub(super) fn read(&self, blob: Blob) -> Result<Vec<u8>, NotPlaced> {
        let path = self.path(blob)?;
        let mut bytes = Vec::new();
        self.until_intact(blob, || {
            bytes = std::fs::read(path)?;
            Ok(Digest::of(&bytes))
        })?;
        Ok(bytes)
    }

    /// Replaces the content of a file by that of a blob.
    pub(super) fn copy(&self, blob: Blob, source: &Path, mut target: &File) -> Result<(), NotPlaced> {
        self.until_intact(blob, || {
            // After a truncation, even of an empty file, ext4 writes the file to the disk when it is closed.
            if target.metadata()?.len() > 0 {
                target.set_len(0)?;
                target.rewind()?;
            }
            self.digest(File::open(source)?, target)
        })
    }

    /// Hashes a file and writes it to `copy`. The digest is that of a part if the attempt was stopped meanwhile.
    pub(super) fn digest(&self, file: File, copy: impl Write) -> io::Result<Digest> {
        Ok(digest_of(UntilStopped { file, is_stopped: self.is_stopped }, copy)?.digest)
    }

    /// Runs `read`, which returns the digest of the bytes that it got. If these are wrong, it runs again after a repair.
    fn until_intact(
        &self,
        blob: Blob,
        mut read: impl FnMut() -> io::Result<Digest>,
    ) -> Result<(), NotPlaced> {
        if read()? == blob.digest {
            return Ok(());
        }
        let repaired =
            self.execution.store.as_ref().map_or(Ok(()), |store| store.repair(blob, self.is_stopped));
        if repaired.is_ok() && read()? == blob.digest {
            return Ok(());
        }
        if (self.is_stopped)() {
            return Err(NotPlaced::Stopped);
        }
        repaired?;
        Err(io::Error::other(format!("the worker's copy of the blob {} is damaged", blob.digest)).into())
    }
}
