//! Creates the files, directories and links of inputs. No path passes through a link.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use grey_core::{IN_PLACE, InputDirectory, InputFile};
use grey_directory::{Blob, Entry, Kind, LARGE_FILE_BYTES};
use grey_image_manifest::layer::ENVIRONMENT_VARIABLE;
use grey_proof::{DIRECTORY_MARK, Digest};
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;

use super::baseline::NewBaseline;
use super::modes::{DIRECTORY_MODE, HEAD_BYTES, file_mode};
use super::overlay::Layers;
use super::times::{in_ns, modified_at};
use super::{NotPlaced, Placement};
use crate::directory::{AttemptDirectory, OPEN_DIRECTORY};
use crate::reading::digest_of;

/// Bytes that are copied between 2 checks for a stop.
const COPY_BYTES: u64 = 16 << 20;
/// The most bytes that a layer adds to the inputs. With hard links, they can be far more than the layer has.
const MAX_GENERATED_BYTES: u64 = 4 << 30;

/// The content of a file.
#[derive(Clone, Copy)]
enum Content<'a> {
    Bytes(&'a [u8]),
    /// A blob, and its place on this machine.
    Stored(Blob, &'a Path),
    /// A file that is no blob of the cluster, and so is never shared.
    Copied(Blob, &'a Path),
}

impl Content<'_> {
    fn mode(self, path: &[u8], executable: bool) -> io::Result<Mode> {
        let mut head = [0; HEAD_BYTES];
        let length = match self {
            Content::Bytes(mut bytes) => bytes.read(&mut head)?,
            Content::Stored(_, source) | Content::Copied(_, source) => File::open(source)?.read(&mut head)?,
        };
        Ok(file_mode(path, executable, head.get(..length).unwrap_or_default()))
    }
}

pub(super) struct Placer<'a> {
    attempt: &'a AttemptDirectory,
    root: OwnedFd,
    placement: &'a Placement<'a>,
    /// The place of shared files; `None` if all are copied.
    layers: Option<Layers>,
    listed: BTreeMap<&'a [u8], Digest>,
    baseline: NewBaseline,
    /// A directory of the project that another input has replaced, with its final `/`.
    replaced: Option<Vec<u8>>,
    /// Directories get their times last, because each new entry changes them.
    directory_times: Vec<(Vec<u8>, i64)>,
}

fn failure(path: &[u8], error: Errno) -> NotPlaced {
    let path = String::from_utf8_lossy(path);
    match error {
        Errno::EXIST => NotPlaced::Refused(format!("two inputs have the path `{path}`")),
        Errno::NAMETOOLONG => {
            NotPlaced::Refused(format!("the input `{path}` cannot be placed: {}", io::Error::from(error)))
        }
        _ => io::Error::from(error).into(),
    }
}

impl<'a> Placer<'a> {
    pub(super) fn new(
        (attempt, below): (&'a AttemptDirectory, &str),
        placement: &'a Placement<'a>,
        layers: Option<Layers>,
        listed: &'a [InputFile],
        has_outputs: bool,
    ) -> io::Result<Placer<'a>> {
        Ok(Placer {
            attempt,
            root: rustix::fs::openat(attempt.descriptor(), below, OPEN_DIRECTORY, Mode::empty())?,
            placement,
            layers,
            listed: listed.iter().map(|file| (file.path.as_bytes(), file.blob.digest)).collect(),
            baseline: NewBaseline::new(has_outputs),
            replaced: None,
            directory_times: Vec::new(),
        })
    }

    pub(super) fn listed(
        &mut self,
        file: &InputFile,
        source: &Path,
        time_ns: Option<i64>,
    ) -> Result<(), NotPlaced> {
        let (parent, name) = file.path.rsplit_once('/').unwrap_or(("", &file.path));
        if file.path.split('/').any(|name| matches!(name, "" | "." | "..")) {
            return Err(io::Error::other("its path leads out of the working directory").into());
        }
        self.directories(parent)?;
        if name == DIRECTORY_MARK && file.blob.size_bytes == 0 {
            return Ok(());
        }
        let blob = Blob { digest: file.blob.digest, size_bytes: file.blob.size_bytes };
        self.file(file.path.as_bytes(), file.executable, time_ns, Content::Stored(blob, source))?
            .map_err(|error| failure(file.path.as_bytes(), error))
    }

    pub(super) fn begin(&mut self, directory: &InputDirectory) -> Result<(), NotPlaced> {
        self.directories(&directory.path)
    }

