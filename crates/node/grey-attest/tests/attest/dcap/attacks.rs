//! Attacks on quotes, with evidence that a laboratory signs. Each has its own refusal.

use std::sync::LazyLock;

use dcap_qvl::quote::Quote;
use grey_attest::{
    DcapEvidence, EVIDENCE_BYTES, HexDigest, LabPolicy, Refusal, RootClass, SgxPolicy, TcbLevel, TdxPolicy,
    TrustPolicy, Verified, kind_of, verify_dcap,
};
use grey_core::Tier;
use grey_testkit::attest::lab::{DcapLab, LabCollateral, LabKind, LabQuote, Revoked, TcbStatus};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const DAY_S: u64 = 86_400;
/// 2026-12-01.
pub const NOW_S: u64 = 1_796_083_200;
pub const BINDING: [u8; 64] = [0x42; 64];
const KINDS: [LabKind; 2] = [LabKind::Sgx, LabKind::Tdx];

pub static LAB: LazyLock<DcapLab> = LazyLock::new(|| DcapLab::new(NOW_S).unwrap());

/// Allows the laboratory's workloads by measurement.
pub fn policy() -> TrustPolicy {
    TrustPolicy {
        sgx: Some(SgxPolicy { measurements: vec![HexDigest([0xaa; 32])], ..SgxPolicy::default() }),
        tdx: Some(TdxPolicy { measurements: vec![HexDigest([0xaa; 48])], ..TdxPolicy::default() }),
        lab: Some(LabPolicy { dcap_roots: LAB.root_pem(), ..LabPolicy::default() }),
        ..TrustPolicy::default()
    }
}

/// Evidence that verifies, after changes to its quote and collateral.
pub fn evidence(
    kind: LabKind,
    change_quote: impl Fn(&mut LabQuote),
    change_collateral: impl Fn(&mut LabCollateral),
) -> DcapEvidence {
    let (mut quote, mut collateral) = (LabQuote::new(kind, BINDING), LabCollateral::new(kind, NOW_S));
    change_quote(&mut quote);
    change_collateral(&mut collateral);
    DcapEvidence { quote: LAB.quote(&quote).unwrap(), collateral: LAB.collateral(&collateral).unwrap() }
}

fn verify(policy: &TrustPolicy, evidence: &DcapEvidence) -> Result<Verified, Refusal> {
    verify_dcap(policy, evidence, Some(&BINDING), NOW_S)
}

/// The code of the refusal.
fn code(policy: &TrustPolicy, evidence: &DcapEvidence) -> &'static str {
    match verify(policy, evidence) {
        Ok(verified) => panic!("accepted: {verified:?}"),
        Err(refusal) => refusal.code(),
    }
}

fn assert_refused(expected: &str, quote: impl Fn(&mut LabQuote), collateral: impl Fn(&mut LabCollateral)) {
    for kind in KINDS {
        assert_eq!(code(&policy(), &evidence(kind, &quote, &collateral)), expected, "{kind:?}");
    }
}

#[test]
fn unchanged_evidence_of_a_laboratory_is_hardware_of_class_lab() {
    for kind in KINDS {
        let verified = verify(&policy(), &evidence(kind, |_| {}, |_| {})).unwrap();
        assert_eq!((verified.tier, verified.root), (Tier::Hardware, RootClass::Lab));
        assert_eq!(verified.valid_until_s, Some(NOW_S + 15 * DAY_S));
        let root = verified.claims.iter().find(|(name, _)| *name == "root").unwrap();
        assert!(root.1.starts_with("laboratory, key "), "{root:?}");
    }
}

#[test]
fn evidence_of_an_unknown_root_is_refused() {
    let mut production = policy();
    production.lab = None;
    let mut other = policy();
    other.lab.as_mut().unwrap().dcap_roots = DcapLab::new(NOW_S).unwrap().root_pem();
    for kind in KINDS {
        let evidence = evidence(kind, |_| {}, |_| {});
        assert_eq!(code(&production, &evidence), "root_not_allowed");
        assert_eq!(code(&other, &evidence), "root_not_allowed");
    }
}

#[test]
fn quote_of_one_laboratory_with_collateral_of_another_is_refused() {
    let other = DcapLab::new(NOW_S).unwrap();
    let mut policy = policy();
    policy.lab.as_mut().unwrap().dcap_roots.push_str(&other.root_pem());
    let mut mixed = evidence(LabKind::Tdx, |_| {}, |_| {});
    mixed.collateral = other.collateral(&LabCollateral::new(LabKind::Tdx, NOW_S)).unwrap();
    assert_eq!(code(&policy, &mixed), "signature_mismatch");
}

