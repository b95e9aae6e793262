//! Removes blobs from a worker that has no server in its process. Its blobs are a cache: the servers have every input,
//! and every output before its result is reported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant, SystemTime};

use grey_blob::{BlobError, BlobStore, Swept};
use grey_node::attempts::messages::WorkerMessage;
use grey_node::attempts::room_wait::take_lack_of_room;
use grey_node::spawn::spawn_blocking;
use grey_proof::Digest;
use tokio::sync::oneshot;

/// The pause between sweeps, and its minimum as a multiple of the last sweep's duration.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
const MIN_PAUSE_FACTOR: u32 = 20;
/// Ages of the blobs that stay, in the steps of a cache that is too large. The last step keeps none.
const SHORTER_AGES: [Option<Duration>; 4] =
    [Some(Duration::from_secs(3_600)), Some(Duration::from_secs(600)), Some(Duration::from_secs(120)), None];
/// Later than the time of any blob, also after the clock was set back.
const FAR_AHEAD: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// The blobs of a worker.
#[derive(Clone)]
pub struct BlobCache {
    pub blobs: Arc<BlobStore>,
    pub worker: Sender<WorkerMessage>,
    /// How long a blob stays after its last use.
    pub max_age: Duration,
}

impl BlobCache {
    /// Sweeps the cache at intervals, until the process ends.
    pub async fn run(self) {
        let mut pause = SWEEP_INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let (cache, begun) = (self.clone(), Instant::now());
            let shrink = move || {
                // A disk that cannot be measured reports its error at the next write.
                let free_bytes = || grey_disk::free_bytes(cache.blobs.directory()).unwrap_or(u64::MAX);
                let lacks_room = take_lack_of_room();
                cache.shrink(|| if lacks_room { 0 } else { free_bytes() })
            };
            if let Ok(Err(error)) = spawn_blocking(shrink).await {
                tracing::warn!(%error, "removing unused inputs and outputs failed; they keep their disk space");
            }
            pause = SWEEP_INTERVAL.max(begun.elapsed() * MIN_PAUSE_FACTOR);
        }
    }

    /// Removes expired blobs, and then younger ones until the rest has at most `limit_bytes`.
    fn shrink(&self, limit_bytes: impl Fn() -> u64) -> Result<(), BlobError> {
        let shorter = SHORTER_AGES.into_iter().filter(|age| age.is_none_or(|age| age < self.max_age));
        for age in std::iter::once(Some(self.max_age)).chain(shorter) {
            let now = SystemTime::now();
            let cutoff = age.map_or(Some(now + FAR_AHEAD), |age| now.checked_sub(age));
            let swept = self.sweep(cutoff.unwrap_or(SystemTime::UNIX_EPOCH))?;
            if swept.removed > 0 {
                tracing::debug!(blobs = swept.removed, bytes = swept.removed_bytes, "removed cached blobs");
            }
            if swept.bytes <= limit_bytes() {
                break;
            }
        }
        Ok(())
    }

    /// Removes the blobs that were last used before `cutoff`, except those of attempts and of unreported results.
    fn sweep(&self, cutoff: SystemTime) -> Result<Swept, BlobError> {
        let mut sweep = self.blobs.begin_sweep().up_to(cutoff);
        // Asked after the begin of the sweep, because a hold ends when the worker knows its result.
        let (reply, answer) = oneshot::channel();
        drop(self.worker.send(WorkerMessage::Unreported(reply)));
        let Ok(unreported) = answer.blocking_recv() else { return Ok(Swept::default()) };
        let unreported: BTreeSet<Digest> = unreported.into_iter().collect();
        for folder in 0..=u8::MAX {
            sweep.folder::<BlobError>(folder, |digest| unreported.contains(digest), || Ok(()), || Ok(()))?;
        }
        Ok(sweep.swept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrink_removes_expired_blobs_then_the_oldest_and_never_those_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let blobs = Arc::new(BlobStore::open(directory.path()).unwrap());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let put = |letter: u8, age_s: u64| {
            let used = SystemTime::now() - Duration::from_secs(age_s);
            runtime.block_on(blobs.put(vec![letter; 100].into(), Some(used))).unwrap()
        };
        let all = [put(0, 4_000), put(1, 700), put(2, 0), put(3, 4_000), put(4, 4_000)];
        let [.., held, unreported] = all;
        let mut hold = blobs.hold();
        hold.add(held);
        let (worker, messages) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            while let Ok(WorkerMessage::Unreported(reply)) = messages.recv() {
                reply.send(vec![unreported]).unwrap();
            }
        });
        let cache = BlobCache { blobs: blobs.clone(), worker, max_age: Duration::from_secs(3_600) };
        let left = |limit_bytes: u64| {
            cache.shrink(|| limit_bytes).unwrap();
            all.map(|digest| blobs.path_of(&digest).exists())
        };
        assert_eq!(left(400), [false, true, true, true, true]);
        assert_eq!(left(399), [false, false, true, true, true]);
        assert_eq!(left(0), [false, false, false, true, true]);
        drop(hold);
        assert_eq!(left(u64::MAX), [false, false, false, false, true]);
    }
}
