//! Remembers the unpinned versions that the user has last seen. A cached environment can have others: a colleague has
//! refreshed it, or it was built for other workers on another day.

use std::path::Path;

use grey_proof::Digest;
use grey_taskfile::inputs::{read_bounded, remove_old_records};

use crate::cli::system::cache_directory;

/// Records the versions for a file of requirements, and returns whether they differ from the last record.
pub(super) fn have_changed(file: &Path, versions: &[String]) -> bool {
    let Some(folder) = cache_directory().map(|cache| cache.join("versions")) else { return true };
    remove_old_records(&folder);
    let record = folder.join(Digest::of(file.as_os_str().as_encoded_bytes()).to_string());
    let text = versions.join(" ");
    let is_new = read_bounded(&record, text.len() as u64 + 1).unwrap_or_default() != text.as_bytes();
    if is_new {
        // Without the record, the next command only prints them again.
        drop(std::fs::create_dir_all(&folder).and_then(|()| std::fs::write(record, text)));
    }
    is_new
}
