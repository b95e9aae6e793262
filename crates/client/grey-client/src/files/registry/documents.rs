//! The documents that lead from the digest in an image's name to its archive: index, manifest and configuration.
//!
//! The archive lacks the index, so the cluster never gets it. The machine that has pulled the image keeps it for exports.

use std::fs::DirEntry;
use std::io::Read;
use std::path::PathBuf;

use grey_inputs::read_bounded;
use grey_proof::Digest;
use grey_request::image::ResolvedImage;

use super::cache;
pub use super::choice::digest_in;
use super::choice::{Chosen, MAX_INDEXES, Wanted};
use super::repository::MAX_DOCUMENT_BYTES;
use crate::system::cache_directory;

/// The size of the largest archive: 2 documents, and the headers.
pub const MAX_ARCHIVE_BYTES: usize = 2 * MAX_DOCUMENT_BYTES as usize + (16 << 10);
/// The size of the largest record: the indexes and 2 more documents, in which JSON may double each byte.
const MAX_RECORD_BYTES: u64 = (2 * (MAX_INDEXES as u64 + 2) + 1) * MAX_DOCUMENT_BYTES;
/// The number of pulled images whose documents are kept.
const MAX_RECORDS: usize = 1_000;

/// The name of a document, also as an attachment.
pub fn name_of(digest: Digest) -> String {
    format!("sha256:{digest}")
}

fn directory() -> Option<PathBuf> {
    Some(cache_directory()?.join("images"))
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
pub(super) fn remember(Chosen { image, indexes }: &Chosen) -> Option<()> {
    let name = format!("{}-{}", Digest::of(&image.archive().ok()?), image.digest);
    let indexes = indexes.iter().map(|index| &index[..]);
    let texts = texts([&image.manifest[..], &image.config[..]].into_iter().chain(indexes))?;
    cache::write(&directory()?, &name, &serde_json::to_vec(&texts).ok()?, MAX_RECORDS)
}

/// The documents of all pulls that have led to an archive.
pub fn recall(archive: Digest) -> Vec<String> {
    let (Some(directory), start) = (directory(), archive.to_string()) else { return Vec::new() };
    let read = |record: DirEntry| {
        serde_json::from_slice::<Vec<String>>(&read_bounded(&record.path(), MAX_RECORD_BYTES).ok()?).ok()
    };
    cache::files(&directory)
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
    let read = |_, digest| Ok(document(digest).map(<[u8]>::to_vec));
    Some(Wanted::by_workers().or_any().choose(digest, read).ok()?.image)
}
