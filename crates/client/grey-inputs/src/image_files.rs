//! Takes the large layers out of the file of an image, so that the cluster stores each once for all images that have it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use grey_directory::Blob;
use grey_files::read_stamped;
use serde_json::Value;
use tar::{Archive, Builder, EntryType, Header};

use crate::digest_cache::{DigestCache, new_key};
use crate::directories::{damaged, decoded, encoded};
use crate::error::Error;
use crate::reading::{digest_of, unreadable};

/// A worker takes no larger document from an image, so a larger member is a layer.
const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
/// An image that exceeds one of these stays in one piece.
const MAX_MEMBERS: usize = 16 * 1024;
const MAX_LAYERS: usize = 256;
const MAX_REST_BYTES: u64 = 64 << 20;
/// The list of layers that `docker save` writes.
const SAVED_MANIFEST: &str = "manifest.json";
/// A worker looks for a layer of this directory among the task's `image_layers`.
const BLOBS: &str = "blobs/sha256/";

/// An image without its large layers.
pub(crate) struct SplitImage {
    pub archive: Vec<u8>,
    /// Each with its position in the file.
    pub layers: BTreeMap<Blob, u64>,
}

impl SplitImage {
    /// Its record in the cache of digests: the number of layers, each layer, and the archive.
    fn encode(self) -> Vec<u8> {
        let mut record = (self.layers.len() as u64).to_le_bytes().to_vec();
        for (blob, position) in self.layers {
            record.extend(encoded(blob));
            record.extend(position.to_le_bytes());
        }
        record.extend(self.archive);
        record
    }

    fn decode(mut record: &[u8]) -> Option<SplitImage> {
        let number = |record: &mut &[u8]| Some(u64::from_le_bytes(record.split_off(..8)?.try_into().ok()?));
        let mut layers = BTreeMap::new();
        for _ in 0..number(&mut record)? {
            layers.insert(decoded(&mut record)?, number(&mut record)?);
        }
        Some(SplitImage { archive: record.to_vec(), layers })
    }
}

struct Member {
    name: String,
    position: u64,
    size_bytes: u64,
    /// Set for a link.
    target: Option<(EntryType, Vec<u8>)>,
}

/// The files and links of an archive, by their names. `None` if it is compressed or unusual, which is left to the worker.
fn members(file: &File) -> Option<BTreeMap<String, Member>> {
    let mut members = BTreeMap::new();
    let mut archive = Archive::new(file);
    for (number, entry) in archive.entries_with_seek().ok()?.enumerate() {
        if number >= MAX_MEMBERS {
            return None;
        }
        let entry = entry.ok()?;
        let name = String::from_utf8(entry.path_bytes().into_owned()).ok()?;
        let target = match entry.header().entry_type() {
            EntryType::Directory => continue,
            EntryType::Regular => None,
            kind @ (EntryType::Symlink | EntryType::Link) => {
                Some((kind, entry.link_name_bytes()?.into_owned()))
            }
            _ => return None,
        };
        let name = joined("", &name);
        let position = entry.raw_file_position();
        // As for tar, the last entry of a name counts.
        members.insert(name.clone(), Member { name, position, size_bytes: entry.size(), target });
    }
    Some(members)
}

/// A path below a directory of the archive, without `.` and `..`.
fn joined(directory: &str, path: &str) -> String {
    let mut names = Vec::new();
    for name in directory.split('/').chain(path.split('/')) {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            _ => names.push(name),
        }
    }
    names.join("/")
}

/// The name of the file that a layer's name leads to. Old versions of Docker name a repeated layer by a link.
fn file_of(members: &BTreeMap<String, Member>, name: &str) -> Option<String> {
    let name = joined("", name);
    let file = match &members.get(&name)?.target {
        None => name,
        Some((EntryType::Symlink, target)) => joined(&format!("{name}/.."), str::from_utf8(target).ok()?),
        Some((_, target)) => joined("", str::from_utf8(target).ok()?),
    };
    members.get(&file)?.target.is_none().then_some(file)
}

fn content<'a>(mut file: &'a File, member: &Member) -> io::Result<io::Take<&'a File>> {
    file.seek(SeekFrom::Start(member.position))?;
    Ok(file.take(member.size_bytes))
}

/// The names of the layers in a [`SAVED_MANIFEST`].
fn saved_layers(manifest: &mut Value) -> impl Iterator<Item = &mut Value> {
    let images = manifest.as_array_mut().into_iter().flatten();
    images.filter_map(|image| image.get_mut("Layers")?.as_array_mut()).flatten()
}

/// `None` if the file has no large layer, or is no image with layers. An unchanged file is not read again.
pub(crate) fn split(path: &Path, digest_cache: &DigestCache) -> Result<Option<SplitImage>, Error> {
    let facts = path.metadata().map_err(|error| unreadable(path, &error))?;
    if facts.len() <= MAX_DOCUMENT_BYTES {
        return Ok(None);
    }
    let stamp = digest_cache.stamp(path, &facts);
    let mut key = new_key();
    key.field(b"/image in layers");
    key.field(&stamp.to_bytes());
    let record = digest_cache.recall(key, || {
        let read = read_stamped(path, |file, _| read_split(file));
        let (image, found) = read.map_err(|error| unreadable(path, &error))?;
        Ok::<_, Error>((image.map(|image| image.encode()).unwrap_or_default(), found == Some(stamp)))
    })?;
    if record.is_empty() {
        return Ok(None);
    }
    SplitImage::decode(&record).map(Some).ok_or_else(damaged)
}

