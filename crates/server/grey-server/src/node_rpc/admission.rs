//! The handshake that admits a node or renews its certificate: hello, challenge, evidence, accept or reject.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use bytes::Bytes;
use grey_api::ErrorCode;
use grey_core::{
    AdmitNode, Answer, AppraiseNode, Command, NewNode, NodeAppraisal, NodeRole, NodeStanding, Presence,
    RenewNode, Requester, SetSpare, State, Tier, audit_text,
};
use grey_node::clock::wall_ms;
use grey_node::credentials::{Issuing, RenewalLimit, kept};
use grey_node::membership::{MembershipView, Role};
use grey_node::node_client::{CHALLENGE_TIMEOUT, JOIN_VERSION, encode_message};
use grey_node::random::random;
use grey_node::spawn::spawn_future;
use grey_proof::{Digest, Envelope, RootClass, VerifyingKey};
use grey_replica::{Replica, ReplicaError};
use grey_trust::join::{
    Accept, Challenge, Evidence, Hello, JoinMessage as Said, Reject, RejectCode, ServerAddress, binding,
    verify_claim,
};
use grey_trust::tls_key;
use grey_wire::JoinMessage;
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::appraisal::{PlatformCheck, PolicyInForce};
use super::connection::Connection;
use crate::audit::RefusalTally;
use crate::messages::{Message, ProposalOutcome};

/// Timeout for a node's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);

/// Admits nodes while this server is the leader.
pub struct Admission {
    cluster: Digest,
    control: Sender<Message>,
    membership: watch::Receiver<Arc<MembershipView>>,
    role: watch::Receiver<Role>,
    issuing: Arc<Issuing>,
    refusals: Arc<RefusalTally>,
    class: RootClass,
    /// Held from the check that a name is free until the node with that name is committed.
    naming: Mutex<()>,
    renewals: RenewalLimit,
}

fn reject(code: RejectCode, detail: impl ToString) -> Reject {
    Reject { code, detail: detail.to_string(), leader: None }
}

fn internal(detail: impl ToString) -> Reject {
    reject(RejectCode::Unavailable, detail)
}

/// The identity of the requesting node.
#[derive(Clone, Copy)]
enum Asking {
    /// A new node, with the digest of its join token.
    Joining(Digest),
    /// A node of the cluster, with its identity.
    Renewing(Digest),
}

/// A node whose hello is accepted.
struct Applicant {
    hello: Hello,
    key: VerifyingKey,
    asking: Asking,
    is_spare: bool,
    /// The challenge of this handshake.
    nonce: [u8; 32],
}

/// The facts that the log records about a node with valid evidence.
struct Granted {
    tls_key: Digest,
    tier: Tier,
    evidence: Digest,
    serial: u64,
}

impl Applicant {
    /// Checked before the token is used, so that the node can retry with it.
    fn check(&self, known: &Known) -> Result<(), Reject> {
        if let (Asking::Joining(_), Some(namesake)) = (&self.asking, &known.namesake) {
            return Err(reject(RejectCode::Refused, namesake));
        }
        Ok(())
    }

    /// The command that admits the node, or renews its certificate.
    fn command(&self, granted: Granted, issued: &Issued) -> Command {
        let Granted { tls_key, tier, evidence, serial } = granted;
        let (hello, nonce, certificate) = (&self.hello, self.nonce, (issued.id, issued.encoded.clone()));
        match self.asking {
            Asking::Joining(token) => Command::AdmitNode(AdmitNode {
                token,
                nonce,
                node: NewNode {
                    node: self.key.id(),
                    public_key: hello.public_key,
                    tls_key,
                    name: hello.name.clone(),
                    role: hello.role,
                    address: hello.address.clone(),
                    tier,
                    evidence,
                    serial,
                    certificate,
                },
                wall_ms: wall_ms(),
            }),
            Asking::Renewing(node) => Command::RenewNode(RenewNode {
                node,
                nonce,
                tls_key,
                tier,
                evidence,
                serial,
                certificate: issued.is_new.then_some(certificate),
                wall_ms: wall_ms(),
            }),
        }
    }
}

