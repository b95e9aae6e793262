//! Writes the entries of archives and layers below a directory.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use tar::{Archive, Entry, EntryType};

use crate::allowance::Allowance;
use crate::archive::{MAX_DEPTH, Metered, plain_path};
use crate::error::TreeError;
use crate::journal::{Journal, Kind};
use crate::pax::PaxRecords;
use crate::written::Written;

/// An entry of a layer that begins so removes one of the layers below.
const WHITEOUT: &[u8] = b".wh.";
/// Removes all entries of a directory that the layers below have.
const OPAQUE: &[u8] = b".wh..wh..opq";
/// Other files of the same file system driver.
const WHITEOUT_META: &[u8] = b".wh..wh.";
/// The tree belongs to one owner, and every task may read all of it.
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);
const EXECUTABLE_MODE: Mode = Mode::from_raw_mode(0o755);
const FILE_MODE: Mode = Mode::from_raw_mode(0o644);
/// The kernel asks to try again when a directory above was renamed meanwhile.
const MAX_TRIES: usize = 64;

/// The directory that receives archives, one layer after another.
pub(crate) struct Target {
    root: OwnedFd,
    /// Its path without links.
    path: PathBuf,
    /// The directory of the last entry.
    parent: Option<(PathBuf, OwnedFd)>,
    /// Set while it receives the parts of a layer.
    pub(crate) journal: Option<Journal>,
}

/// Errors of an entry's name or target come on every worker, so they are the archive's fault. Others may pass.
fn is_of_worker(error: &io::Error) -> bool {
    let of_entry = [Errno::NAMETOOLONG, Errno::NOENT, Errno::INVAL, Errno::ILSEQ, Errno::LOOP, Errno::NOTDIR];
    Errno::from_io_error(error).is_some_and(|errno| !of_entry.contains(&errno))
}

/// An error for a hard link. Linux refuses a link to a directory with `PERM`.
fn link_failed(path: &Path, linked: &Path, error: io::Error) -> TreeError {
    let (path, linked) = (path.display(), linked.display());
    if Errno::from_io_error(&error) == Some(Errno::MLINK) {
        return TreeError::Refused(format!(
            "`{linked}` in the archive has more hard links than a file system takes"
        ));
    }
    if is_of_worker(&error) && Errno::from_io_error(&error) != Some(Errno::PERM) {
        return TreeError::io("unpack", path)(error);
    }
    TreeError::Refused(format!(
        "`{path}` in the archive is a hard link to `{linked}`, which is not a file in the archive"
    ))
}

/// An error for an entry.
fn failed<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> TreeError {
    move |error| {
        let error = error.into();
        if is_of_worker(&error) {
            return TreeError::io("unpack", path.display())(error);
        }
        let shown: String = path.to_string_lossy().chars().take(100).collect();
        TreeError::Refused(format!(
            "`{shown}` in the archive cannot be created: {error}; a name has at most 255 bytes, and the target of a \
             link 1 to 4,095"
        ))
    }
}

/// The path of an open directory.
fn path_of(directory: &OwnedFd) -> io::Result<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}

/// Removes whatever has a name in a directory.
fn remove(parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
    match rustix::fs::unlinkat(parent, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR | Errno::PERM) => {
            let above = PathBuf::from(format!("/proc/self/fd/{}", parent.as_raw_fd()));
            std::fs::remove_dir_all(above.join(name))
        }
        Err(error) => Err(error.into()),
    }
}

/// Calls `create` again without whatever has the name.
fn replacing<T>(parent: &OwnedFd, name: &OsStr, create: impl Fn() -> rustix::io::Result<T>) -> io::Result<T> {
    match create() {
        Err(Errno::EXIST) => {
            remove(parent, name)?;
            Ok(create()?)
        }
        created => Ok(created?),
    }
}

