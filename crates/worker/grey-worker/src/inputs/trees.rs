//! Archives, images and environments that tasks see as directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use grey_agent::{Execution, ShownLayer, ShownTree, Surroundings};
use grey_blob::Hold;
use grey_core::{BlobReference, SandboxLevel, TaskSpec, TaskTree};
use grey_image::{ImageSettings, LayerPlace, Layers, Parts, Tree, TreeCache, TreeError};
use grey_node::attempts::room_wait::{RoomWait, waits_for_room};
use grey_node::blobs::{Blobs, directories};
use grey_node::error::{GatherError, NodeError};
use grey_node::spawn::spawn_blocking;
use grey_proof::{Digest, DigestBuilder};
use parking_lot::{Mutex, MutexGuard};

use super::Inputs;
use super::store::Check;

/// The directory of unpacked trees, in the data directory.
const DIRECTORY: &str = "trees";
/// The default limit of all trees is this part of the disk.
const DISK_PART: u64 = 4;
/// The place of a container image.
const IMAGE: &str = "/";
/// The directory with the layers of an environment at the level `full`.
const ENVIRONMENT: &str = "/run/grey/environment";
/// The most copies of a tree. A task gets a further one while others still run in one that has changed.
const MAX_COPIES: u8 = 64;
/// The check of a tree also serves the next tasks of its job, for this multiple of the time that it took.
const CHECK_LIFETIME_FACTOR: u32 = 20;
/// How often a local cluster looks for layers whose archives are gone.
const EVICTION_INTERVAL: Duration = Duration::from_secs(20);

/// An archive that a task sees.
struct Wanted {
    /// The name of its tree in the cache.
    key: Digest,
    /// Its name in messages.
    subject: String,
    place: PathBuf,
    archive: BlobReference,
    layers: Vec<BlobReference>,
    /// Set for a layer of an environment.
    environment: Option<LayerPlace>,
    /// Set if `archive` is an index of parts. See [`Parts::family`].
    family: Option<Digest>,
}

/// The files from which a tree is unpacked.
enum Fetched {
    Archive(PathBuf, Layers),
    /// The parts that the tree's predecessor lacks, if it has one.
    Parts(Box<Parts>, Layers, Option<Box<Tree>>),
}

fn asks_for_entrypoint(spec: &TaskSpec) -> bool {
    spec.command.first().is_some_and(|word| word == Surroundings::ENTRYPOINT_WORD)
}

