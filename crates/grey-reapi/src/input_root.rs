//! Trees of `Directory` messages, and their form as a directory of Grey. Both have the same digest.

use std::collections::{BTreeMap, BTreeSet};

use bazel_remote_apis::build::bazel::remote::execution::v2::Directory;
use futures_util::{StreamExt, TryStreamExt, stream};
use grey_api::DirectoryRequest;
use grey_directory::{Blob, Builder, Kind};
use tonic::Status;

use crate::caller::{CONCURRENT_REQUESTS, Caller};
use crate::digest::named;
use crate::status::{self, Result};

/// The most bytes of the messages of a tree, and of its paths: enough for 1,000,000 files.
const MAX_TREE_BYTES: u64 = 256 << 20;

fn too_large() -> Status {
    Status::invalid_argument(format!(
        "the names and digests of the tree have more than {} MiB",
        MAX_TREE_BYTES >> 20
    ))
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
            if link.target.starts_with('/') {
                return Err(Status::invalid_argument(format!(
                    "the link `{:.200}` has an absolute target",
                    link.name
                )));
            }
            entries.push((&link.name, Kind::Link(link.target.as_bytes()), None));
        }
        entries.sort_by_key(|(name, ..)| std::cmp::Reverse(*name));
        Ok(entries)
    }

    /// The directory of Grey, and its new blobs. They name the files by their digests, so no file is read or copied.
    fn converted(&self, root: Blob) -> Result<(DirectoryRequest, Vec<(Blob, Vec<u8>)>)> {
        let (mut builder, mut open, mut path_bytes) =
            (Builder::default(), vec![(String::new(), self.entries(root)?)], 0);
        while let Some((above, entries)) = open.last_mut() {
            let Some((name, kind, below)) = entries.pop() else {
                open.pop();
                continue;
            };
            let path = format!("{above}{name}");
            // A few messages can name each other often enough for any size.
            path_bytes += path.len() as u64;
            if path_bytes > MAX_TREE_BYTES {
                return Err(too_large());
            }
            builder
                .add(path.as_bytes(), kind)
                .map_err(|error| Status::invalid_argument(format!("the input root: {error}")))?;
            if let Some(below) = below {
                open.push((path + "/", self.entries(below)?));
            }
        }
        let (summary, index) = builder.finish();
        if summary.digest != root.digest {
            return Err(Status::invalid_argument(
                "the input root is not in canonical form, or has node properties, which Grey does not support",
            ));
        }
        let (index_digest, index_size_bytes) = (index.digest.to_string(), index.size_bytes);
        let directory = DirectoryRequest {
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
pub(crate) async fn stored(caller: &Caller, root: Blob) -> Result<DirectoryRequest> {
    let mut tree = Directories::read(caller, root).await?;
    tree.missing.extend(caller.missing(&files_of(tree.found.values())?).await?);
    if !tree.missing.is_empty() {
        return Err(status::missing(tree.missing));
    }
    let converted = tokio::task::spawn_blocking(move || tree.converted(root)).await;
    let (directory, blobs) = converted.map_err(|error| Status::internal(error.to_string()))??;
    caller.provide(blobs).await.map(|()| directory)
}
