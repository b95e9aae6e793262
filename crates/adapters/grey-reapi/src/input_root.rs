//! Trees of `Directory` messages, and their form as a directory of Grey. Both have the same digest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bazel_remote_apis::build::bazel::remote::execution::v2::Directory;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::DirectoryRequest;
use grey_directory::{Blob, Builder, DirectoryError, Kind, MAX_ENTRIES};
use tonic::Status;

use crate::bounds::MAX_TREE_BYTES;
use crate::caller::{CONCURRENT_REQUESTS, Caller};
use crate::digest::named;
use crate::root_file_system::has_only_marks;
use crate::status::{self, Result};

/// The memory of an entry in a pack and in the index, beside its path.
const PACKED_BYTES: u64 = 256;
/// The time for which an input root waits for memory. A build sends hundreds at once, and retries only a few times.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RETRY_INTERVAL_MS: u64 = 2_000;

fn too_large() -> Status {
    Status::invalid_argument(format!(
        "the names and digests of the tree have more than {} MiB",
        MAX_TREE_BYTES >> 20
    ))
}

fn refused(error: DirectoryError) -> Status {
    Status::invalid_argument(format!("the input root: {error}"))
}

/// The different directories below a root.
#[derive(Default)]
pub(crate) struct Directories {
    pub(crate) found: BTreeMap<Blob, Directory>,
    pub(crate) missing: BTreeSet<Blob>,
}

impl Directories {
    pub(crate) async fn read(caller: &Caller, root: Blob) -> Result<Directories> {
        let (mut tree, mut level, mut size_bytes) = (Directories::default(), BTreeSet::from([root]), 0u64);
        while !level.is_empty() {
            size_bytes = level.iter().map(|blob| blob.size_bytes).fold(size_bytes, u64::saturating_add);
            if size_bytes > MAX_TREE_BYTES {
                return Err(too_large());
            }
            let read = |blob| async move {
                caller.message::<Directory>(blob).await.map(|directory| (blob, directory))
            };
            let mut reads =
                stream::iter(std::mem::take(&mut level)).map(read).buffer_unordered(CONCURRENT_REQUESTS);
            while let Some((blob, directory)) = reads.try_next().await? {
                let Some(directory) = directory else {
                    tree.missing.insert(blob);
                    continue;
                };
                for below in &directory.directories {
                    level.insert(named(below.digest.as_ref())?);
                }
                tree.found.insert(blob, directory);
            }
            level.retain(|blob| !tree.found.contains_key(blob) && !tree.missing.contains(blob));
        }
        Ok(tree)
    }

    /// The entries of 1 directory, last name first, each with the digest of a directory.
    fn entries(&self, blob: Blob) -> Result<Vec<(&str, Kind<'_>, Option<Blob>)>> {
        let Directory { files, directories, symlinks, .. } =
            self.found.get(&blob).ok_or_else(|| status::missing([blob]))?;
        let mut entries = Vec::new();
        for file in files {
            let (blob, executable) = (named(file.digest.as_ref())?, file.is_executable);
            let kind = if blob.size_bytes == 0 {
                Kind::Small { executable, bytes: &[] }
            } else {
                Kind::Named { executable, blob }
            };
            entries.push((file.name.as_str(), kind, None));
        }
        for directory in directories {
            entries.push((&directory.name, Kind::Directory, Some(named(directory.digest.as_ref())?)));
        }
        for link in symlinks {
            entries.push((&link.name, Kind::Link(link.target.as_bytes()), None));
        }
        entries.sort_by_key(|(name, ..)| std::cmp::Reverse(*name));
        Ok(entries)
    }

    /// The memory of the converted tree, if it is within the limits. A few messages can name each other often enough
    /// for any size, so this multiplies instead of visiting each path.
    fn converted_bytes(&self, root: Blob) -> Result<usize> {
        // For each directory at one depth: the number of its places, and the bytes of their paths.
        let mut level = BTreeMap::from([(root, (1u64, 0u64))]);
        let (mut entries, mut text_bytes) = (0, 0);
        while !level.is_empty() {
            for (blob, (places, above_bytes)) in std::mem::take(&mut level) {
                for (name, kind, below) in self.entries(blob)? {
                    let path_bytes = above_bytes + places * name.len() as u64;
                    let target_bytes = if let Kind::Link(target) = kind { target.len() as u64 } else { 0 };
                    entries += places;
                    text_bytes += path_bytes + places * target_bytes;
                    if entries > MAX_ENTRIES {
                        return Err(refused(DirectoryError::TooManyEntries));
                    }
                    if text_bytes > MAX_TREE_BYTES {
                        return Err(too_large());
                    }
                    if let Some(next) = below.map(|below| level.entry(below).or_default()) {
                        *next = (next.0 + places, next.1 + path_bytes + places);
                    }
                }
            }
        }
        Ok((entries * PACKED_BYTES + 2 * text_bytes) as usize)
    }

