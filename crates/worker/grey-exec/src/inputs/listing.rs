//! The entries of packs without their content. With them, a pack is hashed once, and read only if a file is written.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use grey_directory::{Blob, DirectoryError, Entry, Kind, Pack, entries_of};
use parking_lot::Mutex;

/// The memory for all listings: enough for about a million files.
const MAX_BYTES: usize = 96 << 20;
/// The memory for a listing beside its entries.
const OVERHEAD_BYTES: usize = 256;

pub(super) struct Listing {
    /// The same pack, but with every file named by its digest.
    entries: Vec<u8>,
    /// For each entry, the start of its content, if that is in the pack.
    starts: Vec<Option<u32>>,
}

impl Listing {
    pub(super) fn of(pack: &[u8]) -> Result<Listing, DirectoryError> {
        let mut entries = Pack::default();
        let mut starts = Vec::new();
        for entry in entries_of(pack) {
            let mut entry = entry?;
            let mut start = None;
            if let Kind::Small { executable, bytes } = entry.kind {
                start = u32::try_from(bytes.as_ptr().addr() - pack.as_ptr().addr()).ok();
                entry.kind = Kind::Named { executable, blob: Blob::of(bytes) };
            }
            entries.add(&entry);
            starts.push(start);
        }
        Ok(Listing { entries: entries.into_bytes(), starts })
    }

    /// Each entry, with the start of its content in the pack.
    pub(super) fn entries(&self) -> impl Iterator<Item = (Entry<'_>, Option<usize>)> {
        let starts = self.starts.iter().map(|start| start.map(|start| start as usize));
        entries_of(&self.entries).flatten().zip(starts)
    }

    fn memory_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.entries.capacity() + size_of_val(self.starts.as_slice())
    }
}

#[derive(Default)]
struct Known {
    by_pack: BTreeMap<Blob, Arc<Listing>>,
    /// The oldest first.
    packs: VecDeque<Blob>,
    memory_bytes: usize,
}

/// The listings of the latest packs.
#[derive(Default)]
pub(super) struct Listings(Mutex<Known>);

impl Listings {
    pub(super) fn get(&self, pack: &Blob) -> Option<Arc<Listing>> {
        self.0.lock().by_pack.get(pack).cloned()
    }

    pub(super) fn add(&self, pack: Blob, listing: Listing) -> Arc<Listing> {
        let listing = Arc::new(listing);
        let mut known = self.0.lock();
        if let Some(earlier) = known.by_pack.get(&pack) {
            return earlier.clone();
        }
        known.by_pack.insert(pack, listing.clone());
        known.packs.push_back(pack);
        known.memory_bytes += listing.memory_bytes();
        while known.memory_bytes > MAX_BYTES
            && let Some(oldest) = known.packs.pop_front()
        {
            known.memory_bytes -= known.by_pack.remove(&oldest).map_or(0, |listing| listing.memory_bytes());
        }
        listing
    }
}
