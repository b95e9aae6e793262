//! A node's identity in TLS: its key and certificates, which are replaced before they expire.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::error::TrustError;
use crate::keys::private_key;

/// Version of a written identity.
const VERSION: u8 = 1;

/// A TLS key with its certificates.
#[derive(Clone)]
pub struct TlsIdentity {
    seed: Zeroizing<[u8; 32]>,
    chain: Vec<Vec<u8>>,
    issued_ms: u64,
    expires_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    version: u8,
    chain: Vec<Vec<u8>>,
    issued_ms: u64,
    expires_ms: u64,
}

impl TlsIdentity {
    /// The key of `seed` with its new certificates. `issued_ms` is the time of issue by the local wall clock.
    pub fn new(seed: [u8; 32], chain: Vec<Vec<u8>>, issued_ms: u64) -> TlsIdentity {
        // Peers check the expiry date in the certificate. Renewal depends on the local time of issue.
        let expires_ms = issued_ms.saturating_add(3_600 * 1_000);
        TlsIdentity { seed: Zeroizing::new(seed), chain, issued_ms, expires_ms }
    }

    /// Encodes the certificates, which are no secret. The seed is stored elsewhere.
    pub fn encode(&self) -> Vec<u8> {
        let (chain, issued_ms, expires_ms) = (self.chain.clone(), self.issued_ms, self.expires_ms);
        // Serialising to memory fails only for types without a known length, and this has none of those.
        postcard::to_vec(&Encoded { version: VERSION, chain, issued_ms, expires_ms }).unwrap_or_default()
    }

    /// Reads what [`TlsIdentity::encode`] wrote.
    ///
    /// # Errors
    /// [`TrustError::Unreadable`] for anything else.
    pub fn decode(seed: [u8; 32], bytes: &[u8]) -> Result<TlsIdentity, TrustError> {
        match postcard::take_from_bytes::<Encoded>(bytes) {
            Ok((Encoded { version: VERSION, chain, issued_ms, expires_ms }, [])) => {
                Ok(TlsIdentity { seed: Zeroizing::new(seed), chain, issued_ms, expires_ms })
            }
            _ => Err(TrustError::Unreadable("certificate")),
        }
    }

    /// Whether at least half of the validity is over, or a wrong clock has dated the certificate.
    pub fn needs_renewal(&self, wall_ms: u64) -> bool {
        let half = self.issued_ms.saturating_add(self.expires_ms.saturating_sub(self.issued_ms) / 2);
        let has_expired = |place: usize| {
            self.chain.get(place).is_some_and(|der| crate::peer::has_expired(der, wall_ms).unwrap_or(false))
        };
        // A leader whose clock is behind issues expired certificates. No renewal helps if the issuing key has expired.
        wall_ms >= half || wall_ms < self.issued_ms || (has_expired(0) && !has_expired(1))
    }

    /// The node's own certificate, in DER.
    pub fn leaf(&self) -> Option<&[u8]> {
        self.chain.first().map(Vec::as_slice)
    }

    /// The root's certificate, at the end of the chain, in DER.
    pub fn root(&self) -> Option<&[u8]> {
        self.chain.last().map(Vec::as_slice)
    }

    fn certified(&self) -> Result<CertifiedKey, TrustError> {
        let key = private_key(&self.seed).map_err(|_| TrustError::Unreadable("key"))?;
        let chain = self.chain.iter().map(|der| CertificateDer::from(der.clone())).collect();
        Ok(CertifiedKey::new(chain, any_eddsa_type(&key)?))
    }
}

impl fmt::Debug for TlsIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TlsIdentity(expires {})", self.expires_ms)
    }
}

/// The current identity, which new connections present, and its expiry.
#[derive(Debug, Clone)]
pub struct IdentityHandle(Arc<RwLock<(Arc<CertifiedKey>, u64)>>);

impl IdentityHandle {
    /// Presents `identity` on new connections.
    ///
    /// # Errors
    /// [`TrustError::Tls`] when the key cannot be used.
    pub fn new(identity: &TlsIdentity) -> Result<IdentityHandle, TrustError> {
        Ok(IdentityHandle(Arc::new(RwLock::new((Arc::new(identity.certified()?), identity.expires_ms)))))
    }

    /// Replaces the identity for new connections.
    ///
    /// # Errors
    /// [`TrustError::Tls`] when the key cannot be used.
    pub fn replace(&self, identity: &TlsIdentity) -> Result<(), TrustError> {
        *self.0.write() = (Arc::new(identity.certified()?), identity.expires_ms);
        Ok(())
    }

    /// The expiry of the current certificate by the local wall clock, in milliseconds since 1970.
    pub fn expires_ms(&self) -> u64 {
        self.0.read().1
    }

    fn shown(&self) -> Arc<CertifiedKey> {
        self.0.read().0.clone()
    }
}

impl ResolvesServerCert for IdentityHandle {
    fn resolve(&self, _client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }
}

impl ResolvesClientCert for IdentityHandle {
    fn resolve(
        &self,
        _root_hint_subjects: &[&[u8]],
        _schemes: &[rustls::SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
