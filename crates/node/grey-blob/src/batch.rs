//! Many small blobs at once. They share a change of threads and the syncs of their folders, and the disk gets all of
//! them before the first sync waits. Batches in the order of their digests have the fewest folders.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use grey_proof::{BlobReference, Digest};
use tokio::task::spawn_blocking;

use crate::error::BlobError;
use crate::store::{BlobStore, link_as_own};

const WHAT: &str = "a batch of blobs";
/// A file takes whole blocks of the disk.
const BLOCK_BYTES: u64 = 4 << 10;

/// The content of a small blob, which the caller has hashed.
#[derive(Debug, Clone)]
pub enum SmallBlob {
    Bytes(Bytes),
    /// A file that nobody writes any more, and its size.
    File(PathBuf, u64),
}

/// Files that are removed unless they have become blobs.
#[derive(Default)]
struct Unsettled(BTreeMap<Digest, PathBuf>);

impl Drop for Unsettled {
    fn drop(&mut self) {
        self.0.values().for_each(|path| drop(fs::remove_file(path)));
    }
}

impl BlobStore {
    /// Stores blobs that stay at least `until` then; durable when this returns. Returns their digests, except those of
    /// files that cannot get another name.
    pub async fn put_batch(
        self: Arc<Self>,
        blobs: BTreeMap<Digest, SmallBlob>,
        until: SystemTime,
    ) -> Result<Vec<Digest>, BlobError> {
        let sizes = blobs.values().filter_map(|blob| match blob {
            SmallBlob::Bytes(bytes) => Some((bytes.len() as u64).next_multiple_of(BLOCK_BYTES)),
            SmallBlob::File(..) => None,
        });
        if sizes.clone().max().is_some_and(|largest| !self.has_room(sizes.sum(), largest)) {
            return Err(BlobError::Full { what: WHAT.to_owned() });
        }
        let stored = spawn_blocking(move || self.write_batch(blobs, until)).await;
        stored.map_err(BlobError::failed("write", WHAT))?.map_err(BlobError::failed("write", WHAT))
    }

    fn write_batch(&self, blobs: BTreeMap<Digest, SmallBlob>, until: SystemTime) -> io::Result<Vec<Digest>> {
        let (mut stored, mut files) = (Vec::new(), Unsettled::default());
        for (digest, blob) in blobs {
            let place = self.next_incoming().1;
            let file = match blob {
                SmallBlob::Bytes(bytes) => {
                    let mut file = File::create(files.0.entry(digest).or_insert(place))?;
                    file.write_all(&bytes)?;
                    file
                }
                SmallBlob::File(source, _) if self.reuses(digest, &source, until)? => {
                    stored.push(digest);
                    continue;
                }
                SmallBlob::File(source, size_bytes) => {
                    let Some(place) = link_as_own(&source, place, size_bytes) else { continue };
                    File::open(files.0.entry(digest).or_insert(place))?
                }
            };
            file.set_modified(until)?;
            // Linux starts to write the pages, and keeps those that are not written yet.
            let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
            stored.push(digest);
        }
        let folders: BTreeSet<PathBuf> = stored.iter().map(|digest| self.folder(digest.0[0])).collect();
        folders.iter().filter(|folder| !folder.is_dir()).try_for_each(fs::create_dir_all)?;
        files.0.values().try_for_each(|path| File::open(path)?.sync_all())?;
        let placed = files.0.iter().try_for_each(|(digest, path)| {
            self.watch.put_in_place(path, &self.path_of(digest), digest, Some(until))
        });
        // Also after a failure, because a blob in its place counts as durable.
        folders.iter().try_for_each(|folder| File::open(folder)?.sync_all())?;
        File::open(self.directory())?.sync_all()?;
        placed.map(|()| stored)
    }

    fn reuses(&self, digest: Digest, source: &Path, until: SystemTime) -> io::Result<bool> {
        let path = self.path_of(&digest);
        let is_kept = self.watch.has(&path, &digest, source)
            && self.watch.retain_until(&path, &digest, until)?.is_some();
        if is_kept {
            self.note_reuse(digest);
        }
        Ok(is_kept)
    }

    /// Those of these blobs that are here and intact, as far as they fit into `limit_bytes`. [`BlobStore::reader`] tells
    /// what is wrong with the others.
    pub async fn get_batch(
        self: Arc<Self>,
        digests: Vec<Digest>,
        mut limit_bytes: u64,
    ) -> BTreeMap<Digest, Bytes> {
        let read = move |digest: Digest| {
            let mut file = File::open(self.path_of(&digest)).ok()?;
            let size_bytes = file.metadata().ok()?.len();
            limit_bytes = limit_bytes.checked_sub(size_bytes)?;
            let mut bytes = vec![0; usize::try_from(size_bytes).ok()?];
            file.read_exact(&mut bytes).ok()?;
            (Digest::of(&bytes) == digest).then(|| (digest, Bytes::from(bytes)))
        };
        spawn_blocking(move || digests.into_iter().filter_map(read).collect()).await.unwrap_or_default()
    }

    /// Those of these blobs that have no file here.
    pub async fn absent(self: Arc<Self>, mut digests: Vec<Digest>) -> Vec<Digest> {
        let look = move || {
            digests.retain(|digest| !self.path_of(digest).exists());
            digests
        };
        spawn_blocking(look).await.unwrap_or_default()
    }
}

/// Hashes the files of a batch on another thread.
pub async fn hashed_batch(files: Vec<Bytes>) -> Result<Vec<(BlobReference, Bytes)>, BlobError> {
    let hash = move || files.into_iter().map(|bytes| (BlobReference::of(&bytes), bytes)).collect();
    spawn_blocking(hash).await.map_err(BlobError::failed("hash", WHAT))
}