#[test]
fn quote_for_another_challenge_is_refused() {
    assert_refused("evidence_not_bound", |quote| quote.report_data[63] ^= 1, |_| {});
}

#[test]
fn workload_in_debug_mode_is_refused() {
    assert_refused("debug_mode", |quote| quote.is_debug = true, |_| {});
}

#[test]
fn migratable_trust_domain_is_refused() {
    let evidence = evidence(LabKind::Tdx, |quote| quote.is_migratable = true, |_| {});
    assert_eq!(code(&policy(), &evidence), "attributes_not_allowed");
}

#[test]
fn other_measurements_are_refused() {
    assert_refused("measurement_not_allowed", |quote| quote.measurement[0] ^= 1, |_| {});
    let mut policy = policy();
    policy.tdx.as_mut().unwrap().registers.insert("2".to_owned(), vec![HexDigest([1; 48])]);
    assert_eq!(code(&policy, &evidence(LabKind::Tdx, |_| {}, |_| {})), "measurement_not_allowed");
}

#[test]
fn policy_without_a_section_for_the_kind_allows_no_measurement() {
    let policy = TrustPolicy { sgx: None, tdx: None, ..policy() };
    for kind in KINDS {
        assert_eq!(code(&policy, &evidence(kind, |_| {}, |_| {})), "measurement_not_allowed");
    }
}

#[test]
fn enclave_needs_an_allowed_signer_and_security_version() {
    let mut policy = policy();
    let sgx = policy.sgx.as_mut().unwrap();
    *sgx = SgxPolicy {
        signers: vec![HexDigest([0xbb; 32])],
        minimum_security_version: 3,
        ..SgxPolicy::default()
    };
    let with = |signer: u8, security_version: u16| {
        let change = |quote: &mut LabQuote| {
            (quote.signer, quote.security_version) = ([signer; 32], security_version);
        };
        evidence(LabKind::Sgx, change, |_| {})
    };
    assert_eq!(verify(&policy, &with(0xbb, 3)).unwrap().tier, Tier::Hardware);
    assert_eq!(code(&policy, &with(0xbc, 3)), "signer_not_allowed");
    assert_eq!(code(&policy, &with(0xbb, 2)), "security_version_too_low");
}

#[test]
fn signer_counts_for_allowed_products_only() {
    let mut policy = policy();
    let sgx = policy.sgx.as_mut().unwrap();
    *sgx = SgxPolicy {
        signers: vec![HexDigest([0xbb; 32])],
        products: Some(vec![4, 7]),
        ..SgxPolicy::default()
    };
    let with = |product: u16| {
        let change = |quote: &mut LabQuote| (quote.signer, quote.product) = ([0xbb; 32], product);
        evidence(LabKind::Sgx, change, |_| {})
    };
    assert_eq!(verify(&policy, &with(7)).unwrap().tier, Tier::Hardware);
    assert_eq!(code(&policy, &with(5)), "product_not_allowed");
}

#[test]
fn revoked_platforms_and_authorities_are_refused() {
    assert_refused("platform_revoked", |_| {}, |collateral| collateral.revoked = Revoked::Platform);
    assert_refused("platform_revoked", |_| {}, |collateral| collateral.revoked = Revoked::Authority);
    assert_refused("platform_revoked", |_| {}, |collateral| collateral.status = TcbStatus::Revoked);
}

#[test]
fn platform_without_a_level_is_refused() {
    assert_refused("tcb_level_too_low", |_| {}, |collateral| collateral.lowest_svn = 6);
}

