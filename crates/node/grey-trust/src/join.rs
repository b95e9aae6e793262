//! The join handshake: hello, challenge, evidence, then accept or reject. This module has the messages, the binding of
//! evidence, and its appraisal.
//!
//! Evidence answers a challenge and is signed over [`binding`]: the cluster, the challenge's nonce, the node, its TLS
//! key and the connection. An answer is therefore useless in any other place.

use grey_core::{NodeRole, Tier};
use grey_proof::{Digest, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha512};

use crate::error::TrustError;

/// The most bytes of one message.
pub const MESSAGE_BYTES: usize = 64 * 1024;
/// The most bytes of a version in evidence.
const VERSION_BYTES: usize = 128;

/// The first message: a node identifies itself and requests admission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The version of this handshake.
    pub version: u32,
    /// The join token's secret; absent when an admitted node renews its certificate.
    pub token: Option<[u8; 32]>,
    /// A request for a certificate of its TLS key, in DER.
    pub certificate_request: Vec<u8>,
    /// Its proof key, Ed25519.
    pub public_key: [u8; 32],
    /// The requested role.
    pub role: NodeRole,
    /// The host's name.
    pub name: String,
    /// Address of a server for other nodes.
    pub address: String,
}

/// The challenge that the node's evidence must answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// Random, and valid for one answer.
    pub nonce: [u8; 32],
    /// Validity in milliseconds after the message was sent.
    pub expires_ms: u64,
}

/// Evidence of the software that a node runs. A reader refuses unknown kinds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    /// No evidence. It is always refused.
    None,
    /// The node's own claim. The owner of the machine can forge it.
    Software {
        /// Digest of the running binary.
        measurement: Digest,
        /// Its version.
        version: String,
        /// The proof key's signature over the binding, the measurement and the version.
        signature: Vec<u8>,
    },
}

/// Address and TLS key of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddress {
    pub number: u64,
    /// Host and port.
    pub address: String,
    /// Digest of its TLS key.
    pub tls_key: Digest,
}

/// The cluster admits the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accept {
    pub cluster: Digest,
    /// The number of a server; absent for a worker.
    pub server: Option<u64>,
    /// Certificates for TLS, its own first, in DER.
    pub tls_chain: Vec<Vec<u8>>,
    /// The certificate of its proof key, as JSON.
    pub certificate: Vec<u8>,
    /// The certificate of the issuing key that signed it, as JSON.
    pub issuer: Vec<u8>,
    pub servers: Vec<ServerAddress>,
    pub tier: Tier,
}

/// The reason why a server rejects a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RejectCode {
    /// A message is malformed.
    Malformed,
    /// Another version of the handshake.
    Version,
    /// The server is not the leader; another one may be.
    NotLeader,
    /// The server cannot admit nodes at the moment.
    Unavailable,
    /// The join token is invalid.
    Token,
    /// The node does not belong to the cluster.
    Unknown,
    /// The node is blocked.
    Blocked,
    /// The challenge has expired.
    Expired,
    /// The evidence is missing, or of a kind that is not accepted.
    NoEvidence,
    /// The evidence belongs to another node, connection or challenge.
    NotBound,
    /// The node's binary is not allowed.
    Measurement,
    /// The cluster refused the admission.
    Refused,
}

/// The server rejects the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reject {
    pub code: RejectCode,
    /// The reason in words.
    pub detail: String,
    /// The leader, if the node has to ask another server.
    pub leader: Option<String>,
}

/// One message of the handshake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinMessage {
    /// From the node, first.
    Hello(Hello),
    /// From the server.
    Challenge(Challenge),
    /// From the node.
    Evidence(Evidence),
    /// From the server, last.
    Accept(Accept),
    /// From the server, last.
    Reject(Reject),
}

impl JoinMessage {
    /// The message's bytes.
    pub fn encode(&self) -> Vec<u8> {
        // Serialising to memory fails only for types without a known length, and messages have none of those.
        postcard::to_vec(self).unwrap_or_default()
    }

    /// Reads a message of at most [`MESSAGE_BYTES`]; every byte must be used.
    ///
    /// # Errors
    /// [`TrustError::Unreadable`] for anything else.
    pub fn decode(bytes: &[u8]) -> Result<JoinMessage, TrustError> {
        if bytes.len() > MESSAGE_BYTES {
            return Err(TrustError::Unreadable("message"));
        }
        match postcard::take_from_bytes(bytes) {
            Ok((message, [])) => Ok(message),
            _ => Err(TrustError::Unreadable("message")),
        }
    }
}

/// The value that evidence is bound to. `exporter` is exported from the connection under [`crate::JOIN_EXPORTER_LABEL`]
/// without a context.
pub fn binding(
    cluster: &Digest,
    nonce: &[u8; 32],
    node: &Digest,
    tls_key: &Digest,
    exporter: &[u8; 32],
) -> [u8; 64] {
    let mut hash = Sha512::new();
    hash.update(b"grey/join/v1\0");
    for part in [&cluster.0, nonce, &node.0, &tls_key.0, exporter] {
        hash.update(part);
    }
    hash.finalize().into()
}

fn signed(binding: &[u8; 64], measurement: &Digest, version: &str) -> Vec<u8> {
    [b"grey/evidence/software/v1\0".as_slice(), binding, &measurement.0, version.as_bytes()].concat()
}

/// Signed evidence of the software that a node runs.
pub fn software_evidence(
    key: &SigningKey,
    measurement: Digest,
    version: String,
    binding: &[u8; 64],
) -> Evidence {
    let signature = key.sign(&signed(binding, &measurement, &version)).to_vec();
    Evidence::Software { measurement, version, signature }
}

/// Verifies that a node's claim about its software answers a challenge. Returns the digest of the claim. Whether the
/// software is allowed is for the cluster's trust policy.
///
/// # Errors
/// The reason why the claim is refused.
pub fn verify_claim(
    evidence: &Evidence,
    binding: &[u8; 64],
    public_key: &[u8; 32],
) -> Result<Digest, RejectCode> {
    match evidence {
        Evidence::None => Err(RejectCode::NoEvidence),
        Evidence::Software { measurement, version, signature } => {
            if version.len() > VERSION_BYTES {
                return Err(RejectCode::Malformed);
            }
            let key = VerifyingKey::from_bytes(public_key).map_err(|_| RejectCode::Malformed)?;
            key.verify(&signed(binding, measurement, version), signature)
                .map_err(|_| RejectCode::NotBound)?;
            // Serialising to memory fails only for types without a known length, and evidence has none of those.
            let encoded = postcard::to_vec(evidence).unwrap_or_default();
            Ok(Digest::of(&encoded))
        }
    }
}
