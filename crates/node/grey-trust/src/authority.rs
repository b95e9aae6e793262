//! The authority that issues certificates.

use base64::Engine as _;
use grey_core::{NodeRole, Tier};
use grey_proof::{Certificate, Digest, Envelope, Role, RootClass, SigningKey, VerifyingKey};
use rcgen::{DnType, ExtendedKeyUsagePurpose, Issuer, SanType, SerialNumber, SubjectPublicKeyInfo};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::error::TrustError;
use crate::keys::{Signing, certificate_request, ed25519_of, key_of_request, spki, spki_of};
use crate::p256_chain::{P256Issuer, certify_p256, p256_key_of_request, p256_key_of_seed, path_extension};
use crate::params::{authority_params, server_params, short};
use crate::tls::Trust;

const HOUR_MS: u64 = 3_600 * 1_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Validity of the root's certificate.
const ROOT_MS: u64 = 20 * 365 * DAY_MS;
/// Validity of the issuing key's certificate.
const ISSUING_MS: u64 = 90 * DAY_MS;
/// Validity of a node's certificate for TLS.
const NODE_MS: u64 = HOUR_MS;
/// A node whose clock lags a little must not find its certificate in the future.
const BACKDATED_MS: u64 = 5 * 60 * 1_000;
/// The same for an issuing key: the clocks of the servers may lag behind the machine that certifies it with the root's
/// key.
const ISSUER_BACKDATED_MS: u64 = HOUR_MS;
/// The certificate for proofs of a further issuing key begins this much earlier. It has to cover the attempts that run
/// while it replaces the last one.
const MAX_ATTEMPT_MS: u64 = grey_core::limits::TIMEOUT_MS + DAY_MS;
/// Validity of a P-256 certificate. Each server issues its own, so that a short validity would protect nothing.
const P256_MS: u64 = 7 * DAY_MS;

/// The organizational unit in the root certificate of a laboratory.
const LAB_UNIT: &str = "laboratory";

/// The issuing key and its certificates. The root's key is not part of it.
pub struct Authority {
    cluster: Digest,
    issuing_seed: Zeroizing<[u8; 32]>,
    root: Vec<u8>,
    issuing: Vec<u8>,
    issuer: Envelope,
    /// The content of `issuer`.
    certificate: Certificate,
}

/// Certificates of an issuing key, signed by the root's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertifiedIssuer {
    /// The key's certificate for TLS, in DER.
    pub issuing: Vec<u8>,
    /// The key's certificate for proofs.
    pub issuer: Envelope,
}

/// Version of a written authority.
const VERSION: u8 = 1;

#[derive(Serialize, Deserialize)]
struct Encoded {
    version: u8,
    cluster: Digest,
    issuing_seed: [u8; 32],
    root: Vec<u8>,
    issuing: Vec<u8>,
    issuer: Envelope,
    not_after_ms: u64,
}

fn certify(
    root_key: &SigningKey,
    root: &[u8],
    key: &VerifyingKey,
    p256_key: Option<&SubjectPublicKeyInfo>,
    serial: u64,
    (proofs_from_ms, from_ms): (u64, u64),
) -> Result<CertifiedIssuer, TrustError> {
    let cluster = root_key.verifying_key().id();
    let not_after_ms = from_ms.saturating_add(ISSUING_MS);
    let name = format!("Grey cluster {} issuing", short(&cluster));
    let mut params = authority_params(&name, false, (from_ms, not_after_ms))?;
    params.use_authority_key_identifier_extension = true;
    if let Some(p256_key) = p256_key {
        let path = certify_p256(root_key, p256_key, serial, (from_ms, not_after_ms))?;
        params.custom_extensions.push(path_extension(&path));
    }
    let issuing = params.signed_by(
        &SubjectPublicKeyInfo::from_der(&spki(&key.to_bytes()))?,
        &Issuer::from_ca_cert_der(&root.into(), Signing::new(root_key))?,
    )?;
    let issuer = Certificate {
        cluster,
        node_id: key.id(),
        role: Role::Issuer,
        public_key: *key,
        tier: Tier::None.name().to_owned(),
        serial,
        not_before_ms: proofs_from_ms,
        not_after_ms,
    };
    Ok(CertifiedIssuer { issuing: issuing.der().to_vec(), issuer: issuer.sign(root_key)? })
}

