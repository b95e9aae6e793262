//! The cluster's own certificates for clients. The signatures that a client verifies decide which one it gets.

use std::sync::Arc;

use parking_lot::RwLock;
use rustls::SignatureScheme;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::authority::Authority;
use crate::error::TrustError;
use crate::identity::IdentityHandle;
use crate::tls::is_node;

/// Shows clients the node's certificate, which has an Ed25519 key. Clients without Ed25519, such as browsers, get one with
/// a P-256 key.
#[derive(Debug, Clone)]
pub struct ClusterCertificate {
    node: IdentityHandle,
    /// Absent until the server has an issuing key.
    p256: Arc<RwLock<Option<Arc<CertifiedKey>>>>,
    /// Stands in for the node's certificate, which has only the advertised name, if the server has further ones.
    ed25519: Arc<RwLock<Option<Arc<CertifiedKey>>>>,
}

impl ClusterCertificate {
    /// Shows the node's certificate to all clients, until [`ClusterCertificate::issue`] adds the other one.
    pub fn new(node: IdentityHandle) -> ClusterCertificate {
        ClusterCertificate { node, p256: Arc::default(), ed25519: Arc::default() }
    }

    /// Issues the certificates for new connections, with new keys that exist only in memory. `addresses` are the
    /// names and addresses under which clients reach this server, the advertised one first.
    ///
    /// # Errors
    /// [`TrustError::Certificate`] for an invalid address; then the previous certificate stays.
    pub fn issue(&self, authority: &Authority, addresses: &[String], wall_ms: u64) -> Result<(), TrustError> {
        let issued = Arc::new(authority.issue_p256(addresses, wall_ms)?);
        *self.p256.write() = Some(issued);
        let named = (addresses.len() > 1).then(|| authority.issue_ed25519(addresses, wall_ms)).transpose()?;
        *self.ed25519.write() = named.map(Arc::new);
        Ok(())
    }
}

impl ResolvesServerCert for ClusterCertificate {
    fn resolve(&self, client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if !client_hello.signature_schemes().contains(&SignatureScheme::ED25519)
            && let Some(p256) = self.p256.read().clone()
        {
            return Some(p256);
        }
        let named = self.ed25519.read().clone();
        // `grey` verifies only Ed25519 as nodes do, but asks for HTTP/1.1.
        let asks_for_http_1 =
            client_hello.alpn().is_some_and(|mut protocols| protocols.all(|name| name == b"http/1.1"));
        named
            .filter(|_| asks_for_http_1 || !is_node(&client_hello))
            .or_else(|| self.node.resolve(client_hello))
    }
}
