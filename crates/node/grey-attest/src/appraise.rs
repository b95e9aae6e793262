//! Appraises all evidence of a node under a policy.

use grey_core::Tier;
use grey_proof::Digest;

use crate::appraisal::{Appraisal, RootClass, Verified};
use crate::dcap::verify_dcap;
use crate::evidence::PlatformEvidence;
use crate::policy::TrustPolicy;
use crate::refusal::Refusal;
use crate::tpm::{OpenOffer, verify_tpm};

/// The evidence of a node in a live handshake, whose software claim is verified already.
#[derive(Debug, Clone, Copy)]
pub struct Claims<'a> {
    /// The digest of the node's binary.
    pub measurement: &'a Digest,
    pub platform: Option<&'a PlatformEvidence>,
    /// The node's offer, if the server challenged its security module.
    pub offer: Option<&'a OpenOffer>,
    /// The value that evidence must be bound to.
    pub binding: &'a [u8; 64],
}

impl TrustPolicy {
    /// Whether the policy has a section for this kind of evidence.
    pub fn verifies(&self, kind: &str) -> bool {
        match kind {
            "tpm" => self.tpm.is_some(),
            "sgx" => self.sgx.is_some(),
            "tdx" => self.tdx.is_some(),
            _ => false,
        }
    }

    /// Appraises the evidence of a node. Hardware that the policy has no section for is left out, with a note.
    ///
    /// # Errors
    /// The reason why the evidence is refused.
    pub fn appraise(&self, claims: Claims<'_>, now_s: u64) -> Result<Appraisal, Refusal> {
        let allowed = self.software.measurements.as_ref();
        if allowed.is_some_and(|allowed| !allowed.iter().any(|digest| digest.0 == claims.measurement.0)) {
            let found = claims.measurement.to_string();
            return Err(Refusal::Measurement { kind: "software", found });
        }
        let claimed = claims.platform.map_or("software", PlatformEvidence::kind);
        let (verified, note) = match claims.platform {
            None => (None, None),
            Some(_) if !self.verifies(claimed) => (
                None,
                Some(format!("the trust policy has no section [{claimed}], so this evidence gives no tier")),
            ),
            Some(platform) => (Some(self.verify(platform, &claims, now_s)?), None),
        };
        let tier = verified.as_ref().map_or(Tier::Software, |verified| verified.tier);
        self.check_tier(tier)?;
        Ok(Appraisal { tier, claimed, verified, note })
    }

    /// Checks a tier against `minimum_tier`.
    ///
    /// # Errors
    /// [`Refusal::TierTooLow`].
    pub fn check_tier(&self, tier: Tier) -> Result<(), Refusal> {
        if tier < self.minimum_tier {
            return Err(Refusal::TierTooLow { found: tier.name(), minimum: self.minimum_tier.name() });
        }
        Ok(())
    }

    fn verify(
        &self,
        platform: &PlatformEvidence,
        claims: &Claims<'_>,
        now_s: u64,
    ) -> Result<Verified, Refusal> {
        match platform {
            PlatformEvidence::Dcap(evidence) => verify_dcap(self, evidence, Some(claims.binding), now_s),
            PlatformEvidence::Tpm(evidence) => {
                let offer = claims.offer.ok_or(Refusal::NotBound)?;
                verify_tpm(self, offer, evidence, claims.binding)
            }
        }
    }
}

impl Appraisal {
    /// Whether the tier rests on a root of the policy's `lab` section.
    pub fn is_lab(&self) -> bool {
        self.verified.as_ref().is_some_and(|verified| verified.root == RootClass::Lab)
    }
}
