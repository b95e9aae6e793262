//! Appraises a node's evidence under the cluster's trust policy, during the handshake that admits it or renews its
//! certificate.

use grey_attest::tpm::{OpenOffer, challenge};
use grey_attest::{
    Appraisal, Claims, PlatformChallenge, PlatformEvidence, PlatformOffer, Refusal, TrustPolicy,
    decode_platform, encode_platform,
};
use grey_core::{NodeAppraisal, Tier, TrustPolicyRow};
use grey_node::clock::wall_ms;
use grey_node::error::NodeError;
use grey_node::random::random;
use grey_proof::{Digest, RootClass};
use grey_trust::join::{Evidence, Reject, RejectCode};

/// The policy in force.
#[derive(Debug, Clone)]
pub(super) struct PolicyInForce {
    policy: TrustPolicy,
    digest: Digest,
}

impl PolicyInForce {
    /// Reads the policy of the state. Servers check a policy before they propose it, so an unreadable one comes from a
    /// newer version; a node cannot be appraised then.
    pub(super) fn of(row: Option<&TrustPolicyRow>, class: RootClass) -> Result<PolicyInForce, String> {
        let mut policy = match row {
            Some(row) => TrustPolicy::parse(&row.file)
                .map_err(|error| format!("this server cannot read the cluster's trust policy: {error}"))?,
            None => TrustPolicy::default(),
        };
        // Only a cluster that was founded as a laboratory accepts evidence that its operator can forge.
        if class != RootClass::Lab {
            policy.lab = None;
        }
        let digest = row.map_or(Digest::ZERO, TrustPolicyRow::digest);
        Ok(PolicyInForce { policy, digest })
    }
}

/// The challenge of a node's hardware, which waits for its evidence.
#[derive(Debug)]
pub(super) struct PlatformCheck {
    in_force: PolicyInForce,
    /// The kind of hardware that the node offered.
    offered: &'static str,
    is_challenged: bool,
    module: Option<OpenOffer>,
    /// The reason why the server does not challenge the hardware.
    note: Option<String>,
    /// A defect of the offer. It waits for the node's signature, after which a renewal can record it.
    defect: Option<Refusal>,
}

impl PlatformCheck {
    /// Answers a node's offer, which may be empty. Returns the message beside the challenge.
    pub(super) fn begin(in_force: PolicyInForce, offer: &[u8]) -> Result<(PlatformCheck, Vec<u8>), Reject> {
        let mut check = PlatformCheck {
            in_force,
            offered: "software",
            is_challenged: false,
            module: None,
            note: None,
            defect: None,
        };
        if offer.is_empty() {
            return Ok((check, Vec::new()));
        }
        let policy = &check.in_force.policy;
        let answer = match decode_platform::<PlatformOffer>(offer)
            .map_err(|refusal| reject(&refusal, &refusal.to_string()))?
        {
            PlatformOffer::Dcap => {
                check.offered = "dcap";
                let is_verified = policy.sgx.is_some() || policy.tdx.is_some();
                is_verified.then_some(PlatformChallenge::Dcap).ok_or_else(|| {
                    "the trust policy has neither a section [sgx] nor a section [tdx]".to_owned()
                })
            }
            PlatformOffer::Tpm(_) if policy.tpm.is_none() => {
                check.offered = "tpm";
                Err("the trust policy has no section [tpm]".to_owned())
            }
            PlatformOffer::Tpm(offer) => {
                check.offered = "tpm";
                let [secret, seed] = [random().map_err(internal)?, random().map_err(internal)?];
                match challenge(policy, &offer, &secret, wall_ms() / 1_000, &seed) {
                    Ok((challenge, open)) => {
                        check.module = Some(open);
                        Ok(PlatformChallenge::Tpm(challenge))
                    }
                    // A simulated module is no defect of the node. It stays at the tier of its software.
                    Err(refusal @ Refusal::UnknownRoot) => Err(refusal.to_string()),
                    Err(refusal) => {
                        return Ok((PlatformCheck { defect: Some(refusal), ..check }, Vec::new()));
                    }
                }
            }
        };
        match answer {
            Ok(challenge) => {
                check.is_challenged = true;
                Ok((check, encode_platform(&challenge)))
            }
            Err(note) => {
                check.note = Some(note);
                Ok((check, Vec::new()))
            }
        }
    }

