//! Removal of blobs that no record names, while other threads put, query and name blobs.
//!
//! A sweep stops no other thread. It removes a blob under the same lock under which a blob is put into place or
//! promised, so each of these operations is atomic. A blob for a record that is not written yet is held. A sweep does
//! not remove blobs that are held, or that were held at any time since it began.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirEntry, File, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

use crate::checked::Checked;
use crate::damage::Damage;
use crate::error::BlobError;
use crate::incoming::UploadKey;
use crate::resume_points::ResumePoints;
use crate::reuse::Reuse;
use crate::store::BlobStore;

/// Number of folders: one for each first byte of a digest.
pub const FOLDERS: u16 = 256;
/// A promise is not rewritten for a smaller extension than this.
const PROMISE_STEP: Duration = Duration::from_secs(60);
/// The most held blobs that a sweep records, 32 bytes each. Above this number it removes nothing more.
const MAX_REMEMBERED: usize = 1 << 20;
/// Number of blobs to check between 2 calls of `rest`.
const BLOBS_A_STEP: usize = 512;

/// Blobs that are held, and blobs that were held since a sweep began.
#[derive(Debug, Default)]
struct Held {
    /// Number of current holds of each blob.
    now: BTreeMap<Digest, u32>,
    /// All blobs that were held at any time since the running sweep began.
    since: Option<BTreeSet<Digest>>,
}

/// Synchronises puts, queries and sweeps.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// Locks for operations on one file. The digest's last byte selects the lock, so that few operations wait for the
    /// same disk access.
    places: [Mutex<()>; 16],
    held: Mutex<Held>,
    reuse: Mutex<Reuse>,
    pub(crate) damage: Damage,
    pub(crate) checked: Checked,
    pub(crate) resume_points: ResumePoints,
}

impl Watch {
    fn place(&self, digest: &Digest) -> MutexGuard<'_, ()> {
        let [.., last] = digest.0;
        // The remainder is below the number of places, so the place is there.
        let place = self.places.get(usize::from(last) % self.places.len()).unwrap_or(&self.places[0]);
        place.lock()
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }

    fn reuse(&self) -> MutexGuard<'_, Reuse> {
        self.reuse.lock()
    }

    /// Moves a file into place. It keeps the promise of the file that it replaces.
    pub(crate) fn put_in_place(
        &self,
        incoming: &Path,
        path: &Path,
        digest: &Digest,
        retained_until: Option<SystemTime>,
    ) -> std::io::Result<()> {
        let _place = self.place(digest);
        let before = std::fs::metadata(path).and_then(|facts| facts.modified()).ok();
        if before.is_some() {
            self.reuse().note(*digest);
        }
        let before = before.filter(|until| *until > SystemTime::now());
        if let Some(until) = before.filter(|until| Some(*until) > retained_until) {
            File::open(incoming)?.set_modified(until)?;
        }
        std::fs::rename(incoming, path)?;
        let facts = std::fs::metadata(path)?;
        // A file with another name is the output of a task, which may have changed since it was hashed.
        if facts.nlink() == 1 {
            self.checked.note(*digest, &facts);
        }
        self.damage.note(*digest, *digest);
        Ok(())
    }

    pub(crate) fn retain_until(
        &self,
        path: &Path,
        digest: &Digest,
        until: SystemTime,
    ) -> std::io::Result<Option<u64>> {
        let _place = self.place(digest);
        if self.damage.found(digest).is_some() {
            return Ok(None);
        }
        let facts = match std::fs::metadata(path) {
            Ok(facts) => facts,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        if facts.modified()? + PROMISE_STEP < until {
            // The owner of a file sets its time without the right to write it.
            let file = File::open(path)?;
            file.set_modified(until)?;
            if self.checked.has(digest, &facts) {
                self.checked.note(*digest, &file.metadata()?);
            }
        }
        Ok(Some(facts.len()))
    }

    /// Runs a change of a blob's stamp that leaves its content as it is. A checked blob stays checked.
    pub(crate) fn restamp<T>(&self, path: &Path, digest: &Digest, change: impl FnOnce() -> T) -> T {
        let _place = self.place(digest);
        let was_checked = std::fs::metadata(path).is_ok_and(|facts| self.checked.has(digest, &facts));
        let outcome = change();
        if was_checked && let Ok(facts) = std::fs::metadata(path) {
            self.checked.note(*digest, &facts);
        }
        outcome
    }

    /// Whether it is needless to store the file `source` as a blob.
    pub(crate) fn has(&self, path: &Path, digest: &Digest, source: &Path) -> bool {
        let Some((facts, is_checked)) = self.look(path, digest) else { return false };
        // Storing the blob's own file again would reset its promise.
        let is_same = |other: Metadata| (other.dev(), other.ino()) == (facts.dev(), facts.ino());
        is_checked || source.symlink_metadata().is_ok_and(is_same)
    }

    /// The facts about a blob's file, and whether its content is as this process has checked it.
    pub(crate) fn look(&self, path: &Path, digest: &Digest) -> Option<(Metadata, bool)> {
        let _place = self.place(digest);
        let facts = std::fs::metadata(path).ok()?;
        let is_checked = self.damage.found(digest).is_none() && self.checked.has(digest, &facts);
        Some((facts, is_checked))
    }
}

