//! Turns a local directory into packs and large files. It reads only the files that it does not remember.

use std::fs::{File, Metadata};
use std::io::Read;
use std::path::{Path, PathBuf};

use grey_directory::{Blob, Cutter, Entry, Index, Kind, LARGE_FILE_BYTES, Merkle, Pack, Summary};
use grey_proof::Digest;

use super::memory::{Facts, Memory};
use super::platform::is_executable;
use super::reading::{digest_of, unreadable};
use super::walk::{Found, Purpose, walk};
use crate::error::Error;

/// An entry whose small content is still on the disk.
#[derive(Debug)]
enum Planned {
    Directory,
    Link(Vec<u8>),
    Small { executable: bool, size_bytes: u64, file: PathBuf },
    Large { executable: bool, blob: Blob },
}

/// The entries of a pack, with their paths from the top.
#[derive(Debug, Default)]
pub(super) struct PackPlan(Vec<(Vec<u8>, Planned)>);

impl PackPlan {
    /// The pack. `each_small` gets the content of its small files.
    pub(super) fn read(&self, mut each_small: impl FnMut(&[u8])) -> Result<Vec<u8>, Error> {
        let (mut pack, mut bytes) = (Pack::default(), Vec::new());
        for (path, planned) in &self.0 {
            let kind = match planned {
                Planned::Directory => Kind::Directory,
                Planned::Link(target) => Kind::Link(target),
                Planned::Large { executable, blob } => Kind::Named { executable: *executable, blob: *blob },
                Planned::Small { executable, size_bytes, file } => {
                    bytes.clear();
                    bytes.resize(*size_bytes as usize, 0);
                    // A file that has grown meanwhile counts as it was.
                    let read = File::open(file).and_then(|mut opened| opened.read_exact(&mut bytes));
                    read.map_err(|error| match error.kind() {
                        std::io::ErrorKind::UnexpectedEof => changed(file),
                        _ => unreadable(file, &error),
                    })?;
                    each_small(&bytes);
                    Kind::Small { executable: *executable, bytes: &bytes }
                }
            };
            pack.add(&Entry { path, kind });
        }
        Ok(pack.into_bytes())
    }
}

fn changed(file: &Path) -> Error {
    Error::failed(format!("{} changed while it was read", file.display())).hint("run the command again")
}

/// A blob of a directory, and where its content is.
pub(super) enum Part {
    Pack(PackPlan),
    File(PathBuf),
}

fn encoded(blob: Blob) -> Vec<u8> {
    [&blob.digest.0[..], &blob.size_bytes.to_le_bytes()].concat()
}

/// Takes a blob from the start of a record.
fn decoded(record: &mut &[u8]) -> Option<Blob> {
    let digest = Digest(record.split_off(..32)?.try_into().ok()?);
    Some(Blob { digest, size_bytes: u64::from_le_bytes(record.split_off(..8)?.try_into().ok()?) })
}

fn damaged() -> Error {
    Error::failed("a remembered digest is damaged")
        .hint("remove the folder `grey/digests` of your cache directory")
}

/// The digest of a whole file. Small ones are not worth a record.
pub(super) fn blob_of(path: &Path, facts: &Metadata, memory: &Memory) -> Result<Blob, Error> {
    let read = || {
        let read = File::open(path).and_then(|mut file| digest_of(&mut file, |_| Ok(())));
        read.map(|(size_bytes, digest)| Blob { digest, size_bytes }).map_err(|error| unreadable(path, &error))
    };
    if facts.len() < LARGE_FILE_BYTES {
        return read();
    }
    let mut known = Facts::new();
    known.add_file(facts);
    decoded(&mut &memory.recall(known, || read().map(encoded))?[..]).ok_or_else(damaged)
}

struct Scan<'a> {
    top: &'a Path,
    memory: &'a Memory,
    each_part: &'a mut dyn FnMut(Blob, Part),
    merkle: Merkle,
    cutter: Cutter,
    index: Index,
    plan: PackPlan,
    facts: Facts,
}

