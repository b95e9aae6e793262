//! A worker with a full disk returns the tasks that it cannot start, and takes no others until it has room.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use grey_agent::Agent;
use grey_core::AttemptId;

/// A disk with less free space is full.
const MIN_FREE_BYTES: u64 = 4 * 1024 * 1024;
/// How long the disk is full before the pause. The cache of blobs makes room meanwhile.
const FULL_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pauses and resumes a worker by the free space of its disk.
pub(crate) struct DiskPause {
    directory: PathBuf,
    /// Attempts whose program has not started yet.
    starting: BTreeSet<AttemptId>,
    checked: Instant,
    /// The last check that found room.
    had_room: Instant,
    is_paused: bool,
}

impl DiskPause {
    pub(crate) fn new(directory: PathBuf) -> DiskPause {
        let now = Instant::now();
        DiskPause { directory, starting: BTreeSet::new(), checked: now, had_room: now, is_paused: false }
    }

    pub(crate) fn starts(&mut self, attempt: AttemptId) {
        self.starting.insert(attempt);
    }

    /// Notes that an attempt has started or ended.
    pub(crate) fn waits_no_more(&mut self, attempt: &AttemptId) {
        self.starting.remove(attempt);
    }

    /// Pauses or resumes the agent if that is due. Call this periodically.
    pub(crate) fn check(&mut self, agent: &mut Agent) {
        if self.checked.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.checked = Instant::now();
        let lacks_bytes = grey_disk::free_bytes(&self.directory).is_ok_and(|free| free < MIN_FREE_BYTES);
        if !lacks_bytes && !grey_disk::lacks_inodes(&self.directory) {
            self.had_room = self.checked;
            if self.is_paused && agent.resume() {
                self.is_paused = false;
                tracing::info!("the disk has room again; this worker takes tasks");
            }
        } else if !self.is_paused && self.had_room.elapsed() >= FULL_TIMEOUT {
            self.is_paused = true;
            agent.pause(Some(grey_core::Closure::DiskFull), |attempt| self.starting.contains(attempt));
            tracing::warn!(
                "the disk is full; this worker returns the tasks that have not started, and takes no others"
            );
        }
    }
}
