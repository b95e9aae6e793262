//! The places in which a task's uses of paths are noted.

use std::os::unix::ffi::OsStrExt;

use super::state::as_path;
use crate::distribution::{JAVA_SETTINGS, SETTINGS, SYSTEM};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Zone {
    /// Nothing is noted. Symlinks may change at any time, and may lead to another zone.
    Ignored,
    /// Nothing is noted, but watched places lie below it.
    Passed,
    /// Only writes are noted: the files of running services differ between machines and restarts.
    Services,
    /// It is watched. Every task needs the distribution's programs and settings, so they are no undeclared reads.
    Distribution,
    Watched,
}

/// The first directory that a path lies in decides.
const ZONES: &[(&str, Zone)] = &[
    ("/dev/shm", Zone::Watched),
    ("/usr/bin", Zone::Distribution),
    ("/usr/games", Zone::Distribution),
    ("/usr/include", Zone::Distribution),
    ("/usr/lib", Zone::Distribution),
    ("/usr/lib32", Zone::Distribution),
    ("/usr/lib64", Zone::Distribution),
    ("/usr/libexec", Zone::Distribution),
    ("/usr/libx32", Zone::Distribution),
    ("/usr/sbin", Zone::Distribution),
    ("/usr/share", Zone::Distribution),
    ("/etc", Zone::Distribution),
    ("/bin", Zone::Distribution),
    ("/sbin", Zone::Distribution),
    ("/lib", Zone::Distribution),
    ("/lib32", Zone::Distribution),
    ("/lib64", Zone::Distribution),
    ("/libx32", Zone::Distribution),
    ("/run/systemd", Zone::Services),
    ("/dev", Zone::Ignored),
    ("/proc", Zone::Ignored),
    ("/sys", Zone::Ignored),
];

pub fn is_within(path: &[u8], directory: &[u8]) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.first().is_none_or(|byte| *byte == b'/'))
}

/// Whether a task at the isolation level `full` finds the machine's own file at this path.
pub fn is_shown_at_full(path: &[u8]) -> bool {
    let in_settings = as_path(path).strip_prefix("/etc").map(|below| below.as_os_str().as_bytes());
    in_settings.is_ok_and(|below| below.starts_with(JAVA_SETTINGS.as_bytes()))
        || SYSTEM.iter().chain(&SETTINGS).any(|shown| is_within(path, shown.as_bytes()))
}

impl Zone {
    pub fn of(path: &[u8]) -> Zone {
        ZONES.iter().find(|(top, _)| is_within(path, top.as_bytes())).map_or(Zone::Watched, |(_, zone)| *zone)
    }

    /// At the isolation level `full`, all paths that do not show the machine's files are the task's own.
    pub fn at_full(path: &[u8]) -> Zone {
        if is_shown_at_full(path) {
            Zone::of(path)
        } else if SETTINGS.iter().any(|shown| is_within(shown.as_bytes(), path)) {
            Zone::Passed
        } else {
            Zone::Ignored
        }
    }
}
