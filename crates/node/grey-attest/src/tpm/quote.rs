//! Verification of a security module's quote.

use grey_core::Tier;
use grey_proof::Digest;
use p256::NistP256;
use p256::elliptic_curve::sec1::ToSec1Point;
use p256::elliptic_curve::subtle::ConstantTimeEq;
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use tpm2_protocol::data::{TpmAlgId, TpmsAttest, TpmsQuoteInfo, TpmtSignature, TpmuAttest, TpmuSignature};

use super::challenge::OpenOffer;
use super::encoding::decode;
use super::key::coordinate;
use super::message::{MAX_STRUCTURE_BYTES, REGISTERS};
use crate::appraisal::Verified;
use crate::evidence::TpmEvidence;
use crate::hex_digest::HexDigest;
use crate::policy::TrustPolicy;
use crate::refusal::Refusal;

/// Judges the evidence that answers the challenge of `open`. `binding` ties it to this node, connection and challenge.
///
/// # Errors
/// The first reason against it.
pub fn verify_tpm(
    policy: &TrustPolicy,
    open: &OpenOffer,
    evidence: &TpmEvidence,
    binding: &[u8; 64],
) -> Result<Verified, Refusal> {
    if evidence.secret.len() > MAX_STRUCTURE_BYTES {
        return Err(Refusal::TooLarge { limit: MAX_STRUCTURE_BYTES });
    }
    let secret_digest = Digest::of(&evidence.secret);
    if !bool::from(secret_digest.0.ct_eq(&open.secret_digest.0)) {
        return Err(Refusal::ForeignKey);
    }
    verify_quote(policy, open, evidence, Some(binding))
}

/// Judges a quote. Without a `binding`, it may answer any challenge.
pub(super) fn verify_quote(
    policy: &TrustPolicy,
    open: &OpenOffer,
    evidence: &TpmEvidence,
    binding: Option<&[u8; 64]>,
) -> Result<Verified, Refusal> {
    verify_signature(open, evidence)?;
    let attest: TpmsAttest = decode("the quote", &evidence.attest)?;
    let quote = quote_of(&attest)?;
    if binding.is_some_and(|binding| *attest.extra_data != Digest::of(binding).0) {
        return Err(Refusal::NotBound);
    }
    verify_registers(quote, &evidence.registers)?;
    check_policy(policy, &evidence.registers)?;
    Ok(Verified {
        tier: Tier::MeasuredTpm,
        root: open.voucher.root,
        claims: vec![
            ("security module", open.voucher.key_digest.to_string()),
            ("firmware version", format!("{:#x}", attest.firmware_version.value())),
        ],
        valid_until_s: Some(open.voucher.valid_until_s),
    })
}

fn verify_signature(open: &OpenOffer, evidence: &TpmEvidence) -> Result<(), Refusal> {
    if evidence.attest.len() > MAX_STRUCTURE_BYTES {
        return Err(Refusal::TooLarge { limit: MAX_STRUCTURE_BYTES });
    }
    let signature: TpmtSignature = decode("the quote's signature", &evidence.signature)?;
    let parts = match &signature.signature {
        TpmuSignature::Ecdsa(parts) if parts.hash == TpmAlgId::Sha256 => parts,
        _ => return Err(Refusal::Malformed("the quote's signature is not ECDSA with SHA-256".to_owned())),
    };
    let numbers = coordinate::<NistP256>(&parts.signature_r)
        .zip(coordinate::<NistP256>(&parts.signature_s))
        .ok_or_else(|| Refusal::Malformed("the quote's signature has a number out of range".to_owned()))?;
    let key = open.attestation.to_sec1_point(false);
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.as_bytes())
        .verify(&evidence.attest, &[numbers.0, numbers.1].concat())
        .map_err(|_| Refusal::Signature("the attestation key did not sign the quote".to_owned()))
}

pub(super) fn quote_of(attest: &TpmsAttest) -> Result<&TpmsQuoteInfo, Refusal> {
    match &attest.attested {
        TpmuAttest::Quote(quote) => Ok(quote),
        _ => Err(Refusal::Malformed("the security module signed another statement than a quote".to_owned())),
    }
}

/// The numbers of the quoted registers, ascending.
pub(super) fn quoted_registers(quote: &TpmsQuoteInfo) -> Result<Vec<u8>, Refusal> {
    let [selection] = &quote.pcr_select[..] else {
        return Err(Refusal::Malformed("the quote is not of the SHA-256 registers alone".to_owned()));
    };
    if selection.hash != TpmAlgId::Sha256 {
        return Err(Refusal::Malformed("the quote is not of the SHA-256 registers alone".to_owned()));
    }
    let selected = |register: u8| {
        let byte = selection.pcr_select.get(usize::from(register / 8));
        byte.is_some_and(|byte| byte >> (register % 8) & 1 == 1)
    };
    Ok((0..=u8::MAX).filter(|register| selected(*register)).collect())
}

/// Checks that the values are those that the module quoted.
fn verify_registers(quote: &TpmsQuoteInfo, registers: &[(u8, [u8; 32])]) -> Result<(), Refusal> {
    if !quoted_registers(quote)?.into_iter().eq(registers.iter().map(|(register, _)| *register)) {
        return Err(Refusal::Malformed("the evidence has other registers than the quote".to_owned()));
    }
    let values: Vec<u8> = registers.iter().flat_map(|(_, value)| *value).collect();
    if *quote.pcr_digest != Digest::of(&values).0 {
        return Err(Refusal::Signature("the quote is of other register values".to_owned()));
    }
    Ok(())
}

/// Checks the values of the registers that the policy names.
fn check_policy(policy: &TrustPolicy, registers: &[(u8, [u8; 32])]) -> Result<(), Refusal> {
    let required = policy.tpm.iter().flat_map(|tpm| &tpm.registers);
    for (name, allowed) in required {
        let number = name.parse().ok().filter(|number| *number < REGISTERS);
        let value = registers.iter().find(|(register, _)| Some(*register) == number).map(|(_, value)| *value);
        let found = match value.map(HexDigest) {
            Some(value) if allowed.contains(&value) => continue,
            Some(value) => format!("{value} of register {name}"),
            None => format!("of register {name}, which was not quoted,"),
        };
        return Err(Refusal::Measurement { kind: "TPM", found });
    }
    Ok(())
}
