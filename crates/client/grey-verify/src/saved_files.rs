//! The files of a saved result, as a verifier compares them.

use std::collections::BTreeSet;
use std::path::Path;

use grey_client::error::Error;
use grey_client::files::reading::{digest_of, unreadable};
use grey_client::system::is_executable;
use grey_directory::{Summary, WHOLE_RESULT};
use grey_proof::{DIRECTORY_MARK, Digest, EvidenceFile};

/// Maximum number of files of a result, and so of files to compare.
const MAX_FILES: usize = 100_000;
/// Windows has none, so an honest copy of a result lacks it there.
pub(crate) const HAS_EXECUTABLE_BIT: bool = cfg!(unix);

pub(crate) fn is_of_file_manager(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    grey_files::is_of_file_manager(name.as_encoded_bytes()) && path.is_file()
}

/// Every file below a directory, by its path from there. A directory also yields its mark, if the result has one.
pub fn files_below(directory: &Path, signed: &BTreeSet<&[u8]>) -> Result<Vec<EvidenceFile>, Error> {
    if signed.contains(WHOLE_RESULT) {
        let Summary { digest, size_bytes, .. } = grey_inputs::summary_of_results(directory)?;
        return Ok(vec![EvidenceFile { path: WHOLE_RESULT.to_vec(), executable: false, size_bytes, digest }]);
    }
    let mut files = Vec::new();
    let mut folders = vec![directory.to_path_buf()];
    let relative = |path: &Path| grey_files::portable(path.strip_prefix(directory).unwrap_or(path));
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).map_err(|error| unreadable(&folder, &error))? {
            let path = entry.map_err(|error| unreadable(&folder, &error))?.path();
            let facts = path.symlink_metadata().map_err(|error| unreadable(&path, &error))?;
            if facts.is_dir() {
                folders.push(path);
                continue;
            }
            if is_of_file_manager(&path) && !signed.contains(relative(&path).as_slice()) {
                continue;
            }
            if files.len() >= MAX_FILES {
                return Err(Error::usage(format!("{} has more than {MAX_FILES} files", directory.display())));
            }
            // A result has no links and no pipes. No signed file has this size, so the check fails.
            let (size_bytes, digest) =
                if facts.is_file() { digest_of(&path)? } else { (u64::MAX, Digest::of(&[])) };
            let path = relative(&path);
            let executable = is_executable(&facts);
            files.push(EvidenceFile { path, executable, size_bytes, digest });
        }
        let mark = folder.join(DIRECTORY_MARK);
        let path = relative(&mark);
        if signed.contains(path.as_slice()) && !mark.exists() {
            files.push(EvidenceFile { path, executable: false, size_bytes: 0, digest: Digest::of(&[]) });
        }
    }
    Ok(files)
}
