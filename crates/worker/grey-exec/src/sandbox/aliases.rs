//! The paths at which bind mounts show the files of a directory.

use std::io;
use std::path::{Path, PathBuf};

use crate::os::mount_table::{MOUNT_TABLE, Mount};

/// All paths with files of a directory, which has no links in its own path.
#[derive(Debug)]
pub struct Aliases(Vec<PathBuf>);

impl Aliases {
    /// Finds them among the mounts of this process.
    ///
    /// # Errors
    /// When `/proc` cannot be read.
    pub fn of(directory: &Path) -> io::Result<Aliases> {
        Ok(Aliases::among(&std::fs::read(MOUNT_TABLE)?, directory))
    }

    /// The same for several directories or files.
    pub(crate) fn of_all(paths: &[PathBuf]) -> io::Result<Aliases> {
        let mountinfo = std::fs::read(MOUNT_TABLE)?;
        Ok(Aliases(paths.iter().flat_map(|path| Aliases::among(&mountinfo, path).0).collect()))
    }

    pub(crate) fn into_paths(self) -> Vec<PathBuf> {
        self.0
    }

    fn among(mountinfo: &[u8], directory: &Path) -> Aliases {
        let mounts: Vec<Mount<'_>> = Mount::all_in(mountinfo).collect();
        let own =
            mounts.iter().filter(|mount| directory.starts_with(&mount.at)).max_by_key(|mount| &mount.at);
        let own = own
            .and_then(|mount| Some((mount.device, mount.root.join(directory.strip_prefix(&mount.at).ok()?))));
        let below = mounts.iter().filter(|mount| mount.at.starts_with(directory));
        let mut paths = vec![directory.to_owned()];
        for (device, part) in own.into_iter().chain(below.map(|mount| (mount.device, mount.root.clone()))) {
            for mount in mounts.iter().filter(|mount| mount.device == device) {
                match part.strip_prefix(&mount.root) {
                    Ok(rest) => paths.push(mount.at.join(rest)),
                    Err(_) => paths.extend(mount.root.starts_with(&part).then(|| mount.at.clone())),
                }
            }
        }
        Aliases(paths)
    }

    /// Whether another directory without links in its path has some of the files.
    pub fn are_shown_by(&self, other: &Path) -> bool {
        self.0.iter().any(|path| path.starts_with(other) || other.starts_with(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bind_mounts_show_a_directory_at_further_paths() {
        let mountinfo = b"1 0 8:1 / / rw - ext4 /dev/a rw\n\
            2 1 8:2 / /big\\040disk rw - ext4 /dev/b rw\n\
            3 1 8:2 /grey /var/grey rw - ext4 /dev/b rw\n\
            4 1 8:2 /grey/blobs /srv/part rw - ext4 /dev/b rw\n\
            5 3 8:1 /fast/trees /var/grey/trees rw - ext4 /dev/a rw\n";
        let aliases = Aliases::among(mountinfo, Path::new("/var/grey"));
        for shows in ["/var", "/var/grey/a", "/big disk", "/big disk/grey/a", "/srv", "/fast"] {
            assert!(aliases.are_shown_by(Path::new(shows)), "{shows}");
        }
        for other in ["/var/data", "/big disk/data", "/srv/data", "/fast/data", "/grey"] {
            assert!(!aliases.are_shown_by(Path::new(other)), "{other}");
        }
    }
}