/// Certifies another issuing key with the root's key. `root` is the cluster's root certificate, in DER. `p256_request`
/// is the request of [`p256_request`](crate::p256_request) for the same issuing key; servers of earlier versions send
/// none.
///
/// # Errors
/// [`TrustError::ForeignRoot`] when the root's key does not belong to `root`, [`TrustError::Certificate`] when a date
/// cannot be written or the request is invalid.
pub fn certify_issuer(
    root_key: &SigningKey,
    root: &[u8],
    key: &VerifyingKey,
    p256_request: Option<&[u8]>,
    serial: u64,
    wall_ms: u64,
) -> Result<CertifiedIssuer, TrustError> {
    let given = root_key.verifying_key();
    if ed25519_of(&spki_of(root)?) != Some(given.to_bytes()) {
        return Err(TrustError::ForeignRoot { given: given.id() });
    }
    let p256_key = p256_request.map(p256_key_of_request).transpose()?;
    let begins = (wall_ms.saturating_sub(MAX_ATTEMPT_MS), wall_ms.saturating_sub(ISSUER_BACKDATED_MS));
    certify(root_key, root, key, p256_key.as_ref(), serial, begins)
}

/// The validity of an issuing key's certificate for TLS, from its certificate for proofs.
pub(crate) fn tls_dates(issuer: &Certificate) -> (u64, u64) {
    (issuer.not_before_ms.max(issuer.not_after_ms.saturating_sub(ISSUING_MS)), issuer.not_after_ms)
}

/// Whether at most 1/3 of an issuing key's validity is left, so that the root has to certify another one.
pub fn needs_rekey(not_after_ms: u64, wall_ms: u64) -> bool {
    wall_ms >= not_after_ms.saturating_sub(ISSUING_MS / 3)
}

impl Authority {
    /// Makes the cluster's root certificate and its first issuing key from `issuing_seed`, which must be random.
    ///
    /// # Errors
    /// [`TrustError::Certificate`] when the date cannot be written.
    pub fn found(
        root_key: &SigningKey,
        issuing_seed: [u8; 32],
        wall_ms: u64,
    ) -> Result<Authority, TrustError> {
        Authority::found_as(RootClass::Production, root_key, issuing_seed, wall_ms)
    }

    /// The same for a cluster of another class, which its root certificate states ([`class_of_root`]).
    ///
    /// # Errors
    /// As [`Authority::found`].
    pub fn found_as(
        class: RootClass,
        root_key: &SigningKey,
        issuing_seed: [u8; 32],
        wall_ms: u64,
    ) -> Result<Authority, TrustError> {
        let cluster = root_key.verifying_key().id();
        let from_ms = wall_ms.saturating_sub(BACKDATED_MS);
        let name = format!("Grey cluster {} root", short(&cluster));
        let mut root_params = authority_params(&name, true, (from_ms, from_ms.saturating_add(ROOT_MS)))?;
        if class == RootClass::Lab {
            root_params.distinguished_name.push(DnType::OrganizationalUnitName, LAB_UNIT);
        }
        let root = root_params.self_signed(&Signing::new(root_key))?.der().to_vec();
        let key = SigningKey::from_seed(issuing_seed).verifying_key();
        let p256_key = p256_key_of_seed(&issuing_seed)?;
        let certified = certify(root_key, &root, &key, Some(&p256_key), 1, (from_ms, from_ms))?;
        Authority::of_parts(&cluster, Zeroizing::new(issuing_seed), root, certified)
    }

    /// The authority of the next issuing key, from its seed, its certificates, and the cluster's root certificate
    /// `root`. It issues test certificates for TLS and verifies them.
    ///
    /// # Errors
    /// [`TrustError::Issuer`] when the root of this cluster has not certified this key, or when the dates are unusable.
    pub fn next(
        cluster: &Digest,
        issuing_seed: [u8; 32],
        root: Vec<u8>,
        certified: CertifiedIssuer,
        wall_ms: u64,
    ) -> Result<Authority, TrustError> {
        let refuse = |reason: String| TrustError::Issuer(reason);
        let next = Authority::of_parts(cluster, Zeroizing::new(issuing_seed), root, certified);
        let next = next.map_err(|_| {
            refuse("the root key of this cluster did not certify the requested key".to_owned())
        })?;
        let (not_before_ms, not_after_ms) = tls_dates(&next.certificate);
        if wall_ms < not_before_ms {
            return Err(refuse(
                "its certificate is not valid yet; check that the clocks of the servers and of this machine \
                 agree"
                    .to_owned(),
            ));
        }
        if needs_rekey(not_after_ms, wall_ms) || not_after_ms > wall_ms.saturating_add(ISSUING_MS + DAY_MS) {
            let days = ISSUING_MS / DAY_MS;
            return Err(refuse(format!(
                "its certificate has expired, or expires too early or too late; {days} days are usual; check \
                 that the clocks of the servers and of this machine agree"
            )));
        }
        let request = certificate_request(&next.issuing_seed)?;
        for at_ms in [wall_ms, not_after_ms] {
            let chain = next.issue_tls(&request, cluster, NodeRole::Server, &[], 1, at_ms)?;
            let last_ms = at_ms.min(not_after_ms.saturating_sub(BACKDATED_MS));
            if !Trust::of_cluster(*cluster).holds(&chain, last_ms) {
                return Err(refuse("the TLS certificates that it issues are invalid".to_owned()));
            }
        }
        Ok(next)
    }

