//! Offers and evidence with defects, each with the code of its refusal. No simulator is needed.

use std::process::Command;
use std::sync::LazyLock;

use grey_attest::tpm::{OpenOffer, TpmOffer, challenge, verify_tpm};
use grey_attest::{
    Claims, LabPolicy, PlatformEvidence, Refusal, RootClass, TpmEvidence, TpmPolicy, TrustPolicy,
};
use grey_core::Tier;
use grey_proof::Digest;
use grey_testkit::attest::{Authority, Endorsed};
use grey_testkit::require;
use proptest::prelude::{ProptestConfig, any, prop, proptest};
use rcgen::{CertificateParams, CustomExtension, PublicKeyData, date_time_ymd};
use tpm2_protocol::data::{TpmSt, TpmaObject, TpmsAttest, TpmsCertifyInfo, TpmuAttest};

use super::memory_module::{MemoryModule, attestation_attributes};
use super::{BINDING, NOW_S, RANDOM, SECRET, begin, now_s, pin_register};

#[test]
fn module_without_manufacturer_root_is_left_to_the_caller() {
    let (manufacturer, laboratory) = (Authority::new("Modules Inc."), Authority::new("Test bench"));
    let offer = MemoryModule::new(3).offer(&laboratory);
    let mut policy = manufacturer.policy();
    let refused = |policy: &TrustPolicy| challenge(policy, &offer, &SECRET, NOW_S, &RANDOM).unwrap_err();
    assert_eq!(refused(&policy), Refusal::UnknownRoot);

    policy.lab = Some(LabPolicy { tpm_roots: laboratory.pem.clone(), ..LabPolicy::default() });
    let (_, open) = begin(&policy, &offer);
    let evidence = MemoryModule::new(3).evidence(&[(0, [1; 32])], |_| ());
    let verified = verify_tpm(&policy, &open, &evidence, &BINDING).unwrap();
    assert_eq!((verified.tier, verified.root), (Tier::MeasuredTpm, RootClass::Lab));

    policy.tpm = None;
    assert_eq!(refused(&policy), Refusal::UnknownRoot, "a policy without the section accepts no module");
}

#[test]
fn evidence_counts_only_with_the_offer_of_its_handshake() {
    let (authority, module) = (Authority::new("Modules Inc."), MemoryModule::new(3));
    let policy = authority.policy();
    let (_, open) = begin(&policy, &module.offer(&authority));
    let platform = PlatformEvidence::Tpm(module.evidence(&[(0, [1; 32])], |_| ()));
    let measurement = Digest([7; 32]);
    let claims =
        Claims { measurement: &measurement, platform: Some(&platform), offer: None, binding: &BINDING };
    assert_eq!(policy.appraise(claims, NOW_S), Err(Refusal::NotBound));
    let appraisal = policy.appraise(Claims { offer: Some(&open), ..claims }, NOW_S).unwrap();
    assert_eq!((appraisal.tier, appraisal.claimed, appraisal.is_lab()), (Tier::MeasuredTpm, "tpm", false));
}

/// STMicroelectronics marks the policies of its issuers as critical.
#[test]
fn issuer_with_critical_policies_counts_as_root() {
    let root = Authority::new("Modules Inc.");
    let issuer = root.intermediate_with("Modules Inc., factory 2", |params| {
        // Any policy.
        let content = vec![0x30, 0x08, 0x30, 0x06, 0x06, 0x04, 0x55, 0x1d, 0x20, 0x00];
        let mut policies = CustomExtension::from_oid_content(&[2, 5, 29, 32], content);
        policies.set_criticality(true);
        params.custom_extensions.push(policies);
    });
    let mut offer = MemoryModule::new(3).offer(&issuer);
    begin(&issuer.policy(), &offer);
    offer.endorsement_chain.push(issuer.der.clone());
    begin(&issuer.policy(), &offer);
    let refusal = challenge(&root.policy(), &offer, &SECRET, NOW_S, &RANDOM).unwrap_err();
    assert!(refusal.to_string().ends_with("to the policy's roots"), "{refusal}");
}

