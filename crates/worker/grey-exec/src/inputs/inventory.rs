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

use super::baseline::{Status, changed_ns};
use super::modes::create_directory;
use super::untouched::{Untouched, split};
use crate::directory::{WorkDirectory, name_aside};

/// The space of an entry beside its content, on the disk and in memory.
const ENTRY_DISK_BYTES: u64 = 4_096;
const ENTRY_MEMORY_BYTES: u64 = 224;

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
    status: Status,
    modified_ns: i64,
    accessed_ns: i64,
    /// Whether its time of access shows that a task has read it.
    was_read: bool,
    /// Whether it is an input of the present attempt.
    is_claimed: bool,
}

fn accessed_ns(stat: &Stat) -> i64 {
    stat.st_atime.saturating_mul(1_000_000_000).saturating_add(stat.st_atime_nsec as i64)
}

fn stat(top: impl AsFd, path: &[u8]) -> rustix::io::Result<Stat> {
    rustix::fs::statat(top, path, AtFlags::SYMLINK_NOFOLLOW)
}

impl Item {
    fn of(path: &[u8], placed: Placed, stat: &Stat) -> Item {
        Item {
            placed,
            inode: stat.st_ino,
            status: Status::of(path, stat),
            modified_ns: stat
                .st_mtime
                .saturating_mul(1_000_000_000)
                .saturating_add(stat.st_mtime_nsec as i64),
            accessed_ns: accessed_ns(stat),
            was_read: false,
            is_claimed: true,
        }
    }

    /// Whether the entry is unchanged. It also notes whether it was read.
    fn check(&mut self, stat: &Stat) -> bool {
        self.was_read |= accessed_ns(stat) != self.accessed_ns;
        stat.st_ino == self.inode && changed_ns(stat) == self.status.changed_ns
    }

    fn remove(&self, root: &OwnedFd, path: &[u8]) -> rustix::io::Result<()> {
        let flags = if self.placed == Placed::Directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        rustix::fs::unlinkat(root, path, flags)
    }
}

/// An entry of an earlier attempt that the present one needs, too.
pub(super) struct Claimed {
    pub(super) status: Status,
    /// Its time of modification, unless its time of access differs from that of a new copy.
    pub(super) modified_ns: Option<i64>,
}

/// All entries below a directory, by their paths. A directory sorts before its entries.
#[derive(Default)]
pub(super) struct Inventory {
    items: BTreeMap<Box<[u8]>, Item>,
    /// Known after [`Inventory::complete`].
    pub(super) disk_bytes: u64,
    /// Until [`Inventory::complete`], it still counts the entries that were removed.
    pub(super) memory_bytes: u64,
}

