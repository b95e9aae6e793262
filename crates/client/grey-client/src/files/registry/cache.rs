//! Indexes, manifests and configurations by their digests, so that a registry sends each one once. Tags are never
//! kept, because they move. A cache that cannot be used only costs requests.

use std::fs::{DirEntry, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use grey_inputs::read_bounded;
use grey_io::atomic_file::write_cached;
use grey_proof::Digest;

use super::repository::MAX_DOCUMENT_BYTES;
use crate::system::cache_directory;

const MAX_DOCUMENTS: usize = 3_000;

fn directory() -> Option<PathBuf> {
    Some(cache_directory()?.join("manifests"))
}

pub(super) fn files(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten()
}

/// Replaces a file in one step, and removes the oldest ones beyond `max_files`. Only the user can read it, since the
/// image may be private.
pub(super) fn write(directory: &Path, name: &str, bytes: &[u8], max_files: usize) -> Option<()> {
    std::fs::create_dir_all(directory).ok()?;
    write_cached(&directory.join(name), bytes).ok()?;
    let mut all: Vec<DirEntry> = files(directory).collect();
    let surplus = all.len().checked_sub(max_files)?;
    all.sort_by_cached_key(|file| file.metadata().and_then(|facts| facts.modified()).ok());
    all.iter().take(surplus).try_for_each(|file| std::fs::remove_file(file.path()).ok())
}

pub(super) fn keep(document: &[u8]) -> Option<()> {
    write(&directory()?, &Digest::of(document).to_string(), document, MAX_DOCUMENTS)
}

/// A damaged document counts as missing.
pub(super) fn find(digest: Digest) -> Option<Vec<u8>> {
    let path = directory()?.join(digest.to_string());
    let document =
        read_bounded(&path, MAX_DOCUMENT_BYTES).ok().filter(|bytes| Digest::of(bytes) == digest)?;
    // Documents in use are removed last.
    drop(File::options().write(true).open(path).and_then(|file| file.set_modified(SystemTime::now())));
    Some(document)
}
