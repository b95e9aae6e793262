//! Writes a layer of installed files, and remembers its digest for as long as they keep their stamps.
//!
//! Unlike a layer that a task builds, it keeps the times of files: the bytecode beside them is valid only with those.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use grey_files::{Stamp, portable, read_stamped};
use grey_image_manifest::layer::{LayerManifest, MANIFEST};
use grey_inputs::{DigestCache, is_executable};
use grey_proof::{Digest, DigestBuilder, StreamDigest};
use tar::{Builder, EntryType, Header};

use super::activation;
use super::error::{LocalError, failed};
use super::listing::{Entry, Listing, is_bytecode, is_library, is_site_directory};
use super::relocation::{Relocation, placeholder};

/// A file is searched for paths in memory. Larger ones are libraries for GPUs, which find each other by `$ORIGIN`.
const MAX_SEARCHED_BYTES: u64 = 512 << 20;
const BUFFER_BYTES: usize = 1 << 20;

/// Everything that a layer is made of.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) listing: Listing,
    pub(super) manifest: LayerManifest,
    pub(super) relocation: Relocation,
    /// Whether conda has installed some of the files.
    pub(super) has_padded_binaries: bool,
    /// The conda environment whose variables tasks get.
    pub(super) activated: Option<PathBuf>,
}

impl Contents {
    pub(super) fn new() -> Contents {
        let architecture = Some(std::env::consts::ARCH.to_owned());
        let manifest = LayerManifest { architecture, prefix: placeholder(), ..LayerManifest::default() };
        Contents { manifest, ..Contents::default() }
    }

    /// Whether an installer may have written a path into a file. The packages of wheels are only unpacked.
    fn may_have_paths(&self, place: &Path) -> bool {
        let is_of_wheel = self.activated.is_none() && place.ancestors().skip(2).any(is_site_directory);
        let is_fixed = is_library(place) && !self.has_padded_binaries;
        !(self.relocation.is_empty() || is_of_wheel || is_fixed || is_bytecode(place))
    }
}

#[derive(Debug)]
pub struct Layer {
    name: &'static str,
    contents: Contents,
    records: Option<PathBuf>,
    rehashes: bool,
}

impl Layer {
    pub(super) fn new(
        name: &'static str,
        contents: Contents,
        records: Option<PathBuf>,
        rehashes: bool,
    ) -> Layer {
        Layer { name, contents, records, rehashes }
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    /// The size of its files.
    pub fn content_bytes(&self) -> u64 {
        let entries = self.contents.listing.entries.values();
        entries.map(|entry| if let Entry::File(_, facts) = entry { facts.len() } else { 0 }).sum()
    }

    /// The size and the digest of an earlier archive of the same files.
    pub fn remembered(&self) -> Option<(u64, Digest)> {
        let digest_cache = DigestCache::open(self.records.clone(), self.rehashes);
        let record = digest_cache.recall(self.key(&digest_cache).0, || Err(())).ok()?;
        let (size, digest) = record.split_first_chunk()?;
        Some((u64::from_le_bytes(*size), Digest(digest.try_into().ok()?)))
    }

    /// Writes the archive, and returns its size and digest. These differ from the remembered ones if Python has cached
    /// further bytecode since. `progress` gets the part of [`Layer::content_bytes`] that is done.
    ///
    /// # Errors
    /// A file cannot be read or has changed since it was listed, or the archive cannot be written.
    pub fn pack(&self, to: &mut File, progress: &mut dyn FnMut(u64)) -> Result<(u64, Digest), LocalError> {
        let contents = &self.contents;
        let digest_cache = DigestCache::open(self.records.clone(), true);
        let (key, stamps) = self.key(&digest_cache);
        let archive = Builder::new(BufWriter::with_capacity(BUFFER_BYTES, Hashing(to, StreamDigest::new())));
        let mut writer = Writer { archive, contents, manifest: contents.manifest.clone(), is_reliable: true };
        let mut done_bytes = 0;
        for ((place, entry), stamp) in contents.listing.entries.iter().zip(stamps) {
            writer.add(place, entry, stamp)?;
            if let Entry::File(_, facts) = entry {
                done_bytes += facts.len();
                progress(done_bytes);
            }
        }
        if let Some(root) = &contents.activated {
            activation::add(&mut writer.manifest, root, &contents.relocation)?;
        }
        let is_reliable = writer.is_reliable;
        let (size_bytes, digest) = writer.finish().map_err(failed(Path::new(MANIFEST)))?;
        let record = [&size_bytes.to_le_bytes()[..], &digest.0].concat();
        digest_cache.recall(key, || Ok::<_, LocalError>((record, is_reliable)))?;
        Ok((size_bytes, digest))
    }

    /// The key of its record, and the stamp that each entry has there. Bytecode is left out: it changes no result, and
    /// each new import on this machine would send the whole environment again.
    fn key(&self, digest_cache: &DigestCache) -> (DigestBuilder, Vec<Option<Stamp>>) {
        let Contents { listing, manifest, relocation, has_padded_binaries, activated } = &self.contents;
        let mut key = DigestBuilder::domain(concat!("grey/local-environment/", env!("CARGO_PKG_VERSION")));
        key.field(format!("{:?}", (manifest, relocation, has_padded_binaries, activated)).as_bytes());
        let mut stamps = Vec::new();
        for (place, entry) in &listing.entries {
            let mut stamp = None;
            if !is_bytecode(place) {
                let (kind, value) = match entry {
                    Entry::Directory => (0, Vec::new()),
                    Entry::Symlink(target) => (1, portable(target)),
                    Entry::Text(text) => (2, text.clone().into_bytes()),
                    Entry::File(path, facts) => (3, stamp.insert(digest_cache.stamp(path, facts)).to_bytes()),
                };
                key.field(&portable(place));
                key.number(kind);
                key.field(&value);
            }
            stamps.push(stamp);
        }
        (key, stamps)
    }
}

struct Hashing<'a>(&'a mut File, StreamDigest);

