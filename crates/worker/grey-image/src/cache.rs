//! Unpacked trees of a worker, by the digests of their archives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use grey_files::stamp_of_layer;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::archive::{Layers, unpack_archive};
use crate::environment::{LayerPlace, LayerSettings, change_modes, install};
use crate::error::TreeError;
use crate::image::ImageSettings;
use crate::parts::{self, Parts, UnpackedParts};
use crate::stamp::stamp_of_tree;

/// The files of a tree, and the facts about it. A tree without its facts is incomplete.
const ROOT: &str = "root";
const FACTS: &str = "tree.json";
/// The prefix of directories that are being written or removed.
const UNFINISHED: &str = ".unfinished-";
/// The most refusals that are remembered.
const MAX_REFUSED: usize = 256;
/// The times that one layer takes over the files of another. Two layers that are used in turn then both stay.
const MAX_TAKEOVERS: u8 = 2;
/// The most layers whose takeovers are remembered.
const MAX_TAKERS: usize = 4_096;

/// The facts about a tree beside its files. Fields are only added.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Facts {
    size_bytes: u64,
    image: Option<ImageSettings>,
    layer: Option<Arc<LayerSettings>>,
    /// The [`stamp_of_tree`] of its files. Unknown if an earlier release has unpacked it.
    stamp: Option<[u8; 32]>,
    parts: Option<Arc<UnpackedParts>>,
}

/// A tree in use. It stays until this value is dropped.
#[derive(Debug)]
pub struct Tree {
    /// Its name in the cache.
    pub digest: Digest,
    size_bytes: u64,
    stamp: Option<[u8; 32]>,
    /// The directory with its files.
    pub root: PathBuf,
    /// The settings of the image, if it is one.
    pub image: Option<ImageSettings>,
    /// The settings of the layer of an environment, if it is one.
    pub layer: Option<Arc<LayerSettings>>,
    parts: Option<Arc<UnpackedParts>>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct Kept {
    facts: Facts,
    users: usize,
    /// The order of the last uses.
    used: u64,
}

#[derive(Debug, Default)]
struct State {
    trees: BTreeMap<Digest, Kept>,
    /// Reasons of refusals, so that the tasks of an array do not each unpack their archive in vain.
    refused: BTreeMap<Digest, String>,
    /// How often each layer has taken over the files of another.
    takeovers: BTreeMap<Digest, u8>,
    /// Room for trees that are being unpacked.
    unfinished_bytes: u64,
    uses: u64,
    /// The number of the next unfinished directory.
    next: u64,
}

/// The trees of one worker, up to a total size. Unused ones make room, the least recently used first.
#[derive(Debug)]
pub struct TreeCache {
    directory: PathBuf,
    limit_bytes: u64,
    state: Arc<Mutex<State>>,
}

fn locked(state: &Mutex<State>) -> MutexGuard<'_, State> {
    // No code panics between two changes that belong together.
    state.lock()
}

/// Removes a directory, also one with a layer that has lost the permission to write.
fn remove(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            // The removal reports an entry that has kept its mode.
            drop(change_modes(directory, |mode| mode | 0o700));
            std::fs::remove_dir_all(directory)
        }
        removed => removed,
    }
}

impl Tree {
    /// Whether tasks can write to it.
    pub fn is_exposed(&self) -> bool {
        self.layer.as_ref().is_some_and(|layer| layer.stamp.is_some())
    }

    /// The parts of another layer that need no unpacking if it takes over this one's files.
    pub fn parts_for(&self, other: &Parts) -> BTreeSet<Digest> {
        self.parts.as_ref().map(|parts| parts.usable_digests(other)).unwrap_or_default()
    }

    /// Whether it still has the files that were unpacked. This looks at the stamp of each.
    pub fn is_intact(&self) -> bool {
        match self.layer.as_ref().and_then(|layer| layer.stamp) {
            // The stamp of an exposed layer allows for the bytecode that Python writes.
            Some(stamp) => stamp_of_layer(&self.root).is_ok_and(|now| now == stamp),
            None => stamp_of_tree(&self.root).is_ok_and(|now| Some(now.0) == self.stamp),
        }
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        if let Some(kept) = locked(&self.state).trees.get_mut(&self.digest) {
            kept.users = kept.users.saturating_sub(1);
        }
    }
}

