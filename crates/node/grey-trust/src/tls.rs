//! TLS 1.3 between nodes, and the verification of a peer's certificate.

use std::collections::BTreeSet;
use std::sync::Arc;

use grey_core::NodeRole;
use grey_proof::Digest;
use parking_lot::RwLock;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ClientConfig, Resumption};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, ServerConfig};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, SignatureScheme,
};
use webpki::KeyUsage;

use crate::error::TrustError;
use crate::identity::IdentityHandle;
use crate::keys::{ed25519_of, spki_of};
use crate::peer::{Peer, peer_of};

/// The most certificates of a chain: the node's, the issuing key's and the root's.
const MAX_CERTIFICATES: usize = 3;

/// The trust of a node: the cluster's root, and the pinned keys of servers in the log.
#[derive(Debug, Clone)]
pub struct Trust {
    cluster: Digest,
    pinned: Arc<RwLock<BTreeSet<Digest>>>,
}

impl Trust {
    /// Trusts certificates under the root key of this cluster. A peer's chain must end in the root's certificate, and
    /// `cluster` is the digest of its key.
    pub fn of_cluster(cluster: Digest) -> Trust {
        Trust { cluster, pinned: Arc::default() }
    }

    /// Pins the keys of these servers by their digests. The dates of their certificates do not count.
    pub fn pin(&self, keys: impl IntoIterator<Item = Digest>) {
        *self.pinned.write() = keys.into_iter().collect();
    }

    fn is_pinned(&self, key: &Digest) -> bool {
        self.pinned.read().contains(key)
    }

    /// Whether a node's chain is valid at a time, milliseconds since 1970.
    pub(crate) fn holds(&self, chain: &[Vec<u8>], at_ms: u64) -> bool {
        let chain: Vec<CertificateDer<'_>> = chain.iter().map(|der| der.as_slice().into()).collect();
        let at = UnixTime::since_unix_epoch(core::time::Duration::from_millis(at_ms));
        chain.split_first().is_some_and(|(leaf, above)| self.check(leaf, above, at).is_ok())
    }

    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Peer, Error> {
        let peer = peer_of(leaf).map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
        if peer.cluster != self.cluster {
            return Err(Error::InvalidCertificate(CertificateError::UnknownIssuer));
        }
        let unknown = || Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let (root, between) = chain.split_last().ok_or_else(unknown)?;
        let root_key = spki_of(root).ok().and_then(|spki| ed25519_of(&spki)).ok_or_else(unknown)?;
        if Digest::of(&root_key) != self.cluster {
            return Err(unknown());
        }
        let anchor = webpki::anchor_from_trusted_cert(root).map_err(|_| unknown())?;
        let parsed = webpki::EndEntityCert::try_from(leaf)
            .map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
        let anchors = [anchor];
        let verify = |at: UnixTime| {
            let (algorithms, usage) = ([webpki::ring::ED25519], KeyUsage::client_auth());
            parsed.verify_for_usage(&algorithms, &anchors, between, at, usage, None, None).map(|_| ())
        };
        let mut verified = verify(now);
        if self.is_pinned(&peer.tls_key) {
            // Pinning ignores only the dates: the cluster's root must still vouch for the certificate. Each round
            // repeats the verification at a time when the outdated certificate of the last round was valid.
            for _ in 0..MAX_CERTIFICATES {
                verified = match verified {
                    Err(webpki::Error::CertExpired { not_after, .. }) => verify(not_after),
                    Err(webpki::Error::CertNotValidYet { not_before, .. }) => verify(not_before),
                    done => done,
                };
            }
        }
        verified.map_err(|error| {
            Error::InvalidCertificate(match error {
                webpki::Error::CertExpired { .. } => CertificateError::Expired,
                webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
                _ => CertificateError::UnknownIssuer,
            })
        })?;
        Ok(peer)
    }
}

#[expect(deprecated, reason = "the provider with post-quantum key exchange needs a large library in C")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Verifies servers and clients by the same rules.
#[derive(Debug)]
struct Verifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(trust: &Trust) -> Arc<Verifier> {
        let algorithms = provider().signature_verification_algorithms;
        Arc::new(Verifier { trust: trust.clone(), algorithms })
    }
}

impl ServerCertVerifier for Verifier {
    /// Ignores the dialled name. The certificate names the server, and the caller checks whether it is the expected
    /// one.
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let peer = self.trust.check(end_entity, intermediates, now)?;
        if peer.role != NodeRole::Server {
            return Err(Error::InvalidCertificate(CertificateError::InvalidPurpose));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

impl ClientCertVerifier for Verifier {
    /// Clients of the API and joining nodes have no certificate.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.check(end_entity, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}

/// TLS for a server's listener, version 1.3 only. It verifies a client's certificate if there is one. Every connection
/// has its own handshake, because a resumed one would skip the check whether the node is still trusted.
///
/// # Errors
/// [`TrustError::Tls`] when the configuration contradicts itself.
pub fn server_config(trust: &Trust, identity: &IdentityHandle) -> Result<ServerConfig, TrustError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Verifier::new(trust))
        .with_cert_resolver(Arc::new(identity.clone()));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

/// TLS for clients other than nodes, on the same listener. It asks them for no certificate, because browsers would
/// ask their users.
///
/// # Errors
/// [`TrustError::Tls`] when the configuration contradicts itself.
pub fn client_plane_config(shown: Arc<dyn ResolvesServerCert>) -> Result<ServerConfig, TrustError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(shown);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok(config)
}

/// Whether a handshake comes from a node. Nodes verify only Ed25519 signatures, and other clients also verify others.
pub fn is_node(hello: &ClientHello<'_>) -> bool {
    hello.signature_schemes().iter().all(|scheme| *scheme == SignatureScheme::ED25519)
}

/// TLS for connections to servers. A joining node has no certificate yet.
///
/// # Errors
/// [`TrustError::Tls`] when the configuration contradicts itself.
pub fn client_config(trust: &Trust, identity: Option<&IdentityHandle>) -> Result<ClientConfig, TrustError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Verifier::new(trust));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(identity.clone())),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}
