//! Keys in the formats of X.509 and TLS.

use grey_proof::{Digest, SigningKey};
use pkcs8::der::Encode;
use pkcs8::der::asn1::OctetStringRef;
use pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, PrivateKeyInfoRef, SubjectPublicKeyInfoRef};
use rcgen::{PKCS_ED25519, PublicKeyData, SignatureAlgorithm, SubjectPublicKeyInfo};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use zeroize::Zeroizing;

use crate::error::TrustError;

/// The algorithm of all keys of a cluster (RFC 8410, section 3).
const ED25519: AlgorithmIdentifierRef<'static> =
    AlgorithmIdentifierRef { oid: ObjectIdentifier::new_unwrap("1.3.101.112"), parameters: None };

/// An Ed25519 public key, which `rcgen` can encode.
struct PublicKey<'a>(&'a [u8; 32]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

/// A key that signs certificates.
pub(crate) struct Signing<'a> {
    key: &'a SigningKey,
    public: [u8; 32],
}

impl<'a> Signing<'a> {
    pub(crate) fn new(key: &'a SigningKey) -> Signing<'a> {
        Signing { key, public: key.verifying_key().to_bytes() }
    }
}

impl PublicKeyData for Signing<'_> {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl rcgen::SigningKey for Signing<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(self.key.sign(message).to_vec())
    }
}

/// The SubjectPublicKeyInfo of an Ed25519 key.
pub(crate) fn spki(public: &[u8; 32]) -> Vec<u8> {
    PublicKey(public).subject_public_key_info()
}

/// The Ed25519 key of a SubjectPublicKeyInfo. A cluster uses no other kind of key.
pub(crate) fn ed25519_of(spki: &[u8]) -> Option<[u8; 32]> {
    let info = SubjectPublicKeyInfoRef::try_from(spki).ok()?;
    if info.algorithm != ED25519 {
        return None;
    }
    info.subject_public_key.as_bytes()?.try_into().ok()
}

/// A private key for TLS.
pub(crate) fn private_key(seed: &[u8; 32]) -> pkcs8::der::Result<PrivatePkcs8KeyDer<'static>> {
    // The key is an octet string inside another one (RFC 8410, section 7).
    let inner = Zeroizing::new(OctetStringRef::new(seed)?.to_der()?);
    Ok(PrivateKeyInfoRef::new(ED25519, OctetStringRef::new(&inner)?).to_der()?.into())
}

/// The SubjectPublicKeyInfo in a certificate.
pub(crate) fn spki_of(certificate: &[u8]) -> Result<Vec<u8>, TrustError> {
    let certificate = CertificateDer::from(certificate);
    let parsed = webpki::EndEntityCert::try_from(&certificate);
    let parsed = parsed.map_err(|error| TrustError::Certificate(error.to_string()))?;
    Ok(parsed.subject_public_key_info().to_vec())
}

/// The digest that identifies a TLS key: SHA-256 of its SubjectPublicKeyInfo, from a certificate in DER.
///
/// # Errors
/// [`TrustError::Certificate`] when the bytes are no certificate.
pub fn tls_key(certificate: &[u8]) -> Result<Digest, TrustError> {
    Ok(Digest::of(&spki_of(certificate)?))
}

/// The digest that identifies the TLS key of a seed.
pub fn tls_key_of_seed(seed: &[u8; 32]) -> Digest {
    Digest::of(&spki(&SigningKey::from_seed(*seed).verifying_key().to_bytes()))
}

/// A request for a certificate of a seed's key (RFC 2986), in DER. It has only the key.
///
/// # Errors
/// [`TrustError::Certificate`] when it cannot be written.
pub fn certificate_request(seed: &[u8; 32]) -> Result<Vec<u8>, TrustError> {
    let key = SigningKey::from_seed(*seed);
    let request = rcgen::CertificateParams::default().serialize_request(&Signing::new(&key))?;
    Ok(request.der().to_vec())
}

/// The key of a request, whose owner has signed the request. All other content is ignored.
pub(crate) fn key_of_request(request: &[u8]) -> Result<SubjectPublicKeyInfo, TrustError> {
    let parsed = rcgen::CertificateSigningRequestParams::from_der(&request.into())?;
    let raw: [u8; 32] = match parsed.public_key.algorithm() == &PKCS_ED25519 {
        true => parsed.public_key.der_bytes().try_into().ok(),
        false => None,
    }
    .ok_or_else(|| TrustError::Certificate("its key is not Ed25519".to_owned()))?;
    Ok(SubjectPublicKeyInfo::from_der(&spki(&raw))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored digests of keys depend on these bytes (RFC 8410, sections 4 and 7).
    #[test]
    fn keys_have_the_encodings_of_the_standard() {
        let key = [7; 32];
        let public = [b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00".as_slice(), &key].concat();
        let private =
            [b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20".as_slice(), &key].concat();
        assert_eq!(spki(&key), public);
        assert_eq!(private_key(&key).unwrap().secret_pkcs8_der(), private);
        assert_eq!(ed25519_of(&public), Some(key));
        let mut x25519 = public.clone();
        x25519[8] = 0x6e;
        assert_eq!(ed25519_of(&x25519), None);
        assert_eq!(ed25519_of(&[public, vec![0]].concat()), None);
    }
}
