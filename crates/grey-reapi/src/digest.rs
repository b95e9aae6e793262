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
        Status::invalid_argument(format!("`{hash:.70}` with its size is no digest of SHA-256 in lower case"))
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
        _ => Err(Status::invalid_argument("the only digest function is SHA256")),
    }
}

/// Reads `HASH/SIZE`, which other parts may follow.
pub(crate) fn of_text(text: &str) -> Result<Blob> {
    let mut parts = text.split('/');
    blob(parts.next().unwrap_or_default(), parts.next().and_then(|size| size.parse().ok()).unwrap_or(-1i64))
}

/// The blob of `[INSTANCE/]blobs/HASH/SIZE`, or of `[INSTANCE/]uploads/UUID/blobs/HASH/SIZE[/METADATA]`.
pub(crate) fn of_resource(name: &str) -> Result<Blob> {
    let rest = name.strip_prefix("blobs/").or_else(|| Some(name.split_once("/blobs/")?.1));
    of_text(rest.ok_or_else(|| {
        Status::invalid_argument("a resource's name needs `blobs/HASH/SIZE`; blobs are not compressed")
    })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_names_its_blob_with_and_without_an_instance() {
        let (blob, hash) = (Blob::of(b"abc"), Blob::of(b"abc").digest);
        for name in [format!("blobs/{hash}/3"), format!("lab/uploads/u/blobs/{hash}/3/blobs/a.c")] {
            assert_eq!(of_resource(&name).unwrap(), blob);
        }
        for name in
            [format!("blobs/{hash}/0"), format!("blobs/{hash}/-3"), format!("compressed-blobs/zstd/{hash}/3")]
        {
            assert_eq!(of_resource(&name).unwrap_err().code(), tonic::Code::InvalidArgument, "{name}");
        }
    }
}
