//! Certificates of endorsement keys.

use std::time::Duration;

use grey_proof::Digest;
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::certificate::X509Certificate;

use super::endorsement_key::EndorsementKey;
use super::message::{MAX_CERTIFICATE_BYTES, MAX_CERTIFICATES};
use super::p521_signature::P521Sha512;
use crate::appraisal::RootClass;
use crate::dcap::utc;
use crate::policy::certificates;
use crate::refusal::Refusal;

/// The usage of endorsement certificates, 2.23.133.8.1. Manufacturers' roots also sign certificates of other keys,
/// which are not inside of a module.
const ENDORSEMENT_USAGE: &[u8] = &[0x67, 0x81, 0x05, 0x08, 0x01];

/// The result for a module whose certificate leads to a root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Voucher {
    pub(super) root: RootClass,
    /// The earliest end of the certificates.
    pub(super) valid_until_s: u64,
    /// The digest of the certified key, which identifies the module.
    pub(super) key_digest: Digest,
}

/// Checks that the chain leads to one of the roots, which are PEM text, and is for `key` if there is one.
///
/// # Errors
/// [`Refusal::UnknownRoot`] without such a root, and other refusals for a chain with a defect.
pub(super) fn verify_endorsement(
    roots: &str,
    lab_roots: &str,
    chain: &[Vec<u8>],
    key: Option<&EndorsementKey>,
    now_s: u64,
) -> Result<Voucher, Refusal> {
    if chain.len() > MAX_CERTIFICATES
        || chain.iter().any(|certificate| certificate.len() > MAX_CERTIFICATE_BYTES)
    {
        return Err(Refusal::TooLarge { limit: MAX_CERTIFICATES * MAX_CERTIFICATE_BYTES });
    }
    let chain: Vec<CertificateDer<'_>> =
        chain.iter().map(|certificate| CertificateDer::from(certificate.as_slice())).collect();
    let (first, issuers) = chain.split_first().ok_or(Refusal::UnknownRoot)?;
    let endorsement = EndEntityCert::try_from(first).map_err(|error| refusal(&error))?;
    let certified = endorsement.subject_public_key_info();
    if key.is_some_and(|key| certified.as_ref() != key.subject_public_key_info()) {
        return Err(Refusal::Signature("the endorsement certificate is for another key".to_owned()));
    }
    let mut refused = Refusal::UnknownRoot;
    for (root, pem) in [(RootClass::Vendor, roots), (RootClass::Lab, lab_roots)] {
        match verify_chain(&endorsement, issuers, pem, now_s) {
            Ok(valid_until_s) => {
                return Ok(Voucher { root, valid_until_s, key_digest: Digest::of(&certified) });
            }
            Err(Refusal::UnknownRoot) => {}
            Err(defect) => refused = defect,
        }
    }
    Err(refused)
}

/// The earliest end of the certificates between the module and a root.
fn verify_chain(
    endorsement: &EndEntityCert<'_>,
    issuers: &[CertificateDer<'_>],
    roots_pem: &str,
    now_s: u64,
) -> Result<u64, Refusal> {
    let roots = certificates(roots_pem).map_err(Refusal::Malformed)?;
    let anchors: Vec<_> =
        roots.iter().filter_map(|root| webpki::anchor_from_trusted_cert(root).ok()).collect();
    let time = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
    let mut algorithms = webpki::ALL_VERIFICATION_ALGS.to_vec();
    algorithms.push(&P521Sha512);
    // An issuer may leave out the usage, so it is required of the module's own certificate only.
    let usage = KeyUsage::required_if_present(ENDORSEMENT_USAGE);
    let path = endorsement
        .verify_for_usage(&algorithms, &anchors, issuers, time, usage, None, None)
        .map_err(|error| refusal(&error))?;

    let own = endorsement.der();
    let own = parse(&own)?;
    let usage = own.extended_key_usage().ok().flatten();
    if !usage.is_some_and(|usage| usage.value.other.iter().any(|oid| oid.as_bytes() == ENDORSEMENT_USAGE)) {
        return Err(Refusal::Malformed(
            "the certificate is not one of an endorsement key: it lacks the usage 2.23.133.8.1".to_owned(),
        ));
    }
    let mut valid_until_s = end_s(&own);
    for issuer in path.intermediate_certificates() {
        valid_until_s = valid_until_s.min(end_s(&parse(&issuer.der())?));
    }
    Ok(valid_until_s)
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Refusal> {
    match x509_parser::parse_x509_certificate(certificate) {
        Ok((_, parsed)) => Ok(parsed),
        Err(error) => Err(Refusal::Malformed(format!("a certificate of the endorsement key: {error}"))),
    }
}

fn end_s(certificate: &X509Certificate<'_>) -> u64 {
    u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0)
}

fn refusal(error: &webpki::Error) -> Refusal {
    match error {
        webpki::Error::UnknownIssuer => Refusal::UnknownRoot,
        webpki::Error::CertExpired { not_after, .. } => {
            Refusal::EndorsementTime(format!("expired at {}", utc(not_after.as_secs())))
        }
        webpki::Error::CertNotValidYet { not_before, .. } => Refusal::EndorsementTime(format!(
            "is not valid before {}. Check the clocks of the servers",
            utc(not_before.as_secs())
        )),
        webpki::Error::InvalidSignatureForPublicKey => {
            Refusal::Signature("a certificate of the endorsement key is not signed by its issuer".to_owned())
        }
        // Issuers of some manufacturers have one. It does not matter in a root.
        webpki::Error::UnsupportedCriticalExtension => Refusal::Malformed(
            "a certificate of the endorsement key has a critical extension that Grey does not know. Add the \
             certificate that signed the module's own one to the policy's roots"
                .to_owned(),
        ),
        other => Refusal::Malformed(format!("a certificate of the endorsement key is invalid: {other}")),
    }
}
