//! Reads directories from the blobs of a cluster.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;

use futures_util::TryStreamExt;
use grey_api::Problem;
use grey_blob::{BlobError, Pieces};
use grey_core::{BlobReference, DirectoryReference};
use grey_directory::{
    Blob, DirectoryError, Entry, Index, Kind, MAX_INDEX_BYTES, MAX_PACK_BYTES, Order, entries_of,
};
use grey_image_manifest::layer::MAX_LAYER_INDEX_BYTES;
use grey_proof::Digest;
use grey_proof::provenance::ListedEntry;
use tar::{Builder, EntryType, Header};
use tokio::runtime::Handle;

use super::{Blobs, BlobsError};
use crate::error::GatherError;
use crate::memory;

/// The memory of a listed entry beside its texts, also as JSON.
const ENTRY_BYTES: usize = 384;
/// Outside of requests, an index of this size waits for its turn.
const LARGE_INDEX_BYTES: u64 = 4 << 20;

/// The reason why a directory cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Blobs(#[from] BlobsError),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error("a directory cannot be used: {0}")]
    Directory(#[from] DirectoryError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Memory(#[from] Problem),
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
pub async fn read(blobs: &Blobs, digest: &Digest, limit_bytes: u64) -> Result<bytes::Bytes, ReadError> {
    if let Ok(opened) = blobs.local.reader(digest, 0).await
        && let read @ (Ok(_) | Err(ReadError::Memory(_))) = whole(digest, opened, limit_bytes).await
    {
        return read;
    }
    whole(digest, blobs.reader(digest, 0).await?, limit_bytes).await
}

async fn whole(
    digest: &Digest,
    (size_bytes, mut pieces): (u64, Pieces),
    limit_bytes: u64,
) -> Result<bytes::Bytes, ReadError> {
    if size_bytes > limit_bytes {
        return Err(BlobError::TooLarge { digest: *digest, size_bytes, limit_bytes }.into());
    }
    let account = memory::hold(size_bytes as usize)?;
    let mut bytes = Vec::with_capacity(size_bytes as usize);
    while let Some(piece) = pieces.try_next().await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(memory::held_by(account, bytes.into()))
}

pub async fn index(blobs: &Blobs, directory: &DirectoryReference) -> Result<Index, ReadError> {
    let waits = !memory::is_metered() && directory.index.size_bytes >= LARGE_INDEX_BYTES;
    let _turn = if waits { memory::decoder_turn().await } else { None };
    let bytes = read(blobs, &directory.index.digest, MAX_INDEX_BYTES).await?;
    memory::take(bytes.len())?;
    Ok(Index::decode(&bytes)?)
}

/// The parts of a layer of an environment. `None` if it is an archive itself.
pub async fn parts_of_layer(
    blobs: &Blobs,
    layer: &BlobReference,
) -> Result<Option<Vec<BlobReference>>, ReadError> {
    if layer.size_bytes > MAX_LAYER_INDEX_BYTES {
        return Ok(None);
    }
    let bytes = read(blobs, &layer.digest, MAX_LAYER_INDEX_BYTES).await?;
    let index = Index::decode(&bytes).ok().filter(|index| index.packs.is_empty() && !index.files.is_empty());
    Ok(index.map(|index| index.blobs().collect()))
}

/// Takes the memory for an entry that the current request lists.
pub fn take_for(entry: &Entry<'_>) -> Result<(), Problem> {
    let target_bytes = if let Kind::Link(target) = entry.kind { target.len() } else { 0 };
    memory::take(ENTRY_BYTES + 3 * (entry.path.len() + target_bytes))
}

/// The entries of a directory.
pub async fn listing(blobs: &Blobs, directory: &DirectoryReference) -> Result<Vec<ListedEntry>, ReadError> {
    let (mut entries, mut order) = (Vec::new(), Order::default());
    for pack in index(blobs, directory).await?.packs {
        for entry in entries_of(&read(blobs, &pack.digest, MAX_PACK_BYTES).await?) {
            let entry = entry?;
            order.add(&entry)?;
            take_for(&entry)?;
            entries.push(entry.listed());
        }
    }
    Ok(entries)
}

/// Writes a directory as a tar archive. Blocks the thread. The archive has an end also after an error.
pub fn write_tar(blobs: &Blobs, index: &Index, runtime: &Handle, to: impl Write) -> Result<(), ReadError> {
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
