//! Files that the user has named for an output. A regular one is replaced atomically, and a pipe or device is written.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use grey_io::atomic_file::{self, Readers};

use super::object_storage::must_be_local;
use crate::error::Error;

/// Whether a rename may replace the path. Pipes and devices keep their place. So do the links to open files, such as
/// `/dev/stdout`, even if they lead to a regular file.
pub fn is_replaceable(path: &Path) -> bool {
    let is_open_file =
        ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"].iter().any(|link| path.starts_with(link));
    !is_open_file && path.metadata().ok().is_none_or(|found| found.is_file())
}

/// Writes a file that the user has named atomically, or into a pipe or device.
pub fn write_whole(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let mut file = AtomicFile::named(path)?;
    file.write(bytes)?;
    file.finish()
}

/// A file that is being written. Without [`AtomicFile::finish`], an earlier file of its name stays.
pub struct AtomicFile {
    sink: Sink,
    /// The path in messages.
    shown: PathBuf,
}

enum Sink {
    Replacement(atomic_file::AtomicFile),
    /// A pipe or a device.
    Stream(File),
}

impl Sink {
    fn open(path: &Path) -> std::io::Result<Sink> {
        if !is_replaceable(path) {
            return File::options().append(true).open(path).map(Sink::Stream);
        }
        let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let new = atomic_file::AtomicFile::create(&target, Readers::Umask)?;
        if let Ok(earlier) = target.metadata() {
            // Some file systems have no permissions.
            drop(new.file().set_permissions(earlier.permissions()));
        }
        Ok(Sink::Replacement(new))
    }
}

impl AtomicFile {
    /// Begins a file that the user has named. A link keeps leading to it.
    pub fn named(path: &Path) -> Result<AtomicFile, Error> {
        must_be_local(path)?;
        let sink = Sink::open(path).map_err(|error| Error::io("write", path.display(), &error))?;
        Ok(AtomicFile { sink, shown: path.to_owned() })
    }

    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let written = match &mut self.sink {
            Sink::Replacement(file) => file.write_all(bytes),
            Sink::Stream(file) => file.write_all(bytes),
        };
        written.map_err(|error| Error::io("write", self.shown.display(), &error))
    }

    /// Makes the file durable, and gives it its name.
    pub fn finish(self) -> Result<(), Error> {
        let Sink::Replacement(file) = self.sink else { return Ok(()) };
        file.commit().map_err(|error| Error::io("write", self.shown.display(), &error))
    }
}

/// Checks the path of a file that an option names, so that a wrong path does not cost a run.
pub fn writable(option: &str, path: Option<&Path>) -> Result<(), Error> {
    let Some(path) = path else { return Ok(()) };
    must_be_local(path)?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if path.is_dir() || !directory.is_dir() || path.to_string_lossy().ends_with(std::path::is_separator) {
        return Err(Error::usage(format!("{option} {}: the file cannot be written there", path.display())));
    }
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn named_pipe_gets_the_content_and_stays_a_pipe() {
        let directory = tempfile::tempdir().unwrap();
        let pipe = directory.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
        let mut reader = File::options().read(true).write(true).open(&pipe).unwrap();
        write_whole(&pipe, b"proof").unwrap();
        assert!(!pipe.is_file());
        let mut read = [0; 5];
        std::io::Read::read_exact(&mut reader, &mut read).unwrap();
        assert_eq!(&read, b"proof");
        assert!(!is_replaceable(Path::new("/dev/stdout")) && is_replaceable(&directory.path().join("new")));
    }

    #[test]
    fn replaced_file_keeps_its_permissions_and_its_link() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let (real, link) = (directory.path().join("real"), directory.path().join("link"));
        std::fs::write(&real, "earlier").unwrap();
        std::fs::set_permissions(&real, std::fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::symlink("real", &link).unwrap();
        AtomicFile::named(&link).unwrap().write(b"unfinished").unwrap();
        assert_eq!(std::fs::read(&real).unwrap(), b"earlier");
        write_whole(&link, b"later").unwrap();
        assert_eq!(std::fs::read(&real).unwrap(), b"later");
        assert_eq!(real.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(link.is_symlink() && directory.path().read_dir().unwrap().count() == 2);
    }

    #[test]
    fn error_names_the_file_and_not_its_temporary_name() {
        let message = write_whole(Path::new("absent/export"), b"").unwrap_err().message;
        assert!(message.starts_with("cannot write absent/export: "), "{message}");
        assert!(write_whole(Path::new("s3://b/export"), b"").unwrap_err().message.contains("is an object"));
    }
}
