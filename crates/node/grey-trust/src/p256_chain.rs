//! Certificates for clients that do not verify Ed25519 signatures, such as browsers.
//!
//! The root key and each issuing key have a P-256 key beside them, which is derived from them. The P-256 root certifies
//! the P-256 issuing key, and that one issues the certificates of servers. The root key is on no server. So the path
//! from root to issuing key is made where the issuing key is certified. It travels in an extension of that key's
//! certificate, and reaches every server that has the key.

use grey_proof::{Certificate, SigningKey, derive_seed};
use p256::ecdsa::signature::Signer;
use rcgen::{
    CertificateParams, CustomExtension, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData,
    SignatureAlgorithm, SubjectPublicKeyInfo,
};
use rustls::crypto::ring::sign::any_ecdsa_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::asn1_rs::Oid;
use zeroize::Zeroizing;

use crate::error::TrustError;
use crate::keys::spki_of;
use crate::params::{authority_params, short};

/// The extension with the P-256 path. Its last 7 numbers are the UUID 9b641567-5e59-44b1-810d-e78e95b6db2c: object
/// identifiers of this arc need no registration.
const PATH_EXTENSION: [u64; 14] =
    [1, 2, 840, 113_556, 1, 8_000, 2_554, 39_780, 5_479, 24_153, 17_585, 33_037, 15_175_317, 11_983_660];
/// Validity of the P-256 root's certificate: from 2025 to 2049. With constant dates, the same root key always makes the
/// same certificate. Clients that trust it need no other one after a new issuing key or a restored backup.
const ROOT_DATES_MS: (u64, u64) = (1_735_689_600_000, 2_524_607_999_000);

/// A P-256 key that signs certificates.
struct P256Key {
    key: p256::ecdsa::SigningKey,
    /// The uncompressed point.
    public: Vec<u8>,
}

impl P256Key {
    /// The key beside an Ed25519 key, from that one's seed.
    fn beside(seed: &[u8; 32]) -> Result<P256Key, TrustError> {
        // A derived seed is no private key with a probability of 2^-32; then the next one counts.
        let mut keys = (0..=u8::MAX).filter_map(|number| {
            let derived = Zeroizing::new(derive_seed(seed, &format!("p256/{number}")));
            p256::ecdsa::SigningKey::from_slice(derived.as_slice()).ok()
        });
        let key = keys.next().ok_or(TrustError::Unreadable("key"))?;
        let public = key.verifying_key().to_sec1_point(false).as_bytes().to_vec();
        Ok(P256Key { key, public })
    }
}

impl PublicKeyData for P256Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::SigningKey for P256Key {
    /// Signs deterministically (RFC 6979), so that all servers make the same certificates of authorities.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature: p256::ecdsa::Signature =
            self.key.try_sign(message).map_err(|_| rcgen::Error::RemoteKeyError)?;
        Ok(signature.to_der().as_bytes().to_vec())
    }
}

/// The public P-256 key beside the issuing key of a seed.
pub(crate) fn p256_key_of_seed(issuing_seed: &[u8; 32]) -> Result<SubjectPublicKeyInfo, TrustError> {
    let key = P256Key::beside(issuing_seed)?;
    Ok(SubjectPublicKeyInfo::from_der(&key.subject_public_key_info())?)
}

/// A request to certify the P-256 key beside the issuing key of a seed (RFC 2986), in DER.
///
/// # Errors
/// [`TrustError::Certificate`] when it cannot be written.
pub fn p256_request(issuing_seed: &[u8; 32]) -> Result<Vec<u8>, TrustError> {
    let request = CertificateParams::default().serialize_request(&P256Key::beside(issuing_seed)?)?;
    Ok(request.der().to_vec())
}

/// The key of a request, whose owner has signed the request.
pub(crate) fn p256_key_of_request(request: &[u8]) -> Result<SubjectPublicKeyInfo, TrustError> {
    let parsed = rcgen::CertificateSigningRequestParams::from_der(&request.into())?;
    if parsed.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
        return Err(TrustError::Certificate("its key is not P-256".to_owned()));
    }
    Ok(SubjectPublicKeyInfo::from_der(&parsed.public_key.subject_public_key_info())?)
}

