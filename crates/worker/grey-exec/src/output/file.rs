//! One output file of a task: what it is, and its content.
//!
//! Nothing is opened through a mount, or through a link that leads out of the output directory. A file with another name
//! outside of it may belong to somebody else, and is not read either.
//!
//! A mapped user can have processes outside of the attempt, which keep its files and directories open. So such a file is
//! read once, through one descriptor, and only a copy becomes a blob.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use grey_agent::{Captured, CapturedFile};
use grey_core::TaskSpec;
use grey_core::limits::INLINE_OUTPUT_BYTES;
use grey_directory::{Blob, LARGE_FILE_BYTES};
use grey_io::pattern::OutOfBudget;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use crate::directory::stable::known_paths;
use crate::directory::{AttemptDirectory, OPEN_DIRECTORY};
use crate::inputs::overlay::Layers;
use crate::reading::{digest_of, open, open_with, read_link};

/// The most bytes of a path that Linux opens.
pub(crate) const PATH_BYTES: usize = 4_095;

/// Why the outputs of an attempt were not taken.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The file is of a forbidden kind, or there is too much; with a message for users.
    Refused(String),
    /// The worker could not read them.
    Failed(io::Error),
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Refusal {
        Refusal::Failed(error)
    }
}

impl From<OutOfBudget> for Refusal {
    fn from(_: OutOfBudget) -> Refusal {
        Refusal::Refused("the output patterns take too long to match".to_owned())
    }
}

/// The directory in which files are taken.
pub(crate) struct Base<'a> {
    pub(crate) root: BorrowedFd<'a>,
    /// Its absolute path.
    pub(crate) path: PathBuf,
    /// How many names each file has below it, by inode.
    pub(crate) names: &'a BTreeMap<u64, u64>,
    pub(crate) layers: &'a Layers,
    /// Whether the files go into packs, which take larger ones than a report.
    pub(crate) is_packed: bool,
    /// Whether a file may have another name as a blob, which an earlier worker has stored.
    pub(crate) is_resumed: bool,
    pub(crate) spec: &'a TaskSpec,
    /// The attempt's directory, and the name of its folder for the copies of a mapped user's files.
    pub(crate) copies: (&'a AttemptDirectory, &'a str),
}

pub(crate) fn kind(directory: &OwnedFd, name: &std::ffi::CStr) -> rustix::io::Result<FileType> {
    let stat = rustix::fs::statat(directory, name, rustix::fs::AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode))
}

fn check_kind(path: &[u8], kind: FileType) -> Result<(), Refusal> {
    if kind == FileType::RegularFile { Ok(()) } else { Err(kind_refusal(path, kind)) }
}

fn kind_refusal(path: &[u8], kind: FileType) -> Refusal {
    let why = match kind {
        FileType::Symlink => "is a symbolic link that does not lead to a file in $GREY_OUT",
        FileType::Fifo => "is a named pipe",
        FileType::Socket => "is a socket",
        FileType::CharacterDevice | FileType::BlockDevice => "is a device",
        _ => "is not a regular file",
    };
    refused(path, why)
}

/// A path for messages: its bytes escaped, and at most 256 of them.
pub(crate) fn shown(path: &[u8]) -> String {
    let (head, mark) = path.split_at_checked(256).map_or((path, ""), |(head, _)| (head, "…"));
    format!("{}{mark}", head.escape_ascii())
}

pub(super) fn refused(path: &[u8], why: &str) -> Refusal {
    Refusal::Refused(format!("the output `{}` {why}", shown(path)))
}

pub(crate) fn too_long(path: &[u8], limit_bytes: usize) -> Refusal {
    refused(path, &format!("has a path above {limit_bytes} bytes; a task can pack it into an archive"))
}

pub(crate) fn unreadable(path: &[u8], error: Errno) -> Refusal {
    refused(path, &format!("cannot be read: {}", io::Error::from(error)))
}

/// Opens the file to which a link leads, if it lies in the output directory, and returns its path there.
fn follow(base: &Base<'_>, path: &[u8]) -> Option<(OwnedFd, PathBuf)> {
    let target = read_link(base.root, path).ok()?;
    let target = Path::new(std::ffi::OsStr::from_bytes(target.as_bytes()));
    // An absolute link can begin with the value of `GREY_OUT`.
    let attempt = &base.copies.0.path;
    let name = base.path.strip_prefix(attempt).ok()?;
    let below = known_paths(attempt).into_iter().find_map(|known| target.strip_prefix(known.join(name)).ok());
    let start = below.map_or(path, |below| below.as_os_str().as_bytes());
    let opened = open_with(base.root, start, OFlags::empty(), ResolveFlags::empty()).ok()?;
    // The worker reads a large file again by its path, and must not follow a link then.
    let real = real_path(opened.as_fd())?;
    let below = real.strip_prefix(real_path(base.root)?).ok()?;
    Some((opened, base.path.join(below)))
}

fn real_path(descriptor: BorrowedFd<'_>) -> Option<PathBuf> {
    let name = rustix::fs::readlink(format!("/proc/self/fd/{}", descriptor.as_raw_fd()), Vec::new()).ok()?;
    Some(PathBuf::from(std::ffi::OsStr::from_bytes(name.as_bytes())))
}

