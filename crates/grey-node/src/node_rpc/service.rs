//! The RPC service of a server for other nodes. Each call checks the rights of the caller by the key of its connection.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use grey_core::{AttemptId, Epoch, NodeRole, NodeRow, NodeStanding, State, TaskId, limits};
use grey_proof::{Digest, VerifyingKey};
use grey_replica::{OutgoingMessage, Peer, PeerMessage};
use grey_wire::{
    AuthorityReply, AuthorityRequest, BlobPiece, BlobScan, CheckRequest, CosignReply, CosignRequest,
    ExecPiece, FetchBlobRequest, GatherReply, GatherRequest, GatheredFile, Hello, JoinMessage,
    KeepAuthorityReply, KeepAuthorityRequest, NamedSecretsKeyRequest, NodePlane, PartAddress,
    ReadPartRequest, ReplicateReply, ReplicateRequest, STREAMS_VERSION, SecretValue, SecretsKeyReply,
    SecretsKeyRequest, SecretsReply, SecretsRequest, ServerAddress, ServersReply, ServersRequest,
    SnapshotRequest, Standing, StandingReply, StandingRequest, StateHash, StateHashesReply,
    StateHashesRequest, StoreBlobReply, WorkReply, WorkRequest, WorkerAddressesReply, WorkerAddressesRequest,
    WritePartRequest, check_hello, decode_digest, decode_from_worker, decode_report_v2, decode_stage,
    decode_version, encode_to_worker, replicate_request, work_request,
};
use tokio::sync::mpsc::{Sender as Channel, UnboundedReceiver, channel, unbounded_channel};
use tokio::sync::{Semaphore, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::admission::Admission;
use super::listener::Connection;
use super::server_links::next_connection;
use super::worker_addresses::WorkerAddresses;
use crate::blobs::{Blobs, BlobsError};
use crate::credentials::Issuing;
use crate::error::GatherError;
use crate::membership::{MembershipView, RenewalCall, ServerPlace};
use crate::messages::{Message, PeerEvent, Role};
use crate::node_client::{NotTaken, Servers, pieces_of, say};
use crate::proofs::Cosigner;
use crate::remote_logs::{Asked, Connected, RemoteLogs, Unanswered};
use crate::secrets::Vault;
use crate::server::agreement::own_hashes;
use crate::server::worker_versions::WorkerVersions;
use crate::server::{SnapshotSource, stream};
use crate::worker::Gatherer;

/// Timeout for the first message on a stream.
const FIRST_MESSAGE: Duration = Duration::from_secs(5);
/// Messages to a worker that wait to be sent.
const WORKER_QUEUE_LENGTH: usize = 64;
/// How often the server checks whether a worker with too many unanswered requests has room for another one.
const ROOM_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The most requests for the standing of a node in flight; a node sends one every few seconds while it has reason to.
pub(crate) const MAX_STANDING_REQUESTS: usize = 4;
/// The longest pause between 2 pieces of a blob that a node sends.
const NEXT_PIECE: Duration = Duration::from_secs(30);

type Answer<T> = Result<Response<T>, Status>;
type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The node plane of a server.
pub(crate) struct Plane {
    pub(crate) cluster: Digest,
    pub(crate) control: Sender<Message>,
    pub(crate) membership: watch::Receiver<Arc<MembershipView>>,
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) snapshots: SnapshotSource,
    pub(crate) remote_logs: Arc<RemoteLogs>,
    pub(crate) gatherer: Gatherer,
    pub(crate) admission: Arc<Admission>,
    pub(crate) issuing: Arc<Issuing>,
    pub(crate) cosigner: Cosigner,
    pub(crate) vault: Vault,
    /// The addresses of connected workers.
    pub(crate) worker_addresses: WorkerAddresses,
    pub(crate) worker_versions: WorkerVersions,
    /// Permits for requests for the standing of a node.
    pub(crate) standings: Semaphore,
    pub(crate) servers: Servers,
    /// The servers that this one got when it joined. They have access until its own state lists nodes.
    pub(crate) known: Vec<ServerPlace>,
}

