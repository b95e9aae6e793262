//! The files that commands have fetched into a directory. A later fetch may replace those, because they are nobody's work.
//!
//! Each directory has a file in the cache with a short hash of the path and the content of each. Commands only append to
//! it, so they need no lock. If it is lost, a fetch only keeps more than it has to.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use grey_inputs::{PathContent, read_bounded, remove_old_records};
use grey_proof::{Digest, DigestBuilder};
use parking_lot::Mutex;

use crate::system::cache_directory;

/// The size from which the file keeps only its newer half, which has more entries than a result.
const MAX_BYTES: u64 = 64 << 20;

type Entry = [u8; 16];

/// The entries of directories whose history has no file. A program that fetches several times still knows its own files.
static UNRECORDED: Mutex<BTreeSet<(PathBuf, Entry)>> = Mutex::new(BTreeSet::new());

#[derive(Default)]
pub(crate) struct History {
    directory: PathBuf,
    /// Those of its subdirectories, into which other commands may have fetched. They are only read.
    below: HashMap<PathBuf, History>,
    file: Option<File>,
    path: PathBuf,
    /// The entries that were read so far, and their size.
    known: HashSet<Entry>,
    read_bytes: u64,
}

fn entry(path: &Path, content: &PathContent) -> Entry {
    let mut hash = DigestBuilder::domain("grey/fetched/v1");
    hash.field(&grey_files::portable(path));
    match content {
        PathContent::File { digest, .. } => hash.field(&digest.0),
        PathContent::Link(target) => hash.field(&[b"link ", &target[..]].concat()),
        PathContent::Directory => {}
    }
    hash.finish().0.first_chunk().copied().unwrap_or_default()
}

/// The entry which says that a cluster has had this file.
fn entry_of_cluster(cluster: &str, path: &Path, digest: &Digest) -> Entry {
    let mut hash = DigestBuilder::domain("grey/fetched-from/v1");
    hash.field(cluster.as_bytes());
    hash.field(&grey_files::portable(path));
    hash.field(&digest.0);
    hash.finish().0.first_chunk().copied().unwrap_or_default()
}

fn file_name(directory: &Path) -> String {
    Digest::of(directory.as_os_str().as_encoded_bytes()).to_string()
}

impl History {
    /// The history of a directory, whose path has no symlinks.
    pub(crate) fn open(directory: &Path) -> History {
        let folder = cache_directory().map(|cache| cache.join("fetched"));
        let folder = folder.filter(|folder| std::fs::create_dir_all(folder).is_ok());
        folder.iter().for_each(|folder| remove_old_records(folder));
        let path = folder.map(|folder| folder.join(file_name(directory))).unwrap_or_default();
        // A full disk can leave a part of an entry, behind which no further one would be found.
        if path
            .metadata()
            .is_ok_and(|facts| facts.len() > MAX_BYTES || facts.len() % size_of::<Entry>() as u64 != 0)
        {
            let bytes = read_bounded(&path, 2 * MAX_BYTES).unwrap_or_default();
            let entries: &[Entry] = bytes.as_chunks().0;
            let older = entries.len().saturating_sub(MAX_BYTES as usize / size_of::<Entry>() / 2);
            drop(std::fs::write(&path, entries.get(older..).unwrap_or_default().as_flattened()));
        }
        let file = File::options().append(true).create(true).open(&path).ok();
        // A fetch without a change adds nothing, and its files must not be forgotten.
        file.iter().for_each(|file| drop(file.set_modified(std::time::SystemTime::now())));
        History { directory: directory.to_owned(), file, path, ..History::default() }
    }

    pub(super) fn add(&mut self, path: &Path, content: &PathContent) {
        match &mut self.file {
            Some(file) => drop(file.write_all(&entry(path, content))),
            None => drop(UNRECORDED.lock().insert((self.directory.clone(), entry(path, content)))),
        }
    }

    pub(super) fn add_origin(&mut self, cluster: &str, path: &Path, digest: &Digest) {
        if let Some(file) = &mut self.file {
            drop(file.write_all(&entry_of_cluster(cluster, path, digest)));
        }
    }

    /// Whether this file was fetched from that cluster, so that sending it there discloses nothing.
    pub(crate) fn has_origin(&mut self, cluster: &str, path: &Path, digest: &Digest) -> bool {
        self.has_anywhere(path, |path| entry_of_cluster(cluster, path, digest))
    }

    pub(super) fn has(&mut self, path: &Path, content: &PathContent) -> bool {
        self.has_anywhere(path, |path| entry(path, content))
            || UNRECORDED.lock().contains(&(self.directory.clone(), entry(path, content)))
    }

    /// Whether this history has the entry of a path, or that of a directory on its way has the entry of the rest.
    fn has_anywhere(&mut self, path: &Path, entry_of: impl Fn(&Path) -> Entry) -> bool {
        let mut between = path.ancestors().skip(1).filter(|above| !above.as_os_str().is_empty());
        self.has_entry(entry_of(path))
            || between.any(|above| {
                let new = || History {
                    path: self.path.with_file_name(file_name(&self.directory.join(above))),
                    ..History::default()
                };
                let history = self.below.entry(above.to_owned()).or_insert_with(new);
                path.strip_prefix(above).is_ok_and(|rest| history.has_entry(entry_of(rest)))
            })
    }

    fn has_entry(&mut self, wanted: Entry) -> bool {
        // Another command may have fetched the file a moment ago.
        if !self.known.contains(&wanted)
            && let Ok(bytes) = self.unread()
        {
            let entries: &[Entry] = bytes.as_chunks().0;
            self.read_bytes += size_of_val(entries) as u64;
            self.known.extend(entries);
        }
        self.known.contains(&wanted)
    }

    fn unread(&self) -> std::io::Result<Vec<u8>> {
        let (mut file, mut bytes) = (File::open(&self.path)?, Vec::new());
        file.seek(SeekFrom::Start(self.read_bytes))?;
        file.take(2 * MAX_BYTES).read_to_end(&mut bytes).map(|_| bytes)
    }
}
