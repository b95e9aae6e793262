//! The files in the archive of an image, by name. They are read where they lie.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use serde::de::DeserializeOwned;
use tar::{Archive, EntryType};

use crate::archive::{Metered, plain_path};
use crate::error::TreeError;

/// The most files in the archive of an image: each layer has up to 3.
const MAX_MEMBERS: usize = 16 * 1024;
/// The largest document in it, in bytes.
const MAX_DOCUMENT_BYTES: u64 = 4 * 1024 * 1024;
/// The most bytes of all documents that are read. One counts each time, because documents can name it repeatedly.
const MAX_DOCUMENTS_BYTES: u64 = 2 * MAX_DOCUMENT_BYTES;
/// The most bytes of the names of its files and the targets of its links.
const MAX_NAMES_BYTES: usize = 4 * 1024 * 1024;
/// `docker save` once wrote links for equal layers. Links to links are followed this often.
const MAX_LINKS: usize = 8;

enum Member {
    File { at: u64, size_bytes: u64 },
    Link(String),
}

/// An archive without compression.
pub(crate) struct Members<'a> {
    file: &'a File,
    members: BTreeMap<String, Member>,
    documents_bytes: Cell<u64>,
}

/// A part of a file.
pub(crate) struct Part<'a> {
    file: &'a File,
    at: u64,
    left_bytes: u64,
}

impl Read for Part<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.left_bytes).unwrap_or(usize::MAX).min(into.len());
        let read = self.file.read_at(into.get_mut(..most).unwrap_or_default(), self.at)?;
        self.at += read as u64;
        self.left_bytes -= read as u64;
        Ok(read)
    }
}

impl<'a> Members<'a> {
    /// `None` if the archive has too many files or too long names for an image.
    pub(crate) fn of(file: &'a File) -> Result<Option<Members<'a>>, TreeError> {
        let mut reader = file;
        reader.seek(SeekFrom::Start(0)).map_err(TreeError::io("read", "the archive"))?;
        let (reader, meter) = Metered::new(reader);
        let mut archive = Archive::new(reader);
        let (mut members, mut names_bytes) = (BTreeMap::new(), 0);
        meter.headers();
        for entry in archive.entries_with_seek().map_err(TreeError::parser)? {
            let entry = entry.map_err(TreeError::parser)?;
            meter.headers();
            let path = plain_path(&entry.path_bytes())?;
            let Some(name) = path.to_str() else { continue };
            let member = match entry.header().entry_type() {
                EntryType::Regular | EntryType::Continuous => {
                    Member::File { at: entry.raw_file_position(), size_bytes: entry.size() }
                }
                EntryType::Symlink | EntryType::Link => {
                    let target = entry.link_name_bytes().unwrap_or_default();
                    let target = String::from_utf8_lossy(&target).into_owned();
                    let is_beside = entry.header().entry_type() == EntryType::Symlink;
                    let above = path.parent().and_then(|above| above.to_str()).filter(|_| is_beside);
                    Member::Link(joined(above.unwrap_or_default(), &target))
                }
                _ => continue,
            };
            names_bytes += name.len() + if let Member::Link(target) = &member { target.len() } else { 0 };
            members.insert(name.to_owned(), member);
            if members.len() > MAX_MEMBERS || names_bytes > MAX_NAMES_BYTES {
                return Ok(None);
            }
        }
        Ok(Some(Members { file, members, documents_bytes: Cell::new(0) }))
    }

    /// The content of a file.
    pub(crate) fn get(&self, name: &str) -> Option<Part<'a>> {
        let mut name = name;
        for _ in 0..MAX_LINKS {
            match self.members.get(name)? {
                Member::File { at, size_bytes } => {
                    return Some(Part { file: self.file, at: *at, left_bytes: *size_bytes });
                }
                Member::Link(target) => name = target,
            }
        }
        None
    }

    /// A document of the image; `None` if it is missing.
    pub(crate) fn document<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, TreeError> {
        let Some(part) = self.get(name) else { return Ok(None) };
        if part.left_bytes > MAX_DOCUMENT_BYTES {
            return Err(TreeError::Refused(format!("`{name}` in the image is larger than 4 MiB")));
        }
        self.documents_bytes.update(|bytes| bytes + part.left_bytes);
        if self.documents_bytes.get() > MAX_DOCUMENTS_BYTES {
            return Err(TreeError::Refused(format!(
                "the manifests and configurations in the archive have more than {} MiB; save only 1 image in it",
                MAX_DOCUMENTS_BYTES >> 20
            )));
        }
        let document = serde_json::from_reader(io::BufReader::new(part));
        document
            .map(Some)
            .map_err(|error| TreeError::Refused(format!("`{name}` in the image is invalid: {error}")))
    }
}

/// The name to which a link below `above` leads, without `..`.
fn joined(above: &str, target: &str) -> String {
    let mut parts: Vec<&str> = above.split('/').filter(|part| !part.is_empty()).collect();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_with_megabytes_of_link_targets_is_no_image() {
        let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(EntryType::Symlink);
        header.set_size(0);
        for number in 0..5 {
            archive.append_link(&mut header, number.to_string(), "a".repeat(1_000_000)).unwrap();
        }
        assert!(Members::of(&archive.into_inner().unwrap()).unwrap().is_none());
    }

    #[test]
    fn link_target_is_resolved_beside_the_link() {
        assert_eq!(joined("a1", "../b2/layer.tar"), "b2/layer.tar");
        assert_eq!(joined("", "../../x"), "x");
    }
}
