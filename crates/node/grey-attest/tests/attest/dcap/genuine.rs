//! Genuine quotes at the times of their collateral.

use dcap_qvl::quote::Quote;
use grey_attest::{Refusal, RootClass, TcbLevel, Verified, kind_of, verify_dcap};
use grey_core::Tier;
use grey_testkit::attest::{policy_for, sample};

fn seconds(day: &str) -> u64 {
    grey_proof::utc_ms(&format!("{day}T00:00:00.000Z")).unwrap() / 1_000
}

fn claim<'a>(verified: &'a Verified, name: &str) -> &'a str {
    &verified.claims.iter().find(|(claim, _)| *claim == name).unwrap().1
}

#[test]
fn sgx_quote_with_needed_configuration_is_degraded() {
    let evidence = sample("sgx_quote", "sgx_quote");
    assert_eq!(kind_of(&evidence.quote), Some("sgx"));
    let now_s = seconds("2025-06-25");
    let policy = policy_for(&evidence, TcbLevel::ConfigurationAndHardeningNeeded);
    let verified = verify_dcap(&policy, &evidence, None, now_s).unwrap();
    assert_eq!((verified.tier, verified.root), (Tier::HardwareDegraded, RootClass::Vendor));
    assert_eq!(claim(&verified, "TCB level"), "configuration-and-hardening-needed");
    assert_eq!(claim(&verified, "root"), "Intel");
    assert_eq!(claim(&verified, "FMSPC"), "00a067110000");
    assert!(verified.valid_until_s.is_some_and(|end_s| end_s > now_s && end_s < seconds("2025-07-20")));

    let refusal = verify_dcap(&policy_for(&evidence, TcbLevel::UpToDate), &evidence, None, now_s);
    assert_eq!(refusal.unwrap_err().code(), "tcb_level_too_low");
}

#[test]
fn tdx_quotes_of_current_platforms_are_hardware() {
    for (name, day) in [("tdx_quote", "2025-06-25"), ("tdx_quote_td15ex", "2026-10-20")] {
        let evidence = sample(name, name);
        assert_eq!(kind_of(&evidence.quote), Some("tdx"));
        let policy = policy_for(&evidence, TcbLevel::UpToDate);
        let verified = verify_dcap(&policy, &evidence, None, seconds(day)).unwrap();
        assert_eq!((verified.tier, verified.root), (Tier::Hardware, RootClass::Vendor), "{name}");
        assert_eq!(claim(&verified, "TCB level"), "up-to-date");
    }
}

#[test]
fn outdated_platform_is_tolerated_only_during_its_grace_period() {
    let evidence = sample("tdx_quote", "tdx_quote_td15ex");
    let now_s = seconds("2026-10-20");
    let mut policy = policy_for(&evidence, TcbLevel::OutOfDate);
    policy.tcb.grace_days = 3_650;
    let verified = verify_dcap(&policy, &evidence, None, now_s).unwrap();
    assert_eq!(verified.tier, Tier::HardwareDegraded);
    assert_eq!(claim(&verified, "advisories").split(", ").count(), 4);

    policy.tcb.grace_days = 30;
    let refusal = verify_dcap(&policy, &evidence, None, now_s).unwrap_err();
    assert_eq!(refusal.code(), "tcb_level_too_low");
    assert!(refusal.to_string().contains("grace period ended at 202"), "{refusal}");
}

#[test]
fn platform_below_every_published_level_is_refused() {
    let evidence = sample("tdx_quote_outdated", "tdx_quote_outdated");
    let mut policy = policy_for(&evidence, TcbLevel::OutOfDate);
    policy.tcb.grace_days = 3_650;
    let refusal = verify_dcap(&policy, &evidence, None, seconds("2026-02-25")).unwrap_err();
    assert!(matches!(&refusal, Refusal::TcbLevel { found, .. } if found == "unknown"), "{refusal:?}");
}

#[test]
fn genuine_quote_is_refused_as_an_answer_to_a_challenge() {
    let evidence = sample("tdx_quote", "tdx_quote");
    let policy = policy_for(&evidence, TcbLevel::UpToDate);
    let refusal = verify_dcap(&policy, &evidence, Some(&[7; 64]), seconds("2025-06-25"));
    assert_eq!(refusal, Err(Refusal::NotBound));
}

#[test]
fn every_signed_part_of_a_genuine_quote_is_protected() {
    let evidence = sample("sgx_quote", "sgx_quote");
    let policy = policy_for(&evidence, TcbLevel::OutOfDate);
    let signed_bytes = Quote::parse(&evidence.quote).unwrap().signed_length();
    // One bit in every seventh byte. A quote has 432 signed bytes.
    for byte in (0..signed_bytes).step_by(7) {
        let mut changed = evidence.clone();
        changed.quote[byte] ^= 1 << (byte % 8);
        let refusal = verify_dcap(&policy, &changed, None, seconds("2025-06-25")).unwrap_err();
        let code = refusal.code();
        assert!(["signature_mismatch", "evidence_malformed"].contains(&code), "byte {byte}: {refusal}");
    }
}
