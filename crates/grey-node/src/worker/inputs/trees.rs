//! Archives and images that tasks see as directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use grey_agent::{Execution, ShownTree, Surroundings};
use grey_core::{BlobReference, TaskSpec, TaskTree};
use grey_image::{ImageSettings, Tree, TreeCache, TreeError};
use grey_proof::{Digest, DigestBuilder};

use super::Inputs;
use crate::error::{GatherError, NodeError};
use crate::worker::room_wait::{RoomWait, waits_for_room};

/// The directory of unpacked trees, in the data directory.
const DIRECTORY: &str = "trees";
/// The default limit of all trees is this part of the disk.
const DISK_PART: u64 = 4;
/// The place of a container image.
const IMAGE: &str = "/";

/// An archive that a task sees.
struct Wanted {
    /// The name of its tree in the cache.
    key: Digest,
    place: String,
    archive: BlobReference,
    layers: Vec<BlobReference>,
}

fn asks_for_entrypoint(spec: &TaskSpec) -> bool {
    spec.command.first().is_some_and(|word| word == Surroundings::ENTRYPOINT_WORD)
}

fn wanted(spec: &TaskSpec) -> Vec<Wanted> {
    let one = |tree: &TaskTree| {
        let layers = spec.options.image_layers.clone().filter(|_| tree.place == IMAGE).unwrap_or_default();
        // A tenant that has only the manifest of an image must not get the layers that another one has brought.
        let mut hash = DigestBuilder::domain("grey/image/v1");
        [tree.blob].iter().chain(&layers).for_each(|blob| hash.field(&blob.digest.0));
        // Trees that earlier versions have unpacked are named by their archive, and do not record an entry point.
        let is_plain = layers.is_empty() && !(tree.place == IMAGE && asks_for_entrypoint(spec));
        let key = if is_plain { tree.blob.digest } else { hash.finish() };
        Wanted { key, place: tree.place.clone(), archive: tree.blob, layers }
    };
    spec.options.trees.iter().flatten().map(one).collect()
}

/// The unpacked trees of this worker.
pub(crate) struct Trees {
    cache: TreeCache,
    /// Archives that are being unpacked. Other attempts with the same one wait.
    unpacking: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
    /// Only 1 task at a time waits for room while it holds trees. 2 such tasks could wait for each other.
    turn: tokio::sync::Mutex<()>,
}

impl Trees {
    /// Opens the trees in a data directory. `limit_bytes` is their largest size together.
    pub(crate) fn open(data_dir: &Path, limit_bytes: Option<u64>) -> Result<Trees, NodeError> {
        let directory = data_dir.join(DIRECTORY);
        let limit_bytes = match limit_bytes {
            Some(limit_bytes) => limit_bytes,
            None => grey_store::total_bytes(data_dir)? / DISK_PART,
        };
        let cache = TreeCache::open(&directory, limit_bytes)
            .map_err(|error| NodeError::io("open", directory.display())(std::io::Error::other(error)))?;
        Ok(Trees { cache, unpacking: Mutex::default(), turn: tokio::sync::Mutex::default() })
    }

    /// The lock of an archive.
    fn only(&self, digest: Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut unpacking = self.unpacking.lock().unwrap_or_else(PoisonError::into_inner);
        unpacking.retain(|_, lock| lock.strong_count() > 0);
        let lock = unpacking.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
        unpacking.insert(digest, Arc::downgrade(&lock));
        lock
    }

