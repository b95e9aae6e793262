//! Troubles that no failure announces, so that a node has to look for them. Each function returns the detail.

use std::path::Path;

use grey_trust::IdentityHandle;

use crate::clock::wall_ms;

/// A certificate lasts 1 h, and its renewal begins when 30 minutes are left.
const CERTIFICATE_WARNING_MS: u64 = 15 * 60_000;

pub fn low_space(directory: &Path, margin_bytes: fn(u64) -> u64) -> Option<String> {
    let (free, total) = (grey_disk::free_bytes(directory).ok()?, grey_disk::total_bytes(directory).ok()?);
    (free < margin_bytes(total))
        .then(|| format!("only {} of {} MiB are free on its disk", free >> 20, total >> 20))
}

pub fn damaged_files(blobs: &grey_blob::BlobStore) -> Option<String> {
    let damaged = blobs.damaged();
    let first = blobs.path_of(damaged.first()?);
    Some(format!("{} damaged file(s), such as {}", damaged.len(), first.display()))
}

pub fn expiring_certificate(identity: &IdentityHandle) -> Option<String> {
    expiry(identity.expires_ms().saturating_sub(wall_ms()))
}

fn expiry(left_ms: u64) -> Option<String> {
    match left_ms {
        0 => Some("its certificate has expired, by its own clock".to_owned()),
        CERTIFICATE_WARNING_MS.. => None,
        _ => Some(format!("its certificate expires in {} min", left_ms.div_ceil(60_000))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_named_only_long_after_its_renewal_was_due() {
        assert_eq!(expiry(29 * 60_000), None);
        assert_eq!(expiry(61_000).as_deref(), Some("its certificate expires in 2 min"));
        assert!(expiry(0).unwrap().contains("has expired"));
    }
}
