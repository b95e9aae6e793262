//! Archives with or without compression, and the choice between images and plain archives.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use grey_proof::{Digest, StreamDigest};
use tar::{Archive, Header};

use crate::allowance::Allowance;
use crate::compression::{decompressed, is_compressed};
use crate::error::{Excess, TreeError};
use crate::image::{self, ImageSettings};
use crate::members::Members;
use crate::unpack::Target;

/// The most bytes that the headers of one entry may take: long names, and attributes that are ignored.
const HEADER_BYTES: u64 = 1024 * 1024;
/// The bytes that tell an empty archive from a file that begins with zeros. An ISO image has 32 KiB of them.
const BEGINNING_BYTES: u64 = 64 * 1024;
/// The longest path of an entry, in bytes and in parts.
const MAX_PATH_BYTES: usize = 4_095;
pub(crate) const MAX_DEPTH: usize = 128;
/// One of this many first entries marks an image. Its directory can have other files, such as `.DS_Store`.
const FIRST_ENTRIES: usize = 16;

/// The files of layers, by their digests.
pub type Layers = BTreeMap<Digest, PathBuf>;

/// A reader that bounds the headers of an entry, because the parser keeps them in memory.
pub(crate) struct Metered<R> {
    inner: R,
    meter: Meter,
}

/// The bytes that the parser has read as headers; `None` while it reads content.
#[derive(Clone, Default)]
pub(crate) struct Meter(Rc<RefCell<Option<Vec<u8>>>>);

impl Meter {
    /// The parser reads headers next.
    pub(crate) fn headers(&self) {
        self.0.replace(Some(Vec::new()));
    }

    /// Whether the parser has read nothing since [`Meter::headers`].
    pub(crate) fn is_before_headers(&self) -> bool {
        self.0.borrow().as_ref().is_some_and(Vec::is_empty)
    }

    /// The content of an entry is read next, which somebody else bounds. Returns the bytes since [`Meter::headers`].
    pub(crate) fn content(&self) -> Vec<u8> {
        self.0.take().unwrap_or_default()
    }
}

impl<R> Metered<R> {
    pub(crate) fn new(inner: R) -> (Metered<R>, Meter) {
        let meter = Meter::default();
        (Metered { inner, meter: meter.clone() }, meter)
    }
}

impl<R: Read> Read for Metered<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut headers = self.meter.0.borrow_mut();
        let Some(headers) = headers.as_mut() else { return self.inner.read(into) };
        let left = (HEADER_BYTES as usize).saturating_sub(headers.len());
        if left == 0 && !into.is_empty() {
            return Err(io::Error::other(Excess::Header));
        }
        let most = left.min(into.len());
        let read = self.inner.read(into.get_mut(..most).unwrap_or_default())?;
        headers.extend_from_slice(into.get(..read).unwrap_or_default());
        Ok(read)
    }
}

impl<R: Seek> Seek for Metered<R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.inner.seek(to)
    }
}

/// A reader that computes the digest of its content.
struct Hashed<R>(R, StreamDigest);

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(into)?;
        self.1.update(into.get(..read).unwrap_or_default());
        Ok(read)
    }
}

