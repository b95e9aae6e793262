//! Trust in a cluster's certificates. Only the cluster's root counts, not the machine's root certificates.

use std::fmt;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore, SignatureScheme};

use super::expired_certificate::AcceptsExpired;

/// The most bytes that a file of root certificates may have.
pub const MAX_TRUST_BYTES: usize = 256 * 1024;
/// The most root certificates of one cluster: while a root is replaced there are two.
const MAX_ROOTS: usize = 16;
/// The client plane's protocol (ALPN). The node plane uses another one on the same port.
const PROTOCOL: &[u8] = b"http/1.1";

/// The beginning of an Ed25519 key in a certificate (RFC 8410, section 4).
const ED25519_KEY: [u8; 7] = [0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70];

/// The parts of the name of a cluster's P-256 root, which is in `ca.pem` for clients without Ed25519.
const P256_ROOT_NAME: [&[u8]; 2] = [b"Grey cluster ", b" P-256 root"];

/// Whether a root is a cluster's own.
fn is_of_cluster(root: &TrustAnchor<'_>) -> bool {
    let names = |part: &[u8]| root.subject.windows(part.len()).any(|text| text == part);
    root.subject_public_key_info.starts_with(&ED25519_KEY) || P256_ROOT_NAME.into_iter().all(names)
}

/// The algorithm of all certificates that nodes show to one another, without the others.
fn only_ed25519(known: WebPkiSupportedAlgorithms) -> Option<WebPkiSupportedAlgorithms> {
    let place = known.mapping.iter().position(|(scheme, _)| *scheme == SignatureScheme::ED25519)?;
    let mapping = known.mapping.get(place..=place)?;
    let (_, all) = mapping.first()?;
    Some(WebPkiSupportedAlgorithms { all, mapping })
}

/// Gives milliseconds since 1970.
#[derive(Debug)]
struct Clock(fn() -> u64);

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(core::time::Duration::from_millis(self.0())))
    }
}

/// Root certificates that a server's certificate must lead to, over TLS 1.3.
#[derive(Clone)]
pub struct Trust {
    config: Arc<ClientConfig>,
    verifier: Arc<WebPkiServerVerifier>,
}

impl fmt::Debug for Trust {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Trust")
    }
}

/// The reason why root certificates are refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrustError {
    /// The text has no certificate.
    #[error("it has no certificate in PEM, which begins with -----BEGIN CERTIFICATE-----")]
    Empty,
    /// The text exceeds the limit of certificates or bytes.
    #[error("it has more than {MAX_ROOTS} certificates or {MAX_TRUST_BYTES} bytes")]
    TooLarge,
    /// A certificate cannot be read.
    #[error("its certificate {number} cannot be read: {reason}")]
    Unreadable {
        /// Number of the certificate, from 1.
        number: usize,
        /// The reason why it cannot be read.
        reason: String,
    },
}

impl Trust {
    /// Trust in the certificates of a PEM text, and in no others.
    ///
    /// # Errors
    /// When there is none in it, too many are, or one is damaged.
    pub fn from_pem(pem: &[u8]) -> Result<Trust, TrustError> {
        if pem.len() > MAX_TRUST_BYTES {
            return Err(TrustError::TooLarge);
        }
        let mut roots = RootCertStore::empty();
        for (position, certificate) in CertificateDer::pem_slice_iter(pem).enumerate() {
            let unreadable =
                |reason: String| TrustError::Unreadable { number: position.saturating_add(1), reason };
            if position >= MAX_ROOTS {
                return Err(TrustError::TooLarge);
            }
            let certificate = certificate.map_err(|error| unreadable(error.to_string()))?;
            roots.add(certificate).map_err(|error| unreadable(error.to_string()))?;
        }
        if roots.is_empty() {
            return Err(TrustError::Empty);
        }
        let mut provider = crate::web::cryptography();
        // A server that also has a certificate of its operator's shows that of the cluster only to clients which verify
        // no other signatures.
        if roots.roots.iter().all(is_of_cluster)
            && let Some(only) = only_ed25519(provider.signature_verification_algorithms)
        {
            provider.signature_verification_algorithms = only;
        }
        let provider = Arc::new(provider);
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        let verifier =
            verifier.map_err(|error| TrustError::Unreadable { number: 1, reason: error.to_string() })?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| TrustError::Unreadable { number: 1, reason: error.to_string() })?;
        let mut config = builder.with_webpki_verifier(verifier.clone()).with_no_client_auth();
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Trust { config: Arc::new(config), verifier })
    }

    /// The same trust, also in certificates that have expired. A cluster whose issuing key has expired has no others.
    pub fn accepting_expired(self) -> Trust {
        let mut config = ClientConfig::clone(&self.config);
        config.dangerous().set_certificate_verifier(Arc::new(AcceptsExpired(self.verifier.clone())));
        Trust { config: Arc::new(config), ..self }
    }

    /// The same trust, which checks dates by this clock instead of the machine's. It gives milliseconds since 1970.
    pub fn with_clock(self, now_ms: fn() -> u64) -> Trust {
        let mut config = ClientConfig::clone(&self.config);
        config.time_provider = Arc::new(Clock(now_ms));
        Trust { config: Arc::new(config), ..self }
    }

    /// The settings for a TLS client with this trust.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.config.clone()
    }
}