/// Certifies a P-256 issuing key. Returns the certificates of the P-256 root and of this key, in DER.
pub(crate) fn certify_p256(
    root_key: &SigningKey,
    key: &SubjectPublicKeyInfo,
    serial: u64,
    dates: (u64, u64),
) -> Result<Vec<Vec<u8>>, TrustError> {
    let cluster = short(&root_key.verifying_key().id());
    let above = P256Key::beside(&root_key.derive_seed("p256 root"))?;
    let root = authority_params(&format!("Grey cluster {cluster} P-256 root"), true, ROOT_DATES_MS)?;
    let root = root.self_signed(&above)?;
    let name = format!("Grey cluster {cluster} P-256 issuing {serial}");
    let mut params = authority_params(&name, false, dates)?;
    params.use_authority_key_identifier_extension = true;
    let issuing = params.signed_by(key, &Issuer::from_ca_cert_der(root.der(), above)?)?;
    Ok(vec![root.der().to_vec(), issuing.der().to_vec()])
}

/// The extension with a path of certificates, the root's first (PkiPath of X.509). Verifiers ignore it.
pub(crate) fn path_extension(path: &[Vec<u8>]) -> CustomExtension {
    let content = yasna::construct_der(|writer| {
        writer.write_sequence_of(|writer| {
            path.iter().for_each(|certificate| writer.next().write_der(certificate));
        });
    });
    CustomExtension::from_oid_content(&PATH_EXTENSION, content)
}

/// The path in the extension of a certificate, if it has one.
fn path_in(certificate: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let extension = parsed.get_extension_unique(&Oid::from(&PATH_EXTENSION).ok()?).ok()??;
    yasna::parse_der(extension.value, |reader| reader.collect_sequence_of(|reader| reader.read_der())).ok()
}

/// The P-256 issuing key with its certificates.
pub(crate) struct P256Issuer {
    key: P256Key,
    /// From the root to the issuing key. Without a certificate from the P-256 root, the issuing key is the root.
    path: Vec<Vec<u8>>,
}

impl P256Issuer {
    /// The key beside an issuing key. `issuing` is that one's certificate for TLS, in DER, and `certificate` the one for
    /// proofs.
    pub(crate) fn new(
        issuing_seed: &[u8; 32],
        issuing: &[u8],
        certificate: &Certificate,
    ) -> Result<P256Issuer, TrustError> {
        let key = P256Key::beside(issuing_seed)?;
        let own = key.subject_public_key_info();
        let is_own = |path: &Vec<Vec<u8>>| {
            path.len() == 2 && path.last().is_some_and(|last| spki_of(last).is_ok_and(|spki| spki == own))
        };
        if let Some(path) = path_in(issuing).filter(is_own) {
            return Ok(P256Issuer { key, path });
        }
        // A version without P-256 certificates has certified the issuing key. All servers make the same certificate
        // here, and clients trust it until the next issuing key.
        let (cluster, serial) = (short(&certificate.cluster), certificate.serial);
        let dates = crate::authority::tls_dates(certificate);
        let root = authority_params(&format!("Grey cluster {cluster} P-256 root {serial}"), false, dates)?;
        let root = root.self_signed(&key)?.der().to_vec();
        Ok(P256Issuer { key, path: vec![root] })
    }

    /// The certificate that clients have to trust, in DER.
    pub(crate) fn root(&self) -> &[u8] {
        self.path.first().map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether the P-256 root has certified the issuing key.
    pub(crate) fn is_certified(&self) -> bool {
        self.path.len() > 1
    }

    /// Issues a certificate with a new key, and adds the certificates that clients do not have.
    pub(crate) fn issue(self, params: &CertificateParams) -> Result<CertifiedKey, TrustError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let private = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let issuing = CertificateDer::from(self.path.last().cloned().unwrap_or_default());
        let leaf = params.signed_by(&key, &Issuer::from_ca_cert_der(&issuing, self.key)?)?;
        let above = self.path.into_iter().skip(1).rev().map(CertificateDer::from);
        let chain = std::iter::once(leaf.der().clone()).chain(above).collect();
        Ok(CertifiedKey::new(chain, any_ecdsa_type(&private)?))
    }
}
