//! Reads directories from the blobs of a cluster.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;

use futures_util::TryStreamExt;
use grey_blob::{BlobError, Pieces};
use grey_core::DirectoryReference;
use grey_directory::{Blob, DirectoryError, Index, Kind, MAX_INDEX_BYTES, MAX_PACK_BYTES, Order, entries_of};
use grey_proof::Digest;
use grey_proof::provenance::ListedEntry;
use tar::{Builder, EntryType, Header};
use tokio::runtime::Handle;

use super::{Blobs, BlobsError};
use crate::error::GatherError;

/// The reason why a directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Blobs(#[from] BlobsError),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error("a directory cannot be used: {0}")]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<ReadError> for GatherError {
    fn from(error: ReadError) -> GatherError {
        match error {
            ReadError::Directory(_) | ReadError::Blob(BlobError::TooLarge { .. }) => {
                GatherError::Refused(error.to_string())
            }
            _ => GatherError::Failed(error.to_string()),
        }
    }
}

/// A whole blob. A copy of another server replaces a missing or damaged one.
pub(crate) async fn read(
    blobs: &Blobs,
    digest: &Digest,
    limit_bytes: u64,
) -> Result<bytes::Bytes, ReadError> {
    if let Ok(bytes) = blobs.local.get(digest, limit_bytes).await {
        return Ok(bytes);
    }
    let (size_bytes, pieces) = blobs.reader(digest, 0).await?;
    if size_bytes > limit_bytes {
        return Err(BlobError::TooLarge { digest: *digest, size_bytes, limit_bytes }.into());
    }
    Ok(pieces.try_collect::<bytes::BytesMut>().await?.freeze())
}

pub(crate) async fn index(blobs: &Blobs, directory: &DirectoryReference) -> Result<Index, ReadError> {
    Ok(Index::decode(&read(blobs, &directory.index.digest, MAX_INDEX_BYTES).await?)?)
}

/// The entries of a directory.
pub(crate) async fn listing(
    blobs: &Blobs,
    directory: &DirectoryReference,
) -> Result<Vec<ListedEntry>, ReadError> {
    let (mut entries, mut order) = (Vec::new(), Order::default());
    for pack in index(blobs, directory).await?.packs {
        for entry in entries_of(&read(blobs, &pack.digest, MAX_PACK_BYTES).await?) {
            let entry = entry?;
            order.add(&entry)?;
            entries.push(entry.listed());
        }
    }
    Ok(entries)
}

/// Writes a directory as a tar archive. Blocks the thread. The archive has an end also after an error.
pub(crate) fn write_tar(
    blobs: &Blobs,
    index: &Index,
    runtime: &Handle,
    to: impl Write,
) -> Result<(), ReadError> {
    let (mut archive, mut order) = (Builder::new(to), Order::default());
    for pack in &index.packs {
        for entry in entries_of(&runtime.block_on(read(blobs, &pack.digest, MAX_PACK_BYTES))?) {
            let entry = entry?;
            order.add(&entry)?;
            let header = |kind, is_executable, size_bytes| {
                let mut header = Header::new_gnu();
                header.set_entry_type(kind);
                header.set_mode(if is_executable { 0o755 } else { 0o644 });
                header.set_size(size_bytes);
                header
            };
            let path = OsStr::from_bytes(entry.path);
            match entry.kind {
                Kind::Directory => {
                    archive.append_data(&mut header(EntryType::Directory, true, 0), path, io::empty())
                }
                Kind::Link(target) => archive.append_link(
                    &mut header(EntryType::Symlink, true, 0),
                    path,
                    OsStr::from_bytes(target),
                ),
                Kind::Small { executable, bytes } => archive.append_data(
                    &mut header(EntryType::Regular, executable, bytes.len() as u64),
                    path,
                    bytes,
                ),
                Kind::Named { executable, blob } => {
                    let file = open(blobs, index, blob, runtime)?;
                    archive.append_data(
                        &mut header(EntryType::Regular, executable, blob.size_bytes),
                        path,
                        file,
                    )
                }
            }?;
        }
    }
    Ok(archive.into_inner()?.flush()?)
}

/// A blob for a thread that may block.
struct Reader<'a> {
    pieces: Pieces,
    rest: bytes::Bytes,
    runtime: &'a Handle,
}

impl Read for Reader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() {
            self.rest =
                self.runtime.block_on(self.pieces.try_next()).map_err(io::Error::other)?.unwrap_or_default();
        }
        self.rest.split_to(into.len().min(self.rest.len())).as_ref().read(into)
    }
}

fn open<'a>(
    blobs: &Blobs,
    index: &Index,
    blob: Blob,
    runtime: &'a Handle,
) -> Result<Box<dyn Read + 'a>, ReadError> {
    if !index.files.contains(&blob) {
        return Err(DirectoryError::Malformed("index").into());
    }
    let (size_bytes, content): (u64, Box<dyn Read>) = if blobs.bucket().is_some() {
        let (size_bytes, pieces) = runtime.block_on(blobs.reader(&blob.digest, 0))?;
        (size_bytes, Box::new(Reader { pieces, rest: bytes::Bytes::new(), runtime }))
    } else {
        // The client checks the whole directory, so a file that this process has checked needs no second hash.
        runtime.block_on(blobs.ensure(&blob.digest))?;
        let file = std::fs::File::open(runtime.block_on(blobs.local.checked_path(&blob.digest))?)?;
        (file.metadata()?.len(), Box::new(file))
    };
    if size_bytes != blob.size_bytes {
        return Err(DirectoryError::Malformed("index").into());
    }
    Ok(content)
}