    /// Unpacks one of a task's archives, after it was fetched and verified. The task holds the trees `earlier` of its
    /// list meanwhile. Later ones may be evicted, so that the result does not depend on the cache.
    ///
    /// Returns false if there is no room and the task may not wait for it.
    async fn unpack(
        self: &Arc<Trees>,
        inputs: &Inputs,
        Wanted { key, place, archive, layers }: &Wanted,
        earlier: &BTreeSet<Digest>,
        may_wait: bool,
    ) -> Result<bool, GatherError> {
        let only = Arc::new(self.only(*key).lock_owned().await);
        let others: Arc<[Tree]> = earlier.iter().filter_map(|digest| self.cache.get(digest)).collect();
        let (mut room, mut is_logged) = (RoomWait::new(), false);
        while self.cache.get(key).is_none() {
            let mut hold = inputs.blobs.local.hold();
            let archive = inputs.path(archive, &mut hold).await?;
            let layers = inputs
                .paths_by_digest(layers.iter().map(|layer| (layer.digest, *layer)).collect(), &mut hold)
                .await?;
            let (trees, digest, others, only) = (self.clone(), *key, others.clone(), only.clone());
            let turn = crate::memory::decoder_turn().await;
            let unpacking = move || {
                // The thread goes on after a cancel of this task, and the next task must wait for it.
                let _held = (only, hold, turn);
                trees.cache.unpack_beside(&digest, (&archive, &layers), &others)
            };
            let unpacked = tokio::task::spawn_blocking(unpacking).await;
            match unpacked.map_err(|error| GatherError::Failed(error.to_string()))? {
                Ok(_) => break,
                Err(TreeError::Refused(reason)) => {
                    let subject =
                        if place == IMAGE { "the image".to_owned() } else { format!("the tree at {place}") };
                    return Err(GatherError::Refused(format!("{subject}: {reason}")));
                }
                Err(error) if error.may_pass() => {
                    if !matches!(error, TreeError::NoRoom) {
                        waits_for_room(&error);
                    } else if !core::mem::replace(&mut is_logged, true) {
                        tracing::warn!(%digest, "a task waits, because trees in use take all of `trees_size`");
                    }
                    if !may_wait {
                        return Ok(false);
                    }
                    room.wait().await;
                }
                Err(error) => return Err(GatherError::Failed(error.to_string())),
            }
        }
        Ok(true)
    }

    /// Adds the trees of an attempt, and the settings of its image that it leaves out.
    pub(crate) async fn show(
        self: &Arc<Trees>,
        inputs: &Inputs,
        execution: &mut Execution,
    ) -> Result<(), GatherError> {
        let wanted = wanted(&execution.spec);
        let mut turn = None;
        let trees: Vec<Tree> = loop {
            match wanted.iter().map(|wanted| self.cache.get(&wanted.key).ok_or(wanted)).collect() {
                Ok(trees) => break trees,
                Err(missing) => {
                    let digests = wanted.iter().map(|wanted| wanted.key);
                    let earlier: BTreeSet<Digest> =
                        digests.take_while(|digest| *digest != missing.key).collect();
                    let may_wait = earlier.is_empty() || turn.is_some();
                    if !self.unpack(inputs, missing, &earlier, may_wait).await? {
                        turn = Some(self.turn.lock().await);
                    }
                }
            }
        };
        for (wanted, tree) in wanted.into_iter().zip(trees) {
            if wanted.place == IMAGE {
                complete(execution, tree.image.as_ref())?;
            }
            add(execution, tree, wanted.place);
        }
        Ok(())
    }

    /// Keeps the trees of an attempt that runs already.
    pub(crate) fn hold(&self, execution: &mut Execution) {
        for wanted in wanted(&execution.spec) {
            if let Some(tree) = self.cache.get(&wanted.key) {
                add(execution, tree, wanted.place);
            }
        }
    }
}

fn add(execution: &mut Execution, tree: Tree, place: String) {
    execution.surroundings.trees.push(ShownTree { files: tree.root.clone(), place: PathBuf::from(place) });
    execution.held.push(Arc::new(tree));
}

/// Fills in what a task leaves to its image.
fn complete(execution: &mut Execution, image: Option<&ImageSettings>) -> Result<(), GatherError> {
    let spec = Arc::make_mut(&mut execution.spec);
    if let Some(image) = image {
        let is_free = |name: &str| spec.environment.iter().all(|(own, _)| own != name);
        let further: Vec<_> = image.environment.iter().filter(|(name, _)| is_free(name)).cloned().collect();
        spec.environment.extend(further);
        if spec.command.is_empty() {
            spec.command.clone_from(&image.command);
        } else if !asks_for_entrypoint(spec) {
            execution.surroundings.replaced_entrypoint.clone_from(&image.entrypoint);
        }
        // A task with files expects them where it starts.
        if spec.inputs.is_empty() && spec.options.directories.is_none() {
            execution.surroundings.start = image.directory.as_ref().map(PathBuf::from);
        }
    }
    if asks_for_entrypoint(spec) {
        spec.command.splice(..1, image.map(|image| image.entrypoint.clone()).unwrap_or_default());
    }
    if spec.command.first().is_none_or(String::is_empty) {
        return Err(GatherError::Refused(
            "the image names no command, so the task has to name one".to_owned(),
        ));
    }
    Ok(())
}
