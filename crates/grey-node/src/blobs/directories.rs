//! Reads directories from the blobs of a cluster.

use std::io::{self, Write};

use grey_blob::BlobError;
use grey_core::DirectoryReference;
use grey_directory::{Blob, DirectoryError, Index, Kind, MAX_INDEX_BYTES, MAX_PACK_BYTES, Order, entries_of};
use grey_proof::Digest;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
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
async fn read(blobs: &Blobs, digest: &Digest, limit_bytes: u64) -> Result<bytes::Bytes, ReadError> {
    if let Ok(bytes) = blobs.local.get(digest, limit_bytes).await {
        return Ok(bytes);
    }
    blobs.ensure(digest).await?;
    Ok(blobs.local.get(digest, limit_bytes).await?)
}

pub(crate) async fn index(blobs: &Blobs, directory: &DirectoryReference) -> Result<Index, ReadError> {
    Ok(Index::decode(&read(blobs, &directory.index.digest, MAX_INDEX_BYTES).await?)?)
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

fn open(blobs: &Blobs, index: &Index, blob: Blob, runtime: &Handle) -> Result<std::fs::File, ReadError> {
    if !index.files.contains(&blob) {
        return Err(DirectoryError::Malformed("index").into());
    }
    runtime.block_on(blobs.ensure(&blob.digest))?;
    let file = std::fs::File::open(runtime.block_on(blobs.local.checked_path(&blob.digest))?)?;
    if file.metadata()?.len() != blob.size_bytes {
        return Err(DirectoryError::Malformed("index").into());
    }
    Ok(file)
}