    /// Appraises the evidence. `software` is the node's verified claim, `platform` the message beside it.
    pub(super) fn finish(
        self,
        software: &Evidence,
        platform: &[u8],
        binding: &[u8; 64],
    ) -> (Result<Tier, Reject>, NodeAppraisal) {
        let now_ms = wall_ms();
        let appraised = self.appraise(software, platform, binding, now_ms / 1_000);
        let is_missing = self.is_challenged && platform.is_empty();
        let missing = is_missing
            .then(|| format!("the node did not send the evidence that it offered ({})", self.offered));
        let note = missing.or(self.note);
        let mut record = NodeAppraisal {
            tier: Tier::None,
            claimed: self.offered.to_owned(),
            lab: false,
            policy: self.in_force.digest,
            claims: Vec::new(),
            note: String::new(),
            wall_ms: now_ms,
            until_wall_ms: None,
        };
        match appraised {
            Ok(appraisal) => {
                record.tier = appraisal.tier;
                record.lab = appraisal.is_lab();
                record.claimed = appraisal.claimed.to_owned();
                record.note = appraisal.note.or(note).unwrap_or_default();
                if let Some(verified) = appraisal.verified {
                    let claims = verified.claims.into_iter();
                    record.claims = claims.map(|(name, value)| (name.to_owned(), value)).collect();
                    record.until_wall_ms =
                        verified.valid_until_s.map(|until_s| until_s.saturating_mul(1_000));
                }
                (Ok(record.tier), record)
            }
            Err(refusal) => {
                let reason = match (&refusal, note) {
                    (Refusal::TierTooLow { .. }, Some(cause)) => format!("{refusal}; {cause}"),
                    _ => refusal.to_string(),
                };
                record.note = format!("{}: {reason}", refusal.code());
                (Err(reject(&refusal, &reason)), record)
            }
        }
    }

    fn appraise(
        &self,
        software: &Evidence,
        platform: &[u8],
        binding: &[u8; 64],
        now_s: u64,
    ) -> Result<Appraisal, Refusal> {
        if let Some(defect) = &self.defect {
            return Err(defect.clone());
        }
        let Evidence::Software { measurement, .. } = software else {
            return Err(Refusal::Malformed("the claim about the software is missing".to_owned()));
        };
        let evidence: Option<PlatformEvidence> = match platform {
            // Evidence that answers no challenge may be a recording.
            _ if !self.is_challenged => None,
            [] => None,
            platform => Some(decode_platform(platform)?),
        };
        let claims =
            Claims { measurement, platform: evidence.as_ref(), offer: self.module.as_ref(), binding };
        self.in_force.policy.appraise(claims, now_s)
    }
}

fn internal(error: NodeError) -> Reject {
    Reject { code: RejectCode::Unavailable, detail: error.to_string(), leader: None }
}

/// The answer to a node whose evidence is refused. Nodes of earlier versions know only these codes, so the text names
/// the exact one.
fn reject(refusal: &Refusal, reason: &str) -> Reject {
    let code = match refusal {
        Refusal::TooLarge { .. } | Refusal::Malformed(_) => RejectCode::Malformed,
        Refusal::NotBound | Refusal::ForeignKey => RejectCode::NotBound,
        Refusal::Measurement { .. } | Refusal::Signer(_) => RejectCode::Measurement,
        _ => RejectCode::NoEvidence,
    };
    let detail = format!("the server refused the node's evidence ({}): {reason}", refusal.code());
    Reject { code, detail, leader: None }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use grey_attest::TpmPolicy;
    use grey_attest::tpm::TpmOffer;

    use super::*;

    /// The refusal and the record of a node that offers an unreadable security module.
    fn refused(policy: TrustPolicy) -> (Reject, NodeAppraisal) {
        let offer =
            TpmOffer { endorsement_public: vec![1], endorsement_chain: vec![], attestation_public: vec![] };
        let offer = encode_platform(&PlatformOffer::Tpm(Box::new(offer)));
        let (check, challenge) =
            PlatformCheck::begin(PolicyInForce { policy, digest: Digest::ZERO }, &offer).unwrap();
        assert!(challenge.is_empty());
        let software =
            Evidence::Software { measurement: Digest::ZERO, version: String::new(), signature: vec![] };
        let (tier, record) = check.finish(&software, &[], &[0; 64]);
        (tier.unwrap_err(), record)
    }

    #[test]
    fn defect_of_an_offer_leaves_a_record_without_a_tier() {
        let tpm = TpmPolicy { roots: String::new(), registers: Default::default() };
        let (reject, record) = refused(TrustPolicy { tpm: Some(tpm), ..TrustPolicy::default() });
        assert_eq!((reject.code, record.tier), (RejectCode::Malformed, Tier::None));
        assert!(record.note.starts_with("evidence_malformed"), "{}", record.note);
    }

    #[test]
    fn tier_that_is_too_low_names_its_cause() {
        let (reject, record) =
            refused(TrustPolicy { minimum_tier: Tier::Hardware, ..TrustPolicy::default() });
        for text in [reject.detail, record.note] {
            assert!(text.ends_with("at least hardware; the trust policy has no section [tpm]"), "{text}");
        }
    }
}
