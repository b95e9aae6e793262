//! Requests and responses about the key that issues the cluster's certificates.

use grey_proof::Envelope;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The key that issues the cluster's certificates. Times are milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuingKeyStatus {
    /// The digest of its certificate for proofs.
    pub issuer: String,
    /// The serial number of that certificate.
    pub serial: u64,
    /// Expiry time.
    pub not_after_ms: u64,
    /// Time when the key became current; absent for the key with which the cluster was founded or restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Number of servers that left or were blocked since then. Each of them still has the key.
    pub servers_left: u64,
    /// Whether the answering server has the key. A server without it fetches it.
    pub here: bool,
    /// The reason to replace the key, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// An issuing key that the root key has to certify.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuingKeyAsked {
    /// The cluster's identity: the digest of its root key.
    pub cluster: String,
    /// The new issuing key, Ed25519, 64 hexadecimal digits.
    pub public_key: String,
    /// The serial number of its certificate for proofs.
    pub serial: u64,
    /// The root's certificate, PEM.
    pub root_certificate: String,
    /// A request to certify the P-256 key of the same issuing key, PEM. It issues certificates for clients without
    /// Ed25519, such as browsers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p256_request: Option<String>,
}

/// An issuing key with its certificates from the root key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IssuingKeyCertified {
    /// The issuing key's certificate for TLS, PEM.
    pub certificate: String,
    /// Its certificate for proofs.
    #[schema(value_type = Object)]
    pub issuer: Envelope,
}