impl Scan<'_> {
    fn add(&mut self, file: PathBuf, path: &[u8], found: Found) -> Result<(), Error> {
        self.facts.add_bytes(path);
        let (planned, content_bytes) = match found {
            Found::Directory => {
                self.facts.add_bytes(b"directory");
                (Planned::Directory, 0)
            }
            Found::Link(target) => {
                self.facts.add_bytes(&[b"link ", &target[..]].concat());
                let length = target.len() as u64;
                (Planned::Link(target), length)
            }
            Found::File(facts) => {
                let (executable, size_bytes) = (is_executable(&facts), facts.len());
                self.facts.add_bytes(if executable { b"program" } else { b"file" });
                self.facts.add_file(&facts);
                if size_bytes < LARGE_FILE_BYTES {
                    (Planned::Small { executable, size_bytes, file }, size_bytes)
                } else {
                    let blob = blob_of(&file, &facts, self.memory)?;
                    self.index.files.insert(blob);
                    (self.each_part)(blob, Part::File(file));
                    (Planned::Large { executable, blob }, 0)
                }
            }
        };
        self.plan.0.push((path.to_vec(), planned));
        if self.cutter.ends_after(path, content_bytes) { self.end_pack() } else { Ok(()) }
    }

    fn end_pack(&mut self) -> Result<(), Error> {
        let (plan, facts) =
            (core::mem::take(&mut self.plan), core::mem::replace(&mut self.facts, Facts::new()));
        if plan.0.is_empty() {
            return Ok(());
        }
        // The record has the pack, and then each small file.
        let record = self.memory.recall(facts, || {
            let mut small = Vec::new();
            let pack = plan.read(|bytes| small.extend(encoded(Blob::of(bytes))))?;
            Ok::<_, Error>([encoded(Blob::of(&pack)), small].concat())
        })?;
        let mut record = &record[..];
        let pack = decoded(&mut record).ok_or_else(damaged)?;
        for (path, planned) in &plan.0 {
            let kind = match *planned {
                Planned::Directory => Kind::Directory,
                Planned::Link(ref target) => Kind::Link(target),
                Planned::Small { executable, .. } => {
                    Kind::Named { executable, blob: decoded(&mut record).ok_or_else(damaged)? }
                }
                Planned::Large { executable, blob } => Kind::Named { executable, blob },
            };
            let added = self.merkle.add(&Entry { path, kind });
            added.map_err(|error| Error::usage(format!("{} cannot be sent: {error}", self.top.display())))?;
        }
        self.index.packs.push(pack);
        (self.each_part)(pack, Part::Pack(plan));
        Ok(())
    }
}

pub(super) fn scan(
    top: &Path,
    purpose: Purpose,
    memory: &Memory,
    each_part: &mut dyn FnMut(Blob, Part),
) -> Result<(Summary, Index), Error> {
    let (merkle, cutter, index, plan) = Default::default();
    let mut scan = Scan { top, memory, each_part, merkle, cutter, index, plan, facts: Facts::new() };
    walk(top, purpose, &mut |file, path, found| scan.add(file, path, found))?;
    scan.end_pack()?;
    Ok((scan.merkle.finish(), scan.index))
}

/// The digest of a directory of fetched results.
///
/// # Errors
/// It cannot be read, or is beyond a limit.
pub fn summary_of_results(top: &Path) -> Result<Summary, Error> {
    Ok(scan(top, Purpose::Results, &Memory::default(), &mut |_, _| {})?.0)
}

#[cfg(all(test, unix))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use std::os::unix::fs::symlink;

    use super::*;

    fn create(top: &Path, files: &[(&str, &[u8])]) {
        for (name, content) in files {
            std::fs::create_dir_all(top.join(name).parent().unwrap()).unwrap();
            std::fs::write(top.join(name), content).unwrap();
        }
    }

    /// The files and links in the packs of a directory.
    fn sent(top: &Path, purpose: Purpose) -> String {
        let mut names = Vec::new();
        let mut note = |blob, part| {
            let Part::Pack(plan) = part else { return };
            let pack = plan.read(|_| {}).unwrap();
            assert_eq!(Blob::of(&pack), blob);
            for Entry { path, kind } in grey_directory::entries_of(&pack).map(Result::unwrap) {
                let mark = if matches!(kind, Kind::Link(_)) { "@" } else { "" };
                names.extend((kind != Kind::Directory).then(|| format!("{}{mark}", path.escape_ascii())));
            }
        };
        scan(top, purpose, &Memory::default(), &mut note).unwrap();
        names.join(" ")
    }

    #[test]
    fn project_leaves_out_what_git_would_and_what_greyignore_names() {
        let folder = tempfile::tempdir().unwrap();
        let wide: Vec<u8> = "\u{feff}secret\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        create(folder.path(), &[(".git/HEAD", b""), (".gitignore", b"*.log\n/p/build/\n[\n")]);
        let top = folder.path().join("p");
        create(
            &top,
            &[
                (".gitignore", b"\xef\xbb\xbfdata\r\n.*\n"),
                (".greyignore", b"!data\n"),
                ("s/.gitignore", &wide),
            ],
        );
        create(
            &top,
            &["a.log", "a.py", "build/x", "data/x", "s/.git", "s/build/x", "s/secret"]
                .map(|name| (name, &b""[..])),
        );
        assert_eq!(sent(&top, Purpose::Project), "a.py data/x s/build/x");
    }

    #[test]
    fn link_to_a_file_is_its_content_unless_it_stays_within_a_project() {
        let folder = tempfile::tempdir().unwrap();
        create(folder.path(), &[("outside", b"1"), ("p/file", b"2")]);
        let top = folder.path().join("p");
        for (name, target) in [("in", "file"), ("none", "missing"), ("out", "../outside"), ("self", ".")] {
            symlink(target, top.join(name)).unwrap();
        }
        assert_eq!(sent(&top, Purpose::Input), "file in none@ out self@");
        assert_eq!(sent(&top, Purpose::Project), "file in@ none@ out self@");
    }
}
