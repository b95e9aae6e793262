//! The format of a data directory's records.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use grey_io::atomic_file::{self, Readers};

use crate::credentials::NODE_FILE;
use crate::error::NodeError;
use crate::files::remove_unfinished;

/// The file with the format's number.
pub const FORMAT_FILE: &str = "format";
/// Exists while a restore writes the directory.
pub const RESTORING_FILE: &str = "restoring";
/// Data directories of format 1 have this file, and no format file.
const FIRST_FILE: &str = "certificates.json";
/// The only format that this version reads and writes.
const FORMAT: &str = "5";

/// Whether a server or worker has joined a cluster with this data directory.
pub fn is_node_directory(data_dir: &Path) -> bool {
    // Only a local cluster has `FIRST_FILE`.
    data_dir.join(NODE_FILE).exists() && !data_dir.join(FIRST_FILE).exists()
}

/// Refuses the data directory of a server or worker, in which a local cluster would create another root key.
///
/// # Errors
/// [`NodeError::NotLocal`], or [`NodeError::ForeignFile`].
pub fn check_local_directory(data_dir: &Path) -> Result<(), NodeError> {
    if is_node_directory(data_dir) {
        return Err(NodeError::NotLocal { directory: data_dir.display().to_string() });
    }
    check_foreign_files(data_dir)
}

/// Refuses a new data directory with a file of somebody else that a node would overwrite or remove. Other files may stay,
/// such as a configuration.
fn check_foreign_files(data_dir: &Path) -> Result<(), NodeError> {
    let is_new =
        || [FORMAT_FILE, FIRST_FILE, RESTORING_FILE].iter().all(|name| !data_dir.join(name).exists());
    if !is_new() {
        return Ok(());
    }
    let has_other_byte = |name: &str, is_own: fn(&u8) -> bool| {
        let mut beginning = Vec::new();
        let read =
            File::open(data_dir.join(name)).and_then(|file| file.take(4_096).read_to_end(&mut beginning));
        read.is_ok() && !beginning.iter().all(is_own)
    };
    let mut trees = std::fs::read_dir(data_dir.join("trees")).into_iter().flatten().flatten();
    let found = [
        ("trees", trees.any(|entry| entry.file_name() != "lost+found")),
        ("reserve", has_other_byte("reserve", |byte| *byte == 0)),
        ("tree.hashes", has_other_byte("tree.hashes", |_| false)),
        ("lock", has_other_byte("lock", |byte| byte.is_ascii_digit() || *byte == b'\n')),
    ];
    // A node that has started meanwhile wrote its mark before these files.
    match found.into_iter().find(|(_, is_foreign)| *is_foreign && is_new()) {
        Some((name, _)) => Err(NodeError::ForeignFile { directory: data_dir.display().to_string(), name }),
        None => Ok(()),
    }
}

/// Returns when a data directory was removed or moved. Writes to its open files would succeed, and be lost.
pub async fn until_directory_is_gone(data_dir: &Path) -> NodeError {
    while data_dir.join(FORMAT_FILE).try_exists().unwrap_or(true) {
        crate::rest::pause(Duration::from_secs(1)).await;
    }
    NodeError::DirectoryGone { directory: data_dir.display().to_string() }
}

/// Like [`check_format`], for a server or worker. It refuses the directory of a local cluster: a founder would declare
/// that root to be one of production, with all of its earlier proofs.
pub fn check_node_directory(data_dir: &Path) -> Result<(), NodeError> {
    if data_dir.join(FIRST_FILE).exists() && !data_dir.join(NODE_FILE).exists() {
        return Err(NodeError::IsLocal { directory: data_dir.display().to_string() });
    }
    check_format(data_dir)
}

/// Refuses the remains of an interrupted restore, on which a founder would create another cluster.
pub fn check_restore(data_dir: &Path) -> Result<(), NodeError> {
    if data_dir.join(RESTORING_FILE).exists() {
        return Err(NodeError::RestoreInterrupted { directory: data_dir.display().to_string() });
    }
    Ok(())
}

/// Refuses a directory whose records this version cannot read, and marks a new one. The caller has its lock.
pub fn check_format(data_dir: &Path) -> Result<(), NodeError> {
    check_restore(data_dir)?;
    remove_unfinished(data_dir);
    let path = data_dir.join(FORMAT_FILE);
    let shown = path.display().to_string();
    let found = match std::fs::read_to_string(&path) {
        Ok(text) => text.trim().to_owned(),
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(NodeError::io("read", shown)(error));
        }
        // A directory with keys and without a format file has format 1.
        Err(_) if data_dir.join(FIRST_FILE).exists() => "1".to_owned(),
        Err(_) => {
            check_foreign_files(data_dir)?;
            let written = atomic_file::write(&path, format!("{FORMAT}\n").as_bytes(), Readers::Umask);
            return written.map_err(NodeError::io("write", shown));
        }
    };
    if found == FORMAT {
        return Ok(());
    }
    Err(NodeError::Format { directory: data_dir.display().to_string(), found, supported: FORMAT })
}

#[cfg(test)]
mod tests {
    use grey_io::atomic_file::AtomicFile;

    use super::*;

    #[test]
    fn format_check_removes_the_unfinished_files_of_a_killed_process_and_no_others() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("grey.toml.new"), "").unwrap();
        // The first process dies in a new directory, and the second in a marked one.
        for name in [FORMAT_FILE, "root.key"] {
            std::mem::forget(AtomicFile::create(&directory.path().join(name), Readers::Owner).unwrap());
            check_format(directory.path()).unwrap();
            let entries = directory.path().read_dir().unwrap();
            let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            assert_eq!(names, [FORMAT_FILE, "grey.toml.new"]);
        }
    }
}