impl Inventory {
    /// Adds an input of the present attempt, or notes it again.
    pub(super) fn add(&mut self, path: &[u8], placed: Placed, stat: &Stat) -> Status {
        let item = Item::of(path, placed, stat);
        let status = item.status;
        if self.items.insert(path.into(), item).is_none() {
            self.memory_bytes += ENTRY_MEMORY_BYTES + path.len() as u64;
        }
        status
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Notes the directories again, once they are complete. Returns the time of the latest change of any entry.
    pub(super) fn complete(&mut self, root: &OwnedFd) -> io::Result<i64> {
        let mut latest_ns = 0;
        self.disk_bytes = 0;
        self.memory_bytes = 0;
        for (path, item) in &mut self.items {
            match item.placed {
                Placed::Directory => item.status.changed_ns = changed_ns(&stat(root, path)?),
                Placed::File { blob, .. } => {
                    self.disk_bytes = self.disk_bytes.saturating_add(blob.size_bytes)
                }
                Placed::Other => {}
            }
            self.disk_bytes = self.disk_bytes.saturating_add(ENTRY_DISK_BYTES);
            self.memory_bytes += ENTRY_MEMORY_BYTES + path.len() as u64;
            latest_ns = latest_ns.max(item.status.changed_ns);
        }
        Ok(latest_ns)
    }

    /// Takes an entry of an earlier attempt for the present one, if it is the wanted one. Any other is removed.
    pub(super) fn claim(
        &mut self,
        root: &OwnedFd,
        path: &[u8],
        wanted: Placed,
    ) -> rustix::io::Result<Option<Claimed>> {
        let Some(item) = self.items.get_mut(path).filter(|item| !item.is_claimed) else { return Ok(None) };
        if item.placed == wanted {
            item.is_claimed = true;
            let modified_ns = if item.was_read { None } else { Some(item.modified_ns) };
            return Ok(Some(Claimed { status: item.status, modified_ns }));
        }
        // The byte after `/` is `0`.
        let [first, end] = [b"/", b"0"].map(|next| Box::from([path, next].concat()));
        let mut gone = Vec::from_iter(self.items.remove_entry(path));
        gone.extend(self.items.extract_if(first..end, |_, _| true));
        gone.iter().rev().try_for_each(|(path, item)| item.remove(root, path))?;
        Ok(None)
    }

    pub(super) fn remove_unclaimed(&mut self, root: &OwnedFd) -> rustix::io::Result<()> {
        let gone = Vec::from_iter(self.items.extract_if(.., |_, item| !item.is_claimed));
        gone.iter().rev().try_for_each(|(path, item)| item.remove(root, path))
    }

    /// Checks the stamp of each entry. No process of the attempt may be left.
    pub(super) fn survey(&mut self, root: &OwnedFd) -> Untouched {
        let mut untouched = Untouched::default();
        for (path, item) in &mut self.items {
            if !stat(root, path).is_ok_and(|stat| item.check(&stat)) {
                untouched.remove_above(path);
            } else if item.placed == Placed::Directory {
                untouched.add(path);
            }
        }
        untouched
    }

    /// Moves the unchanged entries into the empty directory `to`, and drops the others. `from` is the number under which
    /// their present directory is set aside; it is removed with the rest. The files in `untouched` are checked already.
    pub(super) fn salvage(
        &mut self,
        work: &WorkDirectory,
        from: u64,
        to: &OwnedFd,
        user: Option<UnixUser>,
        untouched: &Untouched,
    ) -> io::Result<()> {
        let top = (Box::default(), Directory::Replaced(name_aside(from).into_bytes()));
        let mut salvage = Salvage { work, to, user, untouched, directories: [top].into(), rest: vec![from] };
        let mut failure = None;
        self.items.retain(|path, item| {
            item.is_claimed = false;
            failure.is_none() && salvage.entry(path, item).map_err(|error| failure = Some(error)) == Ok(true)
        });
        salvage.rest.into_iter().for_each(|number| work.remove_aside(number));
        match failure {
            Some(error) => Err(error),
            None => self.complete(to).map(drop),
        }
    }
}

/// The fate of a directory whose unchanged entries are salvaged.
enum Directory {
    /// It is unchanged, and has moved as a whole.
    Moved { is_untouched: bool },
    /// A new one has its place, into which they move one by one. It lies at this path from the work directory.
    Replaced(Vec<u8>),
}

/// A move of the unchanged entries of a tree.
struct Salvage<'a> {
    work: &'a WorkDirectory,
    to: &'a OwnedFd,
    user: Option<UnixUser>,
    untouched: &'a Untouched,
    directories: BTreeMap<Box<[u8]>, Directory>,
    /// The numbers of the directories that are set aside for their removal.
    rest: Vec<u64>,
}

impl Salvage<'_> {
    /// Returns whether an entry is in its new place. Its directory must have had its turn.
    fn entry(&mut self, path: &[u8], item: &mut Item) -> io::Result<bool> {
        let (parent, name) = split(path);
        let aside = match self.directories.get(parent) {
            None => return Ok(false),
            Some(Directory::Moved { is_untouched: true }) if matches!(item.placed, Placed::File { .. }) => {
                return Ok(true);
            }
            Some(Directory::Moved { .. }) => None,
            Some(Directory::Replaced(above)) => Some([above, &b"/"[..], name].concat()),
        };
        let (top, place) =
            aside.as_deref().map_or((self.to.as_fd(), path), |place| (self.work.descriptor(), place));
        let found = stat(top, place).ok();
        match found.filter(|stat| stat.st_ino == item.inode && item.placed != Placed::Other) {
            Some(found) if item.check(&found) => {
                if aside.is_some() {
                    rustix::fs::renameat(top, place, self.to, path)?;
                    item.status.changed_ns = changed_ns(&stat(self.to, path)?);
                }
                if item.placed == Placed::Directory {
                    let is_untouched = self.untouched.has(path);
                    self.directories.insert(path.into(), Directory::Moved { is_untouched });
                }
                Ok(true)
            }
            // The number of a removed inode may have come back for a symlink.
            Some(found)
                if item.placed == Placed::Directory && FileType::from_raw_mode(found.st_mode).is_dir() =>
            {
                let aside = match aside {
                    Some(aside) => aside,
                    None => {
                        let number = self.work.move_up(self.to, &CString::new(path)?)?;
                        self.rest.push(number);
                        name_aside(number).into_bytes()
                    }
                };
                create_directory(self.to, path, self.user)?;
                *item = Item { is_claimed: false, ..Item::of(path, item.placed, &stat(self.to, path)?) };
                self.directories.insert(path.into(), Directory::Replaced(aside));
                Ok(true)
            }
            _ if aside.is_some() => Ok(false),
            _ => {
                item.remove(self.to, path)?;
                Ok(false)
            }
        }
    }
}
