//! Certifies a new issuing key on the machine with the root key. The root key does not leave that machine.

use std::path::Path;

use grey_api::{IssuingKeyAsked, IssuingKeyCertified};
use grey_proof::{Digest, VerifyingKey};
use grey_trust::{TrustError, certify_issuer, from_pem, pem, request_from_pem};

use crate::clock::wall_ms;
use crate::error::NodeError;
use crate::files::root_key_in;

/// Certifies the issuing key that a cluster requests, with the root key in a file.
///
/// # Errors
/// When the file holds no key or that of another cluster, or when the request cannot be read.
pub fn certify(root_key: &Path, asked: &IssuingKeyAsked) -> Result<IssuingKeyCertified, NodeError> {
    let root_key = root_key_in(root_key)?;
    let given = root_key.verifying_key().id();
    if given.to_string() != asked.cluster {
        return Err(TrustError::ForeignRoot { given }.into());
    }
    let key: Digest =
        asked.public_key.parse().map_err(|_| TrustError::Unreadable("requested issuing key"))?;
    let (key, root) = (VerifyingKey::from_bytes(&key.0)?, from_pem(&asked.root_certificate)?);
    let p256_request = asked.p256_request.as_deref().map(request_from_pem).transpose()?;
    let certified = certify_issuer(&root_key, &root, &key, p256_request.as_deref(), asked.serial, wall_ms())?;
    Ok(IssuingKeyCertified { certificate: pem(&certified.issuing), issuer: certified.issuer })
}
