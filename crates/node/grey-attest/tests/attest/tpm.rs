//! Evidence of a security module, from the module to the verdict. `swtpm` simulates modules.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;
use std::time::Duration;

use grey_attest::tpm::{
    OpenOffer, RecordedQuote, Tpm, TpmChallenge, TpmError, TpmOffer, challenge, is_quote, verify_recorded,
    verify_tpm,
};
use grey_attest::{HexDigest, Refusal, RootClass, TpmEvidence, TpmPolicy, TrustPolicy};
use grey_core::Tier;
use grey_testkit::require;
use rcgen::date_time_ymd;

mod memory_module;
mod refusals;

use grey_testkit::attest::{Authority, Simulator};
use memory_module::MemoryModule;

const SECRET: [u8; 32] = [7; 32];
const RANDOM: [u8; 32] = [9; 32];
const BINDING: [u8; 64] = [1; 64];
/// 2026-06-01.
const NOW_S: u64 = 1_780_272_000;
const ISSUERS_INDEX: u32 = 0x01c0_0100;

/// Requires one value of a register.
fn pin_register(policy: &mut TrustPolicy, register: u8, value: [u8; 32]) {
    let registers = &mut policy.tpm.as_mut().unwrap().registers;
    registers.insert(register.to_string(), vec![HexDigest(value)]);
}

/// The time for certificates that other programs made, in whose clock a second may begin earlier.
fn now_s() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 60
}

fn begin(policy: &TrustPolicy, offer: &TpmOffer) -> (TpmChallenge, OpenOffer) {
    challenge(policy, offer, &SECRET, NOW_S, &RANDOM).unwrap()
}

#[test]
fn module_with_certificate_gets_measured_tier() {
    let authority = Authority::new("Modules Inc.");
    let Some(simulator) = Simulator::certified(&authority) else { return };
    let mut tpm = simulator.open();

    let mut policy = authority.policy();
    // Nobody extends register 16 during a boot.
    pin_register(&mut policy, 16, [0; 32]);
    let (challenge, open) = begin(&policy, &tpm.offer().unwrap());
    let evidence = tpm.answer(&challenge, &BINDING).unwrap();
    let verified = verify_tpm(&policy, &open, &evidence, &BINDING).unwrap();

    let registers: Vec<u8> = evidence.registers.iter().map(|(register, _)| *register).collect();
    assert_eq!(registers, [0, 1, 2, 3, 4, 5, 6, 7, 16]);
    assert_eq!((verified.tier, verified.root), (Tier::MeasuredTpm, RootClass::Vendor));
    assert_eq!(verified.valid_until_s, Some(2_208_988_800), "2040-01-01");
    assert_eq!(verified.claims.len(), 2);
    drop(tpm);
    assert_eq!(simulator.loaded(), 0);
}

#[test]
fn evidence_of_one_challenge_is_refused_for_others() {
    let authority = Authority::new("Modules Inc.");
    let Some(simulator) = Simulator::certified(&authority) else { return };
    let Some(neighbour) = Simulator::certified(&authority) else { return };
    let policy = authority.policy();
    let offer = simulator.open().offer().unwrap();
    let (first, open) = begin(&policy, &offer);
    let evidence = simulator.open().answer(&first, &BINDING).unwrap();
    verify_tpm(&policy, &open, &evidence, &BINDING).unwrap();

    // The same module and secret, for another nonce, node or connection.
    assert_eq!(verify_tpm(&policy, &open, &evidence, &[2; 64]), Err(Refusal::NotBound));
    let (_, later) = challenge(&policy, &offer, &[8; 32], NOW_S, &RANDOM).unwrap();
    assert_eq!(verify_tpm(&policy, &later, &evidence, &BINDING), Err(Refusal::ForeignKey));

    // The quote of another genuine module, from a node that knows the secret.
    let (other, _) = begin(&policy, &neighbour.open().offer().unwrap());
    let foreign = neighbour.open().answer(&other, &BINDING).unwrap();
    assert_eq!(foreign.secret, evidence.secret);
    assert_eq!(verify_tpm(&policy, &open, &foreign, &BINDING).unwrap_err().code(), "signature_mismatch");
}

