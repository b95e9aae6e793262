//! Small files of a data directory, written atomically and durably.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::{Duration, Instant};

use grey_disk::{DirectoryLock, StoreError};
use grey_io::atomic_file::{self, Readers};
use grey_proof::{Digest, SigningKey};

use crate::error::NodeError;
use crate::random::random;

/// The longest wait for the lock of a directory, and the time between 2 tries.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// Reads a secret of 32 bytes, written as hexadecimal digits, or creates it.
pub fn secret(directory: &Path, name: &str) -> Result<[u8; 32], NodeError> {
    match secret_in(&directory.join(name)) {
        Err(NodeError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            let bytes = random()?;
            write_new(directory, name, format!("{}\n", Digest(bytes)).as_bytes())?;
            Ok(bytes)
        }
        found => found,
    }
}

/// Reads the secret in a file.
pub(crate) fn secret_in(path: &Path) -> Result<[u8; 32], NodeError> {
    let mut text = String::new();
    let file = File::open(path).map_err(NodeError::io("read", path.display()))?;
    let damaged = |reason: String| NodeError::DamagedKey { file: path.display().to_string(), reason };
    file.take(256).read_to_string(&mut text).map_err(|error| damaged(error.to_string()))?;
    let digits: Digest = text.trim_end().parse().map_err(|_| {
        damaged("64 hexadecimal digits are expected; restore it from a copy, or begin with another data directory".to_owned())
    })?;
    Ok(digits.0)
}

/// Reads the root key in a file that the operator has named. Such a file is more likely the wrong one than damaged.
pub fn root_key_in(path: &Path) -> Result<SigningKey, NodeError> {
    match secret_in(path) {
        Err(NodeError::DamagedKey { file, .. }) => Err(NodeError::Config(format!(
            "{file} is not a root key: a key has 64 hexadecimal digits; name the file `root.key` of `grey cluster init`"
        ))),
        seed => Ok(SigningKey::from_seed(seed?)),
    }
}

/// Writes a file atomically and durably. Only its owner can read it.
pub fn write_new(directory: &Path, name: &str, content: &[u8]) -> Result<(), NodeError> {
    let path = directory.join(name);
    atomic_file::write(&path, content, Readers::Owner).map_err(NodeError::io("write", path.display()))
}

/// Makes a rename durable.
pub fn sync_directory(directory: &Path) -> Result<(), NodeError> {
    atomic_file::sync_directory(directory).map_err(NodeError::io("sync", directory.display()))
}

/// Removes the files that a killed process was writing, because they may hold keys. The caller has the lock.
pub fn remove_unfinished(directory: &Path) {
    // Nothing reads these files, so they never keep a node from starting.
    if let Err(error) = atomic_file::remove_unfinished(directory) {
        tracing::warn!(%error, directory = %directory.display(), "cannot remove unfinished files");
    }
}

/// Locks a node's data directory. A process that was killed a moment ago holds the lock until its last thread has ended.
pub fn lock_after_predecessor(directory: &Path) -> Result<DirectoryLock, StoreError> {
    let begun = Instant::now();
    loop {
        match DirectoryLock::take(directory) {
            Err(StoreError::Locked { .. }) if begun.elapsed() < LOCK_TIMEOUT => {
                std::thread::sleep(LOCK_INTERVAL)
            }
            taken => return taken,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_waits_for_a_predecessor_that_ends_and_not_for_one_that_stays() {
        let directory = tempfile::tempdir().unwrap();
        let held = DirectoryLock::take(directory.path()).unwrap();
        assert!(matches!(lock_after_predecessor(directory.path()), Err(StoreError::Locked { .. })));
        std::thread::spawn(move || {
            std::thread::sleep(LOCK_INTERVAL);
            drop(held);
        });
        assert!(lock_after_predecessor(directory.path()).is_ok());
    }
}
