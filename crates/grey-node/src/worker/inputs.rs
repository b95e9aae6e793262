//! Collects the output files of tasks that succeeded, as inputs of an attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt, TryStreamExt, stream};
use grey_agent::SecretValues;
use grey_blob::{BlobError, BlobStore, Hold};
use grey_core::{AttemptId, BlobReference, Content, InputFile, OutputFile, Stage, TaskId, limits};
use grey_proof::{DIRECTORY_MARK, Digest};
use tokio::sync::watch;

use super::items::ItemLists;
use super::mounts::Mounts;
use super::room_wait::{RoomWait, could_hold, waits_for_room};
use super::trees::Trees;
use crate::blobs::Blobs;
use crate::blobs::directories;
use crate::blobs::item_lists::Item;
use crate::error::GatherError;
use crate::history::records::Records;
use crate::history::reports::LastReport;
use crate::node_client::Gathered;
use crate::secrets::{Vault, forbid_core_dumps};
use grey_core::{DirectoryReference, InputDirectory};
use grey_directory::Blob;

/// How often a worker asks for secrets that no server can decrypt.
const SECRETS_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a small file of another task stays as a blob: far longer than an attempt takes to begin.
const GATHERED_FOR: Duration = Duration::from_secs(24 * 3_600);
/// Blobs that are written at the same time, so that the disk syncs them together.
const CONCURRENT_WRITES: usize = 32;
/// Inputs of an attempt that are fetched at the same time.
const CONCURRENT_FETCHES: usize = 8;

/// Finds the output files of ended tasks.
#[derive(Clone)]
pub(crate) struct Gatherer {
    pub(crate) records: Records,
    pub(crate) kept: watch::Receiver<u64>,
    pub(crate) blobs: Arc<BlobStore>,
}

/// The sources of an attempt's inputs.
#[derive(Clone)]
pub(crate) struct Inputs {
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) items: Arc<ItemLists>,
    /// Directories of this machine that tasks may name.
    pub(crate) mounts: Arc<Mounts>,
    /// Archives that tasks see unpacked.
    pub(crate) trees: Arc<Trees>,
    /// The directories with files about devices.
    pub(crate) cdi_directories: Arc<[PathBuf]>,
    /// Finds the files of other tasks. Without it, a server is asked for them.
    pub(crate) gatherer: Option<Gatherer>,
    /// Decrypts secrets for the worker on this node. Without it, a server is asked for them.
    pub(crate) vault: Option<(Vault, Digest)>,
}

impl Inputs {
    /// Like [`Gatherer::gather`]. The paths of `given` are already in use.
    pub(crate) async fn gather(
        &self,
        stage: &Arc<Stage>,
        index: u64,
        given: &[InputFile],
    ) -> Result<Gathered, GatherError> {
        if stage.inputs.is_empty() {
            return Ok(Gathered::default());
        }
        let taken = given.iter().map(|input| input.path.clone());
        match (&self.gatherer, self.blobs.servers()) {
            (Some(gatherer), _) => gatherer.gather(stage, index, taken.collect()).await,
            (None, Some(servers)) => servers.gather(stage, index, &taken.collect::<Vec<_>>()).await,
            (None, None) => Err(GatherError::Failed("no server is known".to_owned())),
        }
    }

