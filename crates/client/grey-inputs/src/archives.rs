//! Archives and images as a user has them: files, and directories, which become archives.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use grey_files::Stamp;
use tar::{Builder, EntryType, Header};

use crate::error::Error;
use crate::platform::{hard_link_key, is_executable};
use crate::reading::check_size;

/// The deepest nesting of directories.
const MAX_DEPTH: usize = 128;

/// Writes a directory as an archive. Equal directories make equal archives, whoever owns them.
pub fn pack(directory: &Path, to: &mut File) -> Result<(), Error> {
    let mut packer = Packer { archive: Builder::new(BufWriter::new(to)), linked: BTreeMap::new() };
    packer.add_all(directory, Path::new(""), MAX_DEPTH)?;
    packer.archive.into_inner().and_then(|mut file| file.flush()).map_err(failed(directory))
}

fn failed(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::io("copy", format_args!("{} into a temporary archive", path.display()), &error)
}

struct Packer<W: Write> {
    archive: Builder<W>,
    /// The first place of each file that has several names.
    linked: BTreeMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    fn add_all(&mut self, directory: &Path, below: &Path, depth: usize) -> Result<(), Error> {
        if depth == 0 {
            return Err(Error::failed(format!(
                "{} lies deeper than {MAX_DEPTH} directories",
                directory.display()
            )));
        }
        let mut names: Vec<_> = std::fs::read_dir(directory)
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect())
            .map_err(failed(directory))?;
        names.sort();
        for name in names {
            let (path, place) = (directory.join(&name), below.join(&name));
            let facts = path.symlink_metadata().map_err(failed(&path))?;
            check_size(&path, facts.len())?;
            self.add(&path, &place, &facts).map_err(failed(&path))?;
            if facts.is_dir() {
                self.add_all(&path, &place, depth - 1)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, place: &Path, facts: &Metadata) -> io::Result<()> {
        let empty = |kind, mode| header(kind, mode, 0, SystemTime::UNIX_EPOCH);
        if facts.is_dir() {
            return self.archive.append_data(
                &mut empty(EntryType::Directory, 0o755),
                place.join(""),
                io::empty(),
            );
        }
        if facts.is_symlink() {
            return self.archive.append_link(&mut empty(EntryType::Symlink, 0o777), place, path.read_link()?);
        }
        if !facts.is_file() {
            return Ok(());
        }
        let mode = if is_executable(facts) { 0o755 } else { 0o644 };
        if let Some(key) = hard_link_key(facts) {
            let first = self.linked.entry(key).or_insert_with(|| place.to_owned());
            if first != place {
                return self.archive.append_link(&mut empty(EntryType::Link, mode), place, first);
            }
        }
        let mut file = File::open(path)?;
        let opened = file.metadata()?;
        // Python ignores its compiled files if the time of their source has changed.
        let mut header = header(EntryType::Regular, mode, opened.len(), opened.modified()?);
        self.archive.append_data(&mut header, place, (&mut file).take(opened.len()))?;
        // The file is read only once, so nothing else would notice a mixture of 2 versions.
        if Stamp::of(&file.metadata()?) != Stamp::of(&opened) {
            return Err(io::Error::other("the file changed while it was read"));
        }
        Ok(())
    }
}

fn header(kind: EntryType, mode: u32, size_bytes: u64, modified: SystemTime) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size_bytes);
    header.set_mtime(modified.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs()));
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_changes_while_it_is_packed_is_refused() {
        /// Changes a file when the archive gets its first bytes.
        struct Changing(PathBuf, &'static str);
        impl Write for Changing {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                std::fs::write(&self.0, self.1).map(|()| bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        for later in ["1", "345"] {
            std::fs::write(&path, "12").unwrap();
            let mut packer =
                Packer { archive: Builder::new(Changing(path.clone(), later)), linked: BTreeMap::new() };
            let error = packer.add(&path, Path::new("log"), &path.metadata().unwrap()).unwrap_err();
            assert!(error.to_string().contains("changed while it was read"), "{error}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn content_of_hard_links_is_packed_once() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a"), [1; 100_000]).unwrap();
        std::fs::hard_link(directory.path().join("a"), directory.path().join("b")).unwrap();
        let mut packed = tempfile::tempfile().unwrap();
        pack(directory.path(), &mut packed).unwrap();
        io::Seek::rewind(&mut packed).unwrap();
        let mut archive = tar::Archive::new(packed);
        let second = archive.entries().unwrap().nth(1).unwrap().unwrap();
        assert_eq!((second.size(), second.link_name().unwrap().as_deref()), (0, Some(Path::new("a"))));
    }

    #[test]
    fn error_names_the_path_that_cannot_be_read() {
        let error = pack(Path::new("no-such-directory"), &mut tempfile::tempfile().unwrap()).unwrap_err();
        assert!(error.message.starts_with("cannot copy no-such-directory into"), "{}", error.message);
    }

    #[test]
    fn equal_directories_make_equal_archives() {
        let pack_new = |names: [&str; 2]| {
            let directory = tempfile::tempdir().unwrap();
            for name in names {
                std::fs::create_dir(directory.path().join(name)).unwrap();
                let file = File::create(directory.path().join(name).join("file")).unwrap();
                file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            }
            let mut packed = tempfile::tempfile().unwrap();
            pack(directory.path(), &mut packed).unwrap();
            let mut bytes = Vec::new();
            std::io::Seek::rewind(&mut packed).unwrap();
            std::io::Read::read_to_end(&mut packed, &mut bytes).unwrap();
            bytes
        };
        let packed = pack_new(["a", "b"]);
        assert_eq!(packed, pack_new(["b", "a"]));
        let paths: Vec<PathBuf> = tar::Archive::new(packed.as_slice())
            .entries()
            .unwrap()
            .map(|entry| entry.unwrap().path().unwrap().into_owned())
            .collect();
        assert_eq!(paths, ["a/", "a/file", "b/", "b/file"].map(PathBuf::from));
    }
}