/// The node at the other end of a connection.
#[derive(Debug, Clone)]
enum Caller {
    Server(u64),
    Worker(Box<NodeRow>),
}

fn connection<T>(request: &Request<T>) -> Result<Connection, Status> {
    request
        .extensions()
        .get::<Connection>()
        .cloned()
        .ok_or_else(|| Status::internal("the connection is not known"))
}

impl Plane {
    fn caller_of(&self, key: Option<Digest>) -> Result<Caller, Status> {
        let key =
            key.ok_or_else(|| Status::unauthenticated("the request needs the certificate of a node"))?;
        let membership = self.membership.borrow().clone();
        let Some(row) = membership.node_of_key(&key) else {
            let known = self.known.iter().find(|place| place.tls_key == key);
            return match known.filter(|_| membership.nodes().next().is_none()) {
                Some(place) => Ok(Caller::Server(place.number)),
                None => Err(Status::unauthenticated(
                    "this server does not know the node yet, or it does not belong to this cluster, or was removed",
                )),
            };
        };
        match (row.standing, row.role, row.server) {
            (NodeStanding::Blocked, ..) => Err(Status::permission_denied("the node is blocked")),
            (_, NodeRole::Server, Some(number)) => Ok(Caller::Server(number)),
            (_, NodeRole::Worker, _) => Ok(Caller::Worker(Box::new(row.clone()))),
            (_, NodeRole::Server, None) => Err(Status::permission_denied("the server has no number")),
        }
    }

