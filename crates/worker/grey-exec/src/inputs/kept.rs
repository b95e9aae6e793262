//! Keeps the inputs of finished attempts, so that the next one with similar inputs writes only those that differ.
//!
//! Only memory knows these trees, so a worker that restarts removes them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{AttemptId, UnixUser};
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::OFlags;

use super::inventory::Inventory;
use super::untouched::Untouched;
use crate::directory::{AttemptDirectory, WORK, WorkDirectory};
use crate::reading::open;

/// A tree with fewer entries and fewer bytes is written again about as fast.
const MIN_ENTRIES: usize = 100;
const MIN_DISK_BYTES: u64 = 8 << 20;
/// The memory for the inventories of kept trees, and again for those of running attempts. A million entries fit.
pub(super) const MAX_MEMORY_BYTES: u64 = 256 << 20;
const MAX_TREES: usize = 256;
/// All kept trees together are at most this part of the free space.
const FREE_SPACE_DIVISOR: u64 = 4;
/// The time after which a tree is removed, also because its files may have been deleted from the cluster.
const MAX_AGE: Duration = Duration::from_secs(3_600);
/// The time for which a survey also counts for the next attempt of the same job.
const SURVEY_LIFETIME: Duration = Duration::from_secs(1);
const SKETCH_DIGESTS: usize = 64;

/// The only attempts that may use a tree again.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Owner {
    /// The tenant and the person, with the mapped user.
    pub(crate) name: Arc<str>,
    /// The owner of the files, unless it is Grey's user.
    pub(crate) user: Option<UnixUser>,
}

/// The smallest digests among some inputs. Similar inputs have many of them in common.
#[derive(Default)]
pub(super) struct Sketch(BTreeSet<Digest>);

impl Sketch {
    pub(super) fn add(&mut self, digest: Digest) {
        self.0.insert(digest);
        if self.0.len() > SKETCH_DIGESTS {
            self.0.pop_last();
        }
    }

    /// The number of common digests, unless they are so few that the inputs belong to different projects.
    fn overlap(&self, other: &Sketch) -> Option<usize> {
        let common = self.0.intersection(&other.0).count();
        (common * 4 >= self.0.len().max(other.0.len()).max(1)).then_some(common)
    }
}

pub(super) struct Tree {
    pub(super) owner: Owner,
    pub(super) sketch: Sketch,
    pub(super) inventory: Inventory,
    pub(super) survey: Option<Survey>,
}

/// A check of all stamps of a tree, at the end of an attempt.
pub(crate) struct Survey {
    pub(crate) untouched: Untouched,
    pub(crate) job: String,
    pub(crate) begun: Instant,
}

struct Kept {
    tree: Tree,
    /// The number under which its directory is set aside.
    number: u64,
    since: Instant,
}

#[derive(Default)]
struct State {
    /// The trees of attempts, each with whether all its processes are known to be gone.
    in_use: BTreeMap<AttemptId, (Tree, bool)>,
    /// The oldest first.
    kept: VecDeque<Kept>,
}

#[derive(Default)]
pub(crate) struct KeptTrees(Mutex<State>);

pub(super) fn is_worth_keeping(inventory: &Inventory) -> bool {
    inventory.len() >= MIN_ENTRIES || inventory.disk_bytes >= MIN_DISK_BYTES
}

impl KeptTrees {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Moves the most similar tree of an owner into an empty directory, and returns its inventory.
    pub(super) fn take(
        &self,
        work: &WorkDirectory,
        owner: &Owner,
        job: &str,
        sketch: &Sketch,
        to: &OwnedFd,
    ) -> io::Result<Inventory> {
        let taken = {
            let kept = &mut self.state().kept;
            let own = kept.iter().enumerate().filter(|(_, one)| one.tree.owner == *owner);
            let best =
                own.filter_map(|(position, one)| Some((one.tree.sketch.overlap(sketch)?, position))).max();
            best.and_then(|(_, position)| kept.remove(position))
        };
        let Some(Kept { tree: Tree { mut inventory, survey, .. }, number, .. }) = taken else {
            return Ok(Inventory::default());
        };
        // A user's own commands can reach the data directory. So all files are checked again, unless that has just been
        // done, and after the submission of this job.
        let untouched = match survey {
            Some(survey) if survey.job == job && survey.begun.elapsed() < SURVEY_LIFETIME => survey.untouched,
            _ => Untouched::default(),
        };
        inventory.salvage(work, number, to, owner.user, &untouched)?;
        Ok(inventory)
    }

