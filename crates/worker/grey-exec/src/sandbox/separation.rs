//! The view of the machine that a separated task has, as its guard gets it.

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use grey_core::UnixUser;
use rustix::process::Gid;

use crate::encoding::{path, put, put_length, take, take_byte, take_list, take_u32};
use crate::user::Identity;

/// The directories of which a separated task has its own, writable ones.
pub(crate) const TEMPORARY_DIRECTORIES: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];

/// The instructions for a guard whose task is separated. No path has a symlink above its last name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Separation {
    /// Without one, the task keeps the worker's user, so all files but its own become read-only.
    pub(crate) identity: Option<Identity>,
    /// Directories that appear empty, and other files that appear as `/dev/null`.
    pub(crate) hidden: Vec<PathBuf>,
    /// Files and directories within hidden or temporary ones that the task may read all the same.
    pub(crate) shown: Vec<PathBuf>,
    /// The task's own directories.
    pub(crate) writable: Vec<PathBuf>,
}

impl Separation {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let Separation { identity, hidden, shown, writable } = self;
        bytes.push(identity.is_some().into());
        if let Some(Identity { user, groups }) = identity {
            bytes.extend(user.uid.to_le_bytes());
            bytes.extend(user.gid.to_le_bytes());
            put_length(bytes, groups.len());
            bytes.extend(groups.iter().flat_map(|group| group.as_raw().to_le_bytes()));
        }
        for paths in [hidden, shown, writable] {
            put_length(bytes, paths.len());
            for path in paths {
                put(bytes, path.as_os_str().as_bytes());
            }
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Separation> {
        let mut identity = None;
        if take_byte(rest)? != 0 {
            let user = UnixUser { uid: take_u32(rest)?, gid: take_u32(rest)? };
            if !user.is_unprivileged() {
                return None;
            }
            // The highest id is no group.
            let group = |rest: &mut &[u8]| take_u32(rest).filter(|id| *id != u32::MAX).map(Gid::from_raw);
            identity = Some(Identity { user, groups: take_list(rest, group)? });
        }
        let mut paths = || take_list(rest, |rest| take(rest).map(path));
        Some(Separation { identity, hidden: paths()?, shown: paths()?, writable: paths()? })
    }

    /// The directories and files in which the task finds nothing of the machine's.
    pub(crate) fn covered(&self) -> impl Iterator<Item = PathBuf> {
        self.hidden.iter().cloned().chain(TEMPORARY_DIRECTORIES.map(PathBuf::from))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separation_keeps_its_form_and_never_names_root() {
        let identity = Identity { user: UnixUser::with_own_group(1_024), groups: vec![Gid::from_raw(44)] };
        let separation = Separation {
            identity: Some(identity),
            hidden: vec!["/h".into()],
            shown: vec!["/h/s".into()],
            writable: vec!["/h/w".into()],
        };
        let mut bytes = Vec::new();
        separation.encode(&mut bytes);
        assert_eq!(Separation::decode(&mut &bytes[..]), Some(separation));
        assert!((0..bytes.len()).all(|end| Separation::decode(&mut &bytes[..end]).is_none()));
        bytes[1..5].fill(0);
        assert_eq!(Separation::decode(&mut &bytes[..]), None);
    }
}