    fn caller<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let connection = connection(request)?;
        match self.caller_of(connection.tls_key)? {
            // Servers are pinned by their keys, whatever the dates, so that a cluster starts again after a long downtime.
            Caller::Worker(_) if connection.is_expired => Err(Status::unauthenticated(
                "the certificate of the worker has expired; the worker can only renew it",
            )),
            caller => Ok(caller),
        }
    }

    fn server<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        match self.caller(request)? {
            Caller::Server(number) => Ok(number),
            Caller::Worker(_) => Err(Status::permission_denied("only servers may send this request")),
        }
    }

    /// The number of a server that may have the issuing key: an admitted one that is not leaving. While the state of
    /// this server lists no nodes, each server in `known` may have it.
    fn keeper<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let number = self.server(request)?;
        let membership = self.membership.borrow().clone();
        if membership.nodes().next().is_some() && !membership.may_have_authority(number) {
            return Err(Status::permission_denied("the server is leaving the cluster"));
        }
        Ok(number)
    }

    fn worker<T>(&self, request: &Request<T>) -> Result<NodeRow, Status> {
        match self.caller(request)? {
            Caller::Worker(row) => Ok(*row),
            Caller::Server(_) => Err(Status::permission_denied("only workers may send this request")),
        }
    }

    /// The version that both sides understand.
    fn greeted(&self, hello: &Hello) -> Result<u32, Status> {
        check_hello(hello, &self.cluster).map_err(|error| Status::failed_precondition(error.to_string()))
    }

    /// Carries messages both ways until the connection ends; returns the reason.
    async fn converse(
        self: &Arc<Self>,
        mut stream: Streaming<WorkRequest>,
        mut written: UnboundedReceiver<OutgoingMessage>,
        out: &Channel<Result<WorkReply, Status>>,
        talk: Talk,
    ) -> Status {
        let Talk { peer, connection, key, tls_key, version } = talk;
        // A worker with an earlier version does not support requests for its streams.
        let mut asked =
            (version >= STREAMS_VERSION).then(|| self.remote_logs.connected(key.id(), connection));
        let mut unanswered = Unanswered::default();
        let refused = Plane::until_refused(self.membership.clone(), self.clone(), tls_key);
        let mut refused = core::pin::pin!(refused);
        loop {
            let has_room = unanswered.has_room();
            tokio::select! {
                            status = refused.as_mut() => return status,
                            () = tokio::time::sleep(ROOM_RETRY_INTERVAL), if !has_room => {}
                            parcel = written.recv() => {
                                let Some(OutgoingMessage { number, message, .. }) = parcel else {
                                    return Status::aborted("the server closed the connection");
                                };
                                if let PeerMessage::Worker(message) = message
                                    && let Err(reason) = say(out, Ok(encode_to_worker(&message))).await
                                {
                                    return not_taken(reason);
                                }
                                drop(self.control.send(Message::Peer(PeerEvent::Written { peer, connection, number })));
                            }
                            question = next(&mut asked), if has_room => {
                                let reply = match question {
                                    Asked::Stream(question) => {
                                        let stream_request = Some(unanswered.ask(question));
                                        WorkReply { stream_request, ..WorkReply::default() }
                                    }
            Asked::Check(list, reply) => {
            let check_request = Some(CheckRequest { number: unanswered.number(reply), list });
            WorkReply { check_request, ..WorkReply::default() }
            }
                                    Asked::Exec(request) => {
                                        WorkReply { exec_request: Some(request), ..WorkReply::default() }
                                    }
                                };
                                if let Err(reason) = say(out, Ok(reply)).await {
                                    return not_taken(reason);
                                }
                            }
                            message = stream.message() => {
                                let decoded = match message {
                                    Ok(Some(WorkRequest {
                                        message: Some(work_request::Message::FromWorker(bytes)),
                                        task_options,
                                    })) => decode_from_worker(&bytes, &task_options),
                                    Ok(Some(WorkRequest {
                                        message: Some(work_request::Message::ReportV2(bytes)), ..
                                    })) => decode_report_v2(&bytes),
                                    Ok(Some(WorkRequest {
                                        message: Some(work_request::Message::StreamPiece(piece)), ..
                                    })) => {
                                        unanswered.answer(piece);
                                        continue;
                                    }
                                    Ok(Some(_)) => return Status::invalid_argument("a message of a worker is expected"),
                                    Ok(None) => return Status::cancelled("the worker closed the connection"),
                                    Err(status) => return status,
                                };
                                match decoded {
                                    Ok(message) => drop(self.control.send(Message::FromNode(key, connection, message))),
                                    Err(error) => return Status::invalid_argument(error.to_string()),
                                }
                            }
                        }
        }
    }

    /// Resolves when the node at the other end loses its access.
    async fn until_refused(
        membership: watch::Receiver<Arc<MembershipView>>,
        plane: Arc<Plane>,
        key: Option<Digest>,
    ) -> Status {
        let mut membership = membership;
        loop {
            if membership.changed().await.is_err() {
                return Status::unavailable("the server is stopping");
            }
            if let Err(status) = plane.caller_of(key) {
                return status;
            }
        }
    }
}

/// The standing of the node with this TLS key. The row of a node exists before its certificate, so a missing row means
/// that the node was removed permanently.
fn standing_of(state: &State, tls_key: &Digest, asked: &StandingRequest) -> Standing {
    let Some(row) = state.node_of_key(tls_key) else {
        let never_joined = asked.server > state.meta().servers_numbered;
        return if never_joined { Standing::Unknown } else { Standing::Removed };
    };
    let is_later =
        |worker: &grey_core::Worker| worker.node == row.node && worker.incarnation > asked.incarnation;
    match row.standing {
        NodeStanding::Blocked => Standing::Blocked,
        _ if asked.incarnation > 0 && state.workers().values().any(is_later) => Standing::Superseded,
        NodeStanding::Admitted | NodeStanding::Leaving => Standing::Belongs,
    }
}

/// The next request to a worker. Never resolves for a worker that cannot be asked.
async fn next(asked: &mut Option<Connected>) -> Asked {
    if let Some(asked) = asked
        && let Some(question) = asked.questions.recv().await
    {
        return question;
    }
    core::future::pending().await
}

