//! The path at which a task with a project sees the directory of its attempt. It is the same in every run, because build
//! tools such as CMake store absolute paths.
//!
//! The guard mounts the directory there, in the task's own namespace. So the path must lead to nothing of the machine.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The place on nearly all workers. Linux distributions have an empty `/srv`, which a guard can cover to create it.
pub(crate) const COMMON_PLACE: &str = "/srv/grey-task";
/// Beside the directories of attempts: the place on a worker that uses its `/srv`.
const OWN_PLACE: &str = "current";

/// Whether a path is an empty directory of the root file system. An automounted one only looks empty.
fn is_unused(path: &Path) -> bool {
    let device =
        |path: &Path| path.symlink_metadata().ok().filter(|facts| facts.is_dir()).map(|facts| facts.dev());
    device(path) == device(Path::new("/"))
        && path.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

/// The place for the attempt with this directory, among the files of the machine.
pub(crate) fn on_machine(attempt: &Path) -> io::Result<PathBuf> {
    place_among(Path::new(COMMON_PLACE), attempt)
}

fn place_among(common: &Path, attempt: &Path) -> io::Result<PathBuf> {
    if is_unused(common) || common.parent().is_some_and(is_unused) {
        return Ok(common.to_owned());
    }
    let own = attempt.with_file_name(OWN_PLACE);
    std::fs::create_dir_all(&own)?;
    Ok(own)
}

/// All paths by which the task of an attempt may know its directory. Another worker may have chosen among them.
pub(crate) fn known_paths(attempt: &Path) -> [PathBuf; 3] {
    [attempt.to_owned(), COMMON_PLACE.into(), attempt.with_file_name(OWN_PLACE)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn place_never_covers_a_file_of_the_machine() {
        let top = tempfile::tempdir().unwrap();
        let common = top.path().join("srv/task");
        let attempt = top.path().join("attempts/t1-e1");
        std::fs::create_dir_all(&common).unwrap();
        std::fs::write(common.join("data"), "").unwrap();
        assert_eq!(place_among(&common, &attempt).unwrap(), top.path().join("attempts/current"));

        std::fs::remove_dir_all(&common).unwrap();
        std::fs::create_dir(top.path().join("srv/www")).unwrap();
        assert_eq!(place_among(&common, &attempt).unwrap(), top.path().join("attempts/current"));
    }
}
