//! The paths outside of its inputs on which a result depends.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;

use grey_proof::Digest;
use postcard::SerializerError;
use serde::{Deserialize, Serialize};

use super::state::{Access, State, as_path};
use super::zones::{Zone, is_shown_at_full};
use super::{MAX_PATHS, shown};
use crate::distribution::SEARCH_PATH;

/// The most bytes of an encoded list, and of the paths in it.
pub const MAX_LIST_BYTES: u64 = 96 << 20;
/// The symlinks by which an administrator chooses among the versions of a program.
const ALTERNATIVES: &str = "/etc/alternatives";

/// The means by which the data of a file is recognised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Data {
    /// While the file has this stamp, it need not be hashed.
    Hashed { digest: Digest, stamp: Option<u64> },
    /// The stamp lacks the device, whose number differs between the clients of a file server.
    Stamped(u64),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub access: Access,
    pub state: State,
    /// The size and the data of a file, unless the task has only checked that it exists.
    pub data: Option<(u64, Data)>,
}

impl Entry {
    fn differs_from(&self, other: &Entry) -> bool {
        let data = |entry: &Entry| match entry.data? {
            (_, Data::Hashed { digest, .. }) => Some(Data::Hashed { digest, stamp: None }),
            (_, stamped) => Some(stamped),
        };
        if self.access == other.access {
            return self.state != other.state || data(self) != data(other);
        }
        core::mem::discriminant(&self.state) != core::mem::discriminant(&other.state)
            || data(self).zip(data(other)).is_some_and(|(own, other)| own != other)
    }

    /// Whether the search for one of the distribution's programs passes a path like this.
    fn is_of_search(&self, path: &[u8]) -> bool {
        let path = as_path(path);
        let is_searched =
            |directory| SEARCH_PATH.split(':').any(|searched| Some(Path::new(searched)) == directory);
        match self.state {
            State::Missing => is_searched(path.parent()) || is_searched(Some(path)),
            State::Link(_) => is_searched(Some(path)) || path.starts_with(ALTERNATIVES),
            _ => false,
        }
    }

    /// Whether a task uses a path like this just by running the distribution's programs.
    fn is_of_distribution(&self, path: &[u8]) -> bool {
        Zone::of(path) == Zone::Distribution || self.is_of_search(path)
    }

    /// A sentence about a change of its path.
    pub fn change(&self, path: &[u8], now: &State) -> String {
        let used = if self.state == State::Missing { "looked for" } else { "read" };
        format!("{}, which it {used} on the worker, {}", shown(path), self.state.change_to(now))
    }
}

/// Whether a path is among the programs and libraries that an administrator has installed. They are no data, and even
/// the distribution's Python looks there at each start.
fn is_installed_locally(path: &[u8]) -> bool {
    let Ok(below) = as_path(path).strip_prefix("/usr/local") else { return false };
    ["bin", "include", "lib", "lib32", "lib64", "libexec", "sbin"].iter().any(|name| below.starts_with(name))
}

/// Whether Python looks for a path at each start. In an environment, it looks for its library in each directory above
/// its program, which lies below the `trees` of its worker.
fn is_of_python_start(path: &Path, trees: Option<&Path>) -> bool {
    let library = path.ancestors().take(2).find(|one| one.ends_with("lib"));
    match (library.and_then(Path::parent), trees) {
        (Some(prefix), Some(trees)) => trees.starts_with(prefix) || prefix.starts_with(trees),
        _ => path == Path::new("/usr/pyvenv.cfg"),
    }
}

/// The paths that an attempt has used outside of its inputs, with their states.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReadList(pub BTreeMap<Vec<u8>, Entry>);

impl ReadList {
    /// The entries one after another. Each path has only the bytes after those that it shares with the previous one.
    pub fn encode(&self) -> Result<Vec<u8>, SerializerError<Infallible, Infallible>> {
        let mut bytes = Vec::new();
        let mut previous: &[u8] = &[];
        for (path, entry) in &self.0 {
            let shared = previous.iter().zip(path).take_while(|(one, other)| one == other).count();
            previous = path;
            postcard::to_extend(&(shared, path.split_at(shared).1, entry), &mut bytes)?;
        }
        Ok(bytes)
    }

    /// `None` if the bytes are not a list, or `has_room` refuses a path. A small list can have many long paths.
    pub fn decode_within(mut bytes: &[u8], has_room: &dyn Fn(usize) -> bool) -> Option<ReadList> {
        let (mut entries, mut path, mut left_bytes) = (Vec::new(), Vec::new(), MAX_LIST_BYTES);
        while !bytes.is_empty() && entries.len() <= 2 * MAX_PATHS {
            let ((shared, end, entry), rest) =
                postcard::take_from_bytes::<(usize, &[u8], Entry)>(bytes).ok()?;
            if !has_room(shared.min(path.len()) + end.len()) {
                return None;
            }
            path = [path.get(..shared)?, end].concat();
            left_bytes = left_bytes.checked_sub(path.len() as u64)?;
            entries.push((path.clone(), entry));
            bytes = rest;
        }
        bytes.is_empty().then(|| ReadList(entries.into_iter().collect()))
    }