/// The connection of a worker.
struct Talk {
    version: u32,
    peer: Peer,
    connection: u64,
    key: VerifyingKey,
    tls_key: Option<Digest>,
}

async fn first<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    match tokio::time::timeout(FIRST_MESSAGE, stream.message()).await {
        Ok(message) => message?.ok_or_else(|| Status::invalid_argument("the first message is missing")),
        Err(_) => Err(Status::deadline_exceeded("no message within 5 s")),
    }
}

/// The status that ends a connection after a message could not be sent.
fn not_taken(reason: NotTaken) -> Status {
    match reason {
        NotTaken::Gone => Status::cancelled("the worker closed the connection"),
        NotTaken::Late => Status::deadline_exceeded("the worker accepted nothing for 5 s"),
    }
}

fn stopping<E>(_: E) -> Status {
    Status::unavailable("the server is stopping")
}

/// The node plane as a handle, so that streams outlive the call that began them.
pub(crate) struct Served(pub(crate) Arc<Plane>);

#[tonic::async_trait]
impl NodePlane for Served {
    async fn replicate(&self, request: Request<Streaming<ReplicateRequest>>) -> Answer<ReplicateReply> {
        let plane = self.0.clone();
        let from = plane.server(&request)?;
        let key = connection(&request)?.tls_key;
        let mut stream = request.into_inner();
        match first(&mut stream).await?.message {
            Some(replicate_request::Message::Hello(hello)) => {
                plane.greeted(&hello)?;
                let version =
                    decode_version(&hello).map_err(|error| Status::invalid_argument(error.to_string()))?;
                if let Some(version) = version {
                    let event = PeerEvent::Version { server: from, version };
                    plane.control.send(Message::Peer(event)).map_err(stopping)?;
                }
            }
            _ => return Err(Status::invalid_argument("the first message must be a hello")),
        }
        let refused = Plane::until_refused(plane.membership.clone(), plane.clone(), key);
        let mut refused = core::pin::pin!(refused);
        loop {
            let message = tokio::select! {
                message = stream.message() => message?,
                status = refused.as_mut() => return Err(status),
            };
            match message.map(|message| message.message) {
                None => return Ok(Response::new(ReplicateReply {})),
                Some(Some(replicate_request::Message::Engine(bytes))) => {
                    plane.control.send(Message::FromServer(from, bytes)).map_err(stopping)?;
                }
                Some(_) => return Err(Status::invalid_argument("a message of the engine is expected")),
            }
        }
    }

    type WorkStream = Outgoing<WorkReply>;