/// Holds the blobs that are put through it until it is dropped. By then a record names them, or they are not needed.
#[derive(Debug)]
pub struct Hold {
    store: Arc<BlobStore>,
    digests: Vec<Digest>,
}

impl Hold {
    /// Holds a blob that is there, or that comes later. A sweep may still remove it until the next
    /// [`BlobStore::retain_until`] returns.
    pub fn add(&mut self, digest: Digest) {
        let mut held = self.store.watch.held();
        *held.now.entry(digest).or_insert(0) += 1;
        if let Some(since) = &mut held.since {
            since.insert(digest);
        }
        self.digests.push(digest);
    }

    /// Stores bytes, as [`BlobStore::put`] does.
    pub async fn put(&mut self, bytes: Bytes) -> Result<Digest, BlobError> {
        self.add(Digest::of(&bytes));
        self.store.put(bytes, None).await
    }

    /// Stores a finished file, as [`BlobStore::put_file`] does.
    pub async fn put_file(&mut self, path: &Path, digest: &Digest, size_bytes: u64) -> Result<(), BlobError> {
        self.add(*digest);
        self.store.put_file(path, digest, size_bytes).await
    }

    /// Stores a file that the caller has hashed, as [`BlobStore::link_file`] does.
    pub async fn link_file(
        &mut self,
        path: &Path,
        digest: &Digest,
        size_bytes: u64,
    ) -> Result<(), BlobError> {
        self.add(*digest);
        self.store.link_file(path, digest, size_bytes).await
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut held = self.store.watch.held();
        for digest in &self.digests {
            if let Some(count) = held.now.get_mut(digest) {
                *count -= 1;
                if *count == 0 {
                    held.now.remove(digest);
                }
            }
        }
    }
}

/// The facts that tell a deleted job's blob from the same content of another job.
#[derive(Debug, Clone, Copy)]
pub struct Deletion {
    /// A blob that was stored or promised later belongs to another job.
    pub at: SystemTime,
    /// A blob that was stored a second time after this can be the upload of an attempt whose report is still to come.
    pub unreported_since: SystemTime,
    /// The longest promise that the output of an attempt gets. A longer one was given to a client for an input.
    pub longest_promise: Duration,
}

/// The modification time is the end of the promise, so only the time of the inode tells the last change.
fn changed_at(facts: &Metadata) -> SystemTime {
    let (seconds, nanos) = (facts.ctime().try_into(), facts.ctime_nsec().try_into());
    SystemTime::UNIX_EPOCH + Duration::new(seconds.unwrap_or(0), nanos.unwrap_or(0))
}