/// Sends the challenge. Returns the node's evidence of its software, and that of its hardware.
async fn challenge(
    stream: &mut Streaming<JoinMessage>,
    sender: &mpsc::Sender<Result<JoinMessage, Status>>,
    nonce: [u8; 32],
    for_platform: Vec<u8>,
) -> Result<(Evidence, Bytes), Reject> {
    let expires_ms = u64::try_from(CHALLENGE_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
    let challenge = encode_message(&Said::Challenge(Challenge { nonce, expires_ms }));
    let sent = sender.send(Ok(JoinMessage { platform: for_platform.into(), ..challenge })).await;
    sent.map_err(|_| internal("the node closed the connection"))?;
    let answer = message(stream, CHALLENGE_TIMEOUT).await?;
    match read(&answer)? {
        Said::Evidence(evidence) => Ok((evidence, answer.platform)),
        _ => Err(reject(RejectCode::Malformed, "the node must send evidence at this point")),
    }
}

impl Admission {
    pub fn new(
        cluster: Digest,
        control: Sender<Message>,
        membership: watch::Receiver<Arc<MembershipView>>,
        role: watch::Receiver<Role>,
        issuing: Arc<Issuing>,
        refusals: Arc<RefusalTally>,
        class: RootClass,
    ) -> Admission {
        let (naming, renewals) = (Mutex::new(()), RenewalLimit::default());
        Admission { cluster, control, membership, role, issuing, refusals, class, naming, renewals }
    }

    /// Handles the handshake of a node that joins.
    pub fn join(
        self: Arc<Self>,
        connection: Connection,
        stream: Streaming<JoinMessage>,
    ) -> ReceiverStream<Result<JoinMessage, Status>> {
        self.converse(connection, stream, false)
    }

    /// Handles the handshake of a node of the cluster that renews its certificate.
    pub(crate) fn renew(
        self: Arc<Self>,
        connection: Connection,
        stream: Streaming<JoinMessage>,
    ) -> ReceiverStream<Result<JoinMessage, Status>> {
        self.converse(connection, stream, true)
    }

    fn converse(
        self: Arc<Self>,
        connection: Connection,
        mut stream: Streaming<JoinMessage>,
        renews: bool,
    ) -> ReceiverStream<Result<JoinMessage, Status>> {
        let (sender, receiver) = mpsc::channel(2);
        spawn_future(async move {
            let answer = match self.decide(&connection, &mut stream, &sender, renews).await {
                Ok(accept) => Said::Accept(accept),
                Err(reject) => {
                    if !matches!(reject.code, RejectCode::NotLeader | RejectCode::Unavailable) {
                        self.record_refusal(&connection, renews, &reject);
                    }
                    tracing::info!(remote = %connection.remote, code = ?reject.code, detail = reject.detail, "a join request was refused");
                    Said::Reject(reject)
                }
            };
            // A requester that has disconnected needs no answer.
            drop(sender.send(Ok(encode_message(&answer))).await);
        });
        ReceiverStream::new(receiver)
    }

    /// Refusals of the cluster's nodes have their own code, so that they share no record with those of strangers.
    fn record_refusal(&self, connection: &Connection, renews: bool, reject: &Reject) {
        let membership = self.membership.borrow().clone();
        match connection.tls_key.and_then(|key| membership.node_of_key(&key)).filter(|_| renews) {
            Some(row) => {
                let action = format!("renew a certificate: {}", reject.detail);
                let requester = requester(connection, audit_text(&row.name));
                self.refusals.count_as(requester, audit_text(&action), "renewal_refused");
            }
            None => {
                let action = if renews { "renew a certificate" } else { "join" };
                self.refusals.count(requester(connection, ""), action, ErrorCode::Unauthorized);
            }
        }
    }

    async fn decide(
        &self,
        connection: &Connection,
        stream: &mut Streaming<JoinMessage>,
        sender: &mpsc::Sender<Result<JoinMessage, Status>>,
        renews: bool,
    ) -> Result<Accept, Reject> {
        let (applicant, offer) = self.greet(connection, stream, renews).await?;
        let (platform_check, platform_challenge) = PlatformCheck::begin(self.trust_policy().await?, &offer)?;
        let Applicant { hello, key, asking, nonce, .. } = &applicant;
        let (evidence, platform) = challenge(stream, sender, *nonce, platform_challenge).await?;
        let serial = u64::from_le_bytes(first_eight(&random().map_err(internal)?)) >> 12;
        let naming = match asking {
            Asking::Joining(_) => Some(self.naming.lock().await),
            Asking::Renewing(_) => None,
        };
        let known = self.known(key.id(), *asking, hello.name.clone()).await?;
        applicant.check(&known)?;
        let (chain, tls_key) = self.issue_tls(hello, key, serial, known.issuer)?;
        let bound = binding(&self.cluster, nonce, &key.id(), &tls_key, &connection.exporter);
        let evidence_digest = verify_claim(&evidence, &bound, &hello.public_key)
            .map_err(|code| reject(code, "the server refused the node's evidence"))?;
        if let Asking::Renewing(node) = asking {
            self.renewals.count(*node, Instant::now()).map_err(internal)?;
        }
        let is_recorded = known.records_appraisals;
        let (tier, appraisal) = platform_check.finish(&evidence, &platform, &bound);
        let requester = requester(connection, &hello.name);
        let tier = match tier {
            Ok(tier) => tier,
            Err(refused) => {
                if let (Asking::Renewing(node), true) = (asking, is_recorded) {
                    self.record_appraisal(*node, appraisal, &known, requester).await?;
                }
                return Err(refused);
            }
        };
        let certified = grey_proof::tier_with_owner(appraisal.certified_tier(), known.owner.as_deref());
        let issued = self.issue_proof(hello, key, &certified, serial, &known)?;
        let command =
            applicant.command(Granted { tls_key, tier, evidence: evidence_digest, serial }, &issued);
        let server = self.propose(command.requested_by(requester.clone())).await?;
        drop(naming);
        if is_recorded {
            // Proposed before the accept message, so that a node never runs tasks without its record.
            self.record_appraisal(key.id(), appraisal, &known, requester.clone()).await?;
        }
        if applicant.is_spare && !known.is_spare {
            // Proposed before the accept message: until then, the node has no data and cannot become a voter.
            let spare = SetSpare { node: key.id(), spare: true, replaces: None };
            self.propose(Command::SetSpare(spare).requested_by(requester)).await?;
        }
        let membership = self.membership.borrow().clone();
        let servers = membership.servers().map(|place| ServerAddress {
            number: place.number,
            address: place.address,
            tls_key: place.tls_key,
        });
        let (node, remote) = (key.id(), connection.remote);
        if renews {
            tracing::info!(%node, name = hello.name, %remote, "a node renewed its certificate");
        } else {
            tracing::info!(%node, name = hello.name, role = ?hello.role, %remote, "a node joined");
        }
        Ok(Accept {
            cluster: self.cluster,
            server: server.or_else(|| membership.node(&node)?.server),
            tls_chain: chain,
            certificate: issued.encoded,
            issuer: issued.issuer,
            servers: servers.collect(),
            tier,
        })
    }

    /// Reads and checks the hello. Also returns the kinds of hardware evidence that the node offers.
    async fn greet(
        &self,
        connection: &Connection,
        stream: &mut Streaming<JoinMessage>,
        renews: bool,
    ) -> Result<(Applicant, Bytes), Reject> {
        let first = message(stream, HELLO_TIMEOUT).await?;
        let Said::Hello(mut hello) = read(&first)? else {
            return Err(reject(RejectCode::Malformed, "the first message must be a hello"));
        };
        let is_spare = first.spare && hello.role == NodeRole::Server && !renews;
        if hello.version != JOIN_VERSION {
            let detail = format!(
                "this server supports version {JOIN_VERSION} of the join protocol, and the node version {}",
                hello.version
            );
            return Err(reject(RejectCode::Version, detail));
        }
        self.must_lead()?;
        let key = VerifyingKey::from_bytes(&hello.public_key)
            .map_err(|error| reject(RejectCode::Malformed, format!("the node's key: {error}")))?;
        let asking = self.asking(connection, &hello, &key, renews)?;
        if let Asking::Renewing(node) = &asking
            && let Some(row) = self.membership.borrow().node(node)
        {
            // The name becomes the actor of audit records, so a node must not choose another one.
            hello.name.clone_from(&row.name);
        }
        let nonce = random().map_err(internal)?;
        Ok((Applicant { hello, key, asking, is_spare, nonce }, first.platform))
    }

    async fn trust_policy(&self) -> Result<PolicyInForce, Reject> {
        // Parsed here, because the control thread must not wait for it.
        let row = self.read(|state| state.trust_policy().cloned()).await?;
        PolicyInForce::of(row.as_ref(), self.class).map_err(internal)
    }

    /// Stores the verdict on a node's evidence. After a refusal the node gets no tasks.
    async fn record_appraisal(
        &self,
        node: Digest,
        appraisal: NodeAppraisal,
        known: &Known,
        requester: Requester,
    ) -> Result<(), Reject> {
        // Nodes renew and retry, and only another verdict changes anything.
        if known.appraisal.as_ref().is_some_and(|last| is_same_verdict(last, &appraisal)) {
            return Ok(());
        }
        let appraised = Command::AppraiseNode(AppraiseNode { node, appraisal });
        self.propose(appraised.requested_by(requester)).await.map(drop)
    }

    fn must_lead(&self) -> Result<(), Reject> {
        let role = *self.role.borrow();
        if role.leads {
            return Ok(());
        }
        let membership = self.membership.borrow().clone();
        let leader =
            membership.servers().find(|place| place.number == role.leader).map(|place| place.address);
        Err(Reject { code: RejectCode::NotLeader, detail: "this server does not lead".to_owned(), leader })
    }

    fn asking(
        &self,
        connection: &Connection,
        hello: &Hello,
        key: &VerifyingKey,
        renews: bool,
    ) -> Result<Asking, Reject> {
        if !renews {
            let secret = hello.token.as_ref();
            let secret = secret.ok_or_else(|| reject(RejectCode::Token, "a join token is needed"))?;
            // The state decides whether the token is valid. This early check only shortens the handshake.
            let (id, is_admitted) = (Digest::of(secret), self.is_admitted(&key.id(), hello.role));
            return match self.membership.borrow().join_token(&id) {
                _ if is_admitted => Ok(Asking::Renewing(key.id())),
                Some(row) if row.role == hello.role => Ok(Asking::Joining(id)),
                Some(_) => Err(reject(RejectCode::Token, "the join token is for another role")),
                None => Err(reject(RejectCode::Token, "the join token is unknown, used up or expired")),
            };
        }
        let membership = self.membership.borrow().clone();
        let row = connection.tls_key.and_then(|key| membership.node_of_key(&key).cloned());
        let row =
            row.ok_or_else(|| reject(RejectCode::Unknown, "the node does not belong to this cluster"))?;
        if row.standing == NodeStanding::Blocked {
            return Err(reject(RejectCode::Blocked, "the node is blocked"));
        }
        if row.node != key.id() || row.role != hello.role {
            return Err(reject(
                RejectCode::Unknown,
                "the certificate belongs to another node, or to another role",
            ));
        }
        Ok(Asking::Renewing(row.node))
    }

    /// Whether the node was admitted, and only the answer was lost, as when the leader changes. Its token may be used up
    /// then. Its evidence has to prove that it has the key of that node.
    fn is_admitted(&self, node: &Digest, role: NodeRole) -> bool {
        let membership = self.membership.borrow();
        let row = membership.node(node);
        row.is_some_and(|row| row.standing == NodeStanding::Admitted && row.role == role)
    }

    /// Reads the facts for a decision, with everything that was committed before.
    async fn known(&self, node: Digest, asking: Asking, name: String) -> Result<Known, Reject> {
        let read = move |state: &State| {
            let current = state.issuing_authority().and_then(|row| row.current.as_ref());
            let last = state.node(&node).and_then(|row| row.certificates.last());
            let last = last.and_then(|id| state.certificate(id)).map(|(_, bytes)| bytes.to_vec());
            let namesake = namesake(state, &node, &name);
            Known {
                issuer: current.map(|current| current.issuer),
                last,
                owner: match asking {
                    Asking::Joining(token) => {
                        state.worker_token(&token).and_then(|row| row.terms.added.owner.clone())
                    }
                    Asking::Renewing(node) => state.owner_of(&node).map(str::to_owned),
                },
                namesake,
                records_appraisals: state.records_appraisals(),
                is_spare: state.is_spare(&node),
                appraisal: state.appraisal_of(&node).cloned(),
            }
        };
        self.read(read).await
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, Reject> {
        let (reply, answer) = oneshot::channel();
        let read = Box::new(move |replica: Result<&Replica, ReplicaError>| {
            // A requester that has disconnected needs no answer.
            drop(reply.send(replica.map(|replica| read(replica.state()))));
        });
        self.control.send(Message::ReadLinearizable(read)).map_err(|_| internal("the server is stopping"))?;
        answer.await.map_err(|_| internal("the server is stopping"))?.map_err(internal)
    }

    fn issue_tls(
        &self,
        hello: &Hello,
        key: &VerifyingKey,
        serial: u64,
        issuer: Option<Digest>,
    ) -> Result<(Vec<Vec<u8>>, Digest), Reject> {
        let host = hello.address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']).to_owned());
        let addresses: Vec<String> = host.into_iter().filter(|host| !host.is_empty()).collect();
        let (request, node) = (&hello.certificate_request, key.id());
        let issued = self.issuing.with(issuer, |authority| {
            authority.issue_tls(request, &node, hello.role, &addresses, serial, wall_ms())
        });
        let chain = issued.map_err(internal)?.map_err(|error| reject(RejectCode::Malformed, error))?;
        let leaf = chain.first().ok_or_else(|| internal("no certificate was issued"))?;
        let leaf_key = tls_key(leaf).map_err(internal)?;
        Ok((chain, leaf_key))
    }

    /// A certificate of the node's proof key. The node keeps its last one until the issuing key or its tier changes:
    /// proofs of its statements need the certificate, and the state stores at most `NODE_CERTIFICATES` per node.
    fn issue_proof(
        &self,
        hello: &Hello,
        key: &VerifyingKey,
        tier: &str,
        serial: u64,
        known: &Known,
    ) -> Result<Issued, Reject> {
        let last: Option<Envelope> = known.last.as_ref().and_then(|last| serde_json::from_slice(last).ok());
        let issued = self.issuing.with(known.issuer, |authority| {
            let issuer = authority.issuer().clone();
            match last.as_ref().filter(|last| {
                authority.vouches_for(last, tier) && !authority.is_dated_ahead(last, wall_ms())
            }) {
                Some(last) => Ok((last.clone(), issuer, false)),
                None => {
                    let made = authority.issue_proof_after(
                        last.as_ref(),
                        (key, hello.role),
                        tier,
                        serial,
                        wall_ms(),
                    );
                    made.map(|made| (made, issuer, true))
                }
            }
        });
        let (envelope, issuer, is_new) = issued.map_err(internal)?.map_err(internal)?;
        let (id, encoded) = kept(&envelope).map_err(internal)?;
        Ok(Issued { id, encoded, issuer: serde_json::to_vec(&issuer).map_err(internal)?, is_new })
    }

    async fn propose(&self, command: Command) -> Result<Option<u64>, Reject> {
        let (reply, answer) = oneshot::channel();
        let proposed = self.control.send(Message::Propose(command, Instant::now(), reply));
        proposed.map_err(|_| internal("the server is stopping"))?;
        match answer.await {
            Ok(ProposalOutcome::Applied(Ok(Answer::Admitted { server }), _)) => Ok(server),
            Ok(ProposalOutcome::Applied(Ok(_), _)) => Ok(None),
            Ok(ProposalOutcome::Applied(Err(rejection), _)) => Err(reject(RejectCode::Refused, rejection)),
            Ok(ProposalOutcome::Refused(error)) => Err(internal(error)),
            Ok(ProposalOutcome::Unknown) | Err(_) => {
                Err(internal("the server lost the leadership; try again"))
            }
        }
    }
}

/// A node that asks for admission, as its audit record names it.
fn requester(connection: &Connection, name: &str) -> Requester {
    Requester {
        name: name.to_owned(),
        role: if name.is_empty() { "" } else { "node" }.to_owned(),
        tenant: None,
        origin: connection.remote.ip().to_string(),
        request: String::new(),
        wall_ms: wall_ms(),
    }
}

struct Issued {
    id: Digest,
    encoded: Vec<u8>,
    issuer: Vec<u8>,
    /// Whether the state does not have the certificate yet.
    is_new: bool,
}

/// Facts of the state about the issuing key and a node.
struct Known {
    /// The current issuing key, where the state names one.
    issuer: Option<Digest>,
    /// The node's last certificate of its proof key.
    last: Option<Vec<u8>>,
    /// The owner that the node's join token names.
    owner: Option<String>,
    /// The reason why the node cannot have its name, if there is one.
    namesake: Option<String>,
    records_appraisals: bool,
    is_spare: bool,
    /// The last verdict on the node's evidence.
    appraisal: Option<NodeAppraisal>,
}

/// Whether two verdicts differ only in their time.
fn is_same_verdict(last: &NodeAppraisal, next: &NodeAppraisal) -> bool {
    *last == NodeAppraisal { wall_ms: last.wall_ms, ..next.clone() }
}

/// The reason why a node cannot have a name, if there is one: people and commands address nodes by name. Blocked nodes
/// and lost workers do not keep theirs, so that a worker that lost its disk can join again under the same name. A lost
/// server still votes, and has to be removed first.
fn namesake(state: &State, node: &Digest, name: &str) -> Option<String> {
    let lost = |of: &Digest| {
        let worker = state.workers().iter().find(|(_, worker)| worker.node == *of);
        worker.is_some_and(|(_, worker)| worker.presence == Presence::Lost)
    };
    let taken = state.nodes().find(|row| {
        row.name == name && row.node != *node && row.standing != NodeStanding::Blocked && !lost(&row.node)
    });
    taken.map(|row| {
        format!(
            "the name {name} already belongs to a {} of the cluster, node {}. Choose another name with \
             --name, or remove that node first (`grey node remove`). The token was not used up",
            row.role.name(),
            row.node
        )
    })
}

fn first_eight(bytes: &[u8; 32]) -> [u8; 8] {
    let [a, b, c, d, e, f, g, h, ..] = *bytes;
    [a, b, c, d, e, f, g, h]
}

fn read(message: &JoinMessage) -> Result<Said, Reject> {
    Said::decode(&message.body).map_err(|_| reject(RejectCode::Malformed, "a message cannot be read"))
}

async fn message(stream: &mut Streaming<JoinMessage>, within: Duration) -> Result<JoinMessage, Reject> {
    match tokio::time::timeout(within, stream.message()).await {
        Ok(Ok(Some(message))) => Ok(message),
        Ok(Ok(None)) => Err(reject(RejectCode::Malformed, "the node closed the connection early")),
        Ok(Err(status)) => Err(internal(status.message())),
        Err(_) => Err(reject(RejectCode::Expired, "the node did not answer in time")),
    }
}