    async fn work(&self, request: Request<Streaming<WorkRequest>>) -> Answer<Self::WorkStream> {
        let plane = self.0.clone();
        let row = plane.worker(&request)?;
        let Connection { tls_key, remote, .. } = connection(&request)?;
        let key = VerifyingKey::from_bytes(&row.public_key)
            .map_err(|error| Status::internal(format!("the node's key: {error}")))?;
        let mut stream = request.into_inner();
        let Some(work_request::Message::Hello(hello)) = first(&mut stream).await?.message else {
            return Err(Status::invalid_argument("the first message must be a hello"));
        };
        let version = plane.greeted(&hello)?;
        let runs = decode_version(&hello).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (peer, connection) = (Peer::Worker(row.node), next_connection());
        let (parcels, written) = unbounded_channel();
        plane
            .control
            .send(Message::Peer(PeerEvent::Connected { peer, connection, parcels }))
            .map_err(stopping)?;
        let (out, outgoing) = channel(WORKER_QUEUE_LENGTH);
        let connected = plane.worker_addresses.connected(remote.ip());
        plane.worker_versions.connected(row.node, connection, runs);
        tokio::spawn(async move {
            let _connected = connected;
            let status =
                plane.converse(stream, written, &out, Talk { version, peer, connection, key, tls_key }).await;
            plane.worker_versions.disconnected(&row.node, connection);
            drop(plane.control.send(Message::Peer(PeerEvent::Disconnected { peer, connection })));
            // The worker may be gone, or accept nothing.
            let _ = say(&out, Err(status)).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }

    type ExecStream = Outgoing<ExecPiece>;

    async fn exec(&self, request: Request<Streaming<ExecPiece>>) -> Answer<Self::ExecStream> {
        let plane = self.0.clone();
        let row = plane.worker(&request)?;
        let mut stream = request.into_inner();
        let number = first(&mut stream).await?.number;
        let (input, output) = plane
            .remote_logs
            .called(row.node, number)
            .ok_or_else(|| Status::not_found("nobody waits for this program"))?;
        tokio::spawn(async move {
            while let Ok(Some(piece)) = stream.message().await {
                if output.send(piece.data).await.is_err() {
                    return;
                }
            }
        });
        let pieces = ReceiverStream::new(input).map(|data| Ok(ExecPiece { number: 0, data }));
        Ok(Response::new(Box::pin(pieces)))
    }

    type JoinStream = Outgoing<JoinMessage>;

    async fn join(&self, request: Request<Streaming<JoinMessage>>) -> Answer<Self::JoinStream> {
        let connection = connection(&request)?;
        let stream = request.into_inner();
        Ok(Response::new(Box::pin(self.0.admission.clone().join(connection, stream))))
    }

    type RenewStream = Outgoing<JoinMessage>;

    async fn renew(&self, request: Request<Streaming<JoinMessage>>) -> Answer<Self::RenewStream> {
        let connection = connection(&request)?;
        self.0.caller_of(connection.tls_key)?;
        let stream = request.into_inner();
        Ok(Response::new(Box::pin(self.0.admission.clone().renew(connection, stream))))
    }

    async fn servers(&self, request: Request<ServersRequest>) -> Answer<ServersReply> {
        // A worker with an expired certificate needs the servers to renew it.
        let tls_key = connection(&request)?.tls_key;
        self.0.caller_of(tls_key)?;
        let membership = self.0.membership.borrow().clone();
        let caller =
            tls_key.and_then(|key| membership.node_of_key(&key)).map(|row| row.node).unwrap_or_default();
        let RenewalCall { issuer, appraisal_outdated } = membership.renewal_call(&caller);
        let servers = membership.servers().map(|place| ServerAddress {
            number: place.number,
            address: place.address,
            tls_key: Bytes::copy_from_slice(&place.tls_key.0),
        });
        let leader = self.0.role.borrow().leader;
        let issuer = issuer.map(|issuer| Bytes::copy_from_slice(&issuer.0)).unwrap_or_default();
        let blob_scan = Some(BlobScan { servers: self.0.blobs.copied_among() });
        Ok(Response::new(ServersReply {
            servers: servers.collect(),
            leader,
            issuer,
            appraisal_outdated,
            blob_scan,
            content_store: self.0.blobs.store_url().unwrap_or_default(),
        }))
    }

    async fn authority(&self, request: Request<AuthorityRequest>) -> Answer<AuthorityReply> {
        self.0.keeper(&request)?;
        match self.0.issuing.encoded() {
            Some(authority) => Ok(Response::new(AuthorityReply { authority: authority.into() })),
            None => Err(Status::unavailable("this server does not have the current issuing key")),
        }
    }

    async fn keep_authority(&self, request: Request<KeepAuthorityRequest>) -> Answer<KeepAuthorityReply> {
        let from = self.0.keeper(&request)?;
        // A late message of a former leader must not replace the key that the current leader sent.
        let leader = self.0.role.borrow().leader;
        if leader != from {
            let known = format!("this server knows server {leader} as the leader");
            return Err(Status::failed_precondition(known));
        }
        let issuing = self.0.issuing.clone();
        let kept = tokio::task::spawn_blocking(move || issuing.keep(&request.into_inner().authority)).await;
        match kept {
            Ok(Ok(())) => Ok(Response::new(KeepAuthorityReply {})),
            Ok(Err(error)) => Err(Status::invalid_argument(error.to_string())),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    async fn standing(&self, request: Request<StandingRequest>) -> Answer<StandingReply> {
        let key = decode_digest(&request.get_ref().tls_key)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        // Requests need no certificate here, so their number is limited: they must not delay other reads.
        let turn = self.0.standings.try_acquire();
        let _turn = turn.map_err(|_| Status::resource_exhausted("too many such requests are in flight"))?;
        let role = *self.0.role.borrow();
        if !role.leads {
            // A removed node may not know a leader that joined later. A forwarded request has the certificate of a server.
            let leader = self.0.servers.places().into_iter().find(|place| place.number == role.leader);
            let leader = leader.filter(|_| self.0.server(&request).is_err());
            let leader = leader.ok_or_else(|| Status::failed_precondition("this server does not lead"))?;
            let standing = self.0.servers.standing(&leader, request.into_inner()).await;
            let standing = standing.map_err(|error| Status::unavailable(error.to_string()))?;
            return Ok(Response::new(StandingReply { standing: standing.into() }));
        }
        let ((reply, answer), asked) = (tokio::sync::oneshot::channel(), request.into_inner());
        let read = Box::new(move |replica: Result<&grey_replica::Replica, grey_replica::ReplicaError>| {
            let standing = replica.map(|replica| standing_of(replica.state(), &key, &asked));
            // A requester that has disconnected needs no answer.
            let _ = reply.send(standing.map_err(|error| error.to_string()));
        });
        let ending = || Status::unavailable("the node is stopping");
        self.0.control.send(Message::ReadLinearizable(read)).map_err(|_| ending())?;
        let standing = answer.await.map_err(|_| ending())?.map_err(Status::failed_precondition)?;
        Ok(Response::new(StandingReply { standing: standing.into() }))
    }

    async fn cosign(&self, request: Request<CosignRequest>) -> Answer<CosignReply> {
        self.0.server(&request)?;
        self.0.cosigner.cosign(request.get_ref()).await.map(Response::new)
    }

    async fn state_hashes(&self, request: Request<StateHashesRequest>) -> Answer<StateHashesReply> {
        self.0.server(&request)?;
        let hashes = own_hashes(&self.0.control).await;
        let hashes = hashes.ok_or_else(|| Status::unavailable("the node is stopping"))?.into_iter();
        let hashes =
            hashes.map(|(index, hash)| StateHash { index, hash: Bytes::copy_from_slice(&hash.0) }).collect();
        Ok(Response::new(StateHashesReply { hashes }))
    }

    type SnapshotStream = Outgoing<BlobPiece>;

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Answer<Self::SnapshotStream> {
        self.0.server(&request)?;
        let unavailable = |detail: String| Status::unavailable(detail);
        let (reply, answer) = tokio::sync::oneshot::channel();
        let read = Box::new(move |replica: &grey_replica::Replica| {
            // A requester that has disconnected needs no answer.
            let _ = reply.send(replica.state().applied_index());
        });
        let ending = || unavailable("the node is stopping".to_owned());
        self.0.control.send(Message::ReadLocal(read)).map_err(|_| ending())?;
        let index = answer.await.map_err(|_| ending())?;
        let SnapshotRequest { state_only, index: resumed, after, history_only } = request.into_inner();
        let source = &self.0.snapshots;
        let held = if state_only { source.resume(resumed) } else { Ok(None) };
        let taken = match held.map_err(|problem| unavailable(problem.detail))? {
            Some(held) => held,
            None => source.take(index).await.map_err(|problem| unavailable(problem.detail))?,
        };
        let pieces = if state_only {
            // The requester has no rows of another snapshot.
            let after = if taken.frozen.facts().index == resumed { after } else { Bytes::new() };
            let header = taken.frozen.row_count().to_le_bytes().to_vec();
            let source = source.clone();
            stream(taken, header, move |frozen, mut writer| {
                let written = writer.state(frozen, &after).and_then(|()| writer.end());
                written.map(drop).map_err(|error| {
                    source.hold(frozen);
                    error.to_string()
                })
            })
        } else {
            stream(taken, Vec::new(), move |frozen, mut writer| {
                let written = match history_only {
                    true => writer.history(frozen),
                    false => writer.frozen(frozen, |_, _| Ok(())),
                };
                written.and_then(|()| writer.end()).map(drop).map_err(|error| error.to_string())
            })
        };
        let pieces = ReceiverStream::new(pieces).map(|piece| match piece {
            Ok(data) => Ok(BlobPiece { data, ..BlobPiece::default() }),
            Err(error) => Err(Status::data_loss(error.to_string())),
        });
        Ok(Response::new(Box::pin(pieces)))
    }

    type FetchBlobStream = Outgoing<BlobPiece>;

    async fn fetch_blob(&self, request: Request<FetchBlobRequest>) -> Answer<Self::FetchBlobStream> {
        self.0.caller(&request)?;
        let FetchBlobRequest { digest, anywhere } = request.into_inner();
        let digest = decode_digest(&digest).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let read = if anywhere {
            self.0.blobs.reader(&digest, 0).await
        } else {
            self.0.blobs.own_reader(&digest).await.map_err(BlobsError::from)
        };
        // The caller then asks the next server.
        let (_, pieces) = read.map_err(|error| Status::not_found(error.to_string()))?;
        let pieces = pieces.flat_map(|piece| {
            let pieces = match piece {
                Ok(piece) => pieces_of(piece).into_iter().map(Ok).collect(),
                Err(error) => vec![Err(Status::data_loss(error.to_string()))],
            };
            futures_util::stream::iter(pieces)
        });
        Ok(Response::new(Box::pin(pieces)))
    }

    async fn store_blob(&self, request: Request<Streaming<BlobPiece>>) -> Answer<StoreBlobReply> {
        self.0.caller(&request)?;
        let mut stream = request.into_inner();
        let opening = first(&mut stream).await?;
        let digest =
            decode_digest(&opening.digest).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let (sender, received) = tokio::sync::mpsc::channel(4);
        let pieces = tokio::spawn(async move {
            let mut next = Some(opening.data);
            while let Some(data) = next {
                if sender.send(Ok::<Bytes, Status>(data)).await.is_err() {
                    return;
                }
                next = match tokio::time::timeout(NEXT_PIECE, stream.message()).await {
                    Ok(Ok(piece)) => piece.map(|piece| piece.data),
                    Ok(Err(status)) => return drop(sender.send(Err(status)).await),
                    Err(_) => {
                        let late = Status::deadline_exceeded("the next piece of a blob took more than 30 s");
                        return drop(sender.send(Err(late)).await);
                    }
                };
            }
        });
        let kept = self.0.blobs.keep(digest, ReceiverStream::new(received), limits::OUTPUT_LIMIT_BYTES).await;
        pieces.abort();
        let full =
            |error: &BlobsError| error.is_full().then(|| Status::resource_exhausted(error.to_string()));
        kept.map_err(|error| full(&error).unwrap_or_else(|| Status::failed_precondition(error.to_string())))?;
        let servers = self.0.blobs.finish_transfer(&digest, opening.replicate).await;
        let servers = servers
            .map_err(|error| full(&error).unwrap_or_else(|| Status::unavailable(error.to_string())))?;
        Ok(Response::new(StoreBlobReply { servers }))
    }

    async fn read_part(&self, request: Request<ReadPartRequest>) -> Answer<PartAddress> {
        self.0.worker(&request)?;
        self.0.blobs.address_to_read(request.into_inner()).await.map(Response::new)
    }

    async fn write_part(&self, request: Request<WritePartRequest>) -> Answer<PartAddress> {
        let worker = self.0.worker(&request)?.node;
        self.0.blobs.address_to_write(worker, request.into_inner()).await.map(Response::new)
    }

    async fn secrets_key(&self, request: Request<SecretsKeyRequest>) -> Answer<SecretsKeyReply> {
        self.0.keeper(&request)?;
        match self.0.vault.keyring.offered().await {
            Some((key, may_be_stored)) => {
                let key = Bytes::copy_from_slice(key.bytes());
                Ok(Response::new(SecretsKeyReply { key, may_be_stored }))
            }
            None => Err(Status::unavailable("this server does not have the secrets key")),
        }
    }

    async fn named_secrets_key(&self, request: Request<NamedSecretsKeyRequest>) -> Answer<SecretsKeyReply> {
        self.0.keeper(&request)?;
        let id = decode_digest(&request.into_inner().id);
        let id = id.map_err(|error| Status::invalid_argument(error.to_string()))?;
        match self.0.vault.keyring.offered_as(id).await {
            Some((key, may_be_stored)) => {
                let key = Bytes::copy_from_slice(key.bytes());
                Ok(Response::new(SecretsKeyReply { key, may_be_stored }))
            }
            None => Err(Status::unavailable("this server does not have this secrets key")),
        }
    }

    async fn worker_addresses(
        &self,
        request: Request<WorkerAddressesRequest>,
    ) -> Answer<WorkerAddressesReply> {
        self.0.worker(&request)?;
        let addresses = self.0.worker_addresses.list().iter().map(ToString::to_string).collect();
        Ok(Response::new(WorkerAddressesReply { addresses }))
    }

    async fn secrets(&self, request: Request<SecretsRequest>) -> Answer<SecretsReply> {
        let worker = self.0.worker(&request)?;
        let SecretsRequest { task, epoch } = request.into_inner();
        let attempt = AttemptId { task: TaskId(task), epoch: Epoch(epoch) };
        let listed = |values: Vec<(String, Vec<u8>)>| {
            values.into_iter().map(|(name, value)| SecretValue { name, value: value.into() }).collect()
        };
        match self.0.vault.values(attempt, worker.node).await {
            Ok(values) => {
                let (variables, files) = (listed(values.variables), listed(values.files));
                Ok(Response::new(SecretsReply { variables, files, refused: String::new() }))
            }
            Err(GatherError::Refused(refused)) => {
                Ok(Response::new(SecretsReply { refused, ..SecretsReply::default() }))
            }
            Err(GatherError::Failed(reason) | GatherError::Absent(reason)) => {
                Err(Status::unavailable(reason))
            }
        }
    }

    async fn gather(&self, request: Request<GatherRequest>) -> Answer<GatherReply> {
        self.0.worker(&request)?;
        let GatherRequest { stage, index, taken, skips_failures } = request.into_inner();
        let stage = decode_stage(&stage).map_err(|error| Status::invalid_argument(error.to_string()))?;
        match self
            .0
            .gatherer
            .gather((&Arc::new(stage), skips_failures), index, taken.into_iter().collect())
            .await
        {
            Ok(gathered) => {
                let directories = gathered.directories.into_iter().map(|directory| GatheredFile {
                    directory: grey_wire::encode_directory(&directory.content),
                    path: directory.path,
                    ..GatheredFile::default()
                });
                let files = gathered.files.into_iter().map(|file| GatheredFile {
                    path: file.path,
                    digest: Bytes::copy_from_slice(&file.blob.digest.0),
                    size_bytes: file.blob.size_bytes,
                    executable: file.executable,
                    directory: Bytes::new(),
                });
                Ok(Response::new(GatherReply {
                    files: files.chain(directories).collect(),
                    refused: String::new(),
                }))
            }
            Err(GatherError::Refused(refused)) => {
                Ok(Response::new(GatherReply { files: Vec::new(), refused }))
            }
            Err(GatherError::Failed(reason) | GatherError::Absent(reason)) => {
                Err(Status::unavailable(reason))
            }
        }
    }
}
