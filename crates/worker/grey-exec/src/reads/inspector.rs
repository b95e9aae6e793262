//! Compares paths with this machine: after an attempt with its notes, and before a cache hit with its list.
//!
//! At the paths that are watched, tasks have the files of their worker. With the rights of their user, it sees the same.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::OsStr;
use std::io::{self, Read};
use std::path::Path;

use grey_core::{Content, Reads};
use grey_files::{Stamp, read_stamped};
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

use super::notes::{self, Note};
use super::sight::Sight;
use crate::directory::AttemptDirectory;
use crate::reading::digest_of;
use crate::user::database::Accounts;
use grey_machine::reads::list::{Data, Entry, ReadList};
use grey_machine::reads::state::{Access, State, as_path, short};
use grey_machine::reads::{MAX_PATHS, shown};

/// The largest file that is hashed if the task has opened it, and if it has not. Larger ones count by their stamps.
const MAX_OPENED_BYTES: u64 = 64 << 20;
const MAX_UNOPENED_BYTES: u64 = 1 << 20;
/// The most bytes that are hashed for one list.
const MAX_HASHED_BYTES: u64 = 1 << 30;

fn without_device(mut stamp: Stamp) -> u64 {
    stamp.device = 0;
    short(stamp)
}

/// The uses of a path by an attempt.
struct Used {
    access: Access,
    state: State,
    stamp: Option<Stamp>,
    has_changed: bool,
}

/// Remembers digests by the stamps of their files, so that a library is hashed once for all tasks that import it.
#[derive(Default)]
pub(crate) struct Inspector(Mutex<HashMap<Vec<u8>, Digest>>);

