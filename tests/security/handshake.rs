//! Joins and renewals at a real server, with messages that `grey worker` never sends.

use grey_attest::{PlatformOffer, encode_platform};
use grey_core::{NodeRole, Tier};
use grey_proof::{Digest, SigningKey};
use grey_testkit::RunsGrey;
use grey_testkit::channel::connect_to_join;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{runtime, wait_until};
use grey_trust::join::{
    Accept, Evidence, Hello, JoinMessage, Reject, RejectCode, binding, software_evidence,
};
use grey_trust::{IdentityHandle, JoinToken, TlsIdentity, certificate_request, tls_key_of_seed};
use grey_wire::NodePlaneClient;
use tokio::sync::mpsc;

/// A node whose messages the test can change.
#[derive(Clone)]
struct Applicant {
    server: (Digest, String),
    seed: [u8; 32],
    hello: Hello,
    offer: Vec<u8>,
    /// A node with a certificate renews it.
    identity: Option<IdentityHandle>,
    /// Bytes in place of the hello, and a message in place of the evidence.
    first: Option<Vec<u8>>,
    second: Option<JoinMessage>,
    /// A secret in place of that of the connection.
    exporter: Option<[u8; 32]>,
}

impl Applicant {
    fn new(cluster: &TestCluster, name: &str) -> Applicant {
        let token: JoinToken = cluster.token("worker").parse().unwrap();
        let seed = Digest::of(name.as_bytes()).0;
        let hello = Hello {
            version: 1,
            token: Some(token.secret()),
            certificate_request: certificate_request(&seed).unwrap(),
            public_key: SigningKey::from_seed(seed).verifying_key().to_bytes(),
            role: NodeRole::Worker,
            name: name.to_owned(),
            address: String::new(),
        };
        let server = (token.cluster(), cluster.address(1).replace("https://", ""));
        Applicant {
            server,
            seed,
            hello,
            offer: Vec::new(),
            identity: None,
            first: None,
            second: None,
            exporter: None,
        }
    }

    fn joined(cluster: &TestCluster, name: &str) -> Applicant {
        let node = Applicant::new(cluster, name);
        let identity = TlsIdentity::new(node.seed, node.ask(|_| ()).unwrap().tls_chain, 0);
        Applicant { identity: Some(IdentityHandle::new(&identity).unwrap()), ..node }
    }

    /// The server's last answer to a changed copy of this node.
    fn ask(&self, change: impl FnOnce(&mut Applicant)) -> Result<Accept, Reject> {
        let mut changed = self.clone();
        change(&mut changed);
        runtime().block_on(changed.handshake())
    }

    async fn handshake(self) -> Result<Accept, Reject> {
        let (cluster, node) = (self.server.0, Digest::of(&self.hello.public_key));
        let (channel, exporter) =
            connect_to_join((cluster, &self.server.1), self.identity.as_ref()).await.unwrap();
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let send = |body: Vec<u8>, platform: Vec<u8>| {
            let message =
                grey_wire::JoinMessage { body: body.into(), platform: platform.into(), ..Default::default() };
            sender.send(message).unwrap();
        };
        send(self.first.unwrap_or(JoinMessage::Hello(self.hello).encode()), self.offer);
        let messages = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
        let mut client = NodePlaneClient::new(channel);
        let begun =
            if self.identity.is_some() { client.renew(messages).await } else { client.join(messages).await };
        let mut answers = begun.unwrap().into_inner();
        loop {
            let nonce = match JoinMessage::decode(&answers.message().await.unwrap().unwrap().body).unwrap() {
                JoinMessage::Challenge(challenge) => challenge.nonce,
                JoinMessage::Accept(accept) => return Ok(accept),
                JoinMessage::Reject(reject) => return Err(reject),
                other => panic!("{other:?}"),
            };
            let exporter = self.exporter.unwrap_or(exporter);
            let bound = binding(&cluster, &nonce, &node, &tls_key_of_seed(&self.seed), &exporter);
            let evidence =
                software_evidence(&SigningKey::from_seed(self.seed), Digest::ZERO, String::new(), &bound);
            send(self.second.clone().unwrap_or(JoinMessage::Evidence(evidence)).encode(), Vec::new());
        }
    }

    #[track_caller]
    fn is_refused(&self, code: RejectCode, reason: &str, change: impl FnOnce(&mut Applicant)) {
        let reject = self.ask(change).map(drop).expect_err(reason);
        assert!(reject.code == code && reject.detail.contains(reason), "{reject:?}");
    }
}

