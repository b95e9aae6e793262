//! Tells a worker that has restarted from one that has started from a copy of its data directory. Only the first one
//! knows that the attempts which it does not find are gone. The original of a copy may still run them.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use grey_proof::Digest;

/// The file with the place of the last worker that has registered from this directory.
const PLACE_FILE: &str = "place";
/// Files that differ between machines. A copy of a whole disk keeps the first one, and only root can read the second.
const MACHINE_FILES: [&str; 2] = ["/etc/machine-id", "/sys/class/dmi/id/product_uuid"];

/// The machine and the directory in which this worker runs.
pub(super) struct Place {
    file: PathBuf,
    /// `None` if the directory cannot be examined.
    digest: Option<String>,
}

impl Place {
    pub(super) fn of(directory: &Path) -> Place {
        // The number of a device may change at a boot. Inode and time of creation stay, and change with a copy.
        let digest = fs::metadata(directory).ok().map(|metadata| {
            let machine = MACHINE_FILES.map(|file| fs::read(file).ok());
            Digest::of(format!("{machine:?} {} {:?}", metadata.ino(), metadata.created().ok()).as_bytes())
                .to_string()
        });
        Place { file: directory.join(PLACE_FILE), digest }
    }

    /// Whether the last worker that has registered from this directory ran here.
    pub(super) fn is_unchanged(&self) -> bool {
        self.digest.is_some() && fs::read_to_string(&self.file).ok() == self.digest
    }

    /// Records that this worker has registered. Without the record, the cluster only waits longer after a reboot.
    pub(super) fn record(&self) {
        let Some(digest) = self.digest.as_ref().filter(|_| !self.is_unchanged()) else { return };
        if let Err(error) = fs::write(&self.file, digest) {
            tracing::warn!(%error, file = %self.file.display(), "the place of this worker cannot be kept");
        }
    }

    /// Records that another worker has registered with this one's key.
    pub(super) fn forget(&self) {
        // A missing file is the wanted result.
        let _ = fs::remove_file(&self.file);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn place_is_unchanged_after_a_restart_and_not_in_a_copy() {
        let (original, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        assert!(!Place::of(original.path()).is_unchanged(), "no worker has registered from it");
        Place::of(original.path()).record();
        assert!(Place::of(original.path()).is_unchanged());
        fs::copy(original.path().join(PLACE_FILE), copy.path().join(PLACE_FILE)).unwrap();
        assert!(!Place::of(copy.path()).is_unchanged());
        Place::of(original.path()).forget();
        assert!(!Place::of(original.path()).is_unchanged());
    }
}