impl Target {
    pub(crate) fn new(path: &Path) -> Result<Target, TreeError> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root =
            rustix::fs::open(path, flags, Mode::empty()).map_err(TreeError::io("open", path.display()))?;
        let path = path_of(&root).map_err(TreeError::io("open", path.display()))?;
        Ok(Target { root, path, parent: None, journal: None })
    }

    /// Adds the entries of an archive. Those of a layer may remove entries of the layers below.
    pub(crate) fn unpack(
        &mut self,
        archive: impl Read,
        is_layer: bool,
        allowance: &mut Allowance<'_>,
    ) -> Result<(), TreeError> {
        self.parent = None;
        let (reader, meter) = Metered::new(archive);
        let mut archive = Archive::new(reader);
        let mut written = is_layer.then(Written::default);
        let mut follows_file = false;
        meter.headers();
        for entry in archive.entries().map_err(TreeError::parser)? {
            let mut entry = match entry {
                // `umoci insert` ends a layer right after the content of its last file, and Docker accepts that.
                Err(_) if is_layer && follows_file && meter.is_before_headers() => break,
                entry => entry.map_err(TreeError::parser)?,
            };
            follows_file = entry.header().entry_type().is_file();
            let records = PaxRecords::of(&meter.content());
            allowance.entry()?;
            self.add(&mut entry, records, written.as_mut(), allowance)?;
            // The rest counts, too: a small archive can have endless zeros.
            allowance.copy(&mut entry, &mut io::sink())?;
            meter.headers();
        }
        // Checksums follow the last entry.
        meter.content();
        let rest_bytes = allowance.copy(&mut archive.into_inner(), &mut io::sink())?;
        allowance.give_back(rest_bytes);
        Ok(())
    }

    fn add<R: Read>(
        &mut self,
        entry: &mut Entry<'_, R>,
        records: PaxRecords,
        written: Option<&mut Written>,
        allowance: &mut Allowance<'_>,
    ) -> Result<(), TreeError> {
        let raw = records.path.unwrap_or_else(|| entry.path_bytes().into_owned());
        let path = plain_path(&raw)?;
        let (Some(above), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
        if let Some(written) = &written
            && let Some(hidden) = name.as_bytes().strip_prefix(WHITEOUT)
        {
            return self.hide(above, name.as_bytes(), OsStr::from_bytes(hidden), written);
        }
        let kind = match entry.header().entry_type() {
            // The earliest format marks a directory by its name only.
            EntryType::Regular if raw.ends_with(b"/") => EntryType::Directory,
            // Incremental archives of GNU tar list the content of each directory.
            kind if kind.as_byte() == b'D' => EntryType::Directory,
            kind => kind,
        };
        let is_kept = matches!(
            kind,
            EntryType::Directory
                | EntryType::Regular
                | EntryType::Continuous
                | EntryType::GNUSparse
                | EntryType::Symlink
                | EntryType::Link
        );
        if written.is_some() && matches!(kind, EntryType::Char | EntryType::Block | EntryType::Fifo) {
            // It is left out, and still replaces the entry of a layer below.
            self.parent = None;
            return self.open(above).map_or(Ok(()), |parent| remove(&parent, name).map_err(failed(&path)));
        }
        if !is_kept {
            return Ok(());
        }
        if records.is_sparse {
            return Err(TreeError::Refused(format!(
                "`{}` in the archive is a sparse file in the format pax; write the archive without `--sparse`, or with \
                 `--format=gnu`",
                name.display()
            )));
        }
        if let Some(journal) = &mut self.journal {
            journal.add(&path, kind_in_journal(kind, entry, &path)?)?;
        }
        let target =
            records.link_target.or_else(|| Some(entry.link_name_bytes()?.into_owned())).unwrap_or_default();
        let linked = match kind {
            EntryType::Link => Some(plain_path(&target)?),
            _ => None,
        };
        let linked =
            linked.map(|linked| self.existing(&path, &linked).map(|parent| (parent, linked))).transpose()?;
        let parent = self.directory(above)?;
        match (kind, linked) {
            (EntryType::Directory, _) => add_directory(parent, name).map_err(failed(&path))?,
            (EntryType::Symlink, _) => {
                let target = OsStr::from_bytes(&target);
                replacing(parent, name, || rustix::fs::symlinkat(target, parent, name))
                    .map_err(failed(&path))?;
            }
            (_, Some((from, linked))) if linked != path => {
                let file = linked.file_name().unwrap_or_default();
                let link = || rustix::fs::linkat(&from, file, parent, name, AtFlags::empty());
                replacing(parent, name, link).map_err(|error| link_failed(&path, &linked, error))?;
            }
            (_, Some(_)) => {}
            _ => add_file(parent, name, &path, entry, records.time_s, allowance)?,
        }
        written.map_or(Ok(()), |written| written.add(&path))
    }

    /// Opens a directory. Links in its path lead to places below the root, whatever their targets are.
    fn open(&self, path: &Path) -> rustix::io::Result<OwnedFd> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let mut tries = 0;
        loop {
            tries += 1;
            match rustix::fs::openat2(&self.root, path, flags, Mode::empty(), resolve) {
                Err(Errno::AGAIN) if tries < MAX_TRIES => {}
                opened => return opened,
            }
        }
    }

    /// The directory with the target of the hard link at `path`.
    fn existing(&self, path: &Path, linked: &Path) -> Result<OwnedFd, TreeError> {
        self.open(linked.parent().unwrap_or(Path::new("")))
            .map_err(|error| link_failed(path, linked, error.into()))
    }

    /// Opens a directory, and creates it with those above it if it is missing.
    fn directory(&mut self, path: &Path) -> Result<&OwnedFd, TreeError> {
        let opened = match self.parent.take() {
            Some((open, directory)) if open == path => directory,
            _ => {
                let opened = match self.open(path) {
                    Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => self.create(path),
                    opened => opened.map_err(io::Error::from),
                };
                let opened = opened.map_err(failed(path))?;
                self.check_depth(&opened, path)?;
                opened
            }
        };
        Ok(&self.parent.insert((path.to_owned(), opened)).1)
    }

    fn create(&self, path: &Path) -> io::Result<OwnedFd> {
        let (mut above, mut so_far) = (self.open(Path::new(""))?, PathBuf::new());
        for part in path {
            so_far.push(part);
            above = match self.open(&so_far) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {
                    // A file or a link without a target gives way to the directory.
                    add_directory(&above, part)?;
                    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                    rustix::fs::openat(&above, part, flags, Mode::empty())?
                }
                opened => opened?,
            };
        }
        Ok(above)
    }

    /// Links could lead each entry deeper than the one before.
    fn check_depth(&self, directory: &OwnedFd, path: &Path) -> Result<(), TreeError> {
        let found = path_of(directory);
        let depth =
            found.ok().and_then(|found| Some(found.strip_prefix(&self.path).ok()?.components().count()));
        if depth.is_none_or(|depth| depth > MAX_DEPTH) {
            let shown = path.display();
            return Err(TreeError::Refused(format!(
                "`{shown}` in the archive lies deeper than {MAX_DEPTH} directories"
            )));
        }
        Ok(())
    }

    /// Handles an entry that removes others of the layers below. Those in `written` belong to this layer.
    fn hide(
        &mut self,
        above: &Path,
        name: &[u8],
        hidden: &OsStr,
        written: &Written,
    ) -> Result<(), TreeError> {
        self.parent = None;
        if name == OPAQUE {
            return self.clear(above, written).map_err(failed(above));
        }
        let path = above.join(hidden);
        // `..` would lead to the directory above.
        let is_name = !["", ".", ".."].map(OsStr::new).contains(&hidden);
        if !is_name || name.starts_with(WHITEOUT_META) {
            return Ok(());
        }
        match self.open(above) {
            // This layer has written the name again, so only older content of a directory goes.
            Ok(parent) if written.contains(&path) => match is_directory(&parent, hidden) {
                Ok(true) => self.clear(&path, written).map_err(failed(&path)),
                _ => Ok(()),
            },
            Ok(parent) => remove(&parent, hidden).map_err(failed(&path)),
            Err(_) => Ok(()),
        }
    }

    fn clear(&self, path: &Path, written: &Written) -> io::Result<()> {
        let Ok(directory) = self.open(path) else { return Ok(()) };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let readable = rustix::fs::openat(&directory, ".", flags, Mode::empty())?;
        for entry in Dir::read_from(&readable)? {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            let below = path.join(name);
            if name == "." || name == ".." {
                continue;
            }
            if !written.contains(&below) {
                remove(&directory, name)?;
            } else if is_directory(&directory, name)? {
                self.clear(&below, written)?;
            }
        }
        Ok(())
    }
}