#[test]
fn module_decrypts_no_challenge_for_foreign_keys() {
    let authority = Authority::new("Modules Inc.");
    let Some(simulator) = Simulator::certified(&authority) else { return };
    let policy = authority.policy();
    let own = simulator.open().offer().unwrap();
    // A genuine module vouches for a key in memory, which would sign any quote.
    let forger = MemoryModule::new(3);
    let mixed = TpmOffer { attestation_public: forger.offer(&authority).attestation_public, ..own.clone() };
    let (challenge, open) = begin(&policy, &mixed);
    let refused = simulator.open().answer(&challenge, &BINDING).unwrap_err();
    assert!(matches!(refused, TpmError::Refused { .. }), "{refused}");
    assert_eq!(simulator.loaded(), 0, "a refusal unloads as well");
    let guessed = TpmEvidence { secret: vec![0; 32], ..forger.evidence(&[], |_| ()) };
    assert_eq!(verify_tpm(&policy, &open, &guessed, &BINDING), Err(Refusal::ForeignKey));

    // The other way round: a key of this module, and the certified key of another one.
    let borrowed = TpmOffer { attestation_public: own.attestation_public, ..forger.offer(&authority) };
    let (challenge, _) = begin(&policy, &borrowed);
    assert!(simulator.open().answer(&challenge, &BINDING).is_err());
}

#[test]
fn recorded_quote_is_appraised_without_its_challenge() {
    let authority = Authority::new("Modules Inc.");
    let Some(simulator) = Simulator::certified(&authority) else { return };
    let mut policy = authority.policy();
    pin_register(&mut policy, 16, [0; 32]);
    let offer = simulator.open().offer().unwrap();
    let (challenge, _) = begin(&policy, &offer);
    let evidence = simulator.open().answer(&challenge, &BINDING).unwrap();
    // Tools write the key with its size, and the values of the registers alone.
    let public = &offer.attestation_public;
    let recorded = RecordedQuote {
        attest: evidence.attest.clone(),
        signature: evidence.signature.clone(),
        registers: evidence.registers.iter().flat_map(|(_, value)| *value).collect(),
        attestation_public: [&(public.len() as u16).to_be_bytes()[..], public].concat(),
        endorsement_chain: offer.endorsement_chain.clone(),
    };
    assert!(is_quote(&recorded.attest));
    let judge = |recorded: &RecordedQuote| verify_recorded(&policy, recorded, NOW_S);
    let verified = judge(&recorded).unwrap();
    assert_eq!((verified.tier, verified.root), (Tier::MeasuredTpm, RootClass::Vendor));

    let code = |change: fn(&mut RecordedQuote)| {
        let mut changed = recorded.clone();
        change(&mut changed);
        judge(&changed).unwrap_err().code()
    };
    assert_eq!(code(|quote| quote.registers[0] ^= 1), "signature_mismatch");
    assert_eq!(code(|quote| quote.registers.truncate(32)), "evidence_malformed");
    assert_eq!(code(|quote| quote.attest[40] ^= 1), "signature_mismatch");
    assert_eq!(code(|quote| quote.endorsement_chain.clear()), "root_not_allowed");
    let padded =
        [recorded.endorsement_chain.concat(), recorded.endorsement_chain.concat(), vec![0xff; 99]].concat();
    assert_eq!(
        judge(&RecordedQuote { endorsement_chain: vec![padded], ..recorded.clone() }),
        judge(&recorded)
    );
    for (changed, advice) in [
        (RecordedQuote { endorsement_chain: vec![Vec::new()], ..recorded.clone() }, "PEM or DER"),
        (RecordedQuote { attestation_public: b"-----BEGIN".to_vec(), ..recorded.clone() }, "tpm2_readpublic"),
        (RecordedQuote { signature: vec![0x30; 70], ..recorded.clone() }, "tpm2_quote"),
    ] {
        assert!(judge(&changed).unwrap_err().to_string().contains(advice), "{advice}");
    }
    let early = verify_recorded(&policy, &recorded, 1).unwrap_err().to_string();
    assert!(early.contains("is not valid before") && !early.contains("Intel"), "{early}");
    let foreign = Authority::new("Others Inc.").policy();
    assert_eq!(verify_recorded(&foreign, &recorded, NOW_S), Err(Refusal::UnknownRoot));
    simulator.extend_register(16);
    let (challenge, _) = begin(&policy, &offer);
    let later = simulator.open().answer(&challenge, &BINDING);
    let later = later.unwrap();
    let later = RecordedQuote {
        registers: later.registers.iter().flat_map(|(_, value)| *value).collect(),
        attest: later.attest,
        signature: later.signature,
        ..recorded.clone()
    };
    assert_eq!(judge(&later).unwrap_err().code(), "measurement_not_allowed");
}

