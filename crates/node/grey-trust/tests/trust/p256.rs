//! Certificates for clients without Ed25519: roots that stay, and the certificate that each kind of client gets.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use grey_core::NodeRole;
use grey_proof::{Digest, SigningKey};
use grey_trust::{
    Authority, ClusterCertificate, IdentityHandle, TlsIdentity, certificate_request, certify_issuer,
    client_plane_config, p256_request,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConnection, SignatureScheme};

const DAY_MS: u64 = 24 * 3_600 * 1_000;

fn now_ms() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap()
}

fn root() -> SigningKey {
    SigningKey::from_seed([1; 32])
}

fn founded() -> Authority {
    Authority::found(&root(), [2; 32], now_ms() - DAY_MS).unwrap()
}

/// The authority of the next issuing key. An earlier version of Grey certifies no P-256 key.
fn next(seed: u8, is_earlier_version: bool) -> Authority {
    let (first, seed) = (founded(), [seed; 32]);
    let key = SigningKey::from_seed(seed).verifying_key();
    let request = (!is_earlier_version).then(|| p256_request(&seed).unwrap());
    let certified = certify_issuer(&root(), first.root(), &key, request.as_deref(), 2, now_ms()).unwrap();
    Authority::next(&first.cluster(), seed, first.root().to_vec(), certified, now_ms()).unwrap()
}

/// Whether a client that trusts `roots` accepts a server of this authority. Returns the certificates that it gets.
fn accepted(
    authority: &Authority,
    roots: &str,
    verifies: impl Fn(SignatureScheme) -> bool,
) -> Result<usize, rustls::Error> {
    let request = certificate_request(&[3; 32]).unwrap();
    let addresses = ["127.0.0.1".to_owned()];
    let chain = authority.issue_tls(&request, &Digest::of(b"s"), NodeRole::Server, &addresses, 3, now_ms());
    let node = IdentityHandle::new(&TlsIdentity::new([3; 32], chain.unwrap(), now_ms())).unwrap();
    let shown = ClusterCertificate::new(node);
    shown.issue(authority, &addresses, now_ms()).unwrap();
    let server = client_plane_config(Arc::new(shown)).unwrap();

    #[expect(deprecated, reason = "the product has the same provider")]
    let mut provider = rustls::crypto::ring::default_provider();
    let known = provider.signature_verification_algorithms;
    let mapping: Vec<_> = known.mapping.iter().filter(|(scheme, _)| verifies(*scheme)).copied().collect();
    provider.signature_verification_algorithms.mapping = mapping.leak();
    let mut store = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(roots.as_bytes()) {
        store.add(root.unwrap()).unwrap();
    }
    let client = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(store)
        .with_no_client_auth();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let mut client = ClientConnection::new(Arc::new(client), name)?;
    let mut server = ServerConnection::new(Arc::new(server))?;
    while client.is_handshaking() {
        let (mut up, mut down) = (Vec::new(), Vec::new());
        client.write_tls(&mut up).unwrap();
        let mut up = up.as_slice();
        while !up.is_empty() {
            server.read_tls(&mut up).unwrap();
            server.process_new_packets()?;
        }
        while server.wants_write() {
            server.write_tls(&mut down).unwrap();
        }
        let mut down = down.as_slice();
        while !down.is_empty() {
            client.read_tls(&mut down).unwrap();
            client.process_new_packets()?;
        }
    }
    Ok(client.peer_certificates().unwrap().len())
}

fn like_browser(scheme: SignatureScheme) -> bool {
    scheme != SignatureScheme::ED25519
}

#[test]
fn client_gets_certificate_whose_signature_it_verifies() {
    let authority = founded();
    let (own, p256) = (authority.root_pem(), authority.p256_root_pem().unwrap());
    // The node's chain has three certificates, and the other one has no root.
    assert_eq!(accepted(&authority, &own, |_| true), Ok(3));
    assert_eq!(accepted(&authority, &p256, like_browser), Ok(2));
    assert!(accepted(&authority, &own, like_browser).is_err());
    assert_eq!(accepted(&authority, &(own + &p256), |_| true), Ok(3));
}

#[test]
fn p256_root_stays_after_rekey_and_restore() {
    let p256 = founded().p256_root_pem().unwrap();
    let (rekeyed, restored) = (next(5, false), Authority::found(&root(), [6; 32], now_ms()).unwrap());
    for authority in [rekeyed, restored] {
        assert_eq!(authority.p256_root_pem().unwrap(), p256);
        assert_eq!(accepted(&authority, &p256, like_browser), Ok(2));
        assert!(authority.has_lasting_p256_root().unwrap());
        let read = Authority::decode(&authority.encode(), &authority.cluster()).unwrap();
        assert_eq!(read.p256_root_pem().unwrap(), p256);
    }
    let other = Authority::found(&SigningKey::from_seed([7; 32]), [2; 32], now_ms()).unwrap();
    assert!(accepted(&other, &p256, like_browser).is_err());
}

#[test]
fn issuing_key_of_earlier_version_is_p256_root_on_every_server() {
    let (here, there) = (next(5, true), next(5, true));
    let there = Authority::decode(&there.encode(), &there.cluster()).unwrap();
    let p256 = here.p256_root_pem().unwrap();
    assert!(!here.has_lasting_p256_root().unwrap());
    assert_eq!(accepted(&there, &p256, like_browser), Ok(1));
    assert!(accepted(&next(6, true), &p256, like_browser).is_err());
}

#[test]
fn request_for_other_kind_of_key_is_refused() {
    let (first, key) = (founded(), SigningKey::from_seed([5; 32]).verifying_key());
    for request in [certificate_request(&[5; 32]).unwrap(), b"no request".to_vec()] {
        assert!(certify_issuer(&root(), first.root(), &key, Some(&request), 2, now_ms()).is_err());
    }
}