fn kind_in_journal<R: Read>(kind: EntryType, entry: &Entry<'_, R>, path: &Path) -> Result<Kind, TreeError> {
    match kind {
        EntryType::Directory => Ok(Kind::Directory),
        // It would make one part depend on another.
        EntryType::Link => {
            Err(TreeError::Refused(format!("`{}` is a hard link, which a part may not have", path.display())))
        }
        EntryType::Regular if entry.size() == 0 && !is_executable(entry) => Ok(Kind::EmptyFile),
        _ => Ok(Kind::Own),
    }
}

fn is_executable<R: Read>(entry: &Entry<'_, R>) -> bool {
    entry.header().mode().is_ok_and(|mode| mode & 0o111 != 0)
}

fn is_directory(parent: &OwnedFd, name: &OsStr) -> io::Result<bool> {
    let facts = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(facts.st_mode) == FileType::Directory)
}

fn add_directory(parent: &OwnedFd, name: &OsStr) -> io::Result<()> {
    match rustix::fs::mkdirat(parent, name, DIRECTORY_MODE) {
        Err(Errno::EXIST) if is_directory(parent, name)? => return Ok(()),
        Err(Errno::EXIST) => {
            remove(parent, name)?;
            rustix::fs::mkdirat(parent, name, DIRECTORY_MODE)?;
        }
        created => created?,
    }
    // The process may have a mask for new files.
    Ok(rustix::fs::chmodat(parent, name, DIRECTORY_MODE, AtFlags::empty())?)
}

