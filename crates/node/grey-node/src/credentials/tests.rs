//! Credentials with damaged files, and a node whose server gives unusual answers.

use std::convert::Infallible;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use grey_core::{NodeRole, Tier};
use grey_proof::{RootClass, SigningKey};
use grey_trust::join::{Accept, Evidence, JoinMessage, Reject, RejectCode};
use grey_trust::{IdentityHandle, JoinToken, server_config};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use prost::Message;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::config::{CertificateFiles, Configuration};
use crate::error::NodeError;
use crate::membership::RenewalCall;
use crate::node_client::{ClusterLink, Joining, canned_response, encode_message};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The directory of a first server with this address.
fn founded(address: &str) -> (TempDir, NodeCredentials) {
    let directory = tempfile::tempdir().unwrap();
    let mut configuration: Configuration = format!("[server]\nadvertise = '{address}'").parse().unwrap();
    configuration.set(&["server", "data_dir"], directory.path().to_str().unwrap());
    crate::found::found(&configuration.server().unwrap(), RootClass::Production).unwrap();
    let credentials = NodeCredentials::open(directory.path(), NodeRole::Server).unwrap().unwrap();
    (directory, credentials)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, NodeError>, reason: &str) {
    let error = result.err().expect(reason).to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn node_names_its_damaged_file_and_replaces_no_lost_key() {
    let (directory, _) = founded("127.0.0.1:1");
    let open = || NodeCredentials::open(directory.path(), NodeRole::Server)?.unwrap().authority();
    assert_refused(NodeCredentials::open(directory.path(), NodeRole::Worker), "the data of a server");
    for name in ["node.json", "node.key", "tls.chain", "authority.key"] {
        let path = directory.path().join(name);
        let content = fs::read(&path).unwrap();
        fs::write(&path, &content[..content.len() / 2]).unwrap();
        assert_refused(open(), &format!("{name} is damaged"));
        fs::remove_file(&path).unwrap();
        if ["node.key", "tls.chain"].contains(&name) {
            assert_refused(open(), &format!("{name} is damaged: it is missing"));
        }
        fs::create_dir(&path).unwrap();
        assert_refused(open(), "cannot read");
        fs::remove_dir(&path).unwrap();
        fs::write(&path, content).unwrap();
    }
    assert!(open().unwrap().is_some());
}

#[test]
fn local_cluster_signs_only_with_the_key_of_its_certificates() {
    let directory = tempfile::tempdir().unwrap();
    let open = || Identity::open(directory.path(), 1_000_000_000).map(|identity| identity.signer.node);
    let (node, aside) = (open().unwrap(), directory.path().join("aside"));
    for name in ["root.key", "node.key"] {
        let path = directory.path().join(name);
        fs::rename(&path, &aside).unwrap();
        assert_refused(open(), name);
        assert!(!path.exists());
        fs::rename(&aside, &path).unwrap();
    }
    assert_eq!(open().unwrap(), node);
    fs::write(directory.path().join("node.key"), "ab".repeat(32)).unwrap();
    assert_refused(open(), "it is not the key of certificates.json");
    fs::write(directory.path().join("certificates.json"), "{").unwrap();
    assert_refused(open(), "certificates.json is damaged");
}

#[tokio::test]
async fn server_ignores_a_damaged_next_issuing_key_and_refuses_a_foreign_one() {
    let ((directory, credentials), (_other, foreign)) = (founded("127.0.0.1:1"), founded("127.0.0.1:1"));
    let (link, _) = ClusterLink::new(credentials.cluster(), &credentials.tls, Vec::new()).unwrap();
    let open = || Issuing::open(&credentials, watch::channel(Arc::default()).1, link.servers()).unwrap();
    fs::write(directory.path().join("authority.next"), "damaged").unwrap();
    let issuing = open();
    assert!(issuing.is_complete());
    assert!(issuing.keep(&foreign.authority().unwrap().unwrap().encode()).is_err());
    // A key that the state does not name issues nothing.
    assert!(issuing.with(credentials.issuer().ok(), |_| ()).is_ok());
    assert!(issuing.with(foreign.issuer().ok(), |_| ()).unwrap_err().contains("still fetching"));
    fs::remove_file(directory.path().join("authority.key")).unwrap();
    assert!(open().status().is_none() && open().encoded().is_none());
}

#[test]
fn unusable_certificate_for_clients_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let files =
        CertificateFiles { certificate: directory.path().join("a.pem"), key: directory.path().join("a.key") };
    assert_refused(follow_certificate(files.clone(), Default::default()), "cannot read");
    fs::write(&files.key, "no key").unwrap();
    for (bytes, reason) in [(1024 * 1024, "cannot be used"), (1024 * 1024 + 1, "more than 1048576 bytes")] {
        fs::write(&files.certificate, vec![b'a'; bytes]).unwrap();
        assert_refused(follow_certificate(files.clone(), Default::default()), reason);
    }
}

