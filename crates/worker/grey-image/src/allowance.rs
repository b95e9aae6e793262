//! Limits while an archive is unpacked.

use std::io::{self, Read, Write};

use crate::error::TreeError;

/// The most entries of a tree: data sets with a file for each of some million items fit.
pub(crate) const MAX_ENTRIES: u64 = 4_000_000;
/// Room is reserved in steps of this size, in bytes.
const STEP_BYTES: u64 = 1024 * 1024;
/// Files take whole blocks of the disk.
const BLOCK_BYTES: u64 = 4_096;
const BUFFER_BYTES: usize = 256 * 1024;

/// Room on the disk for one tree.
pub(crate) struct Allowance<'a> {
    /// Reserves more bytes, or says why that is not possible.
    reserve: &'a mut dyn FnMut(u64) -> Result<(), TreeError>,
    reserved_bytes: u64,
    used_bytes: u64,
    entries: u64,
    buffer: Vec<u8>,
}

impl<'a> Allowance<'a> {
    pub(crate) fn new(reserve: &'a mut dyn FnMut(u64) -> Result<(), TreeError>) -> Allowance<'a> {
        Allowance { reserve, reserved_bytes: 0, used_bytes: 0, entries: 0, buffer: vec![0; BUFFER_BYTES] }
    }

    /// The size of the tree so far, in bytes.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    fn take(&mut self, bytes: u64) -> Result<(), TreeError> {
        self.used_bytes = self.used_bytes.saturating_add(bytes);
        if self.used_bytes > self.reserved_bytes {
            let more = (self.used_bytes - self.reserved_bytes).max(STEP_BYTES);
            (self.reserve)(more)?;
            self.reserved_bytes = self.reserved_bytes.saturating_add(more);
        }
        Ok(())
    }

    /// Counts an entry, which takes room itself.
    pub(crate) fn entry(&mut self) -> Result<(), TreeError> {
        self.entries += 1;
        if self.entries > MAX_ENTRIES {
            return Err(TreeError::Refused(format!("the archive has more than {MAX_ENTRIES} entries")));
        }
        self.take(BLOCK_BYTES)
    }

    /// Frees the room of a temporary file.
    pub(crate) fn give_back(&mut self, bytes: u64) {
        self.used_bytes = self.used_bytes.saturating_sub(bytes);
    }

    /// Copies everything, and returns its length.
    pub(crate) fn copy(&mut self, from: &mut impl Read, to: &mut impl Write) -> Result<u64, TreeError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let copied = self.copy_with(&mut buffer, from, to);
        self.buffer = buffer;
        copied
    }

    fn copy_with(
        &mut self,
        buffer: &mut [u8],
        from: &mut impl Read,
        to: &mut impl Write,
    ) -> Result<u64, TreeError> {
        let mut copied = 0u64;
        loop {
            let read = match from.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map_err(TreeError::parser)?,
            };
            let piece = buffer.get(..read).unwrap_or_default();
            if piece.is_empty() {
                return Ok(copied);
            }
            self.take(piece.len() as u64)?;
            to.write_all(piece).map_err(TreeError::io("write", "a tree"))?;
            copied += piece.len() as u64;
        }
    }
}
