//! The copy of a local cluster's data from before its feature level rises. Nobody confirms that step, and the earlier
//! version cannot read the new level, so the copy is the owner's only way back.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Files that belong to the running process, and not to the data.
const LEFT_OUT: [&str; 4] = ["lock", grey_disk::HOST_FILE, "reserve", "grey.log"];
/// The only folder with data. The others are caches and work directories.
const BLOBS: &str = "blobs";

/// Copies the data into a folder of the directory, which is itself a data directory. No store may be open. The folder
/// appears only when it is complete, and replaces an earlier one of the same level.
pub(crate) fn keep_rollback_copy(data_dir: &Path, in_force: u16) -> io::Result<PathBuf> {
    // The level rises in steps, and a crash can end them halfway. With the last level in its name, the copy of the next
    // start would replace the only one that the earlier version can open.
    let copy = data_dir.join(format!("before-level-{}", in_force + 1));
    let part = copy.with_extension("part");
    let copied = remove(&part).and_then(|()| copy_data(data_dir, &part)).and_then(|()| {
        remove(&copy)?;
        fs::rename(&part, &copy)?;
        File::open(data_dir)?.sync_all()
    });
    if copied.is_err() {
        // The disk is probably full, and the cluster needs the space.
        drop(remove(&part));
    }
    copied.map(|()| copy)
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn copy_data(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == BLOBS {
            link_tree(&entry.path(), &to.join(name))?;
        } else if entry.path().is_file() && !LEFT_OUT.iter().any(|left_out| name == *left_out) {
            copy_file(&entry.path(), &to.join(name))?;
        }
    }
    File::open(to)?.sync_all()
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
