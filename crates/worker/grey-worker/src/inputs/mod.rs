//! Fetches the inputs of an attempt.

pub(super) mod api_access;
pub(super) mod mounts;
mod room;
mod store;
pub(super) mod trees;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_agent::SecretValues;
use grey_blob::Hold;
use grey_core::{AttemptId, BlobReference, DirectoryReference, InputFile, Stage, TaskId, TaskSpec};
use grey_node::attempts::items::ItemLists;
use grey_node::blobs::{Blobs, directories};
use grey_node::core_dumps::forbid_core_dumps;
use grey_node::error::GatherError;
use grey_node::node_client::Gathered;
use grey_proof::Digest;
use grey_request::ListedItem;
use tokio::runtime::Handle;

use self::api_access::ApiAccess;
use self::mounts::Mounts;
pub(super) use self::store::MAX_BUCKET_WAIT;
use self::store::{Check, Store};
use self::trees::Trees;
use super::devices::gpus::Gpus;
use super::local_server::LocalServer;

/// How often a worker asks for secrets that no server can decrypt.
const SECRETS_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Inputs of an attempt that are fetched at the same time.
const CONCURRENT_FETCHES: usize = 8;

/// The sources of an attempt's inputs.
#[derive(Clone)]
pub(crate) struct Inputs {
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) items: Arc<ItemLists>,
    /// Directories of this machine that tasks may name.
    pub(crate) mounts: Arc<Mounts>,
    /// Archives that tasks see unpacked.
    pub(crate) trees: Arc<Trees>,
    /// Removes the download caches that no attempt uses.
    pub(crate) evict_caches: Arc<dyn Fn() + Send + Sync>,
    /// The directories with files about devices.
    pub(crate) cdi_directories: Arc<[PathBuf]>,
    pub(crate) gpus: Arc<Gpus>,
    /// Has the files of other tasks and the secrets. Without it, a server is asked for them.
    pub(crate) local_server: Option<Arc<dyn LocalServer>>,
    pub(crate) api_access: Arc<ApiAccess>,
    /// The task for which this copy fetches.
    pub(crate) task: Option<TaskId>,
    /// Set whenever an input has waited too long for the bucket. All attempts share it, because they also wait for each
    /// other's downloads.
    pub(crate) waits_for_bucket: Arc<AtomicBool>,
}

impl Inputs {
    /// The output files of other tasks for a task of a stage.
    pub(crate) async fn gather(
        &self,
        stage: &Stage,
        (task, spec): (TaskId, &TaskSpec),
        index: u64,
    ) -> Result<Gathered, GatherError> {
        let inputs = stage.sources_of(spec, task);
        if inputs.is_empty() {
            return Ok(Gathered::default());
        }
        let stage = Arc::new(Stage { tasks: stage.tasks, after: Vec::new(), inputs, items: None });
        let (taken, skips_failures) =
            (spec.inputs.iter().map(|input| input.path.clone()), spec.skips_failures());
        match (&self.local_server, self.blobs.servers()) {
            (Some(server), _) => server.gather(stage, skips_failures, index, taken.collect()).await,
            (None, Some(servers)) => {
                servers.gather((&stage, skips_failures), index, &taken.collect::<Vec<_>>()).await
            }
            (None, None) => Err(GatherError::Failed("no server is known".to_owned())),
        }
    }

    /// The secrets of an attempt. Waits for a server that has their key.
    pub(crate) async fn secrets(&self, attempt: AttemptId) -> Result<SecretValues, GatherError> {
        let mut is_told = false;
        loop {
            let found = match (&self.local_server, self.blobs.servers()) {
                (Some(server), _) => server.secrets(attempt).await,
                (None, Some(servers)) => servers.secrets(attempt).await,
                (None, None) => Err(GatherError::Failed("no server is known".to_owned())),
            };
            match found {
                Err(GatherError::Failed(reason)) => {
                    if !core::mem::replace(&mut is_told, true) {
                        tracing::info!(task = %attempt.task, reason, "a task waits for its secrets");
                    }
                    tokio::time::sleep(SECRETS_RETRY_INTERVAL).await;
                }
                found => {
                    forbid_core_dumps();
                    return found;
                }
            }
        }
    }

    /// The path of a blob. The blob is fetched if it is missing, and its content is verified. It stays as long as `hold`.
    pub(crate) async fn path(&self, blob: &BlobReference, hold: &mut Hold) -> Result<PathBuf, GatherError> {
        hold.add(blob.digest);
        self.store().path(blob, Check::Digest).await
    }

    /// Like [`Inputs::path`], for each file in order. It checks only their stamps.
    pub(crate) async fn paths(
        &self,
        files: &[InputFile],
        hold: &mut Hold,
    ) -> Result<Vec<PathBuf>, GatherError> {
        let blobs = files.iter().map(|file| (file.blob.digest, file.blob)).collect();
        let paths = self.paths_by_digest(blobs, Check::Stamp, hold).await?;
        Ok(files.iter().filter_map(|file| paths.get(&file.blob.digest).cloned()).collect())
    }

    /// Like [`Inputs::paths`], for all blobs of a directory.
    pub(crate) async fn directory(
        &self,
        directory: &DirectoryReference,
        hold: &mut Hold,
    ) -> Result<BTreeMap<Digest, PathBuf>, GatherError> {
        hold.add(directory.index.digest);
        self.store().path(&directory.index, Check::Digest).await?;
        let index = directories::index(&self.blobs, directory).await?;
        let blobs = index.blobs().chain([directory.index]);
        self.paths_by_digest(blobs.map(|blob| (blob.digest, blob)).collect(), Check::Stamp, hold).await
    }

    async fn paths_by_digest(
        &self,
        blobs: BTreeMap<Digest, BlobReference>,
        check: Check,
        hold: &mut Hold,
    ) -> Result<BTreeMap<Digest, PathBuf>, GatherError> {
        blobs.keys().for_each(|digest| hold.add(*digest));
        let all = blobs.values().copied().collect();
        self.blobs.fetch_small(all).await;
        let store = &self.store();
        let fetching = stream::iter(blobs)
            .map(|(digest, blob)| async move { store.path(&blob, check).await.map(|path| (digest, path)) });
        fetching.buffer_unordered(CONCURRENT_FETCHES).try_collect().await
    }

    /// Only the runtime's threads may call this.
    pub(crate) fn store(&self) -> Store {
        Store {
            blobs: self.blobs.clone(),
            task: self.task,
            waits_for_bucket: self.waits_for_bucket.clone(),
            runtime: Handle::current(),
        }
    }

    /// The item of one task of an array.
    pub(crate) async fn item(
        &self,
        list: BlobReference,
        index: u32,
        hold: &mut Hold,
    ) -> Result<ListedItem, GatherError> {
        hold.add(list.digest);
        self.store().fetch(&list).await?;
        self.items.item(&self.blobs.local, list, index).await
    }
}