impl Inspector {
    fn digests(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Digest>> {
        self.0.lock()
    }

    /// The digest of a file while it has this stamp, and whether the stamp is reliable.
    fn digest(&self, path: &[u8], stamp: Stamp) -> Option<(Digest, bool)> {
        if let Some(digest) = self.digests().get(&stamp.to_bytes()) {
            return Some((*digest, true));
        }
        let read = read_stamped(as_path(path), |file, _| {
            let blob = digest_of(file.take(stamp.size_bytes + 1), io::sink())?;
            Ok((blob.size_bytes == stamp.size_bytes && Stamp::of(&file.metadata()?) == stamp)
                .then_some(blob.digest))
        });
        let (digest, reliable) = read.ok()?;
        if reliable.is_some() {
            let mut digests = self.digests();
            if digests.len() >= MAX_PATHS {
                digests.clear();
            }
            digests.insert(stamp.to_bytes(), digest?);
        }
        Some((digest?, reliable.is_some()))
    }

    /// `None` if a later change of the file could go unnoticed.
    fn data(&self, path: &[u8], used: &Used, stamp: Stamp, left_bytes: &mut u64) -> Option<Data> {
        let max_bytes = if used.access.has(Access::READ) { MAX_OPENED_BYTES } else { MAX_UNOPENED_BYTES };
        let is_reliable =
            || read_stamped(as_path(path), |_, _| Ok(())).is_ok_and(|((), now)| now == Some(stamp));
        if matches!(used.state, State::File { is_readable: false, .. })
            || (stamp.size_bytes > max_bytes.min(*left_bytes) && is_reliable())
        {
            return Some(Data::Stamped(without_device(stamp)));
        }
        *left_bytes = left_bytes.checked_sub(stamp.size_bytes)?;
        let (digest, is_reliable) = self.digest(path, stamp)?;
        Some(Data::Hashed { digest, stamp: is_reliable.then(|| short(stamp)) })
    }

    /// The reads of a watched attempt whose processes are gone.
    pub(crate) fn reads_of(
        &self,
        directory: &AttemptDirectory,
        accounts: &Accounts,
        sight: &Sight<'_>,
    ) -> Reads {
        let unread = |_| vec![Note::Incomplete("its worker could not watch what it read".to_owned())];
        let mut notes = notes::read(directory).unwrap_or_else(unread);
        if notes.iter().any(|note| matches!(note, Note::Path { path, .. } if !sight.has(path))) {
            notes = vec![Note::Incomplete("its notes name a file that it cannot have read".to_owned())];
        }
        let inspect = || self.reads_in(notes);
        let reads = match sight {
            Sight::Account(user) => {
                accounts.with_rights_of(*user, inspect).map_err(|error| error.to_string())
            }
            Sight::TenantUser(identity) => identity.run(inspect).map_err(|error| error.to_string()),
            Sight::Separated(_) | Sight::Full => Ok(inspect()),
        };
        reads.unwrap_or_else(|reason| self.reads_in(vec![Note::Incomplete(reason)]))
    }

    fn reads_in(&self, notes: Vec<Note>) -> Reads {
        let (paths, mut not_cached) = uses(notes);
        let written = paths.iter().find(|(_, used)| used.has_changed && used.access.has(Access::WRITE));
        not_cached = not_cached.or(written.map(|(path, used)| {
            let done = if used.state == State::Missing { "removed" } else { "wrote" };
            format!("it {done} {}, which a cache hit would not do", shown(path))
        }));
        let (mut list, mut left_bytes) = (ReadList::default(), MAX_HASHED_BYTES);
        for (path, used) in paths {
            let stamp = used.stamp.filter(|_| used.access != Access::EXISTS);
            let data = stamp
                .and_then(|stamp| Some((stamp.size_bytes, self.data(&path, &used, stamp, &mut left_bytes)?)));
            let trouble = if used.has_changed {
                Some("changed while the task ran")
            } else if used.state == State::Stream && used.access.has(Access::READ) {
                Some("is a pipe or a disk, whose data Grey cannot compare")
            } else {
                (stamp.is_some() && data.is_none())
                    .then_some("is still being written, or could change unnoticed")
            };
            not_cached = not_cached.or_else(|| trouble.map(|trouble| format!("{} {trouble}", shown(&path))));
            list.0.insert(path, Entry { access: used.access, state: used.state, data });
        }
        let are_undeclared = list.has_undeclared_reads();
        let bytes = list.encode().unwrap_or_else(|error| {
            not_cached = Some(format!("the list of its reads cannot be stored: {error}"));
            Vec::new()
        });
        Reads { list: Content::Inline(bytes), are_undeclared, not_cached }
    }

    /// A sentence about the first path of a list that has another state on this machine.
    pub(crate) fn first_change(&self, list: &ReadList) -> Option<String> {
        list.0.iter().find_map(|(path, entry)| {
            let (state, now) = State::of(path, entry.access);
            let has_data = |(size_bytes, data)| {
                now.filter(|now| now.size_bytes == size_bytes).is_some_and(|now| match data {
                    Data::Stamped(stamp) => stamp == without_device(now),
                    Data::Hashed { stamp: Some(stamp), .. } if stamp == short(now) => true,
                    Data::Hashed { digest, .. } => {
                        self.digest(path, now).is_some_and(|(now, _)| now == digest)
                    }
                })
            };
            (state != entry.state || !entry.data.is_none_or(has_data)).then(|| entry.change(path, &state))
        })
    }
}

/// The present state of each noted path, and the reason why some are missing.
fn uses(notes: Vec<Note>) -> (BTreeMap<Vec<u8>, Used>, Option<String>) {
    let noted = notes.iter().filter_map(|note| match note {
        Note::Path { path, access, .. } => {
            Some(as_path(path).ancestors().skip(usize::from(!access.has(Access::LIST))))
        }
        Note::Incomplete(_) | Note::UsesTimes | Note::Missed(_) => None,
    });
    let entered: HashSet<&OsStr> = noted.flatten().map(Path::as_os_str).collect();
    let mut paths = BTreeMap::<_, Used>::new();
    for note in &notes {
        let (path, mut access, mut then, then_stamp) = match note {
            Note::Path { path, access, state, stamp } => (path, *access, state.clone(), *stamp),
            Note::Incomplete(reason) => return (paths, Some(reason.clone())),
            Note::UsesTimes | Note::Missed(_) => continue,
        };
        // Programs call `stat` on the directories that they use, whose times change with any file in them. The times of
        // other ones count, as in the search for the newest directory.
        if let State::Directory { modified, .. } = &mut then
            && entered.contains(as_path(path).as_os_str())
        {
            (*modified, access) = (None, access.without(Access::STAT));
        }
        let (state, stamp) = State::of(path, access);
        let has_changed = state != then
            || (access != Access::EXISTS && stamp.map(short) != then_stamp)
            || paths.get(path).is_some_and(|earlier| earlier.has_changed);
        paths.insert(path.clone(), Used { access, state, stamp, has_changed });
    }
    (paths, None)
}
