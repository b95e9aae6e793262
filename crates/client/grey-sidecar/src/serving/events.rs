//! The changes in some directories that Linux reports. Other systems report none in time for the next submission.

use std::path::PathBuf;

#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "no event arises"))]
pub(super) enum Event {
    /// An entry was written or got other attributes.
    Changed(PathBuf),
    /// An entry was created, removed or renamed.
    Named(PathBuf),
    /// Events are missing, or a directory is not watched any more.
    Lost,
}

#[cfg(target_os = "linux")]
pub(super) use linux::Events;
#[cfg(not(target_os = "linux"))]
pub(super) use other::Events;

#[cfg(target_os = "linux")]
mod linux {
    use std::collections::HashMap;
    use std::ffi::OsStr;
    use std::mem::MaybeUninit;
    use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
    use std::os::unix::ffi::OsStrExt;
    use std::path::{Path, PathBuf};
    use std::time::SystemTime;

    use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};

    use super::Event;

    const BUFFER_BYTES: usize = 64 << 10;
    const OF_NAMES: ReadFlags =
        ReadFlags::CREATE.union(ReadFlags::DELETE).union(ReadFlags::MOVED_FROM).union(ReadFlags::MOVED_TO);
    const OF_DATA: ReadFlags = ReadFlags::MODIFY.union(ReadFlags::ATTRIB).union(ReadFlags::CLOSE_WRITE);
    const OF_DIRECTORY: ReadFlags = ReadFlags::MOVE_SELF.union(ReadFlags::DELETE_SELF);

    pub(in crate::serving) struct Events {
        /// `None` if the user has no instance of inotify left.
        inotify: Option<OwnedFd>,
        /// Symlinks can lead to one directory by several paths.
        paths: HashMap<i32, Vec<PathBuf>>,
        watched_since: HashMap<PathBuf, SystemTime>,
    }

    impl Events {
        pub(in crate::serving) fn open() -> Events {
            let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok();
            Events { inotify, paths: HashMap::new(), watched_since: HashMap::new() }
        }

        /// It is readable while events wait, so the program can ask for those with one system call.
        pub(in crate::serving) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
            self.inotify.as_ref().map(AsFd::as_fd)
        }

        /// Watches a directory, and returns since when it does. `None` if it cannot.
        pub(in crate::serving) fn watch(&mut self, directory: &Path) -> Option<SystemTime> {
            if let Some(since) = self.watched_since.get(directory) {
                return Some(*since);
            }
            let flags = WatchFlags::from_bits_retain((OF_NAMES | OF_DATA | OF_DIRECTORY).bits());
            let number = inotify::add_watch(self.inotify.as_ref()?, directory, flags).ok()?;
            self.paths.entry(number).or_default().push(directory.to_owned());
            Some(*self.watched_since.entry(directory.to_owned()).or_insert_with(SystemTime::now))
        }

        pub(in crate::serving) fn take(&mut self) -> Vec<Event> {
            let Some(inotify) = &self.inotify else { return Vec::new() };
            let mut buffer = vec![MaybeUninit::uninit(); BUFFER_BYTES];
            let mut reader = Reader::new(inotify, &mut buffer);
            let mut found = Vec::new();
            while let Ok(event) = reader.next() {
                let kinds = event.events();
                if kinds.intersects(OF_DIRECTORY | ReadFlags::IGNORED | ReadFlags::QUEUE_OVERFLOW) {
                    // The paths below a directory that has moved lead elsewhere now, so all are looked up again.
                    self.paths.clear();
                    self.watched_since.clear();
                    found.push(Event::Lost);
                    continue;
                }
                let name = OsStr::from_bytes(event.file_name().map_or(&[], |name| name.to_bytes()));
                for directory in self.paths.get(&event.wd()).into_iter().flatten() {
                    let path = directory.join(name);
                    found.push(if kinds.intersects(OF_NAMES) {
                        Event::Named(path)
                    } else {
                        Event::Changed(path)
                    });
                }
            }
            found
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod other {
    pub(in crate::serving) struct Events;

    impl Events {
        pub(in crate::serving) fn open() -> Events {
            Events
        }

        #[cfg(unix)]
        pub(in crate::serving) fn descriptor(&self) -> Option<std::os::fd::BorrowedFd<'_>> {
            None
        }

        pub(in crate::serving) fn watch(
            &mut self,
            _directory: &std::path::Path,
        ) -> Option<std::time::SystemTime> {
            None
        }

        pub(in crate::serving) fn take(&mut self) -> Vec<super::Event> {
            Vec::new()
        }
    }
}