#[test]
fn changed_register_is_refused() {
    let authority = Authority::new("Modules Inc.");
    let Some(simulator) = Simulator::certified(&authority) else { return };
    let mut policy = authority.policy();
    pin_register(&mut policy, 16, [0; 32]);
    let judge = |change: fn(&mut TpmEvidence)| {
        let (challenge, open) = begin(&policy, &simulator.open().offer().unwrap());
        let mut evidence = simulator.open().answer(&challenge, &BINDING).unwrap();
        change(&mut evidence);
        verify_tpm(&policy, &open, &evidence, &BINDING)
    };
    judge(|_| ()).unwrap();
    simulator.extend_register(16);
    let refusal = judge(|_| ()).unwrap_err();
    assert_eq!(refusal.code(), "measurement_not_allowed");
    assert!(refusal.to_string().contains("register 16"), "{refusal}");
    // The node claims the allowed value beside a genuine quote of the changed one.
    let claimed = judge(|evidence| evidence.registers.last_mut().unwrap().1 = [0; 32]);
    assert_eq!(claimed.unwrap_err().code(), "signature_mismatch");
}

/// Tools for virtual machines give each one a module with a key of the curve P-384, and certify it with RSA.
#[test]
fn module_of_virtual_machine_gets_measured_tier() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let files = [
        (
            "authority",
            format!(
                "statedir = {}\nsigningkey = {}\nissuercert = {}\ncertserial = {}\n",
                path(""),
                path("key.pem"),
                path("issuer.pem"),
                path("serial")
            ),
        ),
        ("options", "--platform-manufacturer Grey\n--platform-version 1\n--platform-model Test\n".to_owned()),
        (
            "setup",
            format!(
                "create_certs_tool = /usr/bin/swtpm_localca\ncreate_certs_tool_config = {}\n\
             create_certs_tool_options = {}\n",
                path("authority"),
                path("options")
            ),
        ),
    ];
    files.iter().for_each(|(name, content)| std::fs::write(path(name), content).unwrap());
    let mut setup = Command::new("swtpm_setup");
    setup.args(["--tpm2", "--create-ek-cert", "--pcr-banks", "sha256", "--config", &path("setup")]);
    setup.args(["--tpmstate", &path("")]);
    if rustix::process::geteuid().is_root() {
        setup.args(["--runas", "root"]);
    }
    if !require("swtpm_setup") {
        return;
    }
    let ran = setup.output().unwrap();
    let said = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success(), "{said}{}", String::from_utf8_lossy(&ran.stderr));

    let tpm =
        TpmPolicy { roots: std::fs::read_to_string(path("issuer.pem")).unwrap(), ..TpmPolicy::default() };
    let policy = TrustPolicy { tpm: Some(tpm), ..TrustPolicy::default() };
    let Some(simulator) = Simulator::start_in(folder) else { return };
    let offer = simulator.open().offer().unwrap();
    let (challenge, open) = challenge(&policy, &offer, &SECRET, now_s(), &RANDOM).unwrap();
    let evidence = simulator.open().answer(&challenge, &BINDING).unwrap();
    assert_eq!(verify_tpm(&policy, &open, &evidence, &BINDING).unwrap().tier, Tier::MeasuredTpm);
    assert_eq!(simulator.loaded(), 0);
}

