//! Refusals from the errors of the crate `dcap-qvl`.
//!
//! Its errors about certificates and revocation lists keep their type. All others are only texts. `tests/attest/dcap.rs`
//! causes those that callers tell apart. An unknown text refuses the evidence as well.

use dcap_webpki::Error as CertificateError;

use super::collateral::utc;
use crate::refusal::Refusal;

/// The refusal for an error: its type if it is about a certificate, and the text of its first cause.
pub(super) fn refusal(certificate: Option<&CertificateError>, cause: &str) -> Refusal {
    match certificate {
        Some(error) => certificate_refusal(error),
        None => text_refusal(cause),
    }
}

fn certificate_refusal(error: &CertificateError) -> Refusal {
    match error {
        CertificateError::CertRevoked => Refusal::Revoked,
        CertificateError::CertExpired { not_after, .. } => {
            Refusal::CollateralTime(format!("a certificate ended at {}", utc(not_after.as_secs())))
        }
        CertificateError::CrlExpired { next_update, .. } => {
            Refusal::CollateralTime(format!("a revocation list ended at {}", utc(next_update.as_secs())))
        }
        CertificateError::CertNotValidYet { not_before, .. } => {
            Refusal::CollateralFuture(format!("a certificate begins at {}", utc(not_before.as_secs())))
        }
        CertificateError::UnknownRevocationStatus => Refusal::Collateral(
            "its revocation list is not of the authority that certified the platform".to_owned(),
        ),
        CertificateError::UnknownIssuer | CertificateError::InvalidCrlSignatureForPublicKey => {
            Refusal::UnknownRoot
        }
        CertificateError::InvalidSignatureForPublicKey => Refusal::Signature("a certificate".to_owned()),
        other => Refusal::Malformed(format!("a certificate or revocation list: {other}")),
    }
}

fn text_refusal(cause: &str) -> Refusal {
    let begins = |starts: &[&str]| starts.iter().any(|start| cause.starts_with(start));
    let signed = [
        ("ISV enclave report signature", "the quote changed after it was signed"),
        ("Signature is invalid for qe_report", "the platform did not sign the quoting enclave's report"),
        ("QE report hash mismatch", "the quoting enclave did not make the attestation key"),
        ("Signature is invalid for tcb_info", "the TCB information changed after it was signed"),
        (
            "Signature is invalid for qe_identity",
            "the quoting enclave's identity changed after it was signed",
        ),
    ];
    if let Some((_, text)) = signed.iter().find(|(start, _)| cause.starts_with(start)) {
        return Refusal::Signature((*text).to_owned());
    }
    if begins(&["TCB status is invalid: Revoked"]) {
        Refusal::Revoked
    } else if begins(&["No matching TCB level", "No TDX module identity", "TDX module ", "QE ISVSVN "]) {
        Refusal::TcbLevel { found: "unknown".to_owned(), detail: cause.to_owned() }
    } else if begins(&["Fmspc mismatch"]) {
        Refusal::Collateral("its TCB information is for another processor model (FMSPC)".to_owned())
    } else if begins(&["Unsupported DCAP PCK cert format"]) {
        Refusal::Collateral("neither the quote nor the collateral has the platform's certificate".to_owned())
    } else if begins(&["Debug mode is enabled"]) {
        // `roots` allows debug mode for everything but the quoting enclave.
        Refusal::Debug("quoting enclave")
    } else if begins(&[
        "TD migration",
        "Reserved bits in TD",
        "SERVTD_EXT",
        "SEPT_VE_DISABLE",
        "Invalid MR service TD",
    ]) {
        Refusal::Attributes(cause.to_owned())
    } else if begins(&["TCB Info signer", "QE "]) {
        Refusal::Signature(cause.to_owned())
    } else {
        Refusal::Malformed(cause.to_owned())
    }
}
