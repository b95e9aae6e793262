//! Replacement of the issuing key under the same root.

use std::sync::{Arc, LazyLock};
use std::time::{SystemTime, UNIX_EPOCH};

use grey_core::NodeRole;
use grey_proof::{Certificate, Digest, Envelope, RootClass, SigningKey};
use grey_trust::{
    Authority, CertifiedIssuer, IdentityHandle, TlsIdentity, Trust, TrustError, certificate_request,
    certify_issuer, class_of_root, client_config, p256_request, server_config,
};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, ServerConnection};

const DAY_MS: u64 = 24 * 3_600 * 1_000;
const NEXT_SEED: [u8; 32] = [3; 32];

/// The time at which the tests began. Certificates have seconds, so those of one test must have the same time.
fn now_ms() -> u64 {
    static BEGIN: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);
    u64::try_from(BEGIN.duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

fn root() -> SigningKey {
    SigningKey::from_seed([1; 32])
}

/// An authority that is 60 days old.
fn first() -> Authority {
    Authority::found(&root(), [2; 32], now_ms() - 60 * DAY_MS).unwrap()
}

fn certified_at(at_ms: u64) -> CertifiedIssuer {
    let key = SigningKey::from_seed(NEXT_SEED).verifying_key();
    certify_issuer(&root(), first().root(), &key, Some(&p256_request(&NEXT_SEED).unwrap()), 2, at_ms).unwrap()
}

fn next_with(seed: [u8; 32], certified: CertifiedIssuer) -> Result<Authority, TrustError> {
    let first = first();
    Authority::next(&first.cluster(), seed, first.root().to_vec(), certified, now_ms())
}

fn identity(authority: &Authority, seed: u8, role: NodeRole) -> TlsIdentity {
    let request = certificate_request(&[seed; 32]).unwrap();
    let chain = authority.issue_tls(&request, &Digest::of(&[seed]), role, &[], seed.into(), now_ms());
    TlsIdentity::new([seed; 32], chain.unwrap(), now_ms())
}

/// Whether a node of one authority can connect to a server of another.
fn meet(client: &Authority, server: &Authority) -> bool {
    let trust = Trust::of_cluster(first().cluster());
    let client = IdentityHandle::new(&identity(client, 10, NodeRole::Worker)).unwrap();
    let server = IdentityHandle::new(&identity(server, 20, NodeRole::Server)).unwrap();
    let client = client_config(&trust, Some(&client)).unwrap();
    let server = server_config(&trust, &server).unwrap();
    let name = ServerName::try_from("nobody.asks").unwrap();
    let mut client = ClientConnection::new(Arc::new(client), name).unwrap();
    let mut server = ServerConnection::new(Arc::new(server)).unwrap();
    for _ in 0..16 {
        let (mut up, mut down) = (Vec::new(), Vec::new());
        while client.wants_write() {
            client.write_tls(&mut up).unwrap();
        }
        server.read_tls(&mut up.as_slice()).unwrap();
        if server.process_new_packets().is_err() {
            return false;
        }
        while server.wants_write() {
            server.write_tls(&mut down).unwrap();
        }
        client.read_tls(&mut down.as_slice()).unwrap();
        if client.process_new_packets().is_err() {
            return false;
        }
    }
    !client.is_handshaking() && !server.is_handshaking()
}

#[test]
fn nodes_of_old_and_new_issuing_key_connect_under_same_root() {
    let (first, next) = (first(), next_with(NEXT_SEED, certified_at(now_ms())).unwrap());
    assert_eq!(first.root_pem(), next.root_pem());
    assert_eq!((first.certificate().serial, next.certificate().serial), (1, 2));
    assert!(next.not_after_ms() > now_ms() + 89 * DAY_MS);
    for (client, server) in [(&first, &next), (&next, &first), (&next, &next)] {
        assert!(meet(client, server));
    }
    let again = Authority::decode(&next.encode(), &next.cluster()).unwrap();
    assert_eq!(again.certificate(), next.certificate());
}

#[test]
fn proof_certificates_verify_under_their_issuing_key_despite_clock_skew() {
    // The machine of the root key is almost an hour ahead of the server.
    let ahead = certified_at(now_ms() + 59 * 60 * 1_000);
    let (first, next) = (first(), next_with(NEXT_SEED, ahead).unwrap());
    let key = SigningKey::from_seed([9; 32]).verifying_key();
    let issue = |authority: &Authority| {
        authority.issue_proof(&key, NodeRole::Worker, "software", 7, now_ms()).unwrap()
    };
    let issuers = [first.issuer().clone(), next.issuer().clone()];
    for authority in [&first, &next] {
        let envelope = issue(authority);
        assert!(Certificate::open_issued(&envelope, [&root().verifying_key()], &issuers).is_ok());
        assert!(authority.vouches_for(&envelope, "software"));
        assert!(!authority.vouches_for(&envelope, "hardware"), "a node of another tier gets another one");
    }
    assert!(!next.vouches_for(&issue(&first), "software"));
}

#[test]
fn proof_certificate_from_a_clock_that_was_ahead_is_replaced_once() {
    let (authority, key) = (first(), SigningKey::from_seed([9; 32]).verifying_key());
    let issue =
        |last, wall_ms| authority.issue_proof_after(last, (&key, NodeRole::Worker), "software", 7, wall_ms);
    let ahead = issue(None, now_ms() + 86_400_000).unwrap();
    assert!(authority.is_dated_ahead(&ahead, now_ms()));
    for wall_ms in [now_ms(), 0] {
        assert!(!authority.is_dated_ahead(&issue(Some(&ahead), wall_ms).unwrap(), wall_ms));
    }
}

#[test]
fn foreign_root_key_cannot_certify_issuing_key() {
    let (stranger, key) = (SigningKey::from_seed([7; 32]), SigningKey::from_seed(NEXT_SEED).verifying_key());
    let refused = certify_issuer(&stranger, first().root(), &key, None, 2, now_ms()).unwrap_err();
    assert!(refused.to_string().contains("not to this one; nothing was changed"), "{refused}");
    // The cluster refuses certificates that the foreign key issued.
    let other = Authority::found(&stranger, [8; 32], now_ms()).unwrap();
    let foreign = certify_issuer(&stranger, other.root(), &key, None, 2, now_ms()).unwrap();
    assert!(matches!(next_with(NEXT_SEED, foreign.clone()), Err(TrustError::Issuer(_))));
    let right = certified_at(now_ms());
    for mixed in [
        CertifiedIssuer { issuing: foreign.issuing.clone(), ..right.clone() },
        CertifiedIssuer { issuer: foreign.issuer, ..right },
    ] {
        assert!(matches!(next_with(NEXT_SEED, mixed), Err(TrustError::Issuer(_))));
    }
}

#[test]
fn unrequested_or_non_issuer_key_is_refused() {
    assert!(matches!(next_with([4; 32], certified_at(now_ms())), Err(TrustError::Issuer(_))));
    let (key, right) = (SigningKey::from_seed(NEXT_SEED).verifying_key(), certified_at(now_ms()));
    let mut server = Certificate::open(&right.issuer, [&root().verifying_key()]).unwrap();
    server.role = grey_proof::Role::Server;
    let issuer: Envelope = server.sign(&root()).unwrap();
    assert!(matches!(
        next_with(NEXT_SEED, CertifiedIssuer { issuer, ..right.clone() }),
        Err(TrustError::Issuer(_))
    ));
    // A node's certificate of that key does not make it an issuing key.
    let request = certificate_request(&NEXT_SEED).unwrap();
    let chain = first().issue_tls(&request, &key.id(), NodeRole::Server, &[], 2, now_ms()).unwrap();
    let leaf = CertifiedIssuer { issuing: chain[0].clone(), ..right };
    assert!(matches!(next_with(NEXT_SEED, leaf), Err(TrustError::Issuer(_))));
}

#[test]
fn issuing_key_with_unusable_validity_period_is_refused() {
    for (at_ms, said) in [
        (now_ms() - 91 * DAY_MS, "has expired"),
        (now_ms() - 61 * DAY_MS, "expires too early"),
        (now_ms() + DAY_MS, "is not valid yet"),
    ] {
        let refused = next_with(NEXT_SEED, certified_at(at_ms)).err().unwrap().to_string();
        assert!(refused.contains(said), "{refused}");
    }
    // Both certificates of an issuing key must be valid for the same time.
    let (earlier, right) = (certified_at(now_ms() - 50 * DAY_MS), certified_at(now_ms()));
    let mixed = CertifiedIssuer { issuing: earlier.issuing, issuer: right.issuer };
    assert!(matches!(next_with(NEXT_SEED, mixed), Err(TrustError::Issuer(_))));
}

#[test]
fn root_certificate_states_class_of_cluster() {
    let lab = Authority::found_as(RootClass::Lab, &root(), [2; 32], now_ms()).unwrap();
    assert_eq!(
        [class_of_root(lab.root()), class_of_root(first().root())],
        [RootClass::Lab, RootClass::Production]
    );
    assert_eq!(lab.cluster(), first().cluster());
}

#[test]
fn certificate_after_a_rekey_covers_running_attempts_unless_its_tier_has_risen() {
    let key = SigningKey::from_seed([9; 32]).verifying_key();
    let last =
        first().issue_proof(&key, NodeRole::Worker, "measured-tpm", 7, now_ms() - 50 * DAY_MS).unwrap();
    let next = next_with(NEXT_SEED, certified_at(now_ms())).unwrap();
    let issuer = Certificate::open(next.issuer(), [&root().verifying_key()]).unwrap();
    for (tier, days) in [("measured-tpm", 31), ("software", 31), ("hardware", 0)] {
        let issued =
            next.issue_proof_after(Some(&last), (&key, NodeRole::Worker), tier, 8, now_ms()).unwrap();
        let begins_ms = Certificate::open(&issued, [&issuer.public_key]).unwrap().not_before_ms;
        assert_eq!((now_ms() - begins_ms) / DAY_MS, days, "{tier}");
        assert!(begins_ms >= issuer.not_before_ms);
    }
}