    fn of_parts(
        cluster: &Digest,
        issuing_seed: Zeroizing<[u8; 32]>,
        root: Vec<u8>,
        certified: CertifiedIssuer,
    ) -> Result<Authority, TrustError> {
        let unreadable = || TrustError::Unreadable("authority");
        let CertifiedIssuer { issuing, issuer } = certified;
        let root_key = VerifyingKey::from_bytes(&ed25519_of(&spki_of(&root)?).ok_or_else(unreadable)?)?;
        let key = SigningKey::from_seed(*issuing_seed).verifying_key();
        let is_issuing = ed25519_of(&spki_of(&issuing)?) == Some(key.to_bytes());
        let certificate = Certificate::open(&issuer, [&root_key])?;
        let fits = root_key.id() == *cluster
            && is_issuing
            && certificate.cluster == *cluster
            && certificate.public_key == key
            && certificate.role == Role::Issuer;
        if !fits {
            return Err(unreadable());
        }
        Ok(Authority { cluster: *cluster, issuing_seed, root, issuing, issuer, certificate })
    }

    /// The bytes of a secret file.
    pub fn encode(&self) -> Zeroizing<Vec<u8>> {
        let encoded = Encoded {
            version: VERSION,
            cluster: self.cluster,
            issuing_seed: *self.issuing_seed,
            root: self.root.clone(),
            issuing: self.issuing.clone(),
            issuer: self.issuer.clone(),
            not_after_ms: self.not_after_ms(),
        };
        // Serialising to memory fails only for types without a known length, and this has none of those.
        Zeroizing::new(postcard::to_vec(&encoded).unwrap_or_default())
    }

    /// Reads what [`Authority::encode`] wrote; it must be of this cluster.
    ///
    /// # Errors
    /// [`TrustError::Unreadable`] for anything else.
    pub fn decode(bytes: &[u8], cluster: &Digest) -> Result<Authority, TrustError> {
        let unreadable = || TrustError::Unreadable("authority");
        let Ok((encoded, [])) = postcard::take_from_bytes::<Encoded>(bytes) else { return Err(unreadable()) };
        let Encoded { version, cluster: of, issuing_seed, root, issuing, issuer, not_after_ms } = encoded;
        let certified = CertifiedIssuer { issuing, issuer };
        let authority = Authority::of_parts(cluster, Zeroizing::new(issuing_seed), root, certified)?;
        if version != VERSION || of != *cluster || authority.not_after_ms() != not_after_ms {
            return Err(unreadable());
        }
        Ok(authority)
    }

    pub fn cluster(&self) -> Digest {
        self.cluster
    }

    /// The root's certificate in PEM, which clients such as browsers and curl have to trust.
    pub fn root_pem(&self) -> String {
        pem(&self.root)
    }

    /// Expiry time of the issuing key, milliseconds since 1970.
    pub fn not_after_ms(&self) -> u64 {
        self.certificate.not_after_ms
    }

    /// The root's certificate, in DER.
    pub fn root(&self) -> &[u8] {
        &self.root
    }

    /// The content of the issuing key's certificate for proofs.
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Whether this issuing key issued a proof key's certificate for this tier.
    pub fn vouches_for(&self, envelope: &Envelope, tier: &str) -> bool {
        let opened = Certificate::open(envelope, [&self.certificate.public_key]);
        opened.is_ok_and(|certificate| certificate.tier == tier)
    }

    /// Whether a certificate of a proof key begins in the future, and a new one would begin earlier.
    pub fn is_dated_ahead(&self, envelope: &Envelope, wall_ms: u64) -> bool {
        let earliest_ms = wall_ms.max(self.certificate.not_before_ms);
        Certificate::decode(&envelope.payload)
            .is_ok_and(|certificate| certificate.not_before_ms > earliest_ms)
    }

    /// The issuing key's certificate for proofs.
    pub fn issuer(&self) -> &Envelope {
        &self.issuer
    }

    /// The issuer of certificates for clients without Ed25519.
    fn p256_issuer(&self) -> Result<P256Issuer, TrustError> {
        P256Issuer::new(&self.issuing_seed, &self.issuing, &self.certificate)
    }

