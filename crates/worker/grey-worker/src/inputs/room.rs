//! Makes room on the worker's disk for an attempt: for the `disk` that it reserves, and for its inputs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_blob::Hold;
use grey_core::{TaskSpec, amount};
use grey_node::attempts::room_wait::{ROOM_RETRY_INTERVAL, could_hold, waits_for_room};
use grey_node::blobs::directories;
use grey_node::error::GatherError;
use grey_node::spawn::spawn_blocking;

use super::Inputs;

/// The wait for the caches and for other attempts, before another worker gets its chance.
const ROOM_TIMEOUT: Duration = Duration::from_secs(15);

impl Inputs {
    fn free_bytes(&self) -> u64 {
        // A disk that cannot be measured reports its error at the next write.
        grey_disk::free_bytes(self.blobs.local.directory()).unwrap_or(u64::MAX)
    }

    /// Whether an attempt without inputs can start at once.
    pub(crate) fn has_room(&self, spec: &TaskSpec) -> bool {
        spec.resources.disk_bytes == 0 || spec.resources.disk_bytes <= self.free_bytes()
    }

    /// Evicts from the caches until the attempt fits. Its inputs stay as long as `hold`.
    pub(crate) async fn make_room(&self, spec: &TaskSpec, hold: &mut Hold) -> Result<(), GatherError> {
        if spec.input_bytes().saturating_add(spec.resources.disk_bytes) <= self.free_bytes() {
            return Ok(());
        }
        let mut blobs = Vec::from_iter(spec.inputs.iter().map(|input| input.blob).chain(spec.stdin));
        for directory in spec.options.directories.iter().flatten().map(|directory| &directory.content) {
            self.path(&directory.index, hold).await?;
            blobs.extend(directories::index(&self.blobs, directory).await?.blobs());
        }
        let blobs = BTreeMap::from_iter(blobs.into_iter().map(|blob| (blob.digest, blob.size_bytes)));
        blobs.keys().for_each(|digest| hold.add(*digest));
        let begun = Instant::now();
        loop {
            let lacking = blobs.iter().filter(|(digest, _)| self.blobs.lacks_own_copy(digest));
            let needed_bytes = lacking
                .map(|(_, size_bytes)| *size_bytes)
                .fold(spec.resources.disk_bytes, u64::saturating_add);
            let free_bytes = self.free_bytes();
            if needed_bytes <= free_bytes {
                return Ok(());
            }
            let reason = format!(
                "it needs {} for its `disk` and its inputs, and the worker's disk has {} free",
                amount::size(needed_bytes),
                amount::size(free_bytes)
            );
            let all_bytes = blobs.values().copied().fold(spec.resources.disk_bytes, u64::saturating_add);
            if !could_hold(self.blobs.local.directory(), all_bytes) {
                return Err(GatherError::Absent(reason));
            }
            if begun.elapsed() >= ROOM_TIMEOUT {
                return Err(GatherError::NoRoom(reason));
            }
            // The cache of blobs shrinks at its next sweep.
            waits_for_room(&reason);
            let evict_caches = self.evict_caches.clone();
            drop(spawn_blocking(move || evict_caches()).await);
            let trees = self.trees.clone();
            drop(spawn_blocking(move || trees.evict_unused(needed_bytes - free_bytes)).await);
            tokio::time::sleep(ROOM_RETRY_INTERVAL).await;
        }
    }
}