#[test]
fn levels_below_the_minimum_are_refused_and_tolerated_ones_degrade() {
    let levels = [
        (TcbStatus::SWHardeningNeeded, TcbLevel::HardeningNeeded),
        (TcbStatus::ConfigurationNeeded, TcbLevel::ConfigurationNeeded),
        (TcbStatus::ConfigurationAndSWHardeningNeeded, TcbLevel::ConfigurationAndHardeningNeeded),
        (TcbStatus::OutOfDate, TcbLevel::OutOfDate),
        (TcbStatus::OutOfDateConfigurationNeeded, TcbLevel::OutOfDate),
    ];
    let minimums = [
        TcbLevel::UpToDate,
        TcbLevel::HardeningNeeded,
        TcbLevel::ConfigurationNeeded,
        TcbLevel::ConfigurationAndHardeningNeeded,
        TcbLevel::OutOfDate,
    ];
    for (status, level) in levels {
        let evidence = evidence(LabKind::Sgx, |_| {}, |collateral| collateral.status = status);
        for minimum in minimums {
            let mut policy = policy();
            (policy.tcb.minimum, policy.tcb.grace_days) = (minimum, 30);
            if level <= minimum {
                assert_eq!(verify(&policy, &evidence).unwrap().tier, Tier::HardwareDegraded, "{status}");
            } else {
                assert_eq!(code(&policy, &evidence), "tcb_level_too_low", "{status} under {minimum:?}");
            }
        }
    }
}

#[test]
fn grace_period_counts_from_the_date_of_the_level() {
    let mut policy = policy();
    (policy.tcb.minimum, policy.tcb.grace_days) = (TcbLevel::OutOfDate, 30);
    let with_age = |days: u64| {
        let change = |collateral: &mut LabCollateral| {
            (collateral.status, collateral.level_s) = (TcbStatus::OutOfDate, NOW_S - days * DAY_S);
        };
        evidence(LabKind::Tdx, |_| {}, change)
    };
    assert_eq!(verify(&policy, &with_age(20)).unwrap().valid_until_s, Some(NOW_S + 10 * DAY_S));
    assert_eq!(verify(&policy, &with_age(30)).unwrap().valid_until_s, Some(NOW_S));
    assert_eq!(code(&policy, &with_age(31)), "tcb_level_too_low");
}

#[test]
fn rejected_advisory_excludes_a_platform_that_is_up_to_date() {
    let mut policy = policy();
    let advisories =
        |collateral: &mut LabCollateral| collateral.advisories = vec!["INTEL-SA-00615".to_owned()];
    let evidence = evidence(LabKind::Sgx, |_| {}, advisories);
    assert_eq!(verify(&policy, &evidence).unwrap().tier, Tier::Hardware);
    policy.tcb.rejected_advisories = vec!["intel-sa-00615".to_owned()];
    let refusal = verify(&policy, &evidence).unwrap_err();
    assert!(refusal.to_string().contains("INTEL-SA-00615"), "{refusal}");
}

#[test]
fn collateral_of_another_time_is_refused() {
    assert_refused("collateral_outdated", |_| {}, |collateral| collateral.expires_s = NOW_S - 1);
    assert_refused("collateral_not_yet_valid", |_| {}, |collateral| collateral.issued_s = NOW_S + 1);
    let mut policy = policy();
    policy.tcb.minimum_evaluation_number = 18;
    for kind in KINDS {
        assert_eq!(code(&policy, &evidence(kind, |_| {}, |_| {})), "collateral_replaced");
    }
}

/// Evidence whose `part` of the collateral comes from collateral of another time.
fn with_part_of(part: &str, change: impl Fn(&mut LabCollateral)) -> DcapEvidence {
    let mut mixed = evidence(LabKind::Sgx, |_| {}, |_| {});
    let other = evidence(LabKind::Sgx, |_| {}, change).collateral;
    let other: serde_json::Value = serde_json::from_slice(&other).unwrap();
    let mut collateral: serde_json::Value = serde_json::from_slice(&mixed.collateral).unwrap();
    collateral[part] = other[part].clone();
    mixed.collateral = collateral.to_string().into_bytes();
    mixed
}

#[test]
fn revocation_lists_of_another_time_are_refused() {
    for list in ["root_ca_crl", "pck_crl"] {
        let past = with_part_of(list, |collateral| {
            (collateral.issued_s, collateral.expires_s) = (NOW_S - 40 * DAY_S, NOW_S - 10 * DAY_S);
        });
        assert_eq!(code(&policy(), &past), "collateral_outdated", "{list}");
        let future = with_part_of(list, |collateral| collateral.issued_s = NOW_S + DAY_S);
        assert_eq!(code(&policy(), &future), "collateral_not_yet_valid", "{list}");
    }
}