    /// The P-256 root in PEM, which clients without Ed25519, such as browsers, have to trust.
    ///
    /// # Errors
    /// [`TrustError::Certificate`] when it cannot be made.
    pub fn p256_root_pem(&self) -> Result<String, TrustError> {
        Ok(pem(self.p256_issuer()?.root()))
    }

    /// Whether the P-256 root stays when the issuing key is replaced. It does unless a version of Grey without P-256
    /// certificates has certified this issuing key.
    ///
    /// # Errors
    /// [`TrustError::Certificate`] when the root cannot be made.
    pub fn has_lasting_p256_root(&self) -> Result<bool, TrustError> {
        Ok(self.p256_issuer()?.is_certified())
    }

    /// Issues a server's certificate for clients without Ed25519, with a new key.
    pub(crate) fn issue_p256(&self, addresses: &[String], wall_ms: u64) -> Result<CertifiedKey, TrustError> {
        let dates = self.dates(wall_ms, DAY_MS, P256_MS);
        self.p256_issuer()?.issue(&server_params(
            &format!("server {}", short(&self.cluster)),
            addresses,
            dates,
        )?)
    }

    /// Issues a server's certificate for the other clients, with a new key. It names no node, so no node accepts it.
    pub(crate) fn issue_ed25519(
        &self,
        addresses: &[String],
        wall_ms: u64,
    ) -> Result<CertifiedKey, TrustError> {
        let dates = self.dates(wall_ms, DAY_MS, P256_MS);
        let params = server_params(&format!("server {}", short(&self.cluster)), addresses, dates)?;
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
        let issuing_key = SigningKey::from_seed(*self.issuing_seed);
        let issuer = Issuer::from_ca_cert_der(&self.issuing.as_slice().into(), Signing::new(&issuing_key))?;
        let chain = vec![
            params.signed_by(&key, &issuer)?.der().clone(),
            self.issuing.clone().into(),
            self.root.clone().into(),
        ];
        Ok(CertifiedKey::new(chain, rustls::crypto::ring::sign::any_eddsa_type(&key.serialize_der().into())?))
    }

    /// The validity of a certificate that is issued now. It stays within the issuing key's, even if the clock is far
    /// off. Otherwise both certificates are never valid at the same time, and peers refuse even a server with a pinned
    /// key.
    fn dates(&self, wall_ms: u64, backdated_ms: u64, valid_ms: u64) -> (u64, u64) {
        let (first_ms, last_ms) = tls_dates(&self.certificate);
        let from_ms =
            wall_ms.saturating_sub(backdated_ms).min(last_ms.saturating_sub(backdated_ms)).max(first_ms);
        (from_ms, from_ms.saturating_add(backdated_ms).saturating_add(valid_ms).min(last_ms))
    }

    /// Issues certificates for TLS: the node's, the issuing key's and the root's, in DER. Only the key of the request
    /// counts; its owner has signed the request. `addresses` are the names and addresses under which clients reach a
    /// server. A worker gets none of them.
    ///
    /// # Errors
    /// [`TrustError::Certificate`] for an invalid request or address.
    pub fn issue_tls(
        &self,
        request: &[u8],
        node: &Digest,
        role: NodeRole,
        addresses: &[String],
        serial: u64,
        wall_ms: u64,
    ) -> Result<Vec<Vec<u8>>, TrustError> {
        let key = key_of_request(request)?;
        let short = short(node);
        let dates = self.dates(wall_ms, BACKDATED_MS, NODE_MS);
        let mut params = server_params(&format!("{} {short}", role.name()), addresses, dates)?;
        params.serial_number = Some(SerialNumber::from(serial));
        if role == NodeRole::Worker {
            // Clients of the API check only the root, the name and the purpose, and then send their tokens.
            params.subject_alt_names.clear();
            params.extended_key_usages.clear();
        }
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let names = [
            SanType::URI(format!("grey://{}/{}/{node}", self.cluster, role.name()).try_into()?),
            SanType::DnsName(format!("{short}.grey").try_into()?),
        ];
        params.subject_alt_names.splice(0..0, names);
        let issuing_key = SigningKey::from_seed(*self.issuing_seed);
        let issuer = Issuer::from_ca_cert_der(&self.issuing.as_slice().into(), Signing::new(&issuing_key))?;
        let leaf = params.signed_by(&key, &issuer)?;
        Ok(vec![leaf.der().to_vec(), self.issuing.clone(), self.root.clone()])
    }

