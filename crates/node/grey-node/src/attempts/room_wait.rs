//! Waiting for disk space or a bucket, for the results and inputs of tasks.

use core::fmt::Display;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::blobs::BlobsError;

/// The first and the longest delay before a retry on a full disk.
pub const ROOM_RETRY_INTERVAL: Duration = Duration::from_millis(500);
const MAX_ROOM_RETRY_INTERVAL: Duration = Duration::from_secs(8);
/// How often the log reports a full disk.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

/// A process has one worker, and so one disk.
static LACKS_ROOM: AtomicBool = AtomicBool::new(false);
static LAST_WAIT: Mutex<Option<Instant>> = Mutex::new(None);

/// The delays between the retries of one write. Each is twice as long as the one before, up to the longest.
pub struct RoomWait(Duration);

impl Default for RoomWait {
    fn default() -> RoomWait {
        RoomWait(ROOM_RETRY_INTERVAL)
    }
}

impl RoomWait {
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.0).await;
        self.0 = (self.0 * 2).min(MAX_ROOM_RETRY_INTERVAL);
    }
}

/// Whether a write has waited for disk space since the last call.
pub fn take_lack_of_room() -> bool {
    LACKS_ROOM.swap(false, Ordering::Relaxed)
}

/// Whether a write of this process waits for disk space now.
pub fn is_waiting_for_room() -> bool {
    let last = *LAST_WAIT.lock();
    last.is_some_and(|at| at.elapsed() < MAX_ROOM_RETRY_INTERVAL + ROOM_RETRY_INTERVAL)
}

/// Notes that something waits for disk space, and logs it at most once per minute.
pub fn waits_for_room(error: &dyn Display) {
    static SAID: Mutex<Option<Instant>> = Mutex::new(None);
    LACKS_ROOM.store(true, Ordering::Relaxed);
    *LAST_WAIT.lock() = Some(Instant::now());
    if is_time_to_say(&SAID) {
        tracing::warn!(%error, "the disk is full; results or inputs of tasks wait for space");
    }
}

/// Whether a transfer has to wait, because a disk is full or the bucket fails. Logs the reason at most once per minute.
pub fn waits_after(error: &BlobsError) -> bool {
    static SAID: Mutex<Option<Instant>> = Mutex::new(None);
    if error.is_full() {
        waits_for_room(error);
    } else if let BlobsError::Bucket(_) = error {
        if is_time_to_say(&SAID) {
            tracing::warn!(%error, "results or inputs of tasks wait for the bucket");
        }
    } else {
        return false;
    }
    true
}

fn is_time_to_say(said: &Mutex<Option<Instant>>) -> bool {
    let mut said = said.lock();
    let is_time = said.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL);
    if is_time {
        *said = Some(Instant::now());
    }
    is_time
}

/// Whether the disk of a directory could hold this size if it were empty.
pub fn could_hold(directory: &Path, size_bytes: u64) -> bool {
    grey_disk::total_bytes(directory).is_ok_and(|total_bytes| size_bytes <= total_bytes)
}