fn add_file<R: Read>(
    parent: &OwnedFd,
    name: &OsStr,
    path: &Path,
    entry: &mut Entry<'_, R>,
    pax_time_s: Option<u64>,
    allowance: &mut Allowance<'_>,
) -> Result<(), TreeError> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let create = || rustix::fs::openat(parent, name, flags, FILE_MODE);
    let mut file = File::from(replacing(parent, name, create).map_err(failed(path))?);
    let copied = allowance.copy(entry, &mut file)?;
    if copied != entry.size() {
        return Err(TreeError::Refused(format!("the archive ends inside of its file `{}`", path.display())));
    }
    let mode = if is_executable(entry) { EXECUTABLE_MODE } else { FILE_MODE };
    rustix::fs::fchmod(&file, mode).map_err(failed(path))?;
    // Python ignores its compiled files if the time of their source has changed.
    let time = pax_time_s.or_else(|| entry.header().mtime().ok());
    if let Some(time) = time.and_then(|time| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(time))) {
        file.set_modified(time).map_err(failed(path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_link_on_a_full_disk_is_not_the_fault_of_the_archive() {
        let error = |errno: Errno| link_failed(Path::new("a"), Path::new("b"), errno.into());
        assert!(error(Errno::NOSPC).may_pass());
        assert!(
            [Errno::NOENT, Errno::PERM, Errno::MLINK]
                .map(error)
                .iter()
                .all(|error| matches!(error, TreeError::Refused(_)))
        );
    }
}