/// The trees of an earlier process, and when they were used last.
fn find(directory: &Path) -> io::Result<Vec<(SystemTime, Digest, Facts)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let digest = path.file_name().and_then(|name| name.to_str()?.parse::<Digest>().ok());
        let facts = File::open(path.join(FACTS)).and_then(|file| {
            let used = file.metadata()?.modified()?;
            Ok((used, serde_json::from_reader::<_, Facts>(io::BufReader::new(file))?))
        });
        match (digest, facts) {
            (Some(digest), Ok((used, facts)))
                if !facts.layer.as_ref().is_some_and(|layer| layer.is_of_earlier_boot()) =>
            {
                found.push((used, digest, facts))
            }
            _ if path.is_dir() => remove(&path)?,
            _ => std::fs::remove_file(&path)?,
        }
    }
    found.sort_by_key(|(used, digest, _)| (*used, *digest));
    Ok(found)
}

/// Reserves room for further bytes of a tree.
type Reserve<'a> = &'a mut dyn FnMut(u64) -> Result<(), TreeError>;

fn create_root(directory: &Path) -> Result<PathBuf, TreeError> {
    let root = directory.join(ROOT);
    let failed = || TreeError::io("create", root.display());
    DirBuilder::new().recursive(true).mode(0o755).create(&root).map_err(failed())?;
    std::fs::set_permissions(&root, Permissions::from_mode(0o755)).map_err(failed())?;
    Ok(root)
}

/// Makes the unpacked files in `directory` work at their `place`, and writes the facts about them.
fn finish(
    directory: &Path,
    mut facts: Facts,
    place: Option<&LayerPlace>,
    reserve: Reserve<'_>,
) -> Result<Facts, TreeError> {
    let root = directory.join(ROOT);
    let mut grow = |more_bytes| reserve(more_bytes).map(|()| facts.size_bytes += more_bytes);
    facts.layer = place.map(|place| install(&root, place, &mut grow).map(Arc::new)).transpose()?;
    facts.stamp = Some(stamp_of_tree(&root).map_err(TreeError::io("read", root.display()))?.0);
    let written = || -> io::Result<()> {
        if facts.layer.is_some() {
            // `find` removes it after a power cut.
            return std::fs::write(directory.join(FACTS), serde_json::to_vec(&facts)?);
        }
        // After a power cut, a tree with its facts must be complete.
        rustix::fs::syncfs(File::open(&root)?)?;
        let file = File::create_new(directory.join(FACTS))?;
        serde_json::to_writer(&file, &facts)?;
        file.sync_all()
    };
    written().map_err(TreeError::io("write", directory.display()))?;
    Ok(facts)
}