#[test]
fn wrong_handshake_is_refused_and_uses_up_no_token() {
    use RejectCode::{Malformed, NoEvidence, NotBound, Refused, Token, Version};
    let cluster = TestCluster::founded(1);
    let (node, nothing) = (Applicant::new(&cluster, "w1"), JoinMessage::Evidence(Evidence::None));
    node.is_refused(Malformed, "cannot be read", |node| node.first = Some(vec![0xff; 9]));
    node.is_refused(Malformed, "must be a hello", |node| node.first = Some(nothing.encode()));
    node.is_refused(Version, "the node version 2", |node| node.hello.version = 2);
    node.is_refused(Token, "is needed", |node| node.hello.token = None);
    node.is_refused(Token, "unknown", |node| node.hello.token = Some([0; 32]));
    node.is_refused(Token, "another role", |node| node.hello.role = NodeRole::Server);
    node.is_refused(Malformed, "evidence_malformed", |node| node.offer = vec![0xff]);
    node.is_refused(Malformed, "must send evidence", |node| {
        node.second = Some(JoinMessage::Hello(node.hello.clone()))
    });
    node.is_refused(NoEvidence, "evidence", |node| node.second = Some(nothing));
    node.is_refused(NotBound, "evidence", |node| node.exporter = Some([0; 32]));
    node.is_refused(NotBound, "evidence", |node| {
        node.hello.certificate_request = certificate_request(&[9; 32]).unwrap()
    });
    node.is_refused(Malformed, "certificate request", |node| node.hello.certificate_request.truncate(20));
    node.is_refused(Refused, "already belongs to a server", |node| node.hello.name = "s1".to_owned());
    node.is_refused(Refused, "name", |node| node.hello.name = "w\n1".to_owned());
    node.is_refused(Refused, "only for servers", |node| node.hello.address = "grey.example:1".to_owned());
    assert_eq!(cluster.rows(&["node", "list"]).len(), 1);
    // An offer of hardware that the policy does not verify raises no tier.
    let accept = node.ask(|node| node.offer = encode_platform(&PlatformOffer::Dcap)).unwrap();
    assert_eq!(accept.tier, Tier::Software);
}

#[test]
fn worker_renews_only_its_own_identity_and_only_until_it_is_blocked() {
    let cluster = TestCluster::founded(1);
    let (node, other) = (Applicant::joined(&cluster, "w1"), Applicant::joined(&cluster, "w2"));
    node.is_refused(RejectCode::Unknown, "another role", |node| node.hello.role = NodeRole::Server);
    node.is_refused(RejectCode::Unknown, "another node", |node| node.identity = other.identity);
    // A node whose answer was lost joins again with its used token. Only its key can do so.
    node.ask(|node| node.identity = None).unwrap();
    node.is_refused(RejectCode::NotBound, "evidence", |node| {
        (node.identity, node.hello.public_key) = (None, other.hello.public_key);
    });
    cluster.ok(&["node", "block", "w1"]);
    node.is_refused(RejectCode::Token, "used up", |node| node.identity = None);
    let token = Applicant::new(&cluster, "w1").hello.token;
    node.is_refused(RejectCode::Refused, "already belongs", |node| {
        (node.identity, node.hello.token) = (None, token)
    });
}

#[test]
fn renewal_gives_a_worker_no_certificate_for_a_host() {
    let (cluster, host) = (TestCluster::founded(1), "grey.example");
    let accept =
        Applicant::joined(&cluster, "w1").ask(|node| node.hello.address = format!("{host}:443")).unwrap();
    assert!(!String::from_utf8_lossy(&accept.tls_chain[0]).contains(host));
}

#[test]
fn renewal_is_audited_under_the_name_with_which_the_node_joined() {
    let cluster = TestCluster::founded(1);
    Applicant::joined(&cluster, "w1").ask(|node| node.hello.name = "founder".to_owned()).unwrap();
    let renewal = || {
        let records = cluster.rows(&["audit", "list", "--action", "node.renew"]);
        records.into_iter().find(|record| record["target"].as_str().unwrap().contains("w1"))
    };
    wait_until("the renewal is recorded", || renewal().is_some());
    assert_eq!(renewal().unwrap()["actor"], "w1");
}

#[test]
fn worker_that_renews_without_pause_is_held_back_alone() {
    let cluster = TestCluster::founded(1);
    let (node, other) = (Applicant::joined(&cluster, "w1"), Applicant::joined(&cluster, "w2"));
    let reject = (0..100).find_map(|_| node.ask(|_| ()).err()).expect("renewals have a limit");
    assert!(reject.code == RejectCode::Unavailable && reject.detail.contains("20 renewals"), "{reject:?}");
    other.ask(|_| ()).unwrap();
}
