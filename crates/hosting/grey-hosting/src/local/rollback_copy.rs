//! The copy of a local cluster's data from before its feature level rises. Nobody confirms that step, and the earlier
//! version cannot read the new level, so the copy is the owner's only way back.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use grey_server::backup::keep_copy_of_level;

/// Files that belong to the running process, and not to the data.
const LEFT_OUT: [&str; 4] = ["lock", grey_disk::HOST_FILE, "reserve", "grey.log"];
/// The only folder with data. The others are caches and work directories.
const BLOBS: &str = "blobs";

/// Copies the data into a folder of the directory, which is itself a data directory. No store may be open.
pub(crate) fn keep_rollback_copy(data_dir: &Path, in_force: u16) -> io::Result<PathBuf> {
    keep_copy_of_level(data_dir, in_force, |folder| copy_data(data_dir, folder))
}

fn copy_data(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == BLOBS {
            link_tree(&entry.path(), &to.join(name))?;
        } else if entry.path().is_file() && !LEFT_OUT.iter().any(|left_out| name == *left_out) {
            copy_file(&entry.path(), &to.join(name))?;
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

/// Blobs never change, so hard links copy them without further space.
fn link_tree(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            link_tree(&path, &target)?;
        } else {
            fs::hard_link(&path, &target).or_else(|_| copy_file(&path, &target))?;
        }
    }
    File::open(to)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn rollback_copy_has_the_data_shares_blobs_and_replaces_an_earlier_one() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        for folder in ["blobs/ab", "attempts/t1", "before-level-35/old", "before-level-35.part/old"] {
            fs::create_dir_all(data.join(folder)).unwrap();
        }
        for file in ["format", "log.redb", "lock", "reserve", "grey.log", "blobs/ab/cd"] {
            fs::write(data.join(file), file).unwrap();
        }
        let copy = keep_rollback_copy(data, 34).unwrap();
        assert_eq!(copy, data.join("before-level-35"));
        assert_eq!(names(&copy), ["blobs", "format", "log.redb"]);
        assert!(!data.join("before-level-35.part").exists());
        fs::write(data.join("log.redb"), "later").unwrap();
        assert_eq!(fs::read_to_string(copy.join("log.redb")).unwrap(), "log.redb");
        assert_eq!(fs::metadata(copy.join("blobs/ab/cd")).unwrap().nlink(), 2);
        assert_eq!(fs::metadata(&copy).unwrap().mode() & 0o777, 0o700);
    }

    #[test]
    fn rollback_copy_after_an_interrupted_raise_leaves_the_one_from_before_it() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        fs::write(data.join("log.redb"), "level 8").unwrap();
        let first = keep_rollback_copy(data, 8).unwrap();
        fs::write(data.join("log.redb"), "level 20").unwrap();
        keep_rollback_copy(data, 20).unwrap();
        assert_eq!(fs::read_to_string(first.join("log.redb")).unwrap(), "level 8");
    }

    #[test]
    fn failed_rollback_copy_leaves_the_earlier_one_and_no_part() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        fs::create_dir_all(data.join("before-level-35/old")).unwrap();
        fs::write(data.join(BLOBS), "no folder").unwrap();
        keep_rollback_copy(data, 34).unwrap_err();
        assert_eq!(names(data), ["before-level-35", BLOBS]);
        assert_eq!(names(&data.join("before-level-35")), ["old"]);
    }
}
