//! The RPC service of a server for other nodes. The gate has checked each call against the table in `calls.rs`.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use grey_core::{AttemptId, Epoch, NodeStanding, State, TaskId};
use grey_node::blobs::Blobs;
use grey_node::credentials::Issuing;
use grey_node::error::GatherError;
use grey_node::membership::{MembershipView, RenewalCall, Role};
use grey_node::node_client::{SENT, Servers, say};
use grey_node::spawn::{spawn_blocking, spawn_future};
use grey_proof::{Digest, VerifyingKey};
use grey_replica::Peer;
use grey_wire::{
    AuthorityReply, AuthorityRequest, BlobBatch, BlobDigests, BlobPiece, CosignReply, CosignRequest,
    ExecPiece, FetchBlobRequest, GatherReply, GatherRequest, GatheredFile, HealthReply, HealthRequest, Hello,
    JoinMessage, KeepAuthorityReply, KeepAuthorityRequest, MESSAGE_BYTES, NamedSecretsKeyRequest, NodePlane,
    NodePlaneServer, PartAddress, ReadPartRequest, ReceiptsReply, ReceiptsRequest, RelayPiece,
    ReplicateReply, ReplicateRequest, ReportTroublesReply, ReportTroublesRequest, SecretValue,
    SecretsKeyReply, SecretsKeyRequest, SecretsReply, SecretsRequest, ServerAddress, ServersReply,
    ServersRequest, SnapshotRequest, Standing, StandingReply, StandingRequest, StateHash, StateHashesReply,
    StateHashesRequest, StoreBlobReply, WorkReply, WorkRequest, WorkerAddressesReply, WorkerAddressesRequest,
    WritePartRequest, check_hello, decode_digest, decode_stage, decode_version, replicate_request,
    work_request,
};
use tokio::sync::mpsc::{channel, unbounded_channel};
use tokio::sync::{Semaphore, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::admission::Admission;
use super::connection::Connection;
use super::gate::{Caller, Gate, guard, invalid};
use super::relay::Relays;
use super::rights::Uploader;
use super::server_links::next_connection;
use super::session::Session;
use super::worker_addresses::WorkerAddresses;
use super::{batches, transfers};
use crate::gather::Gatherer;
use crate::health::ServerHealth;
use crate::messages::{Message, PeerEvent};
use crate::proofs::Cosigner;
use crate::remote_logs::RemoteLogs;
use crate::secrets::Vault;
use crate::threads::agreement::own_hashes;
use crate::threads::worker_versions::WorkerVersions;
use crate::threads::{SnapshotSource, stream};

/// Timeout for the first message on a stream.
const FIRST_MESSAGE: Duration = Duration::from_secs(5);
/// Messages to a worker that wait to be sent.
const WORKER_QUEUE_LENGTH: usize = 64;
/// The most requests for the standing of a node in flight; a node sends one every few seconds while it has reason to.
pub const MAX_STANDING_REQUESTS: usize = 4;

type Answer<T> = Result<Response<T>, Status>;
type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The node plane of a server.
pub struct Plane {
    pub cluster: Digest,
    pub control: Sender<Message>,
    pub membership: watch::Receiver<Arc<MembershipView>>,
    pub role: watch::Receiver<Role>,
    pub blobs: Arc<Blobs>,
    pub snapshots: SnapshotSource,
    pub remote_logs: Arc<RemoteLogs>,
    pub gatherer: Gatherer,
    pub admission: Arc<Admission>,
    pub issuing: Arc<Issuing>,
    pub cosigner: Cosigner,
    pub vault: Vault,
    pub health: Arc<ServerHealth>,
    /// The addresses of connected workers.
    pub worker_addresses: WorkerAddresses,
    pub worker_versions: WorkerVersions,
    /// Permits for requests for the standing of a node.
    pub standings: Semaphore,
    pub servers: Servers,
    pub gate: Arc<Gate>,
    pub relays: Relays,
}

/// A fact that the listener or the gate has added to a request.
fn fact<F: Clone + Send + Sync + 'static, T>(request: &Request<T>) -> Result<F, Status> {
    request.extensions().get().cloned().ok_or_else(|| Status::internal("the request has not passed the gate"))
}