/// A server whose answers the test gives, and a link to it.
struct Scripted {
    directory: TempDir,
    address: String,
    link: ClusterLink,
    calls: mpsc::UnboundedReceiver<oneshot::Sender<JoinMessage>>,
}

impl Scripted {
    async fn start() -> (Scripted, NodeCredentials) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (directory, credentials) = founded(&address);
        let (link, _) =
            ClusterLink::new(credentials.cluster(), &credentials.tls, credentials.servers()).unwrap();
        let tls = server_config(&link.trust, &IdentityHandle::new(&credentials.tls).unwrap()).unwrap();
        let (acceptor, (called, calls)) = (TlsAcceptor::from(Arc::new(tls)), mpsc::unbounded_channel());
        let service = hyper::service::service_fn(move |_| {
            let (reply, answer) = oneshot::channel::<JoinMessage>();
            called.send(reply).unwrap();
            async move {
                let message = encode_message(&answer.await.unwrap()).encode_to_vec();
                Ok::<_, Infallible>(canned_response(&[&message]))
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(stream) = acceptor.accept(stream).await else { continue };
                let (stream, service) = (TokioIo::new(stream), service.clone());
                tokio::spawn(async move {
                    let http = Builder::new(TokioExecutor::new());
                    drop(http.serve_connection(stream, service).await);
                });
            }
        });
        (Scripted { directory, address, link, calls }, credentials)
    }

    async fn next_call(&mut self) -> oneshot::Sender<JoinMessage> {
        tokio::time::timeout(TIMEOUT, self.calls.recv()).await.expect("the node asks again").unwrap()
    }
}

fn worker() -> Joining {
    Joining {
        role: NodeRole::Worker,
        name: "w1".to_owned(),
        address: String::new(),
        is_spare: false,
        key: SigningKey::from_seed([1; 32]),
        tls_seed: [2; 32],
        measurement: Default::default(),
        platform: Default::default(),
    }
}

fn rejection(code: RejectCode, leader: Option<String>) -> JoinMessage {
    JoinMessage::Reject(Reject { code, detail: format!("{code:?}"), leader })
}

#[tokio::test]
async fn joining_node_follows_the_leader_and_retries_until_a_refusal_is_final() {
    let (mut server, credentials) = Scripted::start().await;
    let (dialler, addresses) = (server.link.dialler.clone(), [server.address.clone()]);
    let token = JoinToken::new(credentials.cluster(), [3; 32]);
    let answering = async {
        for answer in [
            rejection(RejectCode::NotLeader, Some(server.address.clone())),
            rejection(RejectCode::Unavailable, None),
            JoinMessage::Evidence(Evidence::None),
            rejection(RejectCode::Token, None),
        ] {
            server.next_call().await.send(answer).unwrap();
        }
    };
    let joining = worker();
    let (entered, ()) = tokio::join!(joining.enter(&dialler, &addresses, &token), answering);
    assert_refused(entered, "refused to admit this node: Token");
}

#[tokio::test]
async fn first_renewal_waits_for_a_verdict_and_stores_no_unusable_certificate() {
    let (mut server, credentials) = Scripted::start().await;
    let chain = server.directory.path().join("tls.chain");
    let (before, certificate) = (fs::read(&chain).unwrap(), kept(credentials.certificate()).unwrap().1);
    let without_chain = Accept {
        cluster: credentials.cluster(),
        server: None,
        tls_chain: Vec::new(),
        issuer: certificate.clone(),
        certificate,
        servers: Vec::new(),
        tier: Tier::Software,
    };
    let is_appraised = Arc::new(AtomicBool::new(false));
    let first = FirstRenewal { has_registered: Arc::new(true.into()), is_appraised: is_appraised.clone() };
    let renewal =
        Renewal::new(credentials, worker(), server.link.clone(), Box::new(|_| panic!("it is used")));
    let answering = async {
        for answer in [
            rejection(RejectCode::NotLeader, None),
            JoinMessage::Evidence(Evidence::None),
            rejection(RejectCode::Unavailable, None),
            JoinMessage::Accept(without_chain),
        ] {
            let call = server.next_call().await;
            assert!(!is_appraised.load(Ordering::Acquire), "before {answer:?}");
            call.send(answer).unwrap();
        }
        while !is_appraised.load(Ordering::Acquire) {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = renewal.run(watch::channel(RenewalCall::default()).1, Some(first)) => panic!("renewals have ended"),
        answered = tokio::time::timeout(TIMEOUT, answering) => answered.unwrap(),
    }
    assert_eq!(fs::read(&chain).unwrap(), before);
}