/// The path of an entry below the root of its archive, without `.` parts; empty for the root.
pub(crate) fn plain_path(path: &[u8]) -> Result<PathBuf, TreeError> {
    let refused = |problem: &str| {
        let shown: String = String::from_utf8_lossy(path).chars().take(256).collect();
        Err(TreeError::Refused(format!("the archive has the path `{shown}`, which {problem}")))
    };
    let mut plain = PathBuf::new();
    for part in Path::new(std::ffi::OsStr::from_bytes(path)).components() {
        match part {
            Component::Normal(part) => plain.push(part),
            Component::ParentDir => return refused("leads out of it"),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    if path.len() > MAX_PATH_BYTES || plain.components().count() > MAX_DEPTH {
        return refused("is too long");
    }
    Ok(plain)
}

/// Refuses files that the parser takes for an empty archive, and names a volume label, which it takes for damage.
fn check_beginning(reader: impl Read) -> Result<(), TreeError> {
    let mut beginning = Vec::new();
    reader.take(BEGINNING_BYTES).read_to_end(&mut beginning).map_err(TreeError::parser)?;
    if beginning.is_empty() {
        return Err(TreeError::Refused("the archive is an empty file".to_owned()));
    }
    // Images of disks begin with zeros.
    if beginning.iter().position(|byte| *byte != 0).is_some_and(|first| first >= size_of::<Header>()) {
        return Err(TreeError::parser(io::ErrorKind::InvalidData.into()));
    }
    let is_label = |header: &Header| header.entry_type().as_byte() == b'V' && header.cksum().is_ok();
    if beginning.get(..size_of::<Header>()).map(Header::from_byte_slice).is_some_and(is_label) {
        return Err(TreeError::Refused(
            "the archive has a volume label; write it without `--label`".to_owned(),
        ));
    }
    Ok(())
}

/// Whether an archive begins as that of an image does. Only such an archive is searched for one.
fn begins_as_image(reader: impl Read) -> Result<bool, TreeError> {
    let mut archive = Archive::new(reader.take(HEADER_BYTES));
    // The search ends at an error, which the unpacking reports.
    let entries = archive.entries().map_err(TreeError::parser)?.map_while(Result::ok);
    let mut paths = entries.take(FIRST_ENTRIES).map_while(|entry| plain_path(&entry.path_bytes()).ok());
    Ok(paths.any(|path| {
        let first = path.iter().next().and_then(|first| first.to_str()).unwrap_or_default();
        let stem = first.split('.').next().unwrap_or_default();
        let is_hash = stem.len() == 64 && stem.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hash || ["blobs", "index.json", "manifest.json", "oci-layout", "repositories"].contains(&first)
    }))
}

/// Unpacks an archive or an image into the empty directory `root`, and returns the image's settings. `scratch` is a
/// directory for a temporary file. `layers` are files that an image may name by their digests without containing them.
/// `reserve` is called for every further amount of bytes before they are written.
///
/// # Errors
/// [`TreeError::Refused`] if the archive is at fault, and the errors of the system and of `reserve`.
pub fn unpack_archive(
    archive: &Path,
    layers: &Layers,
    scratch: &Path,
    root: &Path,
    reserve: &mut dyn FnMut(u64) -> Result<(), TreeError>,
) -> Result<(u64, Option<ImageSettings>), TreeError> {
    let mut allowance = Allowance::new(reserve);
    let open = || File::open(archive).map_err(TreeError::io("open", "the archive"));
    let mut target = Target::new(root)?;
    check_beginning(decompressed(open()?)?)?;
    if !begins_as_image(decompressed(open()?)?)? {
        target.unpack(decompressed(open()?)?, false, &mut allowance)?;
        return Ok((allowance.used_bytes(), None));
    }
    let mut head = [0; 8];
    let read = open()?.read(&mut head).map_err(TreeError::io("read", "the archive"))?;
    let (file, temporary_bytes) = if is_compressed(head.get(..read).unwrap_or_default())? {
        // The list of layers can stand behind them, so the whole archive is needed.
        let mut file = unnamed(scratch)?;
        let copied = allowance.copy(&mut decompressed(open()?)?, &mut file)?;
        (file, copied)
    } else {
        (open()?, 0)
    };
    let members = Members::of(&file)?;
    let image = members.as_ref().map(image::find).transpose()?.flatten();
    let Some((members, image)) = members.zip(image) else {
        drop(file);
        allowance.give_back(temporary_bytes);
        target.unpack(decompressed(open()?)?, false, &mut allowance)?;
        return Ok((allowance.used_bytes(), None));
    };
    for (number, name) in image.layers.iter().enumerate() {
        let separate =
            name.strip_prefix("blobs/sha256/").and_then(|digest| layers.get(&digest.parse().ok()?));
        let layer: Box<dyn Read> = match (members.get(name), separate) {
            (Some(member), _) => Box::new(decompressed(member)?),
            (None, Some(path)) => {
                Box::new(decompressed(File::open(path).map_err(TreeError::io("open", "a layer"))?)?)
            }
            (None, None) => {
                return Err(TreeError::Refused(format!(
                    "the image lacks its layer `{name}`; save it again with all layers"
                )));
            }
        };
        let mut layer = Hashed(layer, StreamDigest::new());
        target.unpack(&mut layer, true, &mut allowance)?;
        if image.digests.get(number).copied().flatten().is_some_and(|listed| listed != layer.1.finish().1) {
            let reason =
                format!("the layer `{name}` of the image is damaged: it has another digest; save it again");
            return Err(TreeError::Refused(reason));
        }
    }
    allowance.give_back(temporary_bytes);
    Ok((allowance.used_bytes(), Some(image.settings)))
}

/// A file that is gone when it is closed.
fn unnamed(scratch: &Path) -> Result<File, TreeError> {
    let path = scratch.join("archive");
    let made = File::options().read(true).write(true).create_new(true).open(&path);
    let made = made.and_then(|file| std::fs::remove_file(&path).map(|()| file));
    made.map_err(TreeError::io("write", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lose_their_root_and_may_not_leave_it() {
        for (path, plain) in [("/a//b/./c", "a/b/c"), ("./", ""), ("a/", "a")] {
            assert_eq!(plain_path(path.as_bytes()).unwrap(), Path::new(plain));
        }
        for path in ["../a", "a/../b", &"a/".repeat(200), &"a".repeat(5_000)] {
            assert!(plain_path(path.as_bytes()).is_err(), "{path}");
        }
    }
}