fn connection<T>(request: &Request<T>) -> Result<Connection, Status> {
    fact(request)
}

/// The caller of a call for servers.
fn server<T>(request: &Request<T>) -> Result<u64, Status> {
    let Caller::Server(number) = fact(request)? else {
        return Err(Status::internal("the caller is not a server"));
    };
    Ok(number)
}

/// The caller of a call for workers.
fn worker<T>(request: &Request<T>) -> Result<Digest, Status> {
    let Caller::Worker(node) = fact(request)? else {
        return Err(Status::internal("the caller is not a worker"));
    };
    Ok(node)
}

impl Plane {
    /// The routes for other nodes, behind the gate.
    pub fn into_router(self) -> axum::Router {
        let gate = axum::middleware::from_fn_with_state(self.gate.clone(), guard);
        let service = NodePlaneServer::new(Served(Arc::new(self)))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        tonic::service::Routes::new(service).into_axum_router().layer(gate)
    }

    /// The version that both sides understand.
    fn greeted(&self, hello: &Hello) -> Result<u32, Status> {
        check_hello(hello, &self.cluster).map_err(|error| Status::failed_precondition(error.to_string()))
    }

    /// Resolves when the sender of a request is blocked or removed.
    fn until_refused<T>(&self, request: &Request<T>) -> Result<BoxFuture<'static, Status>, Status> {
        Ok(Box::pin(self.gate.clone().until_refused(connection(request)?.tls_key)))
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

async fn first<T>(stream: &mut Streaming<T>) -> Result<T, Status> {
    match tokio::time::timeout(FIRST_MESSAGE, stream.message()).await {
        Ok(message) => message?.ok_or_else(|| Status::invalid_argument("the first message is missing")),
        Err(_) => Err(Status::deadline_exceeded("no message within 5 s")),
    }
}

fn stopping<E>(_: E) -> Status {
    Status::unavailable("the server is stopping")
}

/// The node plane as a handle, so that streams outlive the call that began them.
struct Served(Arc<Plane>);

#[tonic::async_trait]
impl NodePlane for Served {
    async fn replicate(&self, request: Request<Streaming<ReplicateRequest>>) -> Answer<ReplicateReply> {
        let plane = self.0.clone();
        let from = server(&request)?;
        let mut refused = plane.until_refused(&request)?;
        let mut stream = request.into_inner();
        match first(&mut stream).await?.message {
            Some(replicate_request::Message::Hello(hello)) => {
                plane.greeted(&hello)?;
                let version = decode_version(&hello).map_err(invalid)?;
                if let Some(version) = version {
                    let event = PeerEvent::Version { server: from, version };
                    plane.control.send(Message::Peer(event)).map_err(stopping)?;
                }
            }
            _ => return Err(Status::invalid_argument("the first message must be a hello")),
        }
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
        let row = plane.membership.borrow().node(&worker(&request)?).cloned();
        let row = row.ok_or_else(|| Status::unauthenticated("the node was removed"))?;
        let Connection { tls_key, remote, .. } = connection(&request)?;
        let key = VerifyingKey::from_bytes(&row.public_key)
            .map_err(|error| Status::internal(format!("the node's key: {error}")))?;
        let mut stream = request.into_inner();
        let Some(work_request::Message::Hello(hello)) = first(&mut stream).await?.message else {
            return Err(Status::invalid_argument("the first message must be a hello"));
        };
        plane.greeted(&hello)?;
        let runs = decode_version(&hello).map_err(invalid)?;
        let (peer, connection) = (Peer::Worker(row.node), next_connection());
        let (parcels, written) = unbounded_channel();
        plane
            .control
            .send(Message::Peer(PeerEvent::Connected { peer, connection, parcels }))
            .map_err(stopping)?;
        let (out, outgoing) = channel(WORKER_QUEUE_LENGTH);
        let connected = plane.worker_addresses.connected(remote.ip());
        plane.worker_versions.connected(row.node, connection, runs);
        spawn_future(async move {
            let _connected = connected;
            let asked = plane.remote_logs.connected(row.node, connection);
            let session = Session {
                gate: plane.gate.clone(),
                control: plane.control.clone(),
                connection,
                key,
                tls_key,
            };
            let status = session.converse((stream, &out), written, asked).await;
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
        let worker = worker(&request)?;
        let (ends_input, ends_output) = (plane.until_refused(&request)?, plane.until_refused(&request)?);
        let mut stream = request.into_inner();
        let number = first(&mut stream).await?.number;
        let (input, output) = plane
            .remote_logs
            .called(worker, number)
            .ok_or_else(|| Status::not_found("nobody waits for this program"))?;
        spawn_future(async move {
            let mut stream = stream.take_until(ends_output);
            while let Some(Ok(piece)) = stream.next().await {
                if output.send(piece.data).await.is_err() {
                    return;
                }
            }
        });
        let pieces =
            ReceiverStream::new(input).take_until(ends_input).map(|data| Ok(ExecPiece { number: 0, data }));
        Ok(Response::new(Box::pin(pieces)))
    }

    type RelayStream = Outgoing<RelayPiece>;

    async fn relay(&self, request: Request<Streaming<RelayPiece>>) -> Answer<Self::RelayStream> {
        let worker = worker(&request).map_err(|_| Status::permission_denied("only workers are relayed"))?;
        let from = self.0.worker_addresses.connected(connection(&request)?.remote.ip());
        let refused = self.0.until_refused(&request)?;
        let mut stream = request.into_inner();
        let opening = first(&mut stream).await?;
        let membership = self.0.membership.borrow().clone();
        self.0.relays.open(&membership, (worker, from), (opening, stream), refused).await.map(Response::new)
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
        let stream = request.into_inner();
        Ok(Response::new(Box::pin(self.0.admission.clone().renew(connection, stream))))
    }

    async fn servers(&self, request: Request<ServersRequest>) -> Answer<ServersReply> {
        let tls_key = connection(&request)?.tls_key;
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
        let blob_scan = Some(self.0.blobs.census.scan());
        Ok(Response::new(ServersReply {
            servers: servers.collect(),
            leader,
            issuer,
            appraisal_outdated,
            blob_scan,
            time_ms: grey_node::clock::for_workers_ms().unwrap_or(0),
            content_store: self.0.blobs.store_url().unwrap_or_default(),
        }))
    }

    async fn authority(&self, _: Request<AuthorityRequest>) -> Answer<AuthorityReply> {
        match self.0.issuing.encoded() {
            Some(authority) => Ok(Response::new(AuthorityReply { authority: authority.into() })),
            None => Err(Status::unavailable("this server does not have the current issuing key")),
        }
    }

    async fn keep_authority(&self, request: Request<KeepAuthorityRequest>) -> Answer<KeepAuthorityReply> {
        let issuing = self.0.issuing.clone();
        let kept = spawn_blocking(move || issuing.keep(&request.into_inner().authority)).await;
        match kept {
            Ok(Ok(())) => Ok(Response::new(KeepAuthorityReply {})),
            Ok(Err(error)) => Err(invalid(error)),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    async fn standing(&self, request: Request<StandingRequest>) -> Answer<StandingReply> {
        let key = decode_digest(&request.get_ref().tls_key).map_err(invalid)?;
        // Requests need no certificate here, so their number is limited: they must not delay other reads.
        let turn = self.0.standings.try_acquire();
        let _turn = turn.map_err(|_| Status::resource_exhausted("too many such requests are in flight"))?;
        let role = *self.0.role.borrow();
        if !role.leads {
            // A removed node may not know a leader that joined later. A forwarded request has the certificate of a server.
            let leader = self.0.servers.places().into_iter().find(|place| place.number == role.leader);
            let leader = leader.filter(|_| server(&request).is_err());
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

    async fn health(&self, request: Request<HealthRequest>) -> Answer<HealthReply> {
        if let Some(check) = request.get_ref().check {
            server(&request)?;
            self.0.blobs.census.request_check(check);
        }
        Ok(Response::new(self.0.health.reply().await))
    }

    async fn report_troubles(&self, request: Request<ReportTroublesRequest>) -> Answer<ReportTroublesReply> {
        let caller = if server(&request).is_ok() { None } else { Some(worker(&request)?) };
        self.0.health.take_report(caller, request.into_inner()).await?;
        Ok(Response::new(ReportTroublesReply {}))
    }

    async fn cosign(&self, request: Request<CosignRequest>) -> Answer<CosignReply> {
        self.0.cosigner.cosign(request.get_ref()).await.map(Response::new)
    }

    async fn state_hashes(&self, _: Request<StateHashesRequest>) -> Answer<StateHashesReply> {
        let hashes = own_hashes(&self.0.control).await;
        let hashes = hashes.ok_or_else(|| Status::unavailable("the node is stopping"))?.into_iter();
        let hashes =
            hashes.map(|(index, hash)| StateHash { index, hash: Bytes::copy_from_slice(&hash.0) }).collect();
        Ok(Response::new(StateHashesReply { hashes, clock_ms: grey_node::clock::machine_ms() }))
    }

    type SnapshotStream = Outgoing<BlobPiece>;

    async fn snapshot(&self, request: Request<SnapshotRequest>) -> Answer<Self::SnapshotStream> {
        let (reply, answer) = tokio::sync::oneshot::channel();
        let read = Box::new(move |replica: &grey_replica::Replica| {
            // A requester that has disconnected needs no answer.
            let _ = reply.send(replica.state().applied_index());
        });
        let ending = || Status::unavailable("the node is stopping");
        self.0.control.send(Message::ReadLocal(read)).map_err(|_| ending())?;
        let index = answer.await.map_err(|_| ending())?;
        let (caller, source) = (server(&request)?, &self.0.snapshots);
        let SnapshotRequest { state_only, index: resumed, after, history_only, transfer, offset } =
            request.into_inner();
        let message = move |piece: std::io::Result<Bytes>| {
            let data = piece.map_err(|error| Status::data_loss(error.to_string()))?;
            SENT.count(&data);
            Ok(BlobPiece { data, transfer, ..BlobPiece::default() })
        };
        if offset > 0 {
            let rest = source.replays.resume((caller, transfer), offset);
            let rest =
                rest.ok_or_else(|| Status::not_found("this server no longer has the broken snapshot"))?;
            return Ok(Response::new(rest.map(message).boxed()));
        }
        let held = if state_only { source.resume(resumed) } else { Ok(None) };
        let taken = match held.map_err(|problem| Status::unavailable(problem.detail))? {
            Some(held) => held,
            None => source.take(index).await.map_err(|problem| Status::unavailable(problem.detail))?,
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
        Ok(Response::new(source.replays.begin((caller, transfer), pieces).map(message).boxed()))
    }

    type FetchBlobStream = Outgoing<BlobPiece>;

    async fn fetch_blob(&self, request: Request<FetchBlobRequest>) -> Answer<Self::FetchBlobStream> {
        let refused = self.0.until_refused(&request)?;
        let pieces = transfers::fetch(&self.0.blobs, request.into_inner()).await?;
        Ok(Response::new(Box::pin(pieces.take_until(refused))))
    }

    async fn store_blob(&self, request: Request<Streaming<BlobPiece>>) -> Answer<StoreBlobReply> {
        let (sender, allowance) = match fact(&request)? {
            Caller::Worker(node) => (Uploader::Worker(node), Some(fact(&request)?)),
            Caller::Server(_) | Caller::Stranger => (Uploader::Server(server(&request)?), None),
        };
        let (plane, refused) = (self.0.clone(), self.0.until_refused(&request)?);
        let mut stream = request.into_inner();
        let opening = first(&mut stream).await?;
        // A caller that cancels at the right moment must not leave a blob that does not count.
        let stored = spawn_future(async move {
            let receiver =
                transfers::Receiver { blobs: &plane.blobs, rights: &plane.gate.rights, sender, allowance };
            tokio::select! {
                stored = receiver.store(opening, stream) => stored,
                status = refused => Err(status),
            }
        });
        stored.await.map_err(stopping)?.map(Response::new)
    }

    async fn fetch_batch(&self, request: Request<BlobDigests>) -> Answer<BlobBatch> {
        let caller = fact(&request)?;
        batches::fetch(&self.0.blobs, caller, request.into_inner()).await.map(Response::new)
    }

    async fn store_batch(&self, request: Request<BlobBatch>) -> Answer<BlobDigests> {
        let worker = match fact(&request)? {
            Caller::Worker(node) => Some((node, fact(&request)?)),
            Caller::Server(_) | Caller::Stranger => None,
        };
        // The caller may have been blocked while its message was arriving.
        self.0.gate.member(connection(&request)?.tls_key)?;
        batches::store((&self.0.blobs, &self.0.gate.rights), worker, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn receipts(&self, request: Request<ReceiptsRequest>) -> Answer<ReceiptsReply> {
        let answer = self.0.gate.rights.receipts.answer(request.into_inner()).await;
        answer.map(Response::new).map_err(|error| transfers::without_receipt(&error))
    }

    async fn read_part(&self, request: Request<ReadPartRequest>) -> Answer<PartAddress> {
        self.0.blobs.address_to_read(request.into_inner()).await.map(Response::new)
    }

    async fn write_part(&self, request: Request<WritePartRequest>) -> Answer<PartAddress> {
        let (worker, receipts) = (worker(&request)?, &self.0.gate.rights.receipts);
        let on_whole = |blob| receipts.issue(worker, vec![blob]);
        self.0.blobs.address_to_write(worker, request.into_inner(), on_whole).await.map(Response::new)
    }

    async fn secrets_key(&self, _: Request<SecretsKeyRequest>) -> Answer<SecretsKeyReply> {
        match self.0.vault.keyring.offered().await {
            Some((key, may_be_stored)) => {
                let key = Bytes::copy_from_slice(key.bytes());
                Ok(Response::new(SecretsKeyReply { key, may_be_stored }))
            }
            None => Err(Status::unavailable("this server does not have the secrets key")),
        }
    }

    async fn named_secrets_key(&self, request: Request<NamedSecretsKeyRequest>) -> Answer<SecretsKeyReply> {
        let id = decode_digest(&request.into_inner().id).map_err(invalid)?;
        match self.0.vault.keyring.offered_as(id).await {
            Some((key, may_be_stored)) => {
                let key = Bytes::copy_from_slice(key.bytes());
                Ok(Response::new(SecretsKeyReply { key, may_be_stored }))
            }
            None => Err(Status::unavailable("this server does not have this secrets key")),
        }
    }

    async fn worker_addresses(&self, _: Request<WorkerAddressesRequest>) -> Answer<WorkerAddressesReply> {
        let addresses = self.0.worker_addresses.list().iter().map(ToString::to_string).collect();
        Ok(Response::new(WorkerAddressesReply { addresses }))
    }

    async fn secrets(&self, request: Request<SecretsRequest>) -> Answer<SecretsReply> {
        let worker = worker(&request)?;
        let SecretsRequest { task, epoch } = request.into_inner();
        let attempt = AttemptId { task: TaskId(task), epoch: Epoch(epoch) };
        let listed = |values: Vec<(String, Vec<u8>)>| {
            values.into_iter().map(|(name, value)| SecretValue { name, value: value.into() }).collect()
        };
        match self.0.vault.values(attempt, worker).await {
            Ok(values) => {
                let (variables, files) = (listed(values.variables), listed(values.files));
                Ok(Response::new(SecretsReply { variables, files, refused: String::new() }))
            }
            Err(GatherError::Refused(refused)) => {
                Ok(Response::new(SecretsReply { refused, ..SecretsReply::default() }))
            }
            Err(GatherError::Failed(reason) | GatherError::Absent(reason) | GatherError::NoRoom(reason)) => {
                Err(Status::unavailable(reason))
            }
        }
    }

    async fn gather(&self, request: Request<GatherRequest>) -> Answer<GatherReply> {
        let GatherRequest { stage, index, taken, skips_failures } = request.into_inner();
        let stage = decode_stage(&stage).map_err(invalid)?;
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
            Err(GatherError::Failed(reason) | GatherError::Absent(reason) | GatherError::NoRoom(reason)) => {
                Err(Status::unavailable(reason))
            }
        }
    }
}
