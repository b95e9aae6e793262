//! Opens the bucket of a server, and moves the content of its disk there.

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_blob::{BlobError, BlobStore};
use grey_disk::DirectoryLock;
pub use grey_node::blobs::BucketAccess;
use grey_node::blobs::{Bucket, PutError, Sender, record_place};
use grey_node::config::ServerConfig;
use grey_node::credentials::NodeCredentials;
use grey_node::error::NodeError;
use grey_node::format::check_node_directory;
use grey_proof::Digest;

use crate::startup::runtime;

/// Blobs that are moved at the same time.
const CONCURRENT_MOVES: usize = 8;

/// The outcome of a move.
#[derive(Debug, Clone, Copy, Default)]
pub struct Moved {
    /// Blobs that were written to the bucket, and their size.
    pub blobs: u64,
    pub bytes: u64,
    /// Blobs that the bucket had already.
    pub present: u64,
    /// Blobs that are damaged on this disk. Another server may have them.
    pub damaged: u64,
}

pub(super) fn failed(error: impl ToString) -> NodeError {
    NodeError::Config(error.to_string())
}

pub(super) fn open_bucket(
    config: &ServerConfig,
    access: Option<BucketAccess>,
    cluster: Digest,
) -> Result<Option<Bucket>, NodeError> {
    let open = |(access, location)| Bucket::open(access, location, cluster, &config.name).map_err(failed);
    access.zip(config.content_store.as_ref()).map(open).transpose()
}

/// Moves the content of a stopped server into its bucket. It removes nothing from the disk before the bucket has all, and
/// a repetition continues an interrupted move.
///
/// # Errors
/// When the server runs or has no bucket, or when the disk or the bucket fails.
pub fn move_content(config: &ServerConfig, access: Option<BucketAccess>) -> Result<Moved, NodeError> {
    let directory = config.data_dir.as_path();
    let no_server = || NodeError::NoCluster {
        directory: directory.display().to_string(),
        hint: "name the data directory of a server",
    };
    let credentials = NodeCredentials::open(directory, grey_core::NodeRole::Server)?.ok_or_else(no_server)?;
    let _lock = DirectoryLock::take(directory)?;
    check_node_directory(directory)?;
    let bucket = open_bucket(config, access, credentials.cluster())?;
    let bucket = &bucket.ok_or_else(|| failed("name the bucket with `content.store` or --content-store"))?;
    let (local, runtime) = (&BlobStore::open(&directory.join("blobs"))?, runtime()?);
    // The disk is emptied below, so the bucket must be known to return its objects.
    let lacks = runtime.block_on(bucket.check());
    if let Some(text) = lacks.text().filter(|_| lacks.is_vital) {
        return Err(failed(format!("{}: {}", bucket.location(), bucket.failure_of_keys().unwrap_or(text))));
    }
    let copy = async |digest: Digest| match bucket.find(digest, |_| true).await? {
        Some(_) => Ok(Moved { present: 1, ..Moved::default() }),
        None => match bucket.put(local, digest, Sender::Server).await {
            Err(PutError::Local(BlobError::Damaged { .. })) => Ok(Moved { damaged: 1, ..Moved::default() }),
            put => put.map(|bytes| Moved { blobs: 1, bytes, ..Moved::default() }),
        },
    };
    let mut moved = Moved::default();
    for folder in 0..=u8::MAX {
        let copies = stream::iter(local.digests_in(folder)?).map(copy).buffer_unordered(CONCURRENT_MOVES);
        for one in runtime.block_on(copies.try_collect::<Vec<Moved>>()).map_err(failed)? {
            (moved.blobs, moved.bytes) = (moved.blobs + one.blobs, moved.bytes + one.bytes);
            (moved.present, moved.damaged) = (moved.present + one.present, moved.damaged + one.damaged);
        }
    }
    record_place(directory, bucket.location())?;
    for folder in 0..=u8::MAX {
        local.digests_in(folder)?.iter().try_for_each(|digest| local.discard(digest))?;
    }
    Ok(moved)
}
