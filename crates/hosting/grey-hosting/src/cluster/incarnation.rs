//! Numbers of a worker's starts. The cluster refuses a lower one than it has seen.

use std::fs;
use std::path::Path;

use grey_io::atomic_file::{self, Readers};

/// The file with the number of the last start.
const INCARNATION_FILE: &str = "incarnation";

/// The number of a start: the time, or 1 more than the last one if the clock was set back meanwhile. A worker whose disk
/// is full starts all the same, because the number matters only after such a change of the clock.
pub(super) fn next_incarnation(directory: &Path, now_ms: u64) -> u64 {
    let path = directory.join(INCARNATION_FILE);
    // Earlier versions have no such file.
    let last = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u64>().ok());
    let next = last.map_or(now_ms, |last| now_ms.max(last.saturating_add(1)));
    if let Err(error) = atomic_file::write(&path, format!("{next}\n").as_bytes(), Readers::Umask) {
        tracing::warn!(%error, file = %path.display(), "cannot save the worker's start counter");
    }
    next
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn incarnation_rises_although_the_clock_was_set_back() {
        let directory = tempfile::tempdir().unwrap();
        let next = |now_ms| next_incarnation(directory.path(), now_ms);
        assert_eq!((next(5_000), next(9_000), next(6_000), next(20_000)), (5_000, 9_000, 9_001, 20_000));
        fs::write(directory.path().join(INCARNATION_FILE), "").unwrap();
        assert_eq!(next(7_000), 7_000);
        // The file cannot be written. The worker starts nevertheless.
        fs::remove_file(directory.path().join(INCARNATION_FILE)).unwrap();
        fs::create_dir(directory.path().join(INCARNATION_FILE)).unwrap();
        assert_eq!(next(8_000), 8_000);
    }
}
