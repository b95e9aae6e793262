//! The entries of a working directory as they were placed, to find those that another attempt can use again.
//!
//! Linux sets the time of an inode's last change whenever its content, mode, owner, attributes or number of names
//! changes, and that of a directory also when its entries do. No program can set it back. So an entry is used again
//! only if it has the same inode and that same time, and no list of the things that a task can change is needed.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use grey_core::UnixUser;
use grey_directory::Blob;
use rustix::fs::{AtFlags, FileType, Stat};

use super::baseline::changed_ns;
use super::modes::create_directory;
use crate::directory::{WorkDirectory, name_aside};

/// The space of an entry beside its content, on the disk and in memory.
const ENTRY_DISK_BYTES: u64 = 4_096;
const ENTRY_MEMORY_BYTES: u64 = 192;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Placed {
    Directory,
    File {
        blob: Blob,
        executable: bool,
        is_private: bool,
    },
    /// A symlink, or a file that only an overlay fills. It is never used again.
    Other,
}

struct Item {
    placed: Placed,
    inode: u64,
    changed_ns: i64,
}

impl Item {
    fn of(placed: Placed, stat: &Stat) -> Item {
        Item { placed, inode: stat.st_ino, changed_ns: changed_ns(stat) }
    }

    fn remove(&self, root: &OwnedFd, path: &[u8]) -> rustix::io::Result<()> {
        let flags = if self.placed == Placed::Directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        rustix::fs::unlinkat(root, path, flags)
    }
}

/// All entries below a directory, by their paths. A directory sorts before its entries.
#[derive(Default)]
pub(super) struct Inventory {
    items: BTreeMap<Box<[u8]>, Item>,
    pub(super) disk_bytes: u64,
    pub(super) memory_bytes: u64,
}

impl Inventory {
    pub(super) fn add(&mut self, path: &[u8], placed: Placed, stat: &Stat) {
        self.insert(path.into(), Item::of(placed, stat));
    }

    fn insert(&mut self, path: Box<[u8]>, item: Item) {
        let content_bytes = if let Placed::File { blob, .. } = item.placed { blob.size_bytes } else { 0 };
        self.disk_bytes = self.disk_bytes.saturating_add(content_bytes).saturating_add(ENTRY_DISK_BYTES);
        self.memory_bytes += ENTRY_MEMORY_BYTES + path.len() as u64;
        self.items.insert(path, item);
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Notes the directories again, once they are complete. Returns the time of the latest change of any entry.
    pub(super) fn complete(&mut self, root: &OwnedFd) -> io::Result<i64> {
        for (path, item) in self.items.iter_mut().filter(|(_, item)| item.placed == Placed::Directory) {
            *item = Item::of(item.placed, &rustix::fs::statat(root, &**path, AtFlags::SYMLINK_NOFOLLOW)?);
        }
        Ok(self.items.values().map(|item| item.changed_ns).max().unwrap_or(0))
    }

    /// Takes an entry out of the inventory. Returns whether it is the wanted one; any other is removed.
    pub(super) fn claim(&mut self, root: &OwnedFd, path: &[u8], wanted: Placed) -> rustix::io::Result<bool> {
        let Some(item) = self.items.remove(path) else { return Ok(false) };
        if item.placed == wanted {
            return Ok(true);
        }
        // The byte after `/` is `0`.
        let [first, end] = [b"/", b"0"].map(|next| Box::from([path, next].concat()));
        let below = Vec::from_iter(self.items.extract_if(first..end, |_, _| true));
        below.iter().rev().try_for_each(|(path, item)| item.remove(root, path))?;
        item.remove(root, path).map(|()| false)
    }

    pub(super) fn remove_all(self, root: &OwnedFd) -> rustix::io::Result<()> {
        self.items.iter().rev().try_for_each(|(path, item)| item.remove(root, path))
    }

    /// Moves the unchanged entries into the empty directory `to`, and returns their inventory. `from` is the number under
    /// which their present directory is set aside; it is removed with the rest.
    pub(super) fn salvage(
        self,
        work: &WorkDirectory,
        from: u64,
        to: &OwnedFd,
        user: Option<UnixUser>,
    ) -> io::Result<Inventory> {
        let mut rest = vec![from];
        let salvaged = self.move_unchanged(work, &mut rest, to, user);
        rest.into_iter().for_each(|number| work.remove_aside(number));
        let mut salvaged = salvaged?;
        salvaged.complete(to)?;
        Ok(salvaged)
    }

    /// An unchanged directory moves as a whole. A changed one is replaced, and its unchanged entries move one by one.
    fn move_unchanged(
        self,
        work: &WorkDirectory,
        rest: &mut Vec<u64>,
        to: &OwnedFd,
        user: Option<UnixUser>,
    ) -> io::Result<Inventory> {
        let mut salvaged = Inventory::default();
        // The places of the replaced directories, from the work directory.
        let mut replaced: BTreeMap<Box<[u8]>, Vec<u8>> =
            rest.iter().map(|top| (Box::default(), name_aside(*top).into_bytes())).collect();
        for (path, mut item) in self.items {
            let mut parts = path.rsplitn(2, |byte| *byte == b'/');
            let name = parts.next().unwrap_or_default();
            let parent = parts.next().unwrap_or_default();
            let aside = replaced.get(parent).map(|above| [above, &b"/"[..], name].concat());
            if aside.is_none() && !salvaged.items.contains_key(parent) {
                continue;
            }
            let (top, place) =
                aside.as_deref().map_or((to.as_fd(), &*path), |place| (work.descriptor(), place));
            let found = rustix::fs::statat(top, place, AtFlags::SYMLINK_NOFOLLOW).ok();
            match found.filter(|stat| stat.st_ino == item.inode && item.placed != Placed::Other) {
                Some(stat) if changed_ns(&stat) == item.changed_ns => {
                    if aside.is_some() {
                        rustix::fs::renameat(top, place, to, &*path)?;
                        item = Item::of(
                            item.placed,
                            &rustix::fs::statat(to, &*path, AtFlags::SYMLINK_NOFOLLOW)?,
                        );
                    }
                }
                // The number of a removed inode may have come back for a symlink.
                Some(stat)
                    if item.placed == Placed::Directory && FileType::from_raw_mode(stat.st_mode).is_dir() =>
                {
                    let aside = match aside {
                        Some(aside) => aside,
                        None => {
                            let number = work.move_up(to, &CString::new(&*path)?)?;
                            rest.push(number);
                            name_aside(number).into_bytes()
                        }
                    };
                    create_directory(to, &path, user)?;
                    replaced.insert(path.clone(), aside);
                }
                _ if aside.is_some() => continue,
                _ => {
                    item.remove(to, &path)?;
                    continue;
                }
            }
            salvaged.insert(path, item);
        }
        Ok(salvaged)
    }
}