    /// The directory of Grey, and its new blobs. They name the files by their digests, so no file is read or copied.
    fn converted(
        &self,
        root: Blob,
        is_file_system: bool,
    ) -> Result<(DirectoryRequest, Vec<(Blob, Vec<u8>)>)> {
        let (mut builder, mut open) = (Builder::default(), vec![(String::new(), self.entries(root)?)]);
        while let Some((above, entries)) = open.last_mut() {
            let Some((name, kind, below)) = entries.pop() else {
                open.pop();
                continue;
            };
            let path = format!("{above}{name}");
            builder.add(path.as_bytes(), kind).map_err(refused)?;
            if let Some(below) = below {
                open.push((path + "/", self.entries(below)?));
            }
        }
        let (summary, index) = builder.finish();
        if summary.digest != root.digest && !(is_file_system && self.found.values().all(has_only_marks)) {
            return Err(Status::invalid_argument(
                "the input root is not in canonical form, or has node properties, which Grey does not support",
            ));
        }
        let (index_digest, index_size_bytes) = (index.digest.to_string(), index.size_bytes);
        let directory = DirectoryRequest {
            digest: summary.digest.to_string(),
            files: summary.files,
            size_bytes: summary.size_bytes,
            index_digest,
            index_size_bytes,
            ..by_digest(root)
        };
        Ok((directory, builder.take_blobs()))
    }
}

/// The input root without its storage, which is enough for a lookup in the cache.
pub(crate) fn by_digest(root: Blob) -> DirectoryRequest {
    let digest = root.digest.to_string();
    DirectoryRequest {
        path: String::new(),
        index_digest: digest.clone(),
        digest,
        files: 0,
        size_bytes: 0,
        index_size_bytes: 0,
    }
}

/// The different files of some directories.
pub(crate) fn files_of<'a>(directories: impl Iterator<Item = &'a Directory>) -> Result<Vec<Blob>> {
    let files = directories.flat_map(|directory| &directory.files).map(|file| named(file.digest.as_ref()));
    Ok(files.collect::<Result<BTreeSet<Blob>>>()?.into_iter().collect())
}

/// Stores the input root as a directory of Grey. An error names all of its missing blobs at once.
pub(crate) async fn stored(caller: &Caller, root: Blob, is_file_system: bool) -> Result<DirectoryRequest> {
    let begun = Instant::now();
    loop {
        let step = caller.for_step();
        let stored = store(&step, root, is_file_system).await;
        let may_fit_later = step.memory.refusal().is_some_and(|problem| problem.retry_after_ms.is_some());
        if stored.is_ok() || !may_fit_later || begun.elapsed() > MEMORY_TIMEOUT {
            return stored;
        }
        // It waits without its memory, so the other trees can finish.
        drop(step);
        let pause_ms =
            getrandom::u64().map_or(MAX_RETRY_INTERVAL_MS, |random| random % MAX_RETRY_INTERVAL_MS);
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
}

async fn store(caller: &Caller, root: Blob, is_file_system: bool) -> Result<DirectoryRequest> {
    let mut tree = Directories::read(caller, root).await?;
    tree.missing.extend(caller.missing(&files_of(tree.found.values())?).await?);
    if !tree.missing.is_empty() {
        return Err(status::missing(tree.missing));
    }
    let payer = caller.clone();
    let convert =
        move || payer.take(tree.converted_bytes(root)?).and_then(|()| tree.converted(root, is_file_system));
    let converted = tokio::task::spawn_blocking(convert).await;
    let (directory, blobs) = converted.map_err(|error| Status::internal(error.to_string()))??;
    caller.provide(blobs).await.map(|()| directory)
}
