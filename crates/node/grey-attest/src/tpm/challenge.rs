//! The cluster's challenge to a security module.

use grey_proof::Digest;
use p256::PublicKey;

use super::credential::make_credential;
use super::endorsement::{Voucher, verify_endorsement};
use super::endorsement_key::EndorsementKey;
use super::key::attestation_key;
use super::message::{TpmChallenge, TpmOffer};
use crate::policy::TrustPolicy;
use crate::refusal::Refusal;

/// An offer that waits for its evidence. The cluster keeps it, and uses it once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenOffer {
    pub(super) attestation: PublicKey,
    pub(super) voucher: Voucher,
    /// The digest of the secret, so that neither memory nor a log has the secret itself.
    pub(super) secret_digest: Digest,
}

/// Checks a node's offer, and makes the challenge for it. `secret` and `random` are fresh random bytes.
///
/// # Errors
/// [`Refusal::UnknownRoot`] for a module that no root of the policy vouches for. The node can then still join by other
/// evidence. Every other refusal names a defect of the offer.
pub fn challenge(
    policy: &TrustPolicy,
    offer: &TpmOffer,
    secret: &[u8; 32],
    now_s: u64,
    random: &[u8; 32],
) -> Result<(TpmChallenge, OpenOffer), Refusal> {
    // Without a section for security modules, the policy accepts none.
    let tpm = policy.tpm.as_ref().ok_or(Refusal::UnknownRoot)?;
    let endorsement = EndorsementKey::read(&offer.endorsement_public)?;
    let (attestation, name) = attestation_key(&offer.attestation_public)?;
    let lab_roots = policy.lab.as_ref().map_or("", |lab| &lab.tpm_roots);
    let chain = &offer.endorsement_chain;
    let voucher = verify_endorsement(&tpm.roots, lab_roots, chain, Some(&endorsement), now_s)?;
    let credential = make_credential(&endorsement, &name, secret, random);
    let mut registers: Vec<u8> = tpm.registers.keys().filter_map(|register| register.parse().ok()).collect();
    registers.sort_unstable();
    let challenge =
        TpmChallenge { credential: credential.protected, key_exchange: credential.key_exchange, registers };
    let open = OpenOffer { attestation, voucher, secret_digest: Digest::of(secret) };
    Ok((challenge, open))
}