/// Whether a file has a name beside those in `names` and, if it may be stored already, that of its blob.
pub(super) fn has_other_name(stat: &Stat, names: &BTreeMap<u64, u64>, may_be_stored: bool) -> bool {
    let known = names.get(&stat.st_ino).copied().unwrap_or(0);
    stat.st_nlink > 1 && u128::from(stat.st_nlink) > u128::from(known).saturating_add(may_be_stored.into())
}

/// Whether the task has a mapped user, who does not own this file and so may have no right to read it.
pub(super) fn is_foreign(stat: &Stat, spec: &TaskSpec) -> bool {
    spec.options.run_as.as_ref().is_some_and(|user| user.uid != stat.st_uid)
}

/// Copies a file into a folder that only the worker can enter.
fn copy_into((attempt, name): (&AttemptDirectory, &str), content: impl Read) -> io::Result<Captured> {
    const UNFINISHED: &str = "unfinished";
    match rustix::fs::mkdirat(attempt.descriptor(), name, Mode::RWXU) {
        Err(Errno::EXIST) => {}
        created => created?,
    }
    let folder = rustix::fs::openat(attempt.descriptor(), name, OPEN_DIRECTORY, Mode::empty())?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
    let copy = rustix::fs::openat(&folder, UNFINISHED, flags, Mode::RUSR | Mode::WUSR)?;
    let Blob { size_bytes, digest } = digest_of(content, File::from(copy))?;
    rustix::fs::renameat(&folder, UNFINISHED, &folder, digest.to_string())?;
    Ok(Captured::File { path: attempt.path.join(name).join(digest.to_string()), size_bytes, digest })
}

/// Reads an output file. `None` if it is larger than `left_bytes`.
pub(crate) fn take(
    base: &Base<'_>,
    path: &[u8],
    listed: FileType,
    left_bytes: &mut u64,
) -> Result<Option<CapturedFile>, Refusal> {
    let (descriptor, real) = match listed {
        FileType::Symlink if base.spec.options.output_paths.is_some() => {
            let why = "is a symlink that would not work elsewhere; make it relative, and keep it inside the task's directory";
            let is_file = |stat: Stat| FileType::from_raw_mode(stat.st_mode).is_file();
            follow(base, path)
                .filter(|(opened, _)| rustix::fs::fstat(opened).is_ok_and(is_file))
                .ok_or_else(|| refused(path, why))?
        }
        FileType::Symlink => follow(base, path).ok_or_else(|| kind_refusal(path, FileType::Symlink))?,
        _ => {
            // A pipe, socket or device is not opened.
            check_kind(path, listed)?;
            let opened = open(base.root, path, OFlags::empty()).map_err(|error| unreadable(path, error))?;
            (opened, base.path.join(std::ffi::OsStr::from_bytes(path)))
        }
    };
    let stat: Stat = rustix::fs::fstat(&descriptor).map_err(|error| unreadable(path, error))?;
    check_kind(path, FileType::from_raw_mode(stat.st_mode))?;
    if has_other_name(&stat, base.names, base.is_resumed) {
        return Err(refused(
            path,
            "is a hard link, and has another name outside of $GREY_OUT (`cp` makes a copy)",
        ));
    }
    if is_foreign(&stat, base.spec) {
        return Err(refused(path, "does not belong to the task's user (`cp` makes a copy)"));
    }
    let size_bytes = u64::try_from(stat.st_size).unwrap_or(u64::MAX);
    if size_bytes > *left_bytes {
        return Ok(None);
    }
    let inline_bytes =
        if base.is_packed { LARGE_FILE_BYTES.saturating_sub(1) } else { INLINE_OUTPUT_BYTES as u64 };
    let shared = if size_bytes >= LARGE_FILE_BYTES { base.layers.shown_by(&descriptor)? } else { None };
    let mut file = File::from(descriptor).take(size_bytes);
    let content = match shared {
        Some((digest, path)) => Captured::File { path, size_bytes, digest },
        None if size_bytes <= inline_bytes => {
            let mut bytes = Vec::with_capacity(size_bytes as usize);
            file.read_to_end(&mut bytes)?;
            Captured::Inline(bytes)
        }
        None if base.spec.options.run_as.is_some() => copy_into(base.copies, file)?,
        // The worker reads the file again by its absolute path.
        None if real.as_os_str().len() > PATH_BYTES => {
            return Err(too_long(
                path,
                PATH_BYTES.saturating_sub(base.path.as_os_str().len().saturating_add(1)),
            ));
        }
        None => {
            let Blob { size_bytes, digest } = digest_of(file, io::sink())?;
            Captured::File { path: real, size_bytes, digest }
        }
    };
    *left_bytes = left_bytes.saturating_sub(size_bytes);
    let executable = Mode::from_raw_mode(stat.st_mode).contains(Mode::XUSR);
    Ok(Some(CapturedFile { path: path.to_vec(), executable, content }))
}