    /// Whether the task has got anything from these paths beside the files of the distribution.
    pub fn has_undeclared_reads(&self) -> bool {
        let gave_nothing = |entry: &Entry| {
            matches!(
                entry.state,
                State::Missing | State::Unreachable(_) | State::Directory { names: None, modified: None, .. }
            )
        };
        let mut others = self.0.iter().filter(|(path, _)| !is_installed_locally(path));
        !others.all(|(path, entry)| gave_nothing(entry) || entry.is_of_distribution(path))
    }

    /// Whether it has only the paths that nearly every task passes on the way to the distribution's programs.
    pub fn is_only_search(&self) -> bool {
        self.0.iter().all(|(path, entry)| entry.is_of_search(path))
    }

    /// Whether it has only these, and the files of the distribution.
    pub fn is_only_distribution(&self) -> bool {
        self.0.iter().all(|(path, entry)| entry.is_of_distribution(path))
    }

    /// Whether it has only paths that change when an administrator installs programs, and directories on the way.
    pub fn is_only_programs(&self) -> bool {
        let trees = self
            .0
            .keys()
            .map(|path| as_path(path))
            .find(|path| path.ends_with("trees/lib"))
            .and_then(Path::parent);
        self.0.iter().all(|(path, entry)| match entry.state {
            _ if entry.is_of_distribution(path) || is_installed_locally(path) => true,
            State::Directory { names: None, modified: None, .. } => true,
            State::Missing => is_of_python_start(as_path(path), trees),
            _ => false,
        })
    }

    /// Whether a task at the isolation level `full` could have used all of its paths.
    pub fn is_shown_at_full(&self) -> bool {
        self.0.keys().all(|path| is_shown_at_full(path))
    }

    /// Each path in order, with its kind and the size of a file that was read.
    pub fn paths(&self) -> impl Iterator<Item = (&[u8], &'static str, Option<u64>)> {
        self.0.iter().map(|(path, entry)| {
            let kind = match entry.state {
                State::Missing | State::Unreachable(_) => "missing",
                State::Link(_) => "symlink",
                State::Directory { .. } => "directory",
                State::File { .. } if Zone::of(path) == Zone::Distribution => "distribution",
                State::File { .. } => "file",
                State::Stream | State::Other => "other",
            };
            (path.as_slice(), kind, entry.data.map(|(size_bytes, _)| size_bytes))
        })
    }

    /// A sentence for each path that a later attempt has found in another state.
    pub fn changes_in<'a>(&'a self, later: &'a ReadList) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|(path, entry)| match later.0.get(path) {
            Some(now) => entry.differs_from(now).then(|| entry.change(path, &now.state)),
            // A list has no entry for a directory that was only passed.
            None if entry.state == State::Missing => {
                let start = [path, &b"/"[..]].concat();
                let (below, _) = later.0.range(start.clone()..).next()?;
                below.starts_with(&start).then(|| entry.change(path, &State::Other))
            }
            None => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn decode(bytes: &[u8]) -> Option<ReadList> {
        ReadList::decode_within(bytes, &|_| true)
    }

    #[test]
    fn missing_path_belongs_to_programs_only_if_python_looks_for_it_at_each_start() {
        let of_python =
            ["/usr/pyvenv.cfg", "/w/trees/lib", "/w/trees/1f/lib", "/w/lib", "/lib/python311.zip"];
        let list = |further: &[&str]| {
            let entry = Entry { access: Access::READ, state: State::Missing, data: None };
            ReadList(
                of_python
                    .iter()
                    .chain(further)
                    .map(|path| (path.as_bytes().to_vec(), entry.clone()))
                    .collect(),
            )
        };
        assert!(list(&[]).is_only_programs());
        for path in ["/home/ada/lib", "/w/data.csv", "/usr/data.csv"] {
            assert!(!list(&[path]).is_only_programs(), "{path}");
        }
    }

    proptest! {
        #[test]
        fn list_reads_back_and_a_cut_one_is_refused(paths in vec("[ab/]{1,9}", 1..20)) {
            let entry = Entry { access: Access::READ, state: State::Other, data: Some((1, Data::Stamped(7))) };
            let list = ReadList(paths.into_iter().map(|path| (path.into_bytes(), entry.clone())).collect());
            let bytes = list.encode().unwrap();
            prop_assert_eq!(decode(&bytes), Some(list));
            prop_assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
        }

        #[test]
        fn any_bytes_are_refused_or_a_list_that_reads_back(bytes in vec(0..4u8, 0..12)) {
            if let Some(list) = decode(&bytes) {
                prop_assert_eq!(decode(&list.encode().unwrap()), Some(list));
            }
        }
    }
}