impl TreeCache {
    /// Opens a directory of trees, and removes incomplete ones. One process uses it at a time.
    ///
    /// # Errors
    /// The errors of the system.
    pub fn open(directory: &Path, limit_bytes: u64) -> Result<TreeCache, TreeError> {
        let failed = || TreeError::io("open", directory.display());
        // Trees are readable by everybody, so nobody may reach them by this path.
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed())?;
        let directory = directory.canonicalize().map_err(failed())?;
        let mut state = State::default();
        for (_, digest, facts) in find(&directory).map_err(failed())? {
            state.uses += 1;
            state.trees.insert(digest, Kept { facts, users: 0, used: state.uses });
        }
        Ok(TreeCache { directory, limit_bytes, state: Arc::new(Mutex::new(state)) })
    }

    /// The number of trees, and their size in bytes.
    pub fn size(&self) -> (usize, u64) {
        let state = locked(&self.state);
        (state.trees.len(), state.trees.values().map(|kept| kept.facts.size_bytes).sum())
    }

    /// The directory that has the files of a tree once it is unpacked.
    pub fn root_of(&self, digest: &Digest) -> PathBuf {
        self.directory.join(digest.to_string()).join(ROOT)
    }

    /// Removes a tree. Returns false if it stays, because others use it.
    ///
    /// # Errors
    /// The errors of the system.
    pub fn discard(&self, tree: Tree) -> Result<bool, TreeError> {
        let digest = tree.digest;
        drop(tree);
        let state = locked(&self.state);
        match state.trees.get(&digest).map(|kept| kept.users) {
            None => Ok(true),
            Some(0) => self.evict(state, &digest).map(|()| true),
            Some(_) => Ok(false),
        }
    }

    /// A tree that was unpacked before.
    pub fn get(&self, digest: &Digest) -> Option<Tree> {
        let mut state = locked(&self.state);
        state.uses += 1;
        let uses = state.uses;
        let kept = state.trees.get_mut(digest)?;
        let directory = self.directory.join(digest.to_string());
        if kept.users == 0 && [ROOT, FACTS].iter().any(|name| !directory.join(name).exists()) {
            // An operator has freed disk space. Remaining files would block the next unpacking.
            state.trees.remove(digest);
            drop(state);
            drop(remove(&directory));
            return None;
        }
        (kept.used, kept.users) = (uses, kept.users + 1);
        // The next process evicts trees in the order of these times.
        let touched = File::options().append(true).open(directory.join(FACTS));
        drop(touched.and_then(|facts| facts.set_modified(SystemTime::now())));
        let Facts { size_bytes, image, layer, stamp, parts } = kept.facts.clone();
        Some(Tree {
            digest: *digest,
            size_bytes,
            stamp,
            root: directory.join(ROOT),
            image,
            layer,
            parts,
            state: self.state.clone(),
        })
    }

    /// Unpacks an archive, unless that was done before. The caller has checked its digest, and unpacks each digest once
    /// at a time.
    ///
    /// # Errors
    /// [`TreeError::NoRoom`] while other trees in use take the room, and the errors of the archive and the system.
    pub fn unpack(&self, digest: &Digest, archive: &Path) -> Result<Tree, TreeError> {
        self.unpack_as(digest, (archive, &Layers::new()), None, &[])
    }

    /// Like [`TreeCache::unpack`], with separate layers, for a task that also needs the different trees `others`.
    /// With a `place`, the archive is a layer of an environment, and `digest` must depend on that place.
    ///
    /// # Errors
    /// Also [`TreeError::Refused`] if the trees exceed the limit together, or the layer's manifest is wrong.
    pub fn unpack_as(
        &self,
        digest: &Digest,
        (archive, layers): (&Path, &Layers),
        place: Option<&LayerPlace>,
        others: &[Tree],
    ) -> Result<Tree, TreeError> {
        if let Some(tree) = self.known(digest)? {
            return Ok(tree);
        }
        self.add(digest, self.unfinished(), others, |directory, reserve| {
            let root = create_root(directory)?;
            let (size_bytes, image) = unpack_archive(archive, layers, directory, &root, reserve)?;
            let facts = Facts { size_bytes, image, layer: None, stamp: None, parts: None };
            finish(directory, facts, place, reserve)
        })
    }

    /// The unused layer that has most of these parts. The layer `digest` can take over its files.
    pub fn predecessor(&self, digest: &Digest, parts: &Parts) -> Option<Tree> {
        let state = locked(&self.state);
        let has_taken_enough = state.takeovers.get(digest).is_some_and(|times| *times >= MAX_TAKEOVERS);
        if has_taken_enough || state.refused.contains_key(digest) {
            return None;
        }
        let unused = state.trees.iter().filter(|(_, kept)| kept.users == 0);
        let similar = unused.filter_map(|(digest, kept)| {
            let shared_bytes = kept.facts.parts.as_ref()?.shared_bytes(parts)?;
            Some((shared_bytes, *digest))
        });
        let (_, best) = similar.max()?;
        drop(state);
        self.get(&best)
    }

    /// Like [`TreeCache::unpack_as`], for a layer in parts. `files` has those that its `predecessor` lacks. Returns `None`
    /// if that one is in use by now, or has changed.
    ///
    /// # Errors
    /// Also [`TreeError::Refused`] if parts overlap.
    pub fn unpack_parts(
        &self,
        digest: &Digest,
        (parts, files): (&Parts, &Layers),
        predecessor: Option<Tree>,
        others: &[Tree],
    ) -> Result<Option<Tree>, TreeError> {
        if let Some(tree) = self.known(digest)? {
            return Ok(Some(tree));
        }
        let unfinished = self.unfinished();
        let earlier = predecessor.as_ref().and_then(|tree| tree.parts.clone());
        let is_sealed = predecessor.as_ref().is_some_and(Tree::is_exposed);
        if let Some(tree) = predecessor
            && !self.take_over(tree, digest, &unfinished)?
        {
            return Ok(None);
        }
        let added = self.add(digest, unfinished, others, |directory, reserve| {
            let root = create_root(directory)?;
            if is_sealed {
                change_modes(&root, |mode| mode | 0o200).map_err(TreeError::io("open", root.display()))?;
            }
            let (size_bytes, unpacked) =
                parts::unpack((directory, &root), (parts, files), earlier.as_deref(), reserve)?;
            let facts =
                Facts { size_bytes, image: None, layer: None, stamp: None, parts: Some(Arc::new(unpacked)) };
            finish(directory, facts, Some(&parts.place), reserve)
        });
        added.map(Some)
    }

    /// Takes a tree out of the cache, and moves it to `unfinished`. Returns false if it is in use, or has changed.
    fn take_over(&self, tree: Tree, taker: &Digest, unfinished: &Path) -> Result<bool, TreeError> {
        let digest = tree.digest;
        let use_of = |state: &State| state.trees.get(&digest).map(|kept| (kept.users, kept.used));
        let before = use_of(&locked(&self.state));
        let is_intact = tree.is_intact();
        drop(tree);
        let mut state = locked(&self.state);
        // A task that has used it during the check may have changed it.
        let is_unused = matches!(before, Some((1, used)) if use_of(&state) == Some((0, used)));
        if !is_intact || !is_unused {
            return Ok(false);
        }
        let place = self.directory.join(digest.to_string());
        std::fs::rename(&place, unfinished).map_err(TreeError::io("move", place.display()))?;
        state.trees.remove(&digest);
        if state.takeovers.len() >= MAX_TAKERS {
            state.takeovers.clear();
        }
        *state.takeovers.entry(*taker).or_default() += 1;
        Ok(true)
    }

    /// A tree that was unpacked before, or the reason for which it was refused.
    fn known(&self, digest: &Digest) -> Result<Option<Tree>, TreeError> {
        let tree = self.get(digest);
        match locked(&self.state).refused.get(digest) {
            Some(reason) if tree.is_none() => Err(TreeError::Refused(reason.clone())),
            _ => Ok(tree),
        }
    }

    /// Adds the tree that `write` makes in the directory `unfinished`.
    fn add(
        &self,
        digest: &Digest,
        unfinished: PathBuf,
        others: &[Tree],
        write: impl FnOnce(&Path, Reserve<'_>) -> Result<Facts, TreeError>,
    ) -> Result<Tree, TreeError> {
        let (mut reserved_bytes, mut may_fit_alone) = (0_u64, false);
        let others_bytes = others.iter().fold(0, |sum: u64, tree| sum.saturating_add(tree.size_bytes));
        let unpacked = write(&unfinished, &mut |more| {
            self.check_size(reserved_bytes.saturating_add(more), others_bytes)
                .inspect_err(|_| may_fit_alone = others_bytes > 0)?;
            self.reserve(more)?;
            reserved_bytes += more;
            Ok(())
        });
        let put = unpacked.and_then(|facts| {
            let place = self.directory.join(digest.to_string());
            std::fs::rename(&unfinished, &place).map_err(TreeError::io("create", place.display()))?;
            Ok(facts)
        });
        let mut state = locked(&self.state);
        state.unfinished_bytes = state.unfinished_bytes.saturating_sub(reserved_bytes);
        match put {
            Ok(facts) => {
                state.trees.insert(*digest, Kept { facts, users: 0, used: 0 });
                drop(state);
                self.get(digest).ok_or(TreeError::NoRoom)
            }
            Err(error) => {
                if let (TreeError::Refused(reason), false) = (&error, may_fit_alone) {
                    if state.refused.len() >= MAX_REFUSED {
                        state.refused.clear();
                    }
                    state.refused.insert(*digest, reason.clone());
                }
                drop(state);
                // The next start removes what is left.
                drop(remove(&unfinished));
                Err(error)
            }
        }
    }

    fn unfinished(&self) -> PathBuf {
        let mut state = locked(&self.state);
        state.next += 1;
        self.directory.join(format!("{UNFINISHED}{}", state.next))
    }

    fn check_size(&self, own_bytes: u64, others_bytes: u64) -> Result<(), TreeError> {
        if own_bytes.saturating_add(others_bytes) <= self.limit_bytes {
            return Ok(());
        }
        let subject =
            if others_bytes == 0 { "the unpacked archive is" } else { "the task's unpacked archives are" };
        let limit = self.limit_bytes >> 20;
        Err(TreeError::Refused(format!(
            "{subject} larger than {limit} MiB, which is the limit of this worker for all archives"
        )))
    }

    /// Makes room for further bytes of a tree.
    fn reserve(&self, more_bytes: u64) -> Result<(), TreeError> {
        loop {
            let mut state = locked(&self.state);
            let kept_bytes: u64 = state.trees.values().map(|kept| kept.facts.size_bytes).sum();
            let needed_bytes = kept_bytes.saturating_add(state.unfinished_bytes).saturating_add(more_bytes);
            if needed_bytes <= self.limit_bytes {
                state.unfinished_bytes += more_bytes;
                return Ok(());
            }
            self.evict_oldest(state)?.ok_or(TreeError::NoRoom)?;
        }
    }

    /// Removes unused trees of at least this size together, or all of them.
    ///
    /// # Errors
    /// The errors of the system.
    pub fn evict_unused(&self, mut wanted_bytes: u64) -> Result<(), TreeError> {
        while wanted_bytes > 0
            && let Some(size_bytes) = self.evict_oldest(locked(&self.state))?
        {
            wanted_bytes = wanted_bytes.saturating_sub(size_bytes);
        }
        Ok(())
    }

    /// Removes the unused layers whose archive `is_gone`, or is unknown.
    ///
    /// # Errors
    /// The errors of the system.
    pub fn evict_layers(&self, is_gone: impl Fn(&Digest) -> bool) -> Result<(), TreeError> {
        let archive_of =
            |(digest, kept): (&Digest, &Kept)| Some((*digest, kept.facts.layer.as_ref()?.archive));
        let layers = Vec::from_iter(locked(&self.state).trees.iter().filter_map(archive_of));
        for (digest, _) in layers.iter().filter(|(_, archive)| archive.as_ref().is_none_or(&is_gone)) {
            let state = locked(&self.state);
            if state.trees.get(digest).is_some_and(|kept| kept.users == 0) {
                self.evict(state, digest)?;
            }
        }
        Ok(())
    }

    /// Removes the least recently used tree that nobody uses, and returns its size.
    fn evict_oldest(&self, state: MutexGuard<'_, State>) -> Result<Option<u64>, TreeError> {
        let unused = state.trees.iter().filter(|(_, kept)| kept.users == 0);
        let oldest =
            unused.min_by_key(|(_, kept)| kept.used).map(|(digest, kept)| (*digest, kept.facts.size_bytes));
        oldest.map(|(digest, size_bytes)| self.evict(state, &digest).map(|()| size_bytes)).transpose()
    }

    /// Removes a tree that nobody uses.
    fn evict(&self, mut state: MutexGuard<'_, State>, digest: &Digest) -> Result<(), TreeError> {
        state.trees.remove(digest);
        state.next += 1;
        let (place, removed) = (
            self.directory.join(digest.to_string()),
            self.directory.join(format!("{UNFINISHED}{}", state.next)),
        );
        // Under the lock, so that nobody unpacks the same archive before the old tree has moved.
        std::fs::rename(&place, &removed).map_err(TreeError::io("remove", place.display()))?;
        drop(state);
        remove(&removed).map_err(TreeError::io("remove", removed.display()))
    }
}
