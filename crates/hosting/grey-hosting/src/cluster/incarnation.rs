//! Numbers of a worker's starts. The cluster refuses a lower one than it has seen.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

/// The file with the number of the last start.
const INCARNATION_FILE: &str = "incarnation";

/// The number of a start: the time, or 1 more than the last one if the clock was set back meanwhile. A worker whose disk
/// is full starts all the same, because the number matters only after such a change of the clock.
pub(super) fn next_incarnation(directory: &Path, now_ms: u64) -> u64 {
    let path = directory.join(INCARNATION_FILE);
    // Earlier versions have no such file.
    let last = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u64>().ok());
    let next = last.map_or(now_ms, |last| now_ms.max(last.saturating_add(1)));
    let part = path.with_extension("part");
    let write = || -> std::io::Result<()> {
        let mut file = File::create(&part)?;
        writeln!(file, "{next}")?;
        file.sync_all()?;
        fs::rename(&part, &path)?;
        File::open(directory)?.sync_all()
    };
    if let Err(error) = write() {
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
        fs::create_dir(directory.path().join("incarnation.part")).unwrap();
        assert_eq!(next(8_000), 8_000);
    }
}