#[test]
fn certificates_of_another_time_are_refused() {
    for (now_s, expected) in
        [(NOW_S + 3_660 * DAY_S, "collateral_outdated"), (NOW_S - 400 * DAY_S, "collateral_not_yet_valid")]
    {
        let mut evidence = evidence(LabKind::Sgx, |_| {}, |_| {});
        evidence.collateral = LAB.collateral(&LabCollateral::new(LabKind::Sgx, now_s)).unwrap();
        let refusal = verify_dcap(&policy(), &evidence, Some(&BINDING), now_s).unwrap_err();
        assert_eq!(refusal.code(), expected, "{refusal}");
    }
}

#[test]
fn collateral_for_another_kind_or_model_is_refused() {
    for (kind, other) in [(LabKind::Sgx, LabKind::Tdx), (LabKind::Tdx, LabKind::Sgx)] {
        let evidence = evidence(kind, |_| {}, |collateral| collateral.kind = other);
        assert_eq!(code(&policy(), &evidence), "collateral_mismatch");
    }
    assert_refused("collateral_mismatch", |_| {}, |collateral| collateral.fmspc[0] ^= 1);
}

#[test]
fn changed_statements_and_reports_are_refused() {
    for (part, from, to) in
        [("tcb_info", "UpToDate", "SWHardeningNeeded"), ("qe_identity", "UpToDate", "OutOfDate")]
    {
        let mut changed = evidence(LabKind::Sgx, |_| {}, |_| {});
        let mut collateral: serde_json::Value = serde_json::from_slice(&changed.collateral).unwrap();
        collateral[part] = collateral[part].as_str().unwrap().replace(from, to).into();
        changed.collateral = collateral.to_string().into_bytes();
        assert_eq!(code(&policy(), &changed), "signature_mismatch", "{part}");
    }
    let original = evidence(LabKind::Sgx, |_| {}, |_| {});
    let signed_bytes = Quote::parse(&original.quote).unwrap().signed_length();
    // After the signed part and its size: signature, attestation key, report of the quoting enclave.
    for (part, at) in [("signature", 4 + 40), ("attestation key", 4 + 64 + 10), ("report", 4 + 128 + 70)] {
        let mut changed = original.clone();
        changed.quote[signed_bytes + at] ^= 1;
        assert_eq!(code(&policy(), &changed), "signature_mismatch", "{part}");
    }
}

#[test]
fn truncated_and_oversized_evidence_is_refused() {
    for kind in KINDS {
        let original = evidence(kind, |_| {}, |_| {});
        for bytes in [0, 3, 47, 48, 431, 700, original.quote.len() / 2, original.quote.len() - 1] {
            let quote = original.quote[..bytes].to_vec();
            let cut = DcapEvidence { quote, ..original.clone() };
            assert_eq!(code(&policy(), &cut), "evidence_malformed", "{bytes} bytes");
        }
        let mut cut = original.clone();
        cut.collateral.truncate(1_000);
        assert_eq!(code(&policy(), &cut), "evidence_malformed");
        let mut large = original.clone();
        large.quote.resize(EVIDENCE_BYTES, 0);
        assert_eq!(code(&policy(), &large), "evidence_too_large");
        let large = DcapEvidence { collateral: vec![b' '; EVIDENCE_BYTES], ..original };
        assert_eq!(code(&policy(), &large), "evidence_too_large");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_are_refused_without_a_panic(
        // Most random bytes have no valid header, which is checked first.
        header in prop::sample::select(vec![&[][..], &[3, 0, 2, 0, 0, 0, 0, 0], &[4, 0, 2, 0, 0x81, 0, 0, 0]]),
        rest in proptest::collection::vec(any::<u8>(), 0..2_000),
        collateral in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        let quote = [header, &rest].concat();
        kind_of(&quote);
        let evidence = DcapEvidence { quote, collateral };
        prop_assert!(verify(&policy(), &evidence).is_err());
    }

    #[test]
    fn damaged_evidence_never_panics(at in any::<prop::sample::Index>(), bytes in any::<[u8; 4]>(), is_quote: bool) {
        static ORIGINAL: LazyLock<DcapEvidence> = LazyLock::new(|| evidence(LabKind::Tdx, |_| {}, |_| {}));
        let mut damaged = ORIGINAL.clone();
        let part = if is_quote { &mut damaged.quote } else { &mut damaged.collateral };
        let at = at.index(part.len() - bytes.len());
        part[at..at + bytes.len()].copy_from_slice(&bytes);
        // Bytes outside of signatures may change without effect, such as the padding of a certificate's text.
        let _ = verify(&policy(), &damaged);
    }
}