/// One copy of the image and the archives of a task.
fn archives(spec: &TaskSpec, copy: u8) -> Vec<Wanted> {
    let one = |tree: &TaskTree| {
        let layers = spec.options.image_layers.clone().filter(|_| tree.place == IMAGE).unwrap_or_default();
        // A tenant that has only the manifest of an image must not get the layers that another one has brought.
        let mut hash = DigestBuilder::domain("grey/image/v1");
        [tree.blob].iter().chain(&layers).for_each(|blob| hash.field(&blob.digest.0));
        if copy > 0 {
            hash.field(&[copy]);
        }
        // Trees that earlier versions have unpacked are named by their archive, and do not record an entry point.
        let is_plain = copy == 0 && layers.is_empty() && !(tree.place == IMAGE && asks_for_entrypoint(spec));
        let key = if is_plain { tree.blob.digest } else { hash.finish() };
        let subject =
            if tree.place == IMAGE { "the image".to_owned() } else { format!("the tree at {}", tree.place) };
        Wanted {
            key,
            subject,
            place: PathBuf::from(&tree.place),
            archive: tree.blob,
            layers,
            environment: None,
            family: None,
        }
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
    /// Whether each attempt has a mount namespace, in which its environment is read-only.
    has_mounts: bool,
    /// The end of the time in which the tasks of a job take a tree without another check.
    checked_until: Mutex<BTreeMap<(Digest, String), Instant>>,
}

impl Trees {
    /// Opens the trees in a data directory. `limit_bytes` is their largest size together.
    pub(crate) fn open(
        data_dir: &Path,
        limit_bytes: Option<u64>,
        sandbox: SandboxLevel,
    ) -> Result<Trees, NodeError> {
        let directory = data_dir.join(DIRECTORY);
        let limit_bytes = match limit_bytes {
            Some(limit_bytes) => limit_bytes,
            None => grey_disk::total_bytes(data_dir)? / DISK_PART,
        };
        let cache = TreeCache::open(&directory, limit_bytes)
            .map_err(|error| NodeError::io("open", directory.display())(std::io::Error::other(error)))?;
        let has_mounts = sandbox >= SandboxLevel::PidNamespace;
        Ok(Trees {
            cache,
            unpacking: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            has_mounts,
            checked_until: Mutex::default(),
        })
    }

    /// The layers of one copy of an attempt's environment.
    fn environment(&self, execution: &Execution, copy: u8) -> Vec<Wanted> {
        let is_full = execution.spec.options.full_isolation.is_some();
        let mut layers: Vec<Wanted> = Vec::new();
        for (number, archive) in (1..).zip(execution.spec.work().environment_layers) {
            // The key has all that decides the paths in the files, and so the place of the data directory.
            let mut hash = DigestBuilder::domain("grey/environment/v1");
            hash.field(self.cache.root_of(&archive.digest).as_os_str().as_encoded_bytes());
            hash.field(&[number, copy, is_full.into(), self.has_mounts.into()]);
            // A task that changes its environment must not make those of other tenants fail.
            hash.field(execution.tenant.as_bytes());
            layers.first().into_iter().for_each(|first| hash.field(&first.key.0));
            let key = hash.finish();
            let mut family = DigestBuilder::domain("grey/environment-family/v1");
            family.field(&[is_full.into(), self.has_mounts.into()]);
            family.field(execution.tenant.as_bytes());
            let is_in_parts = number == 1 && execution.spec.index_of_parts().is_some();
            let path = if is_full {
                Path::new(ENVIRONMENT).join(number.to_string())
            } else {
                self.cache.root_of(&key)
            };
            let base = layers.first().map_or(&path, |first| &first.place).clone();
            layers.push(Wanted {
                key,
                subject: format!("layer {number} of the environment"),
                place: path.clone(),
                archive: *archive,
                layers: Vec::new(),
                environment: Some(LayerPlace {
                    archive: archive.digest,
                    path,
                    base,
                    is_exposed: !self.has_mounts,
                }),
                family: is_in_parts.then(|| family.finish()),
            });
        }
        layers
    }

    /// Frees this much of the disk, as far as unused trees have it.
    pub(super) fn evict_unused(&self, wanted_bytes: u64) {
        if let Err(error) = self.cache.evict_unused(wanted_bytes) {
            tracing::warn!(%error, "removing an unused tree failed; it keeps its disk space");
        }
    }

    /// Removes the layers whose archives have expired or were pruned. `blobs` must be those of a server: a worker's own
    /// blobs are only a cache.
    pub(crate) async fn follow_archives(trees: Weak<Trees>, blobs: Weak<Blobs>) {
        loop {
            tokio::time::sleep(EVICTION_INTERVAL).await;
            let Some((trees, blobs)) = trees.upgrade().zip(blobs.upgrade()) else { return };
            let evict = move || trees.cache.evict_layers(|archive| blobs.lacks_own_copy(archive));
            if let Ok(Err(error)) = spawn_blocking(evict).await {
                tracing::warn!(%error, "removing a deleted environment failed; it keeps its disk space");
            }
        }
    }

    /// The lock of an archive.
    fn only(&self, digest: Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut unpacking = self.unpacking.lock();
        unpacking.retain(|_, lock| lock.strong_count() > 0);
        let lock = unpacking.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
        unpacking.insert(digest, Arc::downgrade(&lock));
        lock
    }

    async fn fetch(
        &self,
        inputs: &Inputs,
        wanted: &Wanted,
        may_take_over: bool,
        hold: &mut Hold,
    ) -> Result<Fetched, GatherError> {
        let archive = inputs.path(&wanted.archive, hold).await?;
        let Some((family, place)) = wanted.family.zip(wanted.environment.clone()) else {
            let layers = wanted.layers.iter().map(|layer| (layer.digest, *layer)).collect();
            return Ok(Fetched::Archive(archive, inputs.paths_by_digest(layers, Check::Digest, hold).await?));
        };
        let listed = directories::parts_of_layer(&inputs.blobs, &wanted.archive).await?;
        let mut missing = BTreeMap::from_iter(listed.into_iter().flatten().map(|part| (part.digest, part)));
        let parts = Parts { family, digests: missing.keys().copied().collect(), place };
        let predecessor = if may_take_over { self.cache.predecessor(&wanted.key, &parts) } else { None };
        for digest in predecessor.iter().flat_map(|tree| tree.parts_for(&parts)) {
            missing.remove(&digest);
        }
        let files = inputs.paths_by_digest(missing, Check::Digest, hold).await?;
        Ok(Fetched::Parts(Box::new(parts), files, predecessor.map(Box::new)))
    }

    /// Unpacks one of a task's archives, after it was fetched and verified. The task holds the trees `earlier` of its
    /// list meanwhile. Later ones may be evicted, so that the result does not depend on the cache.
    ///
    /// Returns false if there is no room and the task may not wait for it.
    async fn unpack(
        self: &Arc<Trees>,
        inputs: &Inputs,
        wanted: &Wanted,
        earlier: &BTreeSet<Digest>,
        may_wait: bool,
    ) -> Result<bool, GatherError> {
        let Wanted { key, subject, archive, environment, .. } = wanted;
        let only = Arc::new(self.only(*key).lock_owned().await);
        let others: Arc<[Tree]> = earlier.iter().filter_map(|digest| self.cache.get(digest)).collect();
        let mut room = RoomWait::default();
        let mut is_logged = false;
        let mut may_take_over = true;
        while self.cache.get(key).is_none() {
            let mut hold = inputs.blobs.local.hold();
            let blob = archive.digest;
            let fetched = self.fetch(inputs, wanted, std::mem::take(&mut may_take_over), &mut hold).await?;
            let (trees, digest, others, only) = (self.clone(), *key, others.clone(), only.clone());
            let turn = grey_node::memory::decoder_turn().await;
            let (place, started) = (environment.clone(), Instant::now());
            let unpacking = move || {
                // The thread goes on after a cancel of this task, and the next task must wait for it.
                let _held = (only, hold, turn);
                match fetched {
                    Fetched::Archive(archive, layers) => {
                        trees.cache.unpack_as(&digest, (&archive, &layers), place.as_ref(), &others).map(Some)
                    }
                    Fetched::Parts(parts, files, predecessor) => trees.cache.unpack_parts(
                        &digest,
                        (&parts, &files),
                        predecessor.map(|tree| *tree),
                        &others,
                    ),
                }
            };
            let unpacked = spawn_blocking(unpacking).await;
            match unpacked.map_err(|error| GatherError::Failed(error.to_string()))? {
                // Another task has come to use the predecessor.
                Ok(None) => {}
                Ok(Some(_)) => {
                    tracing::info!(%blob, took = ?started.elapsed(), "unpacked {}", subject.escape_debug());
                    break;
                }
                Err(TreeError::Refused(reason)) => {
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

    /// The trees of a list, which are unpacked if they are missing.
    async fn obtain(self: &Arc<Trees>, inputs: &Inputs, wanted: &[Wanted]) -> Result<Vec<Tree>, GatherError> {
        let mut turn = None;
        loop {
            match wanted.iter().map(|wanted| self.cache.get(&wanted.key).ok_or(wanted)).collect() {
                Ok(trees) => return Ok(trees),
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
        }
    }

    fn checked_until(&self) -> MutexGuard<'_, BTreeMap<(Digest, String), Instant>> {
        self.checked_until.lock()
    }

    fn was_just_checked(&self, tree: &Tree, job: &str) -> bool {
        self.checked_until().get(&(tree.digest, job.to_owned())).is_some_and(|until| Instant::now() < *until)
    }

    /// Whether a tree is intact. A look at each file of an image would take longer than a short task runs, so the tasks of a
    /// job share one, unless they could have changed the tree.
    fn is_intact(&self, tree: &Tree, job: &str) -> bool {
        if self.was_just_checked(tree, job) {
            return true;
        }
        let begun = Instant::now();
        let is_intact = tree.is_intact();
        let now = Instant::now();
        let mut checked_until = self.checked_until();
        checked_until.retain(|(digest, _), until| now < *until && (is_intact || *digest != tree.digest));
        if is_intact && !tree.is_exposed() {
            checked_until.insert((tree.digest, job.to_owned()), now + (now - begun) * CHECK_LIFETIME_FACTOR);
        }
        is_intact
    }

    /// Returns the trees that are intact, and discards the others. Also tells whether one of those is still in use.
    async fn intact(
        self: &Arc<Trees>,
        trees: Vec<Tree>,
        job: &str,
    ) -> Result<(Vec<Tree>, bool), GatherError> {
        if trees.iter().all(|tree| self.was_just_checked(tree, job)) {
            return Ok((trees, false));
        }
        let own = self.clone();
        let job = job.to_owned();
        let check = move || {
            let (intact, changed): (Vec<_>, Vec<_>) =
                trees.into_iter().partition(|tree| own.is_intact(tree, &job));
            let mut is_in_use = false;
            for tree in changed {
                let path = tree.root.display();
                tracing::info!(%path, "an unpacked environment or archive has changed, so it is unpacked again");
                is_in_use |=
                    !own.cache.discard(tree).map_err(|error| GatherError::Failed(error.to_string()))?;
            }
            Ok((intact, is_in_use))
        };
        spawn_blocking(check).await.map_err(|error| GatherError::Failed(error.to_string()))?
    }

    /// Adds the trees and the environment of an attempt, and the settings of its image that it leaves out.
    pub(crate) async fn show(
        self: &Arc<Trees>,
        inputs: &Inputs,
        execution: &mut Execution,
    ) -> Result<(), GatherError> {
        let mut copy = 0;
        for _ in 0..MAX_COPIES {
            // The environment comes first, because its variables yield to the task's own, but not to the image's.
            let mut all = self.environment(execution, copy);
            all.extend(archives(&execution.spec, copy));
            let (trees, is_in_use) = self.intact(self.obtain(inputs, &all).await?, &execution.job).await?;
            if trees.len() < all.len() {
                copy += u8::from(is_in_use);
                continue;
            }
            for (wanted, tree) in all.into_iter().zip(trees) {
                if wanted.place == Path::new(IMAGE) {
                    complete(execution, tree.image.as_ref())?;
                }
                add(execution, tree, wanted.place);
            }
            return Ok(());
        }
        Err(GatherError::Refused(format!(
            "other tasks have changed {MAX_COPIES} copies of the environment; add their packages to the lock file"
        )))
    }

    /// Keeps the trees of an attempt that runs already. It may use any copy of them.
    pub(crate) fn hold(&self, execution: &mut Execution) {
        let mut all = Vec::new();
        for copy in 0..MAX_COPIES {
            all.extend(archives(&execution.spec, copy));
            all.extend(self.environment(execution, copy));
        }
        for wanted in all {
            if let Some(tree) = self.cache.get(&wanted.key) {
                add(execution, tree, wanted.place);
            }
        }
    }
}

fn add(execution: &mut Execution, tree: Tree, place: PathBuf) {
    let shown = ShownTree { files: tree.root.clone(), place };
    if let Some(layer) = &tree.layer {
        let (mut variables, paths) = (layer.variables.clone(), layer.paths.clone());
        for (own, _) in &execution.spec.environment {
            variables.remove(own);
        }
        execution.surroundings.layers.push(ShownLayer {
            tree: shown.clone(),
            variables,
            paths,
            stamp: layer.stamp,
        });
    }
    execution.surroundings.trees.extend(execution.spec.options.full_isolation.map(|()| shown));
    execution.held.push(Arc::new(tree));
}

/// Fills in what a task leaves to its image.
fn complete(execution: &mut Execution, image: Option<&ImageSettings>) -> Result<(), GatherError> {
    let spec = Arc::make_mut(&mut execution.spec);
    if let Some(image) = image {
        let is_free = |name: &str| spec.environment.iter().all(|(own, _)| own != name);
        let further: Vec<_> = image.environment.iter().filter(|(name, _)| is_free(name)).cloned().collect();
        spec.environment.extend(further);
        let is_own_command = spec.command.is_empty() || asks_for_entrypoint(spec);
        if spec.command.is_empty() {
            spec.command.clone_from(&image.command);
        } else if !asks_for_entrypoint(spec) {
            execution.surroundings.replaced_entrypoint.clone_from(&image.entrypoint);
        }
        // A task with files expects them where it starts.
        if spec.inputs.is_empty() && spec.options.directories.is_none() {
            execution.surroundings.start = image.directory.as_ref().map(PathBuf::from);
        } else if is_own_command && spec.options.workdir.is_none() {
            execution.surroundings.skipped_start = image.directory.as_ref().map(PathBuf::from);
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
