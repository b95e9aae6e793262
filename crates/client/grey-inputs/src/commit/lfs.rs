//! The pointers that a commit has in place of the files in Git LFS.

use std::fs::File;
use std::path::{Path, PathBuf};

use grey_directory::Blob;

use crate::reading::{digest_of, read_bounded};

const START: &str = "version https://git-lfs.github.com/spec/v1\noid sha256:";
const MAX_POINTER_BYTES: u64 = 1_024;

pub(super) fn pointer(Blob { digest, size_bytes }: Blob) -> String {
    format!("{START}{digest}\nsize {size_bytes}\n")
}

/// The file that a pointer names. `None` for any other file.
pub(super) fn target_of(file: &Path) -> Option<Blob> {
    let facts = file.symlink_metadata().ok()?;
    if !facts.is_file() || facts.len() > MAX_POINTER_BYTES {
        return None;
    }
    let text = String::from_utf8(read_bounded(file, MAX_POINTER_BYTES).ok()?).ok()?;
    let (digest, size) = text.strip_prefix(START)?.strip_suffix('\n')?.split_once("\nsize ")?;
    Some(Blob { digest: digest.parse().ok()?, size_bytes: size.parse().ok()? })
}

/// The place at which `git lfs fetch` keeps a file, below the common directory of a repository.
pub(super) fn object_path(common: &Path, blob: Blob) -> PathBuf {
    let [first, second, ..] = blob.digest.0;
    common.join(format!("lfs/objects/{first:02x}/{second:02x}/{}", blob.digest))
}

pub(super) fn is_copy_of(blob: Blob, file: &Path) -> bool {
    let has_size = file.metadata().is_ok_and(|facts| facts.is_file() && facts.len() == blob.size_bytes);
    let read = || digest_of(&mut File::open(file)?, |_| Ok(()));
    has_size && read().is_ok_and(|found| found == (blob.size_bytes, blob.digest))
}