impl Write for Hashing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_all(bytes)?;
        self.1.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

struct Writer<'a> {
    archive: Builder<BufWriter<Hashing<'a>>>,
    contents: &'a Contents,
    manifest: LayerManifest,
    /// Whether every later write to the files so far is bound to change their stamps.
    is_reliable: bool,
}

impl Writer<'_> {
    fn add(&mut self, place: &Path, entry: &Entry, listed: Option<Stamp>) -> Result<(), LocalError> {
        let added = match entry {
            Entry::Directory => {
                self.archive.append_data(&mut header(EntryType::Directory, true), place, io::empty())
            }
            Entry::Symlink(target) => {
                self.archive.append_link(&mut header(EntryType::Symlink, true), place, target)
            }
            Entry::Text(text) => {
                let moved = self.contents.relocation.text(text.as_bytes());
                if moved.is_some() || text.contains(&self.manifest.prefix) {
                    self.manifest.text_files.push(place.to_string_lossy().into_owned());
                }
                self.append(
                    header(EntryType::Regular, false),
                    place,
                    moved.as_deref().unwrap_or(text.as_bytes()),
                )
            }
            Entry::File(path, _) => {
                let read = read_stamped(path, |file, opened| {
                    self.add_file(place, file, opened.size_bytes)?;
                    Ok(Stamp::of(&file.metadata()?) == listed.unwrap_or(opened))
                });
                match read {
                    Ok((true, reliable)) => self.is_reliable &= listed.is_none() || reliable == listed,
                    Ok((false, _)) => return Err(LocalError::Changed(path.clone())),
                    Err(error) if listed.is_none() && error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(failed(path)(error)),
                }
                Ok(())
            }
        };
        added.map_err(failed(place))
    }

    fn add_file(&mut self, place: &Path, file: &mut File, size_bytes: u64) -> io::Result<()> {
        let facts = file.metadata()?;
        let mut header = header(EntryType::Regular, is_executable(&facts));
        header.set_mtime(
            facts.modified()?.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs()),
        );
        let is_searched = size_bytes <= MAX_SEARCHED_BYTES && self.contents.may_have_paths(place);
        let Some(name) = place.to_str().filter(|_| is_searched) else {
            header.set_size(size_bytes);
            return self.archive.append_data(&mut header, place, file.take(size_bytes));
        };
        let mut content = Vec::with_capacity(size_bytes as usize);
        file.take(size_bytes).read_to_end(&mut content)?;
        let Contents { relocation, has_padded_binaries, .. } = self.contents;
        if content.starts_with(b"\x7fELF") {
            if *has_padded_binaries && relocation.binary(&mut content) {
                self.manifest.binary_files.push(name.to_owned());
            }
        } else if !content.contains(&0)
            && let Some(moved) = relocation.text(&content)
        {
            content = moved;
            // Its bytecode still has the old path, and must not count as current.
            header.set_mtime(0);
            self.manifest.text_files.push(name.to_owned());
        }
        self.append(header, place, &content)
    }

    fn append(&mut self, mut header: Header, place: &Path, content: &[u8]) -> io::Result<()> {
        header.set_size(content.len() as u64);
        self.archive.append_data(&mut header, place, content)
    }

    fn finish(mut self) -> io::Result<(u64, Digest)> {
        let manifest = serde_json::to_vec(&self.manifest)?;
        self.append(header(EntryType::Regular, false), Path::new(MANIFEST), &manifest)?;
        let Hashing(_, digest) =
            self.archive.into_inner()?.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok(digest.finish())
    }
}

fn header(kind: EntryType, is_executable: bool) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(if is_executable { 0o755 } else { 0o644 });
    header.set_size(0);
    header.set_mtime(0);
    header
}