    /// The secrets of an attempt. Waits for a server that has their key.
    pub(crate) async fn secrets(&self, attempt: AttemptId) -> Result<SecretValues, GatherError> {
        let mut is_told = false;
        loop {
            let found = match (&self.vault, self.blobs.servers()) {
                (Some((vault, node)), _) => vault.values(attempt, *node).await,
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
        self.path_of_held(blob).await
    }

    /// Like [`Inputs::path`], for each file in order.
    pub(crate) async fn paths(
        &self,
        files: &[InputFile],
        hold: &mut Hold,
    ) -> Result<Vec<PathBuf>, GatherError> {
        let paths = self
            .paths_by_digest(files.iter().map(|file| (file.blob.digest, file.blob)).collect(), hold)
            .await?;
        Ok(files.iter().filter_map(|file| paths.get(&file.blob.digest).cloned()).collect())
    }

    /// Like [`Inputs::path`], for all blobs of a directory.
    pub(crate) async fn directory(
        &self,
        directory: &DirectoryReference,
        hold: &mut Hold,
    ) -> Result<BTreeMap<Digest, PathBuf>, GatherError> {
        hold.add(directory.index.digest);
        self.fetch(&directory.index).await?;
        let index = directories::index(&self.blobs, directory).await?;
        let blobs = index.blobs().map(|Blob { digest, size_bytes }| BlobReference { digest, size_bytes });
        self.paths_by_digest(blobs.chain([directory.index]).map(|blob| (blob.digest, blob)).collect(), hold)
            .await
    }

    async fn paths_by_digest(
        &self,
        blobs: BTreeMap<Digest, BlobReference>,
        hold: &mut Hold,
    ) -> Result<BTreeMap<Digest, PathBuf>, GatherError> {
        blobs.keys().for_each(|digest| hold.add(*digest));
        let fetching = stream::iter(blobs)
            .map(|(digest, blob)| async move { self.path_of_held(&blob).await.map(|path| (digest, path)) });
        fetching.buffer_unordered(CONCURRENT_FETCHES).try_collect().await
    }

    async fn path_of_held(&self, blob: &BlobReference) -> Result<PathBuf, GatherError> {
        self.fetch(blob).await?;
        let mut path = self.blobs.local.checked_path(&blob.digest).await;
        if matches!(path, Err(BlobError::Damaged { .. })) {
            // The store now reports the blob as absent, so this gets another copy.
            self.fetch(blob).await?;
            path = self.blobs.local.checked_path(&blob.digest).await;
        }
        path.map_err(|error| GatherError::Failed(error.to_string()))
    }

    /// Fetches a missing blob that the caller holds. It waits for disk space, unless the disk is too small for the blob.
    async fn fetch(&self, blob: &BlobReference) -> Result<(), GatherError> {
        let mut room = RoomWait::new();
        while let Err(error) = self.blobs.ensure(&blob.digest).await {
            if !error.is_full() || !could_hold(self.blobs.local.directory(), blob.size_bytes) {
                return Err(GatherError::Failed(error.to_string()));
            }
            waits_for_room(&error);
            room.wait().await;
        }
        Ok(())
    }

    /// The item of one task of an array.
    pub(crate) async fn item(
        &self,
        list: BlobReference,
        index: u32,
        hold: &mut Hold,
    ) -> Result<Item, GatherError> {
        hold.add(list.digest);
        self.fetch(&list).await?;
        self.items.item(&self.blobs.local, list, index).await
    }
}

impl Gatherer {
    /// The output files that a stage's tasks get, as inputs for the working directory. It first waits until history has
    /// every entry up to `index`, which assigned the attempt. The paths in `taken` are already in use.
    pub(crate) async fn gather(
        &self,
        stage: &Arc<Stage>,
        index: u64,
        taken: BTreeSet<String>,
    ) -> Result<Gathered, GatherError> {
        let mut kept = self.kept.clone();
        let caught_up = kept.wait_for(|kept| *kept >= index).await;
        caught_up.map_err(|_| GatherError::Failed("the node is stopping".to_owned()))?;
        let (records, wanted) = (self.records.clone(), stage.clone());
        let found = tokio::task::spawn_blocking(move || find(&records, &wanted, taken)).await;
        let found = found.map_err(|error| GatherError::Failed(error.to_string()))??;
        let (mut inputs, mut small) = (Gathered::default(), BTreeMap::new());
        for (path, file) in found {
            if let Content::Directory(content) = file.content {
                inputs.directories.push(InputDirectory { path, content: *content });
                continue;
            }
            let blob = BlobReference { digest: file.content.digest(), size_bytes: file.content.size_bytes() };
            if let Content::Inline(bytes) = file.content {
                small.insert(blob.digest, bytes);
            }
            inputs.files.push(InputFile { path, blob, executable: file.executable });
        }
        // No record will name these blobs, which are needed only until the attempt has started.
        let until = SystemTime::now() + GATHERED_FOR;
        let stored = stream::iter(small).map(Ok).try_for_each_concurrent(
            CONCURRENT_WRITES,
            |(digest, bytes)| async move {
                self.blobs.note_reuse(digest);
                // Every task of an array gathers the same files, and so does a request that is repeated after its timeout.
                if self.blobs.count_on(&digest, until).await?.is_none() {
                    self.blobs.put(bytes.into(), Some(until)).await?;
                }
                Ok(())
            },
        );
        stored.await.map_err(|error: BlobError| GatherError::Failed(error.to_string()))?;
        Ok(inputs)
    }
}

fn find(
    records: &Records,
    stage: &Stage,
    mut places: BTreeSet<String>,
) -> Result<Vec<(String, OutputFile)>, GatherError> {
    let (mut found, mut reports) = (Vec::new(), LastReport::default());
    for outputs in &stage.inputs {
        for task in outputs.tasks.iter().flat_map(|range| range.tasks()) {
            for file in files_of(records, task, &mut reports)? {
                // The worker finds the paths that such a directory shares with other inputs.
                if matches!(file.content, Content::Directory(_)) && found.len() < limits::GATHERED_FILES {
                    found.push((outputs.path.clone(), file));
                    continue;
                }
                let name = core::str::from_utf8(&file.path).map_err(|_| {
                    GatherError::Refused(format!("{task} has an output file whose name is not UTF-8"))
                })?;
                let path = format!("{}/{name}", outputs.path);
                if !places.insert(path.clone()) {
                    // Empty directories of the same name merge.
                    if name.rsplit('/').next() == Some(DIRECTORY_MARK) && file.content.size_bytes() == 0 {
                        continue;
                    }
                    let message = format!("two inputs have the path `{path}`; one is an output of {task}");
                    return Err(GatherError::Refused(message));
                }
                if let Some(file) = file_in_the_way(&places, &path) {
                    let message = format!(
                        "the input `{file}` is both a file and a directory; one is an output of {task}"
                    );
                    return Err(GatherError::Refused(message));
                }
                if found.len() >= limits::GATHERED_FILES {
                    let message = format!(
                        "more than {} output files of other tasks are inputs of this task",
                        limits::GATHERED_FILES
                    );
                    return Err(GatherError::Refused(message));
                }
                found.push((path, file));
            }
        }
    }
    Ok(found)
}

/// The path that is a file, and also a directory of another file: `path` itself, or one above it.
fn file_in_the_way<'a>(places: &BTreeSet<String>, path: &'a str) -> Option<&'a str> {
    let directory = format!("{path}/");
    let is_directory =
        places.range(directory.clone()..).next().is_some_and(|next| next.starts_with(&directory));
    let mut above = path.match_indices('/').filter_map(|(end, _)| path.get(..end));
    is_directory.then_some(path).or_else(|| above.find(|above| places.contains(*above)))
}

/// The output files of the attempt with which a task succeeded. Neighbouring tasks are mostly in the same report, which
/// `reports` reads once.
fn files_of(
    records: &Records,
    task: TaskId,
    reports: &mut LastReport,
) -> Result<Vec<OutputFile>, GatherError> {
    let attempts = records.attempts(task).map_err(|error| GatherError::Failed(error.to_string()))?;
    for found in attempts.into_iter().rev() {
        let attempt =
            reports.attempt(records, found).map_err(|problem| GatherError::Failed(problem.detail))?;
        let result = attempt.run().map(|(run, _)| &run.finished.result);
        if let Some(result) = result.filter(|result| result.outcome.is_success()) {
            return Ok(result.files.clone());
        }
    }
    Err(GatherError::Refused(format!("{task} has no successful result")))
}
