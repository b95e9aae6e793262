//! The state of a path, as far as a task has seen it.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use grey_files::Stamp;
use grey_proof::{Digest, DigestBuilder};
use serde::{Deserialize, Serialize};

/// Python writes to these directories whenever it imports, and checks their files against the sources by itself.
pub const PYTHON_CACHE: &[u8] = b"__pycache__";

/// The ways in which a task has used a path. Every use tells it whether the path exists, and its kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access(u8);

impl Access {
    pub const EXISTS: Access = Access(0);
    pub const STAT: Access = Access(1);
    pub const READ: Access = Access(2);
    pub const LIST: Access = Access(4);
    pub const WRITE: Access = Access(8);
    pub const MOVE: Access = Access(8 | 16);

    pub fn has(self, other: Access) -> bool {
        self.0 & other.0 == other.0
    }

    pub fn without(self, other: Access) -> Access {
        Access(self.0 & !other.0)
    }

    pub fn and(self, other: Access) -> Access {
        Access(self.0 | other.0)
    }
}

/// A time of modification in seconds and nanoseconds. A state has it if the task has asked for it.
type Modified = (i64, i64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Missing,
    /// The error number, as for a path below a directory that the task may not enter.
    Unreachable(i32),
    Link(Vec<u8>),
    /// `names` is set if the task has listed it.
    Directory {
        mode: u32,
        names: Option<Digest>,
        modified: Option<Modified>,
    },
    File {
        mode: u32,
        is_readable: bool,
        modified: Option<Modified>,
    },
    /// A pipe or a disk, whose data cannot be compared.
    Stream,
    /// A socket or a character device.
    Other,
}

pub fn as_path(path: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(path))
}

/// Opens a file without waiting, in case a pipe has taken its place.
pub fn open(path: &[u8]) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK | libc::O_NOFOLLOW | libc::O_NOCTTY)
        .open(as_path(path))
}

/// A stamp in few bytes. It is only compared with other stamps of its path.
pub fn short(stamp: Stamp) -> u64 {
    Digest::of(&stamp.to_bytes()).0.first_chunk().copied().map_or(0, u64::from_le_bytes)
}

/// A digest of the names and kinds in a directory. Their order does not count.
fn names(path: &Path) -> io::Result<Digest> {
    let mut sum = Digest::ZERO;
    for entry in path.read_dir()? {
        let entry = entry?;
        let (name, kind) = (entry.file_name(), entry.file_type()?);
        if name.as_bytes() != PYTHON_CACHE {
            let mut hash = DigestBuilder::domain("grey/name");
            hash.field(name.as_bytes());
            hash.field(&[kind.is_dir(), kind.is_file(), kind.is_symlink()].map(u8::from));
            sum.0.iter_mut().zip(hash.finish().0).for_each(|(byte, other)| *byte ^= other);
        }
    }
    Ok(sum)
}

impl State {
    /// The present state of a path, and the stamp of a file. A symlink at its end is not followed.
    pub fn of(path: &[u8], access: Access) -> (State, Option<Stamp>) {
        State::read(path, access).unwrap_or_else(|error| match error.raw_os_error() {
            Some(libc::ENOENT) => (State::Missing, None),
            number => (State::Unreachable(number.unwrap_or(0)), None),
        })
    }

    fn read(bytes: &[u8], access: Access) -> io::Result<(State, Option<Stamp>)> {
        let path = as_path(bytes);
        let facts = path.symlink_metadata()?;
        let modified =
            |facts: &Metadata| access.has(Access::STAT).then(|| (facts.mtime(), facts.mtime_nsec()));
        let state = match facts.file_type() {
            kind if kind.is_file() => {
                // NFS answers from its cache until the file is opened.
                let (is_readable, facts) = match open(bytes) {
                    Ok(file) => (true, file.metadata()?),
                    Err(_) => (false, facts),
                };
                let modified = modified(&facts);
                return Ok((
                    State::File { mode: facts.mode(), is_readable, modified },
                    Some(Stamp::of(&facts)),
                ));
            }
            kind if kind.is_dir() => State::Directory {
                mode: facts.mode(),
                names: access.has(Access::LIST).then(|| names(path)).transpose()?,
                modified: modified(&facts),
            },
            kind if kind.is_symlink() => State::Link(path.read_link()?.into_os_string().into_vec()),
            kind if kind.is_fifo() || kind.is_block_device() => State::Stream,
            _ => State::Other,
        };
        Ok((state, None))
    }

    /// The end of a sentence about a path that had this state, and has changed.
    pub fn change_to(&self, now: &State) -> &'static str {
        match (self, now) {
            (State::Missing, _) => "is new",
            (_, State::Missing) => "is gone",
            (State::Directory { names: Some(then), .. }, State::Directory { names: Some(now), .. })
                if then != now =>
            {
                "has other entries"
            }
            _ => "has changed",
        }
    }
}
