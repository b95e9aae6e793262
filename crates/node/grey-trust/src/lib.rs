//! Identity of nodes and trust in them: certificates, TLS, evidence and tokens.
//!
//! Sans-IO: bytes in, bytes out. All keys of nodes are Ed25519. The cluster's root key signs an issuing key. The issuing
//! key signs the TLS certificates of nodes, which are valid for 1 hour. Servers recognise one another by the keys in the
//! log, even when their certificates have expired, so that a cluster starts again after a long downtime. Clients without
//! Ed25519 get certificates with P-256 keys.

mod authority;
mod client_certificate;
mod cluster_certificate;
mod error;
mod identity;
pub mod join;
mod keys;
mod p256_chain;
mod params;
mod peer;
mod tls;
mod token;

pub use authority::{
    Authority, CertifiedIssuer, certify_issuer, class_of_root, from_pem, needs_rekey, pem, request_from_pem,
    request_pem, root_of_chain,
};
pub use client_certificate::ClientCertificate;
pub use cluster_certificate::ClusterCertificate;
pub use error::TrustError;
pub use identity::{IdentityHandle, TlsIdentity};
pub use keys::{certificate_request, tls_key, tls_key_of_seed};
pub use p256_chain::p256_request;
pub use peer::{Peer, has_expired, peer_of};
pub use tls::{Trust, client_config, client_plane_config, is_node, server_config};
pub use token::{ApiToken, JoinToken};

/// The label for the exported connection secret that a join is bound to (RFC 8446, section 7.5).
pub const JOIN_EXPORTER_LABEL: &[u8] = b"EXPORTER-grey-join-v1";
