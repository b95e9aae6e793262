//! Remembers the versions of unpinned requirements on the user's machine, as a virtual environment would. The cluster's
//! cache cannot: its keys change with isolation and quotas, and its results expire.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use grey_inputs::{read_bounded, remove_old_records};
use grey_io::atomic_file::write_cached;
use grey_proof::{Digest, DigestBuilder};

use super::builder::MAX_READ_BYTES;
use crate::clock::wall_ms;
use crate::system::cache_directory;

/// A file in the user's cache. Without it, the next command prints the versions that it gets, so errors are ignored.
pub(super) struct Record(Option<PathBuf>);

impl Record {
    fn new(path: &Path, subject: &str) -> Record {
        let mut name = DigestBuilder::domain("grey/versions/v1");
        name.field(path.as_os_str().as_encoded_bytes());
        name.field(subject.as_bytes());
        Record(cache_directory().map(|cache| cache.join("versions").join(name.finish().to_string())))
    }

    pub(super) fn of_resolution(project: &Path, requirements: Digest) -> Record {
        Record::new(project, &requirements.to_string())
    }

    pub(super) fn of_python(source: &Path) -> Record {
        Record::new(source, "python")
    }

    pub(super) fn read(&self) -> Option<Vec<u8>> {
        let file = self.0.as_ref()?;
        // A record that is in use never expires.
        let now = UNIX_EPOCH + Duration::from_millis(wall_ms());
        drop(std::fs::File::options().write(true).open(file).and_then(|open| open.set_modified(now)));
        read_bounded(file, MAX_READ_BYTES).ok().filter(|bytes| !bytes.is_empty())
    }

    pub(super) fn write(&self, bytes: &[u8]) {
        let Some((file, folder)) = self.0.as_ref().and_then(|file| Some((file, file.parent()?))) else {
            return;
        };
        remove_old_records(folder);
        drop(std::fs::create_dir_all(folder).and_then(|()| write_cached(file, bytes)));
    }
}

/// Records the versions that the user gets for a file of requirements, and returns whether the last ones differ.
pub(super) fn have_changed(file: &Path, versions: &[String]) -> bool {
    let (record, text) = (Record::new(file, "shown"), versions.join(" "));
    let is_new = record.read().unwrap_or_default() != text.as_bytes();
    if is_new {
        record.write(text.as_bytes());
    }
    is_new
}
