//! Recorded quotes, with which an operator tries a policy before nodes join. The files are those of `tpm2-tools`.

use grey_proof::Digest;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tpm2_protocol::data::{TpmsAttest, TpmtPublic, TpmtSignature};

use super::challenge::OpenOffer;
use super::encoding::decode;
use super::endorsement::verify_endorsement;
use super::key::attestation_key;
use super::quote::{quote_of, quoted_registers, verify_quote};
use crate::appraisal::Verified;
use crate::evidence::TpmEvidence;
use crate::policy::TrustPolicy;
use crate::refusal::Refusal;

/// The first bytes of every structure that a security module signs, `TPM_GENERATED_VALUE`.
const SIGNED_BY_MODULE: [u8; 4] = [0xff, b'T', b'C', b'G'];
/// The size of a register's value.
const VALUE_BYTES: usize = 32;

/// A quote with everything that its verification needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedQuote {
    /// The quoted structure, `TPMS_ATTEST`: `tpm2_quote --message`.
    pub attest: Vec<u8>,
    /// `TPMT_SIGNATURE`: `tpm2_quote --signature`.
    pub signature: Vec<u8>,
    /// The SHA-256 values of the quoted registers, ascending by number: `tpm2_quote --pcr --pcrs_format=values`.
    pub registers: Vec<u8>,
    /// The attestation key, `TPMT_PUBLIC` or `TPM2B_PUBLIC`: `tpm2_readpublic --output`.
    pub attestation_public: Vec<u8>,
    /// Certificates of the endorsement key and of its issuers, the module's own first. PEM or DER, any number in each.
    pub endorsement_chain: Vec<Vec<u8>>,
}

/// Whether a file is a statement of a security module.
pub fn is_quote(file: &[u8]) -> bool {
    file.starts_with(&SIGNED_BY_MODULE)
}

/// Judges a recorded quote. It can answer any challenge, and nothing shows that its key is inside of the certified
/// module. A node that joins proves both.
///
/// # Errors
/// The first reason against it.
pub fn verify_recorded(
    policy: &TrustPolicy,
    recorded: &RecordedQuote,
    now_s: u64,
) -> Result<Verified, Refusal> {
    let tpm = policy.tpm.as_ref().ok_or(Refusal::UnknownRoot)?;
    let wrong_form = |name: &str, command: &str| {
        Refusal::Malformed(format!(
            "{name} is not in the TPM's own format; write it by `{command}`, without `-f`"
        ))
    };
    let public = without_size(&recorded.attestation_public);
    decode::<TpmtPublic>("", public).map_err(|_| wrong_form("the attestation key", "tpm2_readpublic -o"))?;
    decode::<TpmtSignature>("", &recorded.signature)
        .map_err(|_| wrong_form("the signature", "tpm2_quote -s"))?;
    let (attestation, _) = attestation_key(public)?;
    let mut chain = Vec::new();
    for file in &recorded.endorsement_chain {
        chain.extend(certificates_in(file)?);
    }
    let lab_roots = policy.lab.as_ref().map_or("", |lab| &lab.tpm_roots);
    let voucher = verify_endorsement(&tpm.roots, lab_roots, &chain, None, now_s)?;

    let attest: TpmsAttest = decode("the quote", &recorded.attest)?;
    let numbers = quoted_registers(quote_of(&attest)?)?;
    let (values, rest) = recorded.registers.as_chunks::<VALUE_BYTES>();
    if values.len() != numbers.len() || !rest.is_empty() {
        return Err(Refusal::Malformed(format!(
            "the file of registers has {} bytes, and the quote is of {} registers with {VALUE_BYTES} bytes each",
            recorded.registers.len(),
            numbers.len()
        )));
    }
    let registers = numbers.into_iter().zip(values.iter().copied()).collect();
    let (attest, signature) = (recorded.attest.clone(), recorded.signature.clone());
    let evidence = TpmEvidence { attest, signature, registers, secret: Vec::new() };
    let open = OpenOffer { attestation, voucher, secret_digest: Digest::of(&[]) };
    verify_quote(policy, &open, &evidence, None)
}

/// The certificates of a file, PEM or DER.
fn certificates_in(file: &[u8]) -> Result<Vec<Vec<u8>>, Refusal> {
    let pem = CertificateDer::pem_slice_iter(file).filter_map(Result::ok);
    let (mut found, mut rest): (Vec<_>, _) = (pem.map(|certificate| certificate.to_vec()).collect(), file);
    if !found.is_empty() {
        return Ok(found);
    }
    while let Ok((after, _)) = x509_parser::parse_x509_certificate(rest) {
        found.push(rest.strip_suffix(after).unwrap_or_default().to_vec());
        rest = after;
    }
    // A module pads a certificate to the size of its memory.
    if found.is_empty() || rest.iter().any(|byte| ![0, 0xff].contains(byte)) {
        return Err(Refusal::Malformed(
            "a file of the endorsement key has no certificates in PEM or DER".to_owned(),
        ));
    }
    Ok(found)
}

/// A structure without the size that a `TPM2B` begins with.
fn without_size(structure: &[u8]) -> &[u8] {
    match structure.split_first_chunk() {
        Some((size, rest)) if usize::from(u16::from_be_bytes(*size)) == rest.len() => rest,
        _ => structure,
    }
}
