//! The disk space that new content leaves. Large content leaves more, so that it cannot keep small tasks from running.

use std::path::Path;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The largest content that counts as small.
const SMALL_BYTES: u64 = 256 << 10;
/// How long a refusal shows that content is held back. Its sender tries again far sooner.
const REFUSAL_SHOWN: Duration = Duration::from_secs(20);

/// The free bytes that content leaves on its disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct Margins {
    pub small_bytes: u64,
    pub large_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Room {
    pub(crate) margins: Margins,
    refused_at: Mutex<Option<Instant>>,
}

/// A disk that cannot be measured reports its error at the next write.
fn free_bytes(directory: &Path) -> u64 {
    rustix::fs::statvfs(directory).map_or(u64::MAX, |facts| facts.f_bavail.saturating_mul(facts.f_frsize))
}

impl Room {
    /// Whether `more_bytes` fit, with which the content has `size_bytes`.
    pub(crate) fn takes(&self, directory: &Path, more_bytes: u64, size_bytes: u64) -> bool {
        let margin =
            if size_bytes > SMALL_BYTES { self.margins.large_bytes } else { self.margins.small_bytes };
        let fits = margin == 0 || more_bytes <= free_bytes(directory).saturating_sub(margin);
        if !fits {
            *self.refused_at.lock() = Some(Instant::now());
        }
        fits
    }

    pub(crate) fn has_refused_lately(&self) -> bool {
        self.refused_at.lock().is_some_and(|at| at.elapsed() < REFUSAL_SHOWN)
    }

    pub(crate) fn holds_back(&self, directory: &Path) -> bool {
        self.has_refused_lately() || free_bytes(directory) < self.margins.large_bytes
    }
}