/// The result of a sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Swept {
    /// Blobs that are kept.
    pub blobs: u64,
    /// Size of the kept blobs in bytes.
    pub bytes: u64,
    /// Blobs that were removed.
    pub removed: u64,
    /// Size of the removed blobs in bytes.
    pub removed_bytes: u64,
}

/// A sweep in progress. Collect the names of needed blobs after it began. Only one sweep may run at a time.
#[derive(Debug)]
pub struct Sweep {
    store: Arc<BlobStore>,
    /// Blobs with a later modification time stay. Unset, that time is the present.
    cutoff: Option<SystemTime>,
    /// The result so far.
    pub swept: Swept,
}

impl BlobStore {
    /// Holds blobs for a record that is not written yet.
    pub fn hold(self: &Arc<Self>) -> Hold {
        Hold { store: self.clone(), digests: Vec::new() }
    }

    /// Keeps a deletion from removing a blob that an attempt needs, although no record names it.
    pub fn note_reuse(&self, digest: Digest) {
        let _place = self.watch.place(&digest);
        self.watch.reuse().note(digest);
    }

    /// Removes a blob that a user has deleted, also if it is promised. Returns false if it is held or absent, or if the
    /// deletion shows that somebody else may need it.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn remove(&self, digest: &Digest, deletion: Deletion) -> Result<bool, BlobError> {
        let _place = self.watch.place(digest);
        let is_in_use = |facts: std::fs::Metadata| {
            let changed_at = changed_at(&facts);
            changed_at > deletion.at
                || self.watch.reuse().latest(digest, changed_at) >= Some(deletion.unreported_since)
                || facts
                    .modified()
                    .is_ok_and(|until| until > changed_at + deletion.longest_promise + PROMISE_STEP)
        };
        let is_held = self.watch.held().now.contains_key(digest);
        if is_held || self.path_of(digest).metadata().is_ok_and(is_in_use) {
            return Ok(false);
        }
        match std::fs::remove_file(self.path_of(digest)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(BlobError::failed("remove", format!("blob {digest}"))(error)),
        }
    }

    /// Lets the promise of a deleted blob end at `until`. A blob that was stored or promised after the deletion keeps
    /// `grace` from then on, and one that an attempt may need keeps the promise of an output. Returns whether a promise
    /// ends by `until`.
    ///
    /// # Errors
    /// When the file's time cannot be set.
    pub fn shorten_promise(
        &self,
        digest: &Digest,
        deletion: Deletion,
        grace: Duration,
        until: SystemTime,
    ) -> Result<bool, BlobError> {
        let (_place, path) = (self.watch.place(digest), self.path_of(digest));
        let Ok(facts) = path.metadata() else { return Ok(false) };
        let (changed_at, promised) = (changed_at(&facts), facts.modified().unwrap_or(until));
        let later = Some(changed_at).filter(|changed_at| *changed_at > deletion.at);
        let reused = later.max(self.watch.reuse().latest(digest, changed_at));
        let of_attempt =
            reused.filter(|at| *at >= deletion.unreported_since).map(|at| at + deletion.longest_promise);
        let end = of_attempt.max(later.map(|at| at + grace)).map_or(until, |end| end.max(until));
        if promised <= end {
            return Ok(promised <= until);
        }
        let shortened = File::open(path).and_then(|file| file.set_modified(end));
        shortened.map(|()| end == until).map_err(BlobError::failed("remove", format!("blob {digest}")))
    }

    /// Removes the parts of an upload that waits for its next one.
    pub fn abandon_upload(&self, key: &UploadKey) {
        drop(self.waiting.take(key));
    }

    /// Removes a blob that has a durable copy elsewhere, unless it is held.
    ///
    /// # Errors
    /// When the file cannot be removed.
    pub fn discard(&self, digest: &Digest) -> Result<(), BlobError> {
        let _place = self.watch.place(digest);
        if self.watch.held().now.contains_key(digest) {
            return Ok(());
        }
        match std::fs::remove_file(self.path_of(digest)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(BlobError::failed("remove", format!("blob {digest}"))(error))
            }
            _ => Ok(()),
        }
    }

    /// The blobs in one of the [`FOLDERS`].
    ///
    /// # Errors
    /// When the folder cannot be read.
    pub fn digests_in(&self, folder: u8) -> Result<Vec<Digest>, BlobError> {
        let path = self.folder(folder);
        let entries = match std::fs::read_dir(&path).and_then(Iterator::collect::<std::io::Result<Vec<_>>>) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(BlobError::failed("read", path.display()))?,
        };
        Ok(entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
    }

    /// Begins a sweep, and records held blobs from then on.
    pub fn begin_sweep(self: &Arc<Self>) -> Sweep {
        self.expire_unfinished();
        let mut held = self.watch.held();
        held.since = Some(held.now.keys().copied().collect());
        Sweep { store: self.clone(), cutoff: None, swept: Swept::default() }
    }
}

