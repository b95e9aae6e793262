//! The operator's own certificate, which servers show to clients other than nodes.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::error::TrustError;

/// A certificate that can be replaced while connections are accepted.
#[derive(Clone)]
pub struct ClientCertificate(Arc<RwLock<Arc<CertifiedKey>>>);

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ClientCertificate")
    }
}

fn certified(certificate: &[u8], key: &[u8]) -> Result<CertifiedKey, TrustError> {
    let refuse = |reason: String| TrustError::ClientCertificate(reason);
    let chain: Result<Vec<CertificateDer<'static>>, _> =
        CertificateDer::pem_slice_iter(certificate).collect();
    let chain = chain.map_err(|error| refuse(format!("the certificate cannot be read: {error}")))?;
    if chain.is_empty() {
        let reason = "it has no certificate in PEM, which begins with -----BEGIN CERTIFICATE-----";
        return Err(refuse(reason.to_owned()));
    }
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|error| refuse(format!("there is no usable private key in PEM: {error}")))?;
    let key = any_supported_type(&key).map_err(|error| refuse(error.to_string()))?;
    let certified = CertifiedKey::new(chain, key);
    certified
        .keys_match()
        .map_err(|_| refuse("the private key belongs to another certificate".to_owned()))?;
    Ok(certified)
}

impl ClientCertificate {
    /// Reads a certificate, which the certificates of its issuers may follow, and its private key. Both are in PEM.
    ///
    /// # Errors
    /// [`TrustError::ClientCertificate`] when one of them is unusable, or they do not belong together.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<ClientCertificate, TrustError> {
        Ok(ClientCertificate(Arc::new(RwLock::new(Arc::new(certified(certificate, key)?)))))
    }

    /// Replaces the certificate for new connections. After an error the previous one stays.
    ///
    /// # Errors
    /// As [`ClientCertificate::from_pem`].
    pub fn replace(&self, certificate: &[u8], key: &[u8]) -> Result<(), TrustError> {
        let next = Arc::new(certified(certificate, key)?);
        *self.0.write() = next;
        Ok(())
    }

    /// Whether the certificate has expired at a time, milliseconds since 1970.
    pub fn has_expired(&self, wall_ms: u64) -> bool {
        self.shown().cert.first().is_some_and(|own| crate::peer::has_expired(own, wall_ms).unwrap_or(false))
    }

    fn shown(&self) -> Arc<CertifiedKey> {
        self.0.read().clone()
    }
}

impl ResolvesServerCert for ClientCertificate {
    fn resolve(&self, _client_hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.shown())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};

    fn made() -> (String, String) {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate =
            CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    #[test]
    fn certificate_is_replaced_only_by_one_with_its_own_key() {
        let ((first, first_key), (second, second_key)) = (made(), made());
        let certificate = ClientCertificate::from_pem(first.as_bytes(), first_key.as_bytes()).unwrap();
        let shown = certificate.shown().cert[0].clone();
        for (chain, key, reason) in [
            (&second, &first_key, "another certificate"),
            (&first_key, &first_key, "BEGIN CERTIFICATE"),
            (&second, &second, "private key"),
        ] {
            let refused = certificate.replace(chain.as_bytes(), key.as_bytes()).unwrap_err().to_string();
            assert!(refused.contains(reason), "{refused}");
            assert_eq!(certificate.shown().cert[0], shown);
        }
        certificate.replace(second.as_bytes(), second_key.as_bytes()).unwrap();
        assert_ne!(certificate.shown().cert[0], shown);
        assert!(!certificate.has_expired(0) && certificate.has_expired(u64::MAX));
    }
}