    /// Notes the tree that an attempt begins with, if it has one to keep.
    pub(super) fn placed(&self, attempt: AttemptId, tree: Option<Tree>) {
        let in_use = &mut self.state().in_use;
        in_use.remove(&attempt);
        let Some(tree) = tree else { return };
        let used_bytes: u64 = in_use.values().map(|(other, _)| other.inventory.memory_bytes).sum();
        if used_bytes + tree.inventory.memory_bytes <= MAX_MEMORY_BYTES {
            in_use.insert(attempt, (tree, false));
        }
    }

    /// Notes that no process of an attempt is left.
    pub(crate) fn ended(&self, attempt: AttemptId) {
        self.state().in_use.entry(attempt).and_modify(|(_, has_ended)| *has_ended = true);
    }

    /// Checks the stamps of the inputs of an attempt that has ended.
    pub(crate) fn survey(&self, attempt: AttemptId, directory: &AttemptDirectory) -> Untouched {
        let Ok(root) = open(directory.descriptor(), WORK.as_bytes(), OFlags::DIRECTORY) else {
            return Untouched::default();
        };
        // Other attempts must not wait for the lock meanwhile.
        let Some((mut tree, true)) = self.state().in_use.remove(&attempt) else {
            return Untouched::default();
        };
        let untouched = tree.inventory.survey(&root);
        self.state().in_use.insert(attempt, (tree, true));
        untouched
    }

    /// Notes a survey that still holds after the outputs of its attempt were taken.
    pub(crate) fn surveyed(&self, attempt: AttemptId, survey: Survey) {
        if let Some((tree, _)) = self.state().in_use.get_mut(&attempt) {
            tree.survey = Some(survey);
        }
    }

    /// Keeps the unchanged inputs of an attempt whose directory is about to be removed.
    pub(crate) fn keep(&self, work: &WorkDirectory, attempt: AttemptId) {
        let Some((mut tree, true)) = self.state().in_use.remove(&attempt) else { return };
        let Ok((number, directory)) = work.create_aside() else { return };
        let none = Untouched::default();
        let untouched = tree.survey.as_ref().map_or(&none, |survey| &survey.untouched);
        let salvaged = work
            .set_inputs_aside(attempt)
            .and_then(|from| tree.inventory.salvage(work, from, &directory, tree.owner.user, untouched));
        match salvaged
            .inspect_err(|error| tracing::debug!(task = %attempt.task, %error, "inputs were not kept"))
        {
            Ok(()) if is_worth_keeping(&tree.inventory) => {
                let kept = Kept { tree, number, since: Instant::now() };
                self.state().kept.push_back(kept);
                self.trim(work);
            }
            _ => work.remove_aside(number),
        }
    }

    /// Removes the oldest trees while one is too old, or they take too much.
    pub(crate) fn trim(&self, work: &WorkDirectory) {
        self.evict_while(work, |kept| {
            let sum = |size: fn(&Inventory) -> u64| {
                kept.iter().map(|one| size(&one.tree.inventory)).fold(0, u64::saturating_add)
            };
            kept.len() > MAX_TREES
                || kept.front().is_some_and(|oldest| oldest.since.elapsed() > MAX_AGE)
                || sum(|inventory| inventory.memory_bytes) > MAX_MEMORY_BYTES
                || sum(|inventory| inventory.disk_bytes) > work.free_bytes() / FREE_SPACE_DIVISOR
        });
    }

    pub(crate) fn evict_all(&self, work: &WorkDirectory) {
        self.evict_while(work, |_| true);
    }

    fn evict_while(&self, work: &WorkDirectory, is_too_much: impl Fn(&VecDeque<Kept>) -> bool) {
        let oldest = || {
            let kept = &mut self.state().kept;
            (!kept.is_empty() && is_too_much(kept)).then(|| kept.pop_front()).flatten()
        };
        while let Some(evicted) = oldest() {
            work.remove_aside(evicted.number);
        }
    }
}
