//! Digests in messages and in the names of resources.

use bazel_remote_apis::build::bazel::remote::execution::v2::{Digest, digest_function};
use grey_api::BlobRequest;
use grey_directory::Blob;
use tonic::Status;

use crate::status::Result;

/// Reads a hash with its size.
pub(crate) fn blob(hash: &str, size_bytes: impl TryInto<i64>) -> Result<Blob> {
    let size_bytes = size_bytes.try_into().ok().and_then(|size| u64::try_from(size).ok());
    let found = hash.parse().ok().zip(size_bytes).map(|(digest, size_bytes)| Blob { digest, size_bytes });
    // Only the empty blob may pass without a look at the storage.
    found.filter(|blob| blob.size_bytes > 0 || *blob == Blob::of(&[])).ok_or_else(|| {
        Status::invalid_argument(format!(
            "`{hash:.70}` is not a valid digest; expected a SHA-256 hash in lower case, and the blob's size"
        ))
    })
}

pub(crate) fn named(digest: Option<&Digest>) -> Result<Blob> {
    let digest = digest.ok_or_else(|| Status::invalid_argument("a digest is missing"))?;
    blob(&digest.hash, digest.size_bytes)
}

pub(crate) fn digest(blob: Blob) -> Digest {
    Digest { hash: blob.digest.to_string(), size_bytes: blob.size_bytes.try_into().unwrap_or(i64::MAX) }
}

pub(crate) fn request(blob: Blob) -> BlobRequest {
    BlobRequest { digest: blob.digest.to_string(), size_bytes: blob.size_bytes }
}

pub(crate) fn check_function(function: i32) -> Result<()> {
    match digest_function::Value::try_from(function) {
        Ok(digest_function::Value::Unknown | digest_function::Value::Sha256) => Ok(()),
        _ => Err(Status::invalid_argument(
            "the only digest function is SHA256; remove --digest_function from the startup options of Bazel",
        )),
    }
}

/// Reads `HASH/SIZE`, which other parts may follow.
pub(crate) fn of_text(text: &str) -> Result<Blob> {
    let mut parts = text.split('/');
    blob(parts.next().unwrap_or_default(), parts.next().and_then(|size| size.parse().ok()).unwrap_or(-1i64))
}

/// A blob in `ByteStream`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Resource<'a> {
    pub(crate) instance: &'a str,
    pub(crate) blob: Blob,
    pub(crate) is_compressed: bool,
}

/// Reads `[INSTANCE/][uploads/UUID/]KIND/HASH/SIZE[/METADATA]`, where `KIND` is `blobs` or `compressed-blobs/zstd`.
pub(crate) fn of_resource(name: &str) -> Result<Resource<'_>> {
    let instance = name
        .split_inclusive('/')
        .take_while(|part| !["uploads/", "blobs/", "compressed-blobs/"].contains(part));
    let (instance, rest) = name.split_at(instance.map(str::len).sum());
    let rest =
        rest.strip_prefix("uploads/").and_then(|rest| rest.split_once('/')).map_or(rest, |(_, rest)| rest);
    let compressed = rest.strip_prefix("compressed-blobs/zstd/");
    let blob = of_text(compressed.or(rest.strip_prefix("blobs/")).ok_or_else(|| {
        Status::invalid_argument(
            "a resource's name needs `blobs/HASH/SIZE` or `compressed-blobs/zstd/HASH/SIZE`",
        )
    })?)?;
    Ok(Resource { instance: instance.trim_end_matches('/'), blob, is_compressed: compressed.is_some() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_names_its_blob_with_and_without_an_instance() {
        let (blob, hash) = (Blob::of(b"abc"), Blob::of(b"abc").digest);
        for (name, instance, is_compressed) in [
            (format!("blobs/{hash}/3"), "", false),
            (format!("lab/uploads/u/blobs/{hash}/3/blobs/a.c"), "lab", false),
            (format!("a/b/compressed-blobs/zstd/{hash}/3"), "a/b", true),
        ] {
            assert_eq!(of_resource(&name).unwrap(), Resource { instance, blob, is_compressed });
        }
        for name in [
            format!("blobs/{hash}/0"),
            format!("blobs/{hash}/-3"),
            format!("compressed-blobs/brotli/{hash}/3"),
        ] {
            assert_eq!(of_resource(&name).unwrap_err().code(), tonic::Code::InvalidArgument, "{name}");
        }
    }
}