    /// Places an entry whose directory is in place.
    pub(super) fn entry<'s>(
        &mut self,
        of: &InputDirectory,
        entry: &Entry<'_>,
        time_ns: Option<i64>,
        source: impl FnOnce(Blob) -> Result<&'s Path, NotPlaced>,
    ) -> Result<(), NotPlaced> {
        let path = match of.is_project() || of.path == IN_PLACE {
            true => entry.path.to_vec(),
            false => [of.path.as_bytes(), b"/", entry.path].concat(),
        };
        if self.replaced.as_ref().is_some_and(|replaced| path.starts_with(replaced)) {
            return Ok(());
        }
        let placed = match entry.kind {
            Kind::Directory => self.directory(&path).map(|()| {
                self.directory_times.extend(time_ns.map(|time_ns| (path.clone(), time_ns)));
            }),
            Kind::Link(target) => rustix::fs::symlinkat(target, &self.root, &path)
                .and_then(|()| time_ns.map_or(Ok(()), |time_ns| self.set_time(&path, time_ns)))
                .and_then(|()| self.adopt(&path)),
            Kind::Small { executable, bytes } => {
                self.file(&path, executable, time_ns, Content::Bytes(bytes))?
            }
            Kind::Named { executable, blob } => {
                self.file(&path, executable, time_ns, Content::Stored(blob, source(blob)?))?
            }
        };
        if of.is_project() {
            self.baseline.add_project_path(&path, entry.kind == Kind::Directory);
        }
        // The item of an array can be a file of a directory that the task also gets.
        let is_listed = |digest: Digest| self.listed.get(&path[..]) == Some(&digest);
        match (placed, entry.kind) {
            (Err(Errno::EXIST), _) if of.is_project() => self.replaced = Some([&path[..], b"/"].concat()),
            (Err(Errno::EXIST), Kind::Small { bytes, .. }) if is_listed(Digest::of(bytes)) => {}
            (Err(Errno::EXIST), Kind::Named { blob, .. }) if is_listed(blob.digest) => {}
            (placed, _) => placed.map_err(|error| failure(&path, error))?,
        }
        Ok(())
    }

    /// Copies the files that a layer has for the project, except where an input is in their way.
    pub(super) fn generated(&mut self, root: &Path, first_layer: Option<&Path>) -> Result<(), NotPlaced> {
        match root.symlink_metadata() {
            Ok(facts) if facts.is_dir() => {}
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => return Ok(()),
        }
        let (mut open, mut size_bytes) = (vec![PathBuf::new()], 0u64);
        while let Some(directory) = open.pop() {
            for entry in root.join(&directory).read_dir()? {
                let entry = entry?;
                let (source, below, facts) =
                    (entry.path(), directory.join(entry.file_name()), entry.metadata()?);
                let path = below.as_os_str().as_bytes();
                size_bytes = size_bytes.saturating_add(facts.len());
                if size_bytes > MAX_GENERATED_BYTES {
                    return Err(NotPlaced::Refused(format!(
                        "a layer of the environment adds more than {} GiB to the project; send large files as inputs",
                        MAX_GENERATED_BYTES >> 30
                    )));
                }
                let placed = if source.as_os_str().len() >= libc::PATH_MAX as usize {
                    Err(Errno::NAMETOOLONG)
                } else if facts.is_dir() {
                    self.directory(path).map(|()| open.push(below.clone()))
                } else if facts.is_symlink() {
                    let target = source.read_link()?;
                    let variable = target.to_str().and_then(|target| target.strip_prefix('$'));
                    let target =
                        first_layer.filter(|_| variable == Some(ENVIRONMENT_VARIABLE)).unwrap_or(&target);
                    rustix::fs::symlinkat(target, &self.root, path).and_then(|()| self.adopt(path))
                } else {
                    let blob = digest_of(File::open(&source)?, io::sink())?;
                    self.file(path, facts.mode() & 0o100 != 0, None, Content::Copied(blob, &source))?
                };
                match placed {
                    Ok(()) | Err(Errno::EXIST) => {}
                    Err(error) => return Err(failure(path, error)),
                }
            }
        }
        Ok(())
    }

    /// Makes the files that follow newer than all inputs, as those of the task itself are.
    pub(super) fn after_inputs(mut self) -> Placer<'a> {
        self.baseline.advance_time();
        self
    }

    /// Removes an input that is in the way of an entry. Directories merge.
    pub(super) fn make_room(&self, below: &str, Entry { path, kind }: &Entry<'_>) -> io::Result<()> {
        let found = rustix::fs::statat(&self.root, *path, AtFlags::SYMLINK_NOFOLLOW);
        match found.map(|stat| FileType::from_raw_mode(stat.st_mode).is_dir()) {
            Ok(true) if *kind == Kind::Directory => Ok(()),
            Ok(true) => std::fs::remove_dir_all(self.attempt.path.join(below).join(OsStr::from_bytes(path))),
            Ok(false) => Ok(rustix::fs::unlinkat(&self.root, *path, AtFlags::empty())?),
            Err(_) => Ok(()),
        }
    }

    pub(super) fn finish(self) -> io::Result<()> {
        self.directory_times.iter().try_for_each(|(path, time_ns)| self.set_time(path, *time_ns))?;
        self.baseline.write(self.attempt)
    }

    fn set_time(&self, path: &[u8], time_ns: i64) -> rustix::io::Result<()> {
        rustix::fs::utimensat(&self.root, path, &modified_at(time_ns), AtFlags::SYMLINK_NOFOLLOW)
    }

    /// Creates a directory with those above it.
    pub(super) fn directories(&mut self, path: &str) -> Result<(), NotPlaced> {
        let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
        for above in ends.filter_map(|end| path.get(..end)).filter(|above| !above.is_empty()) {
            self.directory(above.as_bytes()).map_err(|error| failure(above.as_bytes(), error))?;
        }
        Ok(())
    }

    /// Creates a directory, unless it is there.
    fn directory(&mut self, path: &[u8]) -> rustix::io::Result<()> {
        match rustix::fs::mkdirat(&self.root, path, DIRECTORY_MODE) {
            Err(Errno::EXIST) => {
                let found = rustix::fs::statat(&self.root, path, AtFlags::SYMLINK_NOFOLLOW)?;
                if FileType::from_raw_mode(found.st_mode).is_dir() { Ok(()) } else { Err(Errno::EXIST) }
            }
            // The worker's umask must not decide the mode.
            created => created
                .and_then(|()| rustix::fs::chmodat(&self.root, path, DIRECTORY_MODE, AtFlags::empty()))
                .and_then(|()| self.adopt(path)),
        }
    }

    fn owner(&self) -> Option<(Option<Uid>, Option<Gid>)> {
        self.placement.user.map(|user| (Some(Uid::from_raw(user.uid)), Some(Gid::from_raw(user.gid))))
    }

    /// Gives a new directory or link to the task's user, and notes it.
    fn adopt(&mut self, path: &[u8]) -> rustix::io::Result<()> {
        if let Some((user, group)) = self.owner() {
            rustix::fs::chownat(&self.root, path, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
        }
        self.baseline.add(path, &rustix::fs::statat(&self.root, path, AtFlags::SYMLINK_NOFOLLOW)?);
        Ok(())
    }

    /// The inner error is that of the file's name.
    fn file(
        &mut self,
        path: &[u8],
        executable: bool,
        time_ns: Option<i64>,
        content: Content<'_>,
    ) -> Result<rustix::io::Result<()>, NotPlaced> {
        if (self.placement.is_stopped)() {
            return Err(NotPlaced::Stopped);
        }
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mode = content.mode(path, executable)?;
        let mut file = match rustix::fs::openat(&self.root, path, flags, mode) {
            Ok(file) => File::from(file),
            Err(error) => return Ok(Err(error)),
        };
        match content {
            Content::Bytes(bytes) => file.write_all(bytes)?,
            Content::Stored(blob, source) => self.fill(&mut file, blob, source)?,
            Content::Copied(_, source) => io::copy(&mut File::open(source)?, &mut file).map(drop)?,
        }
        if let Some((user, group)) = self.owner() {
            rustix::fs::fchown(&file, user, group).map_err(io::Error::from)?;
        }
        let time_ns = time_ns.unwrap_or_else(|| in_ns(self.baseline.time()));
        rustix::fs::futimens(&file, &modified_at(time_ns)).map_err(io::Error::from)?;
        let mut stat = rustix::fs::fstat(&file).map_err(io::Error::from)?;
        // Only a worker with a strict umask pays for these calls.
        if Mode::from_raw_mode(stat.st_mode) != mode {
            stat = rustix::fs::fchmod(&file, mode)
                .and_then(|()| rustix::fs::fstat(&file))
                .map_err(io::Error::from)?;
        }
        self.baseline.add_file(path, &stat, || match content {
            Content::Bytes(bytes) => Blob::of(bytes),
            Content::Stored(blob, _) | Content::Copied(blob, _) => blob,
        });
        Ok(Ok(()))
    }

    /// Gives a file the content of a blob, in the cheapest way with which no change of the file reaches the blob.
    fn fill(&mut self, file: &mut File, blob: Blob, source: &Path) -> Result<(), NotPlaced> {
        let stored = File::open(source)?;
        if blob.size_bytes >= LARGE_FILE_BYTES {
            if rustix::fs::ioctl_ficlone(&*file, &stored).is_ok() {
                return Ok(());
            }
            if let Some(layers) = &self.layers
                && layers.share(blob, source, file)?
            {
                return Ok(());
            }
        }
        while io::copy(&mut (&stored).take(COPY_BYTES), file)? == COPY_BYTES {
            if (self.placement.is_stopped)() {
                return Err(NotPlaced::Stopped);
            }
        }
        Ok(())
    }
}