fn read_split(file: &File) -> io::Result<Option<SplitImage>> {
    let Some(members) = members(file) else { return Ok(None) };
    let find = |name: &str| members.get(name).filter(|member| member.target.is_none());
    let mut manifest = Value::Null;
    if let Some(member) = find(SAVED_MANIFEST).filter(|member| member.size_bytes <= MAX_DOCUMENT_BYTES) {
        let reader = io::BufReader::new(content(file, member)?);
        manifest = serde_json::from_reader(reader).unwrap_or_default();
    }
    let mut saved = Vec::new();
    for listed in saved_layers(&mut manifest) {
        let Some(name) = listed.as_str().and_then(|name| file_of(&members, name)) else { return Ok(None) };
        *listed = name.as_str().into();
        saved.push(name);
    }
    let is_layout = find("oci-layout").is_some() && find("index.json").is_some();
    let (layers, mut rest): (Vec<&Member>, Vec<&Member>) = members.values().partition(|member| {
        let is_layer = if is_layout { member.name.starts_with(BLOBS) } else { saved.contains(&member.name) };
        is_layer && member.size_bytes > MAX_DOCUMENT_BYTES
    });
    let rest_bytes = rest.iter().map(|member| member.size_bytes).fold(0, u64::saturating_add);
    if layers.is_empty() || layers.len() > MAX_LAYERS || rest_bytes > MAX_REST_BYTES {
        return Ok(None);
    }

    let mut positions = BTreeMap::new();
    for layer in layers {
        let (size_bytes, digest) = digest_of(&mut content(file, layer)?, |_| Ok(()))?;
        let name = format!("{BLOBS}{digest}");
        // The worker says that such a layer is damaged.
        if is_layout && layer.name != name {
            return Ok(None);
        }
        for listed in saved_layers(&mut manifest).filter(|listed| **listed == layer.name) {
            *listed = name.as_str().into();
        }
        positions.insert(Blob { digest, size_bytes }, layer.position);
    }
    // A worker knows an image by its first entries.
    rest.sort_by_key(|member| ![SAVED_MANIFEST, "oci-layout"].contains(&member.name.as_str()));
    let archive = archive_of(file, &rest, &manifest)?;
    Ok(Some(SplitImage { archive, layers: positions }))
}

fn archive_of(file: &File, members: &[&Member], manifest: &Value) -> io::Result<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    for member in members {
        let mut header = Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(0);
        if let Some((kind, target)) = &member.target {
            header.set_entry_type(*kind);
            archive.append_link(&mut header, &member.name, &*String::from_utf8_lossy(target))?;
            continue;
        }
        let mut bytes = Vec::new();
        if member.name == SAVED_MANIFEST && !manifest.is_null() {
            bytes = serde_json::to_vec(manifest)?;
        } else {
            content(file, member)?.read_to_end(&mut bytes)?;
        }
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, &member.name, bytes.as_slice())?;
    }
    archive.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_of(members: &[(&str, &[u8])]) -> Option<SplitImage> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut archive = Builder::new(file.as_file());
        for (name, bytes) in members {
            let mut header = Header::new_gnu();
            header.set_size(bytes.len() as u64);
            archive.append_data(&mut header, name, *bytes).unwrap();
        }
        archive.finish().unwrap();
        split(file.path(), &DigestCache::default()).unwrap()
    }

    #[test]
    fn only_an_intact_image_loses_its_large_layers() {
        let large = vec![1; 5 << 20];
        let blob = Blob::of(&large);
        let name = format!("{BLOBS}{}", blob.digest);
        let manifest = br#"[{"Config":"c.json","Layers":["a/layer.tar","b/layer.tar"]}]"#;
        let saved =
            split_of(&[("a/layer.tar", &large), ("b/layer.tar", b"small"), (SAVED_MANIFEST, manifest)]);
        let saved = saved.unwrap();
        assert_eq!(saved.layers, [(blob, 512)].into());
        assert!(String::from_utf8_lossy(&saved.archive).contains(&format!(r#"["{name}","b/layer.tar"]"#)));

        let old = br#"[{"Layers":["old.tar"]}]"#;
        let appended = [
            ("old.tar", &b"old"[..]),
            (SAVED_MANIFEST, old),
            ("a/layer.tar", &large),
            ("b/layer.tar", b""),
            (SAVED_MANIFEST, manifest),
        ];
        assert!(!String::from_utf8_lossy(&split_of(&appended).unwrap().archive).contains(r#"["old.tar"]"#));

        let layout = |layer: &[u8]| split_of(&[(&name, layer), ("oci-layout", b"{}"), ("index.json", b"{}")]);
        assert_eq!(layout(&large).unwrap().layers, saved.layers);
        assert!(layout(&vec![2; 5 << 20]).is_none());
        assert!(split_of(&[("usr/large", &large), (SAVED_MANIFEST, b"{}")]).is_none());
    }
}
