//! The documents that lead from the digest in an image's name to its archive: index, manifest and configuration.
//!
//! The archive lacks the index, so the cluster never gets it. The machine that has pulled the image keeps it for exports.

use std::fs::DirEntry;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use grey_api::BlobRequest;
use grey_proof::Digest;
use grey_taskfile::inputs::{ResolvedImage, read_bounded};

use super::repository::MAX_DOCUMENT_BYTES;
use super::{Descriptor, Manifest, platform};
use crate::cli::system::cache_directory;

/// The size of the largest archive: 2 documents, and the headers.
pub const MAX_ARCHIVE_BYTES: usize = 2 * MAX_DOCUMENT_BYTES as usize + (16 << 10);
/// The size of the largest record: 3 documents, in which JSON may double each byte.
const MAX_RECORD_BYTES: u64 = 7 * MAX_DOCUMENT_BYTES;
/// The number of pulled images whose documents are kept.
const MAX_RECORDS: usize = 1_000;

/// The name of a document, also as an attachment.
pub fn name_of(digest: Digest) -> String {
    format!("sha256:{digest}")
}

pub fn digest_in(name: &str) -> Option<Digest> {
    name.strip_prefix("sha256:")?.parse().ok()
}

fn directory() -> Option<PathBuf> {
    Some(cache_directory()?.join("images"))
}

fn records(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten()
}

/// Only JSON is sure to fit into a line of a bundle.
fn texts<'a>(documents: impl IntoIterator<Item = &'a [u8]>) -> Option<Vec<String>> {
    let text = |bytes: &[u8]| {
        serde_json::from_slice::<serde::de::IgnoredAny>(bytes).ok()?;
        String::from_utf8(bytes.to_vec()).ok()
    };
    documents.into_iter().map(text).collect()
}

/// Keeps the documents of an image. After a failure, an export warns that it lacks them.
pub(super) fn remember(image: &ResolvedImage, index: Option<&[u8]>) -> Option<()> {
    let (directory, archive) = (directory()?, Digest::of(&image.archive().ok()?));
    let texts = texts([&image.manifest[..], &image.config[..]].into_iter().chain(index))?;
    std::fs::create_dir_all(&directory).ok()?;
    let mut file = tempfile::NamedTempFile::new_in(&directory).ok()?;
    file.write_all(&serde_json::to_vec(&texts).ok()?).ok()?;
    file.persist(directory.join(format!("{archive}-{}", image.digest))).ok()?;
    let mut all: Vec<DirEntry> = records(&directory).collect();
    let surplus = all.len().checked_sub(MAX_RECORDS)?;
    all.sort_by_cached_key(|record| record.metadata().and_then(|facts| facts.modified()).ok());
    all.iter().take(surplus).try_for_each(|record| std::fs::remove_file(record.path()).ok())
}

/// The documents of all pulls that have led to an archive.
pub fn recall(archive: Digest) -> Vec<String> {
    let (Some(directory), start) = (directory(), archive.to_string()) else { return Vec::new() };
    let read = |record: DirEntry| {
        serde_json::from_slice::<Vec<String>>(&read_bounded(&record.path(), MAX_RECORD_BYTES).ok()?).ok()
    };
    records(&directory)
        .filter(|record| record.file_name().to_string_lossy().starts_with(&start))
        .filter_map(read)
        .flatten()
        .collect()
}

/// The manifest and the configuration in an archive, if Grey has made it of them.
pub fn of_archive(bytes: &[u8]) -> Option<Vec<String>> {
    let mut archive = tar::Archive::new(bytes);
    let mut contents = archive.entries().ok()?.skip(2).map(|entry| {
        let mut content = Vec::new();
        entry.ok()?.take(MAX_DOCUMENT_BYTES).read_to_end(&mut content).ok().map(|_| content)
    });
    let (manifest, config) = (contents.next()??, contents.next()??);
    let image = ResolvedImage { digest: Digest::ZERO, manifest, config, layers: Vec::new() };
    texts([&image.manifest[..], &image.config[..]])
        .filter(|_| image.archive().is_ok_and(|made| made == bytes))
}

/// The image that a digest names, if `document` has its parts. Any platform of an index counts, and the own one first.
pub fn resolve<'a>(digest: Digest, document: impl Fn(Digest) -> Option<&'a [u8]>) -> Option<ResolvedImage> {
    let (mut manifest, read) =
        (document(digest)?, |bytes: &[u8]| serde_json::from_slice::<Manifest>(bytes).ok());
    if let Some(mut listed) = read(manifest)?.manifests {
        let own = Some(platform());
        listed.sort_by_key(|one| one.platform != own);
        manifest = listed.iter().find_map(|one| document(one.sha256()?))?;
    }
    let Manifest { config, layers, .. } = read(manifest)?;
    let layer = |layer: &Descriptor| {
        Some(BlobRequest { digest: layer.sha256()?.to_string(), size_bytes: layer.size })
    };
    let layers = layers?.iter().map(layer).collect::<Option<_>>()?;
    Some(ResolvedImage {
        digest,
        manifest: manifest.to_vec(),
        config: document(config?.sha256()?)?.to_vec(),
        layers,
    })
}
