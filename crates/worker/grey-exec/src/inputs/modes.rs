//! The permissions of inputs. A file brings its executable bit, and its task says whether it is private. The rest is as
//! in a usual checkout, so that programs such as `tar` record what they would in a shell. Other users still cannot reach
//! the inputs, because only the task's user can enter the directory that they are placed in.

use std::os::fd::OwnedFd;

use grey_core::UnixUser;
use rustix::fs::{AtFlags, Gid, Mode, Uid};

const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);
/// The number of bytes at the start of a file that decide its mode.
pub(super) const HEAD_BYTES: usize = 64;

/// Whether programs such as `ssh` and `psql` would refuse the file if others could read it. No list of private paths
/// has such a file if it comes from another task, a bucket or Windows.
fn is_credential(path: &[u8], head: &[u8]) -> bool {
    let first_line = head.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii();
    first_line.ends_with(b" PRIVATE KEY-----") || path.ends_with(b"netrc") || path.ends_with(b"pgpass")
}

pub(super) fn file_mode(path: &[u8], executable: bool, head: &[u8]) -> Mode {
    let usual = Mode::from_raw_mode(if executable { 0o755 } else { 0o644 });
    if is_credential(path, head) { usual & Mode::RWXU } else { usual }
}

pub(super) fn directory_mode(is_private: bool) -> Mode {
    if is_private { Mode::RWXU } else { DIRECTORY_MODE }
}

/// Gives an entry to the task's user, if it has one.
pub(super) fn hand_over(root: &OwnedFd, path: &[u8], user: Option<UnixUser>) -> rustix::io::Result<()> {
    let Some(UnixUser { uid, gid }) = user else { return Ok(()) };
    rustix::fs::chownat(
        root,
        path,
        Some(Uid::from_raw(uid)),
        Some(Gid::from_raw(gid)),
        AtFlags::SYMLINK_NOFOLLOW,
    )
}

pub(super) fn create_directory(
    root: &OwnedFd,
    path: &[u8],
    user: Option<UnixUser>,
) -> rustix::io::Result<()> {
    rustix::fs::mkdirat(root, path, DIRECTORY_MODE)?;
    // The worker's umask must not decide the mode.
    rustix::fs::chmodat(root, path, DIRECTORY_MODE, AtFlags::empty())?;
    hand_over(root, path, user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_mode_is_private_only_for_credentials() {
        for (path, head, expected) in [
            ("id", "-----BEGIN OPENSSH KIND KEY-----\r\nb3", 0o600),
            ("notes", "Example:\n-----BEGIN KIND KEY-----\n", 0o644),
            ("id.pub", "-----BEGIN PUBLIC KEY-----\n", 0o644),
            ("home/.pgpass", "", 0o600),
            ("netrc.py", "", 0o644),
        ] {
            let head = head.replace("KIND", "PRIVATE");
            assert_eq!(file_mode(path.as_bytes(), false, head.as_bytes()).as_raw_mode(), expected, "{path}");
        }
    }
}
