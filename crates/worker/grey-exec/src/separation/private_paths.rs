//! Finds the files of Grey and of the worker's account, which separated tasks must not see.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use grey_proof::Digest;

use crate::sandbox::aliases::Aliases;
use crate::sandbox::separation::TEMPORARY_DIRECTORIES;
use crate::user::database::own_home;

/// Below the home: a symlink to each file and directory that a node of this account has registered.
const REGISTER: &str = ".local/state/grey/private";
/// The places of Grey's packages and of `grey cluster up`, and the sessions and message queues of all users.
const ALWAYS: [&str; 5] = ["/etc/grey", "/var/lib/grey", "/var/lib/grey-cluster", "/run/user", "/dev/mqueue"];
/// Variables that move a part of the home elsewhere.
const HOME_PARTS: [&str; 5] =
    ["XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR"];
/// The sockets of the name services SSSD and Winbind, as far as they lie outside of `/run`.
const NAME_SERVICES: [&str; 2] = ["/var/lib/sss/pipes", "/var/lib/samba"];
const SOCKET_TABLE: &str = "/proc/net/unix";

fn is_within(path: &Path, directories: &[impl AsRef<Path>]) -> bool {
    directories.iter().any(|directory| path.starts_with(directory))
}

/// The account's home directories. A service account may have a directory of the system as its home, which is not its own.
fn homes() -> Vec<PathBuf> {
    let uid = rustix::process::geteuid().as_raw();
    let mut homes = Vec::new();
    for home in [std::env::home_dir(), own_home()].into_iter().flatten() {
        let Ok(home) = home.canonicalize() else { continue };
        if home.parent().is_some() && home.metadata().is_ok_and(|facts| facts.uid() == uid) {
            homes.push(home);
        }
    }
    homes
}

/// Tells all workers of this Unix account to hide a file or directory from separated tasks. Without root, a task has the
/// account's user, so the permissions of another node's files would not stop it.
///
/// # Errors
/// When the account's home cannot be written.
pub fn register_private_path(path: &Path) -> io::Result<()> {
    // The directory of backups may not exist yet.
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let homes = homes();
    // Tasks of a root worker have other users, and every worker hides these places anyway.
    let is_safe = rustix::process::geteuid().is_root()
        || is_within(&path, &homes)
        || is_within(&path, &ALWAYS)
        || is_within(&path, &TEMPORARY_DIRECTORIES);
    if is_safe {
        return Ok(());
    }
    let register = homes.first().ok_or_else(|| io::Error::other("this user has no home"))?.join(REGISTER);
    DirBuilder::new().recursive(true).mode(0o700).create(&register)?;
    let link = register.join(Digest::of(path.as_os_str().as_bytes()).to_string());
    match std::os::unix::fs::symlink(&path, link) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// The paths of the sockets in the kernel's table.
fn socket_paths(table: &[u8]) -> BTreeSet<&Path> {
    let mut paths = BTreeSet::new();
    for line in table.split(|byte| *byte == b'\n') {
        // The columns before the path are numbers. The name of an abstract socket begins with `@`.
        let Some(start) = line.iter().position(|byte| matches!(byte, b'/' | b'@')) else { continue };
        let path = Path::new(OsStr::from_bytes(line.split_at(start).1));
        if path.is_absolute() {
            paths.insert(path);
        }
    }
    paths
}

/// The sockets that programs of this machine have bound. A read-only mount does not stop a connection, and a service would
/// take a task with the worker's user for the account itself.
fn bound_sockets(known: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let table = std::fs::read(SOCKET_TABLE)?;
    let mut sockets = Vec::new();
    for path in socket_paths(&table) {
        if is_within(path, known) || is_within(path, &TEMPORARY_DIRECTORIES) {
            continue;
        }
        let Ok(path) = path.canonicalize() else { continue };
        // The table also has paths of other mount namespaces, where they may name another file.
        let is_socket = path.metadata().is_ok_and(|facts| facts.file_type().is_socket());
        if is_socket && !path.starts_with("/run") && !is_within(&path, &NAME_SERVICES) {
            sockets.push(path);
        }
    }
    Ok(sockets)
}

/// Removes the paths that lie within another one of them, or within a directory that each task has its own of.
pub(super) fn outermost(paths: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    let mut kept: Vec<PathBuf> = Vec::new();
    // A directory sorts directly before the paths within it.
    for path in BTreeSet::from_iter(paths) {
        let is_covered = kept.last().is_some_and(|last| path.starts_with(last));
        if !is_covered && !is_within(&path, &TEMPORARY_DIRECTORIES) {
            kept.push(path);
        }
    }
    kept
}

/// Those of the paths that exist, without symlinks, and the other paths at which bind mounts show them.
pub(super) fn with_aliases(paths: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    // The task cannot reach a path that the worker cannot resolve.
    let existing: Vec<PathBuf> = paths.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let mut all = Aliases::of_all(&existing)?.into_paths();
    // A task needs the root, also where it is an alias of a directory.
    all.retain(|path| path.parent().is_some());
    Ok(all)
}

/// The private paths that exist now, without symlinks. `named` are those of the worker's settings.
pub(super) fn find(named: &[PathBuf], hides_sockets: bool) -> io::Result<Vec<PathBuf>> {
    let mut wanted = homes();
    let registers: Vec<PathBuf> = wanted.iter().map(|home| home.join(REGISTER)).collect();
    for register in registers {
        // Most accounts have no register.
        let Ok(entries) = register.read_dir() else { continue };
        for entry in entries {
            wanted.push(entry?.path());
        }
    }
    wanted.extend(HOME_PARTS.iter().filter_map(std::env::var_os).map(PathBuf::from));
    wanted.extend(ALWAYS.map(PathBuf::from));
    wanted.extend_from_slice(named);
    let mut private = with_aliases(&wanted)?;
    if hides_sockets {
        let sockets = bound_sockets(&private)?;
        private.extend(sockets);
    }
    Ok(outermost(private))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_paths_are_absolute_and_may_have_spaces() {
        let table = b"Num       RefCount Protocol Flags    Type St Inode Path\n\
            0000000000000000: 00000002 00000000 00010000 0001 01   812 /srv/my agent.sock\n\
            0000000000000000: 00000002 00000000 00010000 0001 01 19400 @/tmp/abstract\n\
            0000000000000000: 00000003 00000000 00000000 0001 03 19401\n\
            0000000000000000: 00000003 00000000 00000000 0001 03 19402 /srv/my agent.sock\n";
        assert_eq!(socket_paths(table), BTreeSet::from([Path::new("/srv/my agent.sock")]));
    }

    #[test]
    fn outermost_drops_nested_and_temporary_paths() {
        let paths = ["/home/a/.config", "/home/a-b", "/home/a", "/tmp/data", "/home/a", "/srv/x"];
        let expected = ["/home/a", "/home/a-b", "/srv/x"];
        assert_eq!(outermost(paths.map(PathBuf::from)), expected.map(PathBuf::from));
    }
}