impl Sweep {
    /// Treats promises as ended up to this time instead of the present. A cache, whose blobs have the time of their last
    /// use, chooses with it how many blobs stay.
    #[must_use]
    pub fn up_to(mut self, cutoff: SystemTime) -> Sweep {
        self.cutoff = Some(cutoff);
        self
    }

    /// Checks one of the [`FOLDERS`], and removes blobs that are neither named, nor held, nor promised. It calls `rest`
    /// regularly, and `before_first` before the first removal. An error of either ends the sweep.
    pub fn folder<E: From<BlobError>>(
        &mut self,
        folder: u8,
        named: impl Fn(&Digest) -> bool,
        mut rest: impl FnMut() -> Result<(), E>,
        mut before_first: impl FnMut() -> Result<(), E>,
    ) -> Result<(), E> {
        let path = self.store.folder(folder);
        let shown = path.display().to_string();
        let entries = match std::fs::read_dir(&path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(BlobError::failed("read", shown)(error).into()),
        };
        let mut removed_any = false;
        for (number, entry) in entries.enumerate() {
            if number % BLOBS_A_STEP == BLOBS_A_STEP - 1 {
                rest()?;
            }
            let entry = entry.map_err(BlobError::failed("read", &shown))?;
            let Some(digest) = entry.file_name().to_str().and_then(|name| name.parse::<Digest>().ok()) else {
                continue;
            };
            if named(&digest) {
                // A named file that disappeared was removed by hand, and does not count.
                if let Ok(facts) = entry.metadata() {
                    self.swept.blobs += 1;
                    self.swept.bytes += facts.len();
                }
                continue;
            }
            if !removed_any {
                before_first()?;
                removed_any = true;
            }
            self.look_at(&entry, &digest)?;
        }
        Ok(())
    }

    /// Removes an unnamed blob, unless it is held or promised.
    fn look_at(&mut self, entry: &DirEntry, digest: &Digest) -> Result<(), BlobError> {
        let failed = |action| BlobError::failed(action, format!("blob {digest}"));
        let _place = self.store.watch.place(digest);
        let facts = match std::fs::metadata(entry.path()) {
            Ok(facts) => facts,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(failed("look for")(error)),
        };
        let held = {
            let held = self.store.watch.held();
            let since = held.since.as_ref();
            since.is_none_or(|since| since.len() > MAX_REMEMBERED || since.contains(digest))
        };
        let retained =
            facts.modified().map_err(failed("look for"))? > self.cutoff.unwrap_or_else(SystemTime::now);
        if held || retained {
            self.swept.blobs += 1;
            self.swept.bytes += facts.len();
            return Ok(());
        }
        std::fs::remove_file(entry.path()).map_err(failed("remove"))?;
        self.swept.removed += 1;
        self.swept.removed_bytes += facts.len();
        Ok(())
    }
}

impl Drop for Sweep {
    fn drop(&mut self) {
        self.store.watch.held().since = None;
    }
}