#[test]
fn offer_with_defect_is_refused_by_its_code() {
    let authority = Authority::new("Modules Inc.");
    let module = MemoryModule::new(3);
    let public = module.endorsement_public();
    let refused =
        |offer: &TpmOffer| challenge(&authority.policy(), offer, &SECRET, NOW_S, &RANDOM).unwrap_err().code();
    let of_certificate = |change: fn(&mut CertificateParams)| {
        refused(&module.offer_with(vec![authority.certify_with(&public, change)], attestation_attributes()))
    };
    assert_eq!(of_certificate(|params| params.not_after = date_time_ymd(2025, 1, 1)), "collateral_outdated");
    assert_eq!(of_certificate(|params| params.not_before = date_time_ymd(2030, 1, 1)), "collateral_outdated");
    assert_eq!(of_certificate(|params| params.extended_key_usages.clear()), "evidence_malformed");

    let required = attestation_attributes();
    for missing in [
        TpmaObject::FIXED_TPM,
        TpmaObject::FIXED_PARENT,
        TpmaObject::SENSITIVE_DATA_ORIGIN,
        TpmaObject::RESTRICTED,
        TpmaObject::SIGN_ENCRYPT,
    ] {
        let offer = module.offer_with(vec![authority.certify(&public)], required & !missing);
        assert_eq!(refused(&offer), "attestation_key_unrestricted", "{missing:?}");
    }
    let offer = module.offer_with(vec![authority.certify(&public)], required | TpmaObject::DECRYPT);
    assert_eq!(refused(&offer), "attestation_key_unrestricted");

    let genuine = module.offer(&authority);
    let stranger = MemoryModule::new(5).endorsement_public();
    let forged = Authority::new("Modules Inc.").certify(&public);
    type Change<'a> = &'a dyn Fn(&mut TpmOffer);
    let cases: [(&str, Change<'_>); 9] = [
        ("root_not_allowed", &|offer| offer.endorsement_chain.clear()),
        ("signature_mismatch", &|offer| offer.endorsement_chain = vec![authority.certify(&stranger)]),
        ("signature_mismatch", &|offer| offer.endorsement_chain = vec![forged.clone()]),
        ("evidence_too_large", &|offer| offer.endorsement_chain[0].resize(8 * 1024 + 1, 0)),
        ("evidence_too_large", &|offer| offer.endorsement_chain.resize(9, Vec::new())),
        ("evidence_too_large", &|offer| offer.attestation_public.resize(1025, 0)),
        ("evidence_too_large", &|offer| offer.endorsement_public.resize(1025, 0)),
        ("evidence_malformed", &|offer| offer.attestation_public.push(0)),
        ("evidence_malformed", &|offer| offer.endorsement_public.truncate(20)),
    ];
    for (number, (code, change)) in cases.into_iter().enumerate() {
        let mut offer = genuine.clone();
        change(&mut offer);
        assert_eq!(refused(&offer), code, "case {number}");
    }
}

#[test]
fn evidence_with_defect_is_refused_by_its_code() {
    let authority = Authority::new("Modules Inc.");
    let module = MemoryModule::new(3);
    let mut policy = authority.policy();
    pin_register(&mut policy, 7, [1; 32]);
    let (_, open) = begin(&policy, &module.offer(&authority));
    let good = [(0, [9; 32]), (7, [1; 32])];
    let judge = |evidence: &TpmEvidence| verify_tpm(&policy, &open, evidence, &BINDING);
    judge(&module.evidence(&good, |_| ())).unwrap();

    let code = |evidence: &TpmEvidence| judge(evidence).unwrap_err().code();
    assert_eq!(code(&module.evidence(&[(0, [9; 32]), (7, [2; 32])], |_| ())), "measurement_not_allowed");
    assert_eq!(code(&module.evidence(&[(0, [9; 32])], |_| ())), "measurement_not_allowed", "not quoted");
    // A restricted key also signs statements about keys, which could contain a digest of somebody's choice.
    let certify = |attest: &mut TpmsAttest| {
        attest.attest_type = TpmSt::AttestCertify;
        attest.attested = TpmuAttest::Certify(TpmsCertifyInfo::default());
    };
    assert_eq!(code(&module.evidence(&good, certify)), "evidence_malformed");

    type Change<'a> = &'a dyn Fn(&mut TpmEvidence);
    let resign = |evidence: &mut TpmEvidence| evidence.signature = module.sign(&evidence.attest);
    let cases: [(&str, Change<'_>); 12] = [
        ("attestation_key_foreign", &|evidence| evidence.secret[31] ^= 1),
        ("attestation_key_foreign", &|evidence| evidence.secret.truncate(31)),
        ("attestation_key_foreign", &|evidence| evidence.secret.clear()),
        ("evidence_too_large", &|evidence| evidence.secret.resize(1025, 0)),
        ("evidence_too_large", &|evidence| evidence.attest.resize(1025, 0)),
        ("evidence_too_large", &|evidence| evidence.signature.resize(1025, 0)),
        ("evidence_malformed", &|evidence| evidence.signature.truncate(40)),
        ("evidence_malformed", &|evidence| evidence.registers.swap(0, 1)),
        ("evidence_malformed", &|evidence| evidence.registers.extend(vec![(200, [0; 32]); 100_000])),
        ("signature_mismatch", &|evidence| evidence.attest.truncate(40)),
        ("evidence_malformed", &|evidence| {
            // Data that a program let the module sign, which cannot begin like a statement of the module.
            evidence.attest[0] = 0;
            resign(evidence);
        }),
        ("evidence_malformed", &|evidence| {
            evidence.attest.push(0);
            resign(evidence);
        }),
    ];
    for (number, (expected, change)) in cases.into_iter().enumerate() {
        let mut evidence = module.evidence(&good, |_| ());
        change(&mut evidence);
        assert_eq!(code(&evidence), expected, "case {number}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn changed_evidence_is_always_refused(
        part in 0..3_usize,
        place in any::<prop::sample::Index>(),
        change in 1..=u8::MAX,
        cut in any::<bool>(),
    ) {
        static GENUINE: LazyLock<(TrustPolicy, OpenOffer, TpmEvidence)> = LazyLock::new(|| {
            let (authority, module) = (Authority::new("Modules Inc."), MemoryModule::new(3));
            let (_, open) = begin(&authority.policy(), &module.offer(&authority));
            (authority.policy(), open, module.evidence(&[(0, [9; 32]), (7, [1; 32])], |_| ()))
        });
        let (policy, open, evidence) = &*GENUINE;
        verify_tpm(policy, open, evidence, &BINDING).unwrap();
        let mut evidence = evidence.clone();
        let bytes = &mut [&mut evidence.attest, &mut evidence.signature, &mut evidence.secret][part];
        let place = place.index(bytes.len());
        if cut { bytes.truncate(place) } else { bytes[place] ^= change }
        assert!(verify_tpm(policy, open, &evidence, &BINDING).is_err());
    }

    #[test]
    fn changed_offer_never_panics(
        part in 0..3_usize,
        place in any::<prop::sample::Index>(),
        noise in prop::collection::vec(any::<u8>(), 0..40),
    ) {
        static GENUINE: LazyLock<(TrustPolicy, TpmOffer)> = LazyLock::new(|| {
            let authority = Authority::new("Modules Inc.");
            (authority.policy(), MemoryModule::new(3).offer(&authority))
        });
        let (policy, mut offer) = GENUINE.clone();
        let certificate = &mut offer.endorsement_chain[0];
        let bytes = &mut [&mut offer.endorsement_public, certificate, &mut offer.attestation_public][part];
        let place = place.index(bytes.len());
        bytes.splice(place.., noise);
        let _ = challenge(&policy, &offer, &SECRET, NOW_S, &RANDOM);
    }
}

/// Manufacturers sign with RSA and P-521 as well, and name the module in a critical extension.
#[test]
fn certificates_with_signatures_of_manufacturers_are_accepted() {
    if !require("openssl") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let openssl = |arguments: &str| {
        let mut command = Command::new("openssl");
        let ran = command.args(arguments.split(' ')).current_dir(folder.path()).output().unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    };
    let module = MemoryModule::new(3);
    let key = Endorsed::new(&module.endorsement_public());
    std::fs::write(folder.path().join("key.der"), key.subject_public_key_info()).unwrap();
    let extensions = "extendedKeyUsage=2.23.133.8.1\nsubjectAltName=critical,dirName:module\n[module]\n\
                      1.2.23.133.2.1=id:49465800\n";
    std::fs::write(folder.path().join("extensions"), extensions).unwrap();
    for kind in
        ["rsa:2048", "ec -pkeyopt ec_paramgen_curve:secp521r1", "ec -pkeyopt ec_paramgen_curve:secp384r1"]
    {
        openssl(&format!(
            "req -x509 -newkey {kind} -nodes -keyout ca.key -out ca.pem -subj /CN=Modules -days 30 -sha512"
        ));
        let hash = if kind.contains("384") { "sha384" } else { "sha512" };
        openssl(&format!(
            "x509 -new -force_pubkey key.der -subj / -CA ca.pem -CAkey ca.key -extfile extensions -days 30 -{hash} \
             -outform DER -out module.der"
        ));
        let certificate = std::fs::read(folder.path().join("module.der")).unwrap();
        let roots = std::fs::read_to_string(folder.path().join("ca.pem")).unwrap();
        let tpm = TpmPolicy { roots, ..TpmPolicy::default() };
        let policy = TrustPolicy { tpm: Some(tpm), ..TrustPolicy::default() };
        let offer = module.offer_with(vec![certificate], attestation_attributes());
        if let Err(refusal) = challenge(&policy, &offer, &SECRET, now_s(), &RANDOM) {
            panic!("{kind}: {refusal}");
        }
    }
}