    /// Issues a certificate of a proof key for a tier by its certified name. It expires with the issuing key's.
    ///
    /// # Errors
    /// [`TrustError::Proof`] when a date cannot be written.
    pub fn issue_proof(
        &self,
        public_key: &VerifyingKey,
        role: NodeRole,
        tier: &str,
        serial: u64,
        wall_ms: u64,
    ) -> Result<Envelope, TrustError> {
        self.issue_proof_after(None, (public_key, role), tier, serial, wall_ms)
    }

    /// Like [`Authority::issue_proof`], for a node that has the certificate `last`. The new one begins with it, so that
    /// it covers the attempts that still run. It does not if it may claim more for them than was attested.
    ///
    /// # Errors
    /// As there.
    pub fn issue_proof_after(
        &self,
        last: Option<&Envelope>,
        (public_key, role): (&VerifyingKey, NodeRole),
        tier: &str,
        serial: u64,
        wall_ms: u64,
    ) -> Result<Envelope, TrustError> {
        let last = last.and_then(|last| Certificate::decode(&last.payload).ok());
        let last =
            last.filter(|last| last.tier == tier || grey_proof::split_tier(tier).0 == Tier::Software.name());
        let begins_ms =
            wall_ms.saturating_sub(BACKDATED_MS).min(last.map_or(u64::MAX, |last| last.not_before_ms));
        let certificate = Certificate {
            cluster: self.cluster,
            node_id: public_key.id(),
            role: match role {
                NodeRole::Server => Role::Server,
                NodeRole::Worker => Role::Worker,
            },
            public_key: *public_key,
            tier: tier.to_owned(),
            serial,
            // A certificate that begins before its issuer's is never valid.
            not_before_ms: begins_ms.max(self.certificate.not_before_ms),
            not_after_ms: self.certificate.not_after_ms,
        };
        Ok(certificate.sign(&SigningKey::from_seed(*self.issuing_seed))?)
    }
}

/// The cluster's root key, from the last certificate of a chain.
///
/// # Errors
/// [`TrustError::Certificate`] when it is not of this cluster.
pub fn root_of_chain(chain: &[Vec<u8>], cluster: &Digest) -> Result<VerifyingKey, TrustError> {
    let foreign = || TrustError::Certificate("the chain does not end in the cluster's root".to_owned());
    let root = chain.last().ok_or_else(foreign)?;
    let key = VerifyingKey::from_bytes(&ed25519_of(&spki_of(root)?).ok_or_else(foreign)?)?;
    if key.id() == *cluster { Ok(key) } else { Err(foreign()) }
}

/// The class of a cluster, from its root certificate.
pub fn class_of_root(root: &[u8]) -> RootClass {
    let parsed = x509_parser::parse_x509_certificate(root);
    let is_lab = parsed.is_ok_and(|(_, root)| {
        root.subject().iter_organizational_unit().any(|unit| unit.as_str() == Ok(LAB_UNIT))
    });
    if is_lab { RootClass::Lab } else { RootClass::Production }
}

/// Reads one certificate as text, back into DER.
///
/// # Errors
/// [`TrustError::Certificate`] when the text has none.
pub fn from_pem(text: &str) -> Result<Vec<u8>, TrustError> {
    let read = CertificateDer::from_pem_slice(text.as_bytes());
    read.map(|der| der.to_vec()).map_err(|error| TrustError::Certificate(error.to_string()))
}

/// Reads one certificate request as text, back into DER.
///
/// # Errors
/// [`TrustError::Certificate`] when the text has none.
pub fn request_from_pem(text: &str) -> Result<Vec<u8>, TrustError> {
    let read = CertificateSigningRequestDer::from_pem_slice(text.as_bytes());
    read.map(|der| der.to_vec()).map_err(|error| TrustError::Certificate(error.to_string()))
}

/// A certificate as text (RFC 7468).
pub fn pem(der: &[u8]) -> String {
    labelled(der, "CERTIFICATE")
}

/// A certificate request as text (RFC 7468).
pub fn request_pem(der: &[u8]) -> String {
    labelled(der, "CERTIFICATE REQUEST")
}

fn labelled(der: &[u8], label: &str) -> String {
    let encoded = base64::engine::general_purpose::STANDARD.encode(der);
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in encoded.as_bytes().chunks(64) {
        text.push_str(core::str::from_utf8(line).unwrap_or_default());
        text.push('\n');
    }
    text.push_str(&format!("-----END {label}-----\n"));
    text
}

impl Authority {
    /// The key that signs provenance for other tools. All servers have the same, until the issuing key is replaced.
    pub fn export_key(&self) -> SigningKey {
        SigningKey::from_seed(grey_proof::derive_seed(&self.issuing_seed, "export"))
    }
}
