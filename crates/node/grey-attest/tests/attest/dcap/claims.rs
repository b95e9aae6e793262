//! The verdict on all evidence of a node under a policy.

use grey_attest::{Claims, HexDigest, PlatformEvidence, TrustPolicy};
use grey_core::Tier;
use grey_proof::Digest;
use grey_testkit::attest::lab::LabKind;

use super::attacks::{BINDING, NOW_S, evidence, policy};

const BINARY: Digest = Digest([7; 32]);

fn claims(platform: Option<&PlatformEvidence>) -> Claims<'_> {
    Claims { measurement: &BINARY, platform, offer: None, binding: &BINDING }
}

fn trust_domain() -> PlatformEvidence {
    PlatformEvidence::Dcap(evidence(LabKind::Tdx, |_| {}, |_| {}))
}

#[test]
fn node_without_hardware_has_the_tier_software_if_its_binary_is_allowed() {
    let mut policy = TrustPolicy::default();
    let appraisal = policy.appraise(claims(None), NOW_S).unwrap();
    assert_eq!(
        (appraisal.tier, appraisal.claimed, appraisal.note.as_deref()),
        (Tier::Software, "software", None)
    );
    assert!(!appraisal.is_lab());
    policy.software.measurements = Some(vec![HexDigest([8; 32]), HexDigest(BINARY.0)]);
    assert!(policy.appraise(claims(None), NOW_S).is_ok());
    policy.software.measurements = Some(vec![HexDigest([8; 32])]);
    let refusal = policy.appraise(claims(None), NOW_S).unwrap_err();
    assert_eq!(refusal.code(), "measurement_not_allowed");
    assert!(refusal.to_string().contains(&BINARY.to_string()), "{refusal}");
}

#[test]
fn verified_evidence_gives_its_tier_and_names_its_class() {
    let platform = trust_domain();
    let appraisal = policy().appraise(claims(Some(&platform)), NOW_S).unwrap();
    assert_eq!((appraisal.tier, appraisal.claimed, appraisal.is_lab()), (Tier::Hardware, "tdx", true));
    // Evidence for another handshake is refused, also where software would suffice.
    let other = Claims { binding: &[0; 64], ..claims(Some(&platform)) };
    assert_eq!(policy().appraise(other, NOW_S).unwrap_err().code(), "evidence_not_bound");
}

#[test]
fn evidence_without_a_section_of_the_policy_gives_no_tier() {
    let platform = trust_domain();
    let mut policy = TrustPolicy { tdx: None, ..policy() };
    assert!(
        policy.verifies("sgx") && !policy.verifies("tdx") && !policy.verifies("tpm") && !policy.verifies("x")
    );
    let appraisal = policy.appraise(claims(Some(&platform)), NOW_S).unwrap();
    assert_eq!((appraisal.tier, appraisal.claimed, appraisal.verified), (Tier::Software, "tdx", None));
    assert!(appraisal.note.unwrap().contains("no section [tdx]"));
    policy.minimum_tier = Tier::Hardware;
    let refusal = policy.appraise(claims(Some(&platform)), NOW_S).unwrap_err();
    assert!(refusal.to_string().contains("hardware"), "{refusal}");
}
