//! The private surroundings of one attempt at the isolation level `full`, as its guard gets them. They follow the
//! limits in a plan.

use std::borrow::Cow;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use grey_core::UnixUser;

use super::surroundings::Shared;
use crate::encoding::{path, put, take, take_byte, take_list, take_u32, take_u64};
use crate::os::namespace_file::NamespaceFile;

/// The instructions for a guard that gives its task a private root file system.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Confinement {
    /// The user and group of the task. Without one, the task keeps Grey's user inside of its user namespace.
    pub(crate) user: Option<UnixUser>,
    /// The task's network namespace. Without one, the guard creates one.
    pub(crate) network: Option<NamespaceFile>,
    /// The most bytes of the files in memory, such as those in `/dev/shm`.
    pub(crate) memory_bytes: u64,
    pub(crate) entries: Vec<Entry>,
}

/// A part of the root file system, at an absolute path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) path: PathBuf,
    pub(crate) content: EntryContent,
}

impl Entry {
    /// Whether it is a directory of the worker to which the task may write.
    pub(crate) fn is_writable_mount(&self) -> bool {
        matches!(&self.content, EntryContent::Shared(shared) if shared.writable)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EntryContent {
    /// A symbolic link.
    Link(PathBuf),
    /// A small file.
    File(Vec<u8>),
    /// A file or directory of the machine, read-only, with everything that is mounted below it.
    View(PathBuf),
    /// A directory that the worker shares with some tasks.
    Shared(Shared),
    /// The files of a container image, for the root file system.
    Image(PathBuf),
    /// The directory in which the program starts.
    Start,
    /// A device node of the machine.
    Device(PathBuf),
    /// A mount namespace with the parts that all attempts share, at `/`. The other entries are then small files, for
    /// which it has places.
    Prepared(NamespaceFile),
}

/// The path of the root file system.
const ROOT: &str = "/";

/// No user has this id. It announces a user and a group with different numbers.
const USER_AND_GROUP: u32 = u32::MAX;

/// A prepared root has the form of a view of `/`, which no attempt has, so that earlier workers can adopt the attempt.
/// No path has a zero byte, and the inode follows one.
fn encode_prepared(prepared: &NamespaceFile) -> Vec<u8> {
    [prepared.path.as_os_str().as_bytes(), &[0], &prepared.inode.to_le_bytes()].concat()
}

fn decode_prepared(content: &[u8]) -> Option<NamespaceFile> {
    let (before, inode) = content.split_last_chunk::<8>()?;
    Some(NamespaceFile { path: path(before.strip_suffix(&[0])?), inode: u64::from_le_bytes(*inode) })
}

/// The part of a large memory cap that files in memory cannot take.
const PROCESS_RESERVE_BYTES: u64 = 64 << 20;

/// The size of `/dev/shm`. Killing a process frees none of its files, so they must not fill the whole cap.
pub(crate) fn shared_memory_bytes(memory_cap_bytes: u64) -> u64 {
    (memory_cap_bytes / 2).max(memory_cap_bytes.saturating_sub(PROCESS_RESERVE_BYTES))
}

impl Confinement {
    /// The mount namespace with the parts that all attempts share, if the worker has prepared one.
    pub(crate) fn prepared(&self) -> Option<&NamespaceFile> {
        self.entries.iter().find_map(|entry| match &entry.content {
            EntryContent::Prepared(namespace) => Some(namespace),
            _ => None,
        })
    }

    /// The directory in which the program starts, if it is not the attempt's own.
    pub(crate) fn start(&self) -> Option<&Path> {
        self.entries
            .iter()
            .find(|entry| entry.content == EntryContent::Start)
            .map(|entry| entry.path.as_path())
    }

    /// The files of the task's image.
    pub(crate) fn image(&self) -> Option<&Path> {
        self.entries.iter().find_map(|entry| match &entry.content {
            EntryContent::Image(files) => Some(files.as_path()),
            _ => None,
        })
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let Confinement { user, network, memory_bytes, entries } = self;
        let UnixUser { uid, gid } = user.unwrap_or(UnixUser::with_own_group(0));
        let ids: &[u32] = if uid == gid { &[uid] } else { &[USER_AND_GROUP, uid, gid] };
        bytes.extend(ids.iter().flat_map(|id| id.to_le_bytes()));
        put(bytes, network.as_ref().map_or(&[], |network| network.path.as_os_str().as_bytes()));
        bytes.extend_from_slice(&network.as_ref().map_or(0, |network| network.inode).to_le_bytes());
        bytes.extend_from_slice(&memory_bytes.to_le_bytes());
        crate::encoding::put_length(bytes, entries.len());
        for Entry { path, content } in entries {
            let (kind, content) = match content {
                EntryContent::Link(target) => (0, Cow::from(target.as_os_str().as_bytes())),
                EntryContent::File(content) => (1, Cow::from(content)),
                EntryContent::View(source) => (2, Cow::from(source.as_os_str().as_bytes())),
                EntryContent::Shared(shared) => (3, Cow::from(shared.encode())),
                EntryContent::Image(files) => (4, Cow::from(files.as_os_str().as_bytes())),
                EntryContent::Start => (5, Cow::default()),
                EntryContent::Device(source) => (6, Cow::from(source.as_os_str().as_bytes())),
                EntryContent::Prepared(namespace) => (2, Cow::from(encode_prepared(namespace))),
            };
            put(bytes, path.as_os_str().as_bytes());
            bytes.push(kind);
            put(bytes, &content);
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Confinement> {
        let user = match take_u32(rest)? {
            0 => None,
            USER_AND_GROUP => Some(
                Some(UnixUser { uid: take_u32(rest)?, gid: take_u32(rest)? })
                    .filter(|user| user.uid != user.gid)?,
            ),
            id => Some(UnixUser::with_own_group(id)),
        };
        let (file, inode) = (take(rest)?, take_u64(rest)?);
        let network = (!file.is_empty()).then(|| NamespaceFile { path: path(file), inode });
        let memory_bytes = take_u64(rest)?;
        let entries = take_list(rest, |rest| {
            let (place, kind, content) = (path(take(rest)?), take_byte(rest)?, take(rest)?);
            let content = match kind {
                0 => EntryContent::Link(path(content)),
                1 => EntryContent::File(content.to_vec()),
                2 if place == Path::new(ROOT) => EntryContent::Prepared(decode_prepared(content)?),
                2 => EntryContent::View(path(content)),
                3 => EntryContent::Shared(Shared::decode(content)?),
                4 => EntryContent::Image(path(content)),
                5 if content.is_empty() => EntryContent::Start,
                6 => EntryContent::Device(path(content)),
                _ => return None,
            };
            Some(Entry { path: place, content })
        })?;
        Some(Confinement { user, network, memory_bytes, entries })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confinement_keeps_its_form_and_refuses_parts() {
        let entry = |path: &str, content| Entry { path: path.into(), content };
        let confinement = Confinement {
            user: Some(UnixUser::with_own_group(7)),
            network: Some(NamespaceFile { path: "/n".into(), inode: 8 }),
            memory_bytes: 9,
            entries: vec![
                entry("/a", EntryContent::Link("b".into())),
                entry("/c", EntryContent::File(b"d".to_vec())),
                entry("/e", EntryContent::View("/f".into())),
                entry(
                    "/g",
                    EntryContent::Shared(Shared {
                        source: "/h".into(),
                        device: 10,
                        inode: 11,
                        writable: true,
                    }),
                ),
                entry("/", EntryContent::Image("/i".into())),
                entry("/j", EntryContent::Start),
                entry("/k", EntryContent::Device("/l".into())),
                entry("/", EntryContent::Prepared(NamespaceFile { path: "/m".into(), inode: 12 })),
            ],
        };
        let mut bytes = Vec::new();
        confinement.encode(&mut bytes);
        let expected = b"\x07\0\0\0\x02\0\0\0/n\x08\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x08\0\0\0\
            \x02\0\0\0/a\0\x01\0\0\0b\x02\0\0\0/c\x01\x01\0\0\0d\x02\0\0\0/e\x02\x02\0\0\0/f\
            \x02\0\0\0/g\x03\x13\0\0\0\x0a\0\0\0\0\0\0\0\x0b\0\0\0\0\0\0\0\x01/h\
            \x01\0\0\0/\x04\x02\0\0\0/i\x02\0\0\0/j\x05\0\0\0\0\
            \x02\0\0\0/k\x06\x02\0\0\0/l\x01\0\0\0/\x02\x0b\0\0\0/m\0\x0c\0\0\0\0\0\0\0";
        assert_eq!(bytes, expected);
        let mut rest = bytes.as_slice();
        assert_eq!(Confinement::decode(&mut rest), Some(confinement));
        assert!(rest.is_empty());
        assert!((0..bytes.len()).all(|end| Confinement::decode(&mut &bytes[..end]).is_none()));
        let mut empty = Vec::new();
        Confinement::default().encode(&mut empty);
        assert_eq!(Confinement::decode(&mut empty.as_slice()), Some(Confinement::default()));
    }
}
