//! The blobs behind a directory, a list of items, or the results of earlier tasks. Each is read once for all requests.

use std::collections::HashMap;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, Instant};

use grey_core::{BlobReference, DirectoryReference, Stage, TaskId, TaskSpec};
use grey_directory::Index;
use grey_node::blobs::directories::ReadError;
use grey_node::blobs::item_lists::{WalkError, file_of, walk};
use grey_node::blobs::{Blobs, directories};
use grey_node::spawn::{spawn_blocking, spawn_future};
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use super::refusal::Refusal;
use crate::gather::Gatherer;

/// The most digests in memory, of 32 bytes each. A listing counts as at least `MIN_DIGESTS`.
const MAX_DIGESTS: usize = 1 << 22;
const MIN_DIGESTS: usize = 1 << 10;
/// The time after its last use at which a listing may go.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The size of the lists that are read at the same time, and the least and the most that one counts for.
const READING_MIB: usize = 192;
const ONE_READ_MIB: (u64, u64) = (8, 128);

/// Something that names further blobs.
#[derive(Clone)]
pub(super) enum Source {
    Directory(DirectoryReference),
    /// The index of a layer of an environment.
    Parts(BlobReference),
    Items(BlobReference),
    /// The output files that a task gets, as of an entry. `key` is the same for all tasks that get the same files.
    Outputs {
        key: TaskId,
        stage: Arc<Stage>,
        spec: Arc<TaskSpec>,
        index: u64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Key {
    Directory(Digest),
    Items(Digest),
    Outputs(TaskId),
}

impl Source {
    pub(super) fn key(&self) -> Key {
        match self {
            Source::Directory(directory) => Key::Directory(directory.index.digest),
            Source::Parts(index) => Key::Directory(index.digest),
            Source::Items(list) => Key::Items(list.digest),
            Source::Outputs { key, .. } => Key::Outputs(*key),
        }
    }
}

/// Sorted digests. Those of items are in the order of their lines instead, with zeros for a line without a file.
pub(super) type Listing = Arc<[Digest]>;

struct Slot {
    /// `None` while the source is read.
    listing: watch::Receiver<Option<Result<Listing, Refusal>>>,
    digests: usize,
    used: Instant,
}

pub(super) struct Listings {
    blobs: Arc<Blobs>,
    gatherer: Gatherer,
    slots: Mutex<HashMap<Key, Slot>>,
    reading: Semaphore,
}

impl Listings {
    pub(super) fn new(blobs: Arc<Blobs>, gatherer: Gatherer) -> Listings {
        Listings { blobs, gatherer, slots: Mutex::default(), reading: Semaphore::new(READING_MIB) }
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<Key, Slot>> {
        self.slots.lock()
    }

    /// A listing that is in memory.
    pub(super) fn known(&self, key: Key) -> Option<Listing> {
        let mut slots = self.slots();
        let slot = slots.get_mut(&key)?;
        slot.used = Instant::now();
        let listing = slot.listing.borrow().clone();
        listing?.ok()
    }

    /// The listing of a source. The read goes on if the caller gives up, so that its next request finds it.
    pub(super) async fn get(self: &Arc<Self>, source: Source) -> Result<Listing, Refusal> {
        let key = source.key();
        let begin = || {
            let ((done, listing), listings) = (watch::channel(None), self.clone());
            spawn_future(async move {
                let read = listings.read(source).await.map(Listing::from);
                listings.note(key, read.as_ref().ok());
                done.send_replace(Some(read));
            });
            Slot { listing, digests: 0, used: Instant::now() }
        };
        let mut listing = self.slots().entry(key).or_insert_with(begin).listing.clone();
        let read = listing.wait_for(Option::is_some).await.ok().and_then(|read| read.clone());
        read.unwrap_or_else(|| Err(Refusal::undecided("the server is stopping")))
    }

    /// Makes room for a listing that was read. A failure is not kept.
    fn note(&self, key: Key, listing: Option<&Listing>) {
        let mut slots = self.slots();
        let Some((slot, listing)) = slots.remove(&key).zip(listing) else { return };
        let (now, digests) = (Instant::now(), listing.len().max(MIN_DIGESTS));
        slots.retain(|_, slot| now.duration_since(slot.used) < IDLE_TIMEOUT);
        let mut total = digests + slots.values().map(|slot| slot.digests).sum::<usize>();
        while total > MAX_DIGESTS
            && let Some(oldest) = slots.iter().min_by_key(|(_, slot)| slot.used).map(|(key, _)| *key)
        {
            total -= slots.remove(&oldest).map_or(0, |slot| slot.digests);
        }
        slots.insert(key, Slot { digests, used: now, ..slot });
    }

    async fn room_for(&self, size_bytes: u64) -> Option<SemaphorePermit<'_>> {
        self.reading.acquire_many((size_bytes >> 20).clamp(ONE_READ_MIB.0, ONE_READ_MIB.1) as u32).await.ok()
    }

    /// The index of a directory, and the room that it takes in memory.
    pub(super) async fn index(
        &self,
        directory: &DirectoryReference,
    ) -> Result<(Index, Option<SemaphorePermit<'_>>), ReadError> {
        let room = self.room_for(directory.index.size_bytes).await;
        Ok((directories::index(&self.blobs, directory).await?, room))
    }

    async fn read(&self, source: Source) -> Result<Vec<Digest>, Refusal> {
        let (mut digests, directories) = match source {
            Source::Items(list) => return self.read_items(list).await,
            Source::Directory(directory) => (Vec::new(), vec![directory]),
            Source::Parts(index) => {
                let parts =
                    directories::parts_of_layer(&self.blobs, &index).await.map_err(Refusal::undecided)?;
                (parts.iter().flatten().map(|part| part.digest).collect(), Vec::new())
            }
            Source::Outputs { key, stage, spec, index } => {
                let _room = self.room_for(0).await;
                let inputs = stage.sources_of(&spec, key);
                let stage = Arc::new(Stage { tasks: stage.tasks, after: Vec::new(), inputs, items: None });
                self.gatherer
                    .names((&stage, spec.skips_failures()), index)
                    .await
                    .map_err(Refusal::undecided)?
            }
        };
        for directory in directories {
            digests.push(directory.index.digest);
            match self.index(&directory).await {
                Ok((index, _room)) => digests.extend(index.blobs().map(|blob| blob.digest)),
                // The worker finds the fault, too, and reports it as that of the task.
                Err(ReadError::Directory(_)) => {}
                Err(error) => return Err(Refusal::undecided(error)),
            }
        }
        digests.sort_unstable();
        digests.dedup();
        Ok(digests)
    }

    async fn read_items(&self, list: BlobReference) -> Result<Vec<Digest>, Refusal> {
        let _room = self.room_for(list.size_bytes).await;
        let checked = async || {
            self.blobs.ensure(&list.digest).await.map_err(Refusal::undecided)?;
            self.blobs.local.verified_path(&list.digest).await.map_err(Refusal::undecided)
        };
        let path = match checked().await {
            // Another copy replaces a damaged one.
            Err(_) if self.blobs.local.damage(&list.digest).is_some() => checked().await?,
            path => path?,
        };
        let read = spawn_blocking(move || {
            let mut digests = Vec::new();
            let walked = walk(&File::open(path)?, |number, line| {
                if let Some(file) = file_of(line) {
                    digests.resize(number as usize, Digest::ZERO);
                    digests.push(file.digest);
                }
                Ok::<(), core::convert::Infallible>(())
            });
            if let Err(WalkError::Io(error)) = walked { Err(error) } else { Ok(digests) }
        });
        read.await.map_err(Refusal::undecided)?.map_err(Refusal::undecided)
    }
}