#[test]
fn certificates_between_module_and_root_are_read_from_module() {
    let root = Authority::new("Modules Inc.");
    let regional = root.intermediate("Modules Inc., region 1");
    let factory = regional.intermediate("Modules Inc., factory 2");
    let Some(simulator) = Simulator::certified(&factory) else { return };
    let alone = simulator.open().offer().unwrap();
    assert_eq!(challenge(&root.policy(), &alone, &SECRET, NOW_S, &RANDOM), Err(Refusal::UnknownRoot));

    // Manufacturers cut the sequence of certificates anywhere.
    let issuers = [factory.der, regional.der].concat();
    let (first, second) = issuers.split_at(600);
    simulator.write_memory(ISSUERS_INDEX, first);
    simulator.write_memory(ISSUERS_INDEX + 1, second);
    let mut offer = simulator.open().offer().unwrap();
    assert_eq!(offer.endorsement_chain.len(), 3);
    // A module may also have certificates of other chains, whose end does not count.
    offer.endorsement_chain.push(root.certify_with(&offer.endorsement_public, |params| {
        params.not_after = date_time_ymd(2025, 1, 1);
    }));
    let (challenge, open) = begin(&root.policy(), &offer);
    let evidence = simulator.open().answer(&challenge, &BINDING).unwrap();
    let verified = verify_tpm(&root.policy(), &open, &evidence, &BINDING).unwrap();
    assert_eq!(verified.valid_until_s, Some(2_208_988_800), "2040-01-01");
}

/// Modules test themselves after the start, and then ask for a command again.
#[test]
fn busy_module_gets_its_command_again() {
    let authority = Authority::new("Modules Inc.");
    let Some(simulator) = Simulator::certified(&authority) else { return };
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("busy.sock");
    let listener = UnixListener::bind(&path).unwrap();
    let mut module = UnixStream::connect(simulator.socket()).unwrap();
    let busy = std::thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let mut buffer = [0; 4096];
        let mut commands = 0;
        loop {
            let size = client.read(&mut buffer).unwrap();
            if size == 0 {
                return commands;
            }
            commands += 1;
            if commands % 2 == 1 {
                // TPM_RC_TESTING.
                client.write_all(&[0x80, 0x01, 0, 0, 0, 10, 0, 0, 0x09, 0x0a]).unwrap();
                continue;
            }
            module.write_all(&buffer[..size]).unwrap();
            let size = module.read(&mut buffer).unwrap();
            // In two parts, as sockets may cut a response anywhere.
            client.write_all(&buffer[..3]).unwrap();
            client.write_all(&buffer[3..size]).unwrap();
        }
    });
    let offer = Tpm::open(&path).unwrap().offer().unwrap();
    assert!(busy.join().unwrap() > 10);
    begin(&authority.policy(), &offer);
}

#[test]
fn open_and_commands_name_problems_of_the_device() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tpm.sock");
    let open = || Tpm::open(&path).map(|_| ()).unwrap_err();
    assert!(matches!(open(), TpmError::Open { .. }), "{}", open());
    std::fs::write(&path, "").unwrap();
    assert!(open().to_string().contains("expected a character device"), "{}", open());
    std::fs::remove_file(&path).unwrap();

    // A module that accepts a command and never answers.
    let _listener = UnixListener::bind(&path).unwrap();
    let mut tpm = Tpm::open(&path).unwrap().with_timeout(Duration::from_millis(50));
    let late = tpm.offer().unwrap_err();
    assert!(late.to_string().ends_with("did not answer TPM_CC_NV_ReadPublic within 50 ms"), "{late}");
    assert!(matches!(tpm.offer().unwrap_err(), TpmError::Closed));

    // A character device that is no module answers nothing.
    assert!(matches!(Tpm::open("/dev/null").unwrap().offer().unwrap_err(), TpmError::Io { .. }));

    let Some(simulator) = Simulator::start() else { return };
    assert!(matches!(simulator.open().offer().unwrap_err(), TpmError::NoCertificate));
    let challenge = TpmChallenge { credential: vec![0; 4096], key_exchange: Vec::new(), registers: vec![24] };
    assert!(matches!(simulator.open().answer(&challenge, &BINDING).unwrap_err(), TpmError::NoRegister(24)));
    let challenge = TpmChallenge { registers: Vec::new(), ..challenge };
    assert!(matches!(simulator.open().answer(&challenge, &BINDING).unwrap_err(), TpmError::Data { .. }));
    assert_eq!(simulator.loaded(), 0);
}
