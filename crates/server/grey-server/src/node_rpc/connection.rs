//! The peer of a request, as the handshake has shown it.

use std::net::SocketAddr;

use grey_proof::Digest;

/// Facts about a connection from before its first request.
#[derive(Debug, Clone)]
pub struct Connection {
    /// SHA-256 of the SubjectPublicKeyInfo of the peer's TLS key, where it showed a certificate.
    pub tls_key: Option<Digest>,
    /// Whether that certificate had expired when the connection began.
    pub is_expired: bool,
    /// A secret that only the 2 ends of this connection know. A join is bound to it.
    pub exporter: [u8; 32],
    pub remote: SocketAddr,
}
