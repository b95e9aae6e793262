//! The token that a worker signs for an attempt with `api_access`. It says only which attempt that is.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use grey_core::{AttemptId, RunAs};
use grey_proof::{Digest, DigestBuilder, SigningKey};

pub const PREFIX: &str = "grey-task-1.";
/// Keeps these signatures apart from all others of the worker's key.
pub const DOMAIN: &[u8] = b"grey/task-token/v1\0";

/// A digest of those for whom an attempt runs. A cluster that is restored from a backup can give the id of the attempt
/// to somebody else.
pub fn holder(tenant: &str, run_as: Option<&RunAs>) -> Digest {
    let mut digest = DigestBuilder::domain("grey/task-token/holder");
    digest.field(tenant.as_bytes());
    digest.number(run_as.map_or(0, |user| user.uid.into()));
    digest.finish()
}

/// The token of an attempt on the worker with this key.
pub fn sign(key: &SigningKey, attempt: AttemptId, tenant: &str, run_as: Option<&RunAs>) -> String {
    let mut bytes = attempt.task.0.to_be_bytes().to_vec();
    bytes.extend(attempt.epoch.0.to_be_bytes());
    bytes.extend(holder(tenant, run_as).0);
    bytes.extend(key.verifying_key().to_bytes());
    let signature = key.sign(&[DOMAIN, bytes.as_slice()].concat());
    bytes.extend(signature);
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
}
