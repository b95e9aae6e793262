//! Enforces the table of calls. Every request of another node passes here before it reaches its handler.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use grey_api::batch::MAX_FILES;
use grey_core::{AttemptId, BlobReference, Epoch, NodeRole, NodeStanding, TaskId};
use grey_node::membership::{MembershipView, Role, ServerPlace};
use grey_proof::Digest;
use grey_wire::{
    BlobDigests, FetchBlobRequest, ReadPartRequest, SecretsRequest, WritePartRequest, decode_digest,
    decode_gather, decode_stage,
};
use tokio::sync::watch;
use tonic::Status;

use super::calls::{Call, Callers, Subject};
use super::connection::Connection;
use super::frames::{Buffers, Frames, HEADER_BYTES};
use super::rights::Rights;

/// The timeout for the only message of a call.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// The other end of a connection. The gate adds it to each request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Stranger,
    Server(u64),
    Worker(Digest),
}

pub struct Gate {
    pub membership: watch::Receiver<Arc<MembershipView>>,
    pub role: watch::Receiver<Role>,
    /// The servers that this one got when it joined. They have access until its own state lists nodes.
    pub known: Vec<ServerPlace>,
    pub rights: Arc<Rights>,
    pub buffers: Buffers,
}

pub(super) fn invalid(error: impl core::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

pub(super) fn digests_of(asked: &BlobDigests) -> Result<Vec<Digest>, Status> {
    match asked.digests.as_chunks::<32>() {
        (digests, []) if digests.len() <= MAX_FILES => Ok(digests.iter().copied().map(Digest).collect()),
        _ => Err(invalid(format!("a batch has at most {MAX_FILES} digests of 32 bytes each"))),
    }
}

/// The middleware of all routes for nodes.
pub(super) async fn guard(State(gate): State<Arc<Gate>>, request: Request, next: Next) -> Response {
    match gate.admit(request).await {
        Ok(request) => next.run(request).await,
        Err(refusal) => refusal.into_http(),
    }
}

/// The only message of a request. It stays in the body for the handler.
async fn only_message(call: &Call, body: &mut Body) -> Result<Bytes, Status> {
    let read = axum::body::to_bytes(core::mem::take(body), HEADER_BYTES + call.max_bytes);
    let read = tokio::time::timeout(MESSAGE_TIMEOUT, read).await;
    let read = read.map_err(|_| Status::deadline_exceeded("no whole message within 30 s"))?;
    let whole = read.map_err(|error| Status::from_error(error.into_inner()))?;
    // With a second message, the gate and the handler could see different requests.
    match whole.split_first_chunk::<HEADER_BYTES>() {
        Some((&[0, a, b, c, d], rest)) if u32::from_be_bytes([a, b, c, d]) as usize == rest.len() => {
            *body = Body::from(whole.clone());
            Ok(whole.slice(HEADER_BYTES..))
        }
        _ => Err(invalid(format!("the call {} takes exactly 1 uncompressed message", call.name))),
    }
}

async fn decoded<T: prost::Message + Default>(call: &Call, body: &mut Body) -> Result<T, Status> {
    T::decode(only_message(call, body).await?).map_err(invalid)
}

impl Gate {
    async fn admit(&self, request: Request) -> Result<Request, Status> {
        let (mut head, body) = request.into_parts();
        let call =
            Call::at(head.uri.path()).ok_or_else(|| Status::unimplemented("this server lacks the call"))?;
        let connection =
            head.extensions.get().ok_or_else(|| Status::internal("the connection is not known"))?;
        let caller = self.caller(call.callers, connection)?;
        head.extensions.insert(caller);
        let account = match caller {
            Caller::Stranger => Some((self.buffers.clone(), None)),
            Caller::Worker(worker) => Some((self.buffers.clone(), Some(worker))),
            Caller::Server(_) => None,
        };
        let mut frames = Frames::new(call, account);
        let mut body = Body::from_stream(body.into_data_stream().map(move |bytes| {
            let bytes = bytes.map_err(|error| Status::from_error(error.into_inner()))?;
            frames.pass(&bytes).map(|()| bytes)
        }));
        let Caller::Worker(worker) = caller else { return Ok(Request::from_parts(head, body)) };
        match call.subject {
            Subject::Cluster | Subject::Itself | Subject::Messages => {}
            Subject::Input => {
                let FetchBlobRequest { digest, .. } = decoded(call, &mut body).await?;
                self.rights.may_read(worker, decode_digest(&digest).map_err(invalid)?).await?;
            }
            Subject::InputPart => {
                let ReadPartRequest { digest, .. } = decoded(call, &mut body).await?;
                self.rights.may_read(worker, decode_digest(&digest).map_err(invalid)?).await?;
            }
            Subject::InputBatch => {
                let asked: BlobDigests = decoded(call, &mut body).await?;
                for digest in digests_of(&asked)? {
                    self.rights.may_read(worker, digest).await?;
                }
            }
            Subject::Sources => {
                let view = self.rights.view().await?;
                let asked = decode_gather(only_message(call, &mut body).await?).map_err(invalid)?;
                let stage = decode_stage(&asked.stage).map_err(invalid)?;
                view.may_gather(worker, (&stage.inputs, asked.skips_failures), asked.index)?;
            }
            Subject::Attempt => {
                let SecretsRequest { task, epoch } = decoded(call, &mut body).await?;
                self.rights
                    .view()
                    .await?
                    .spec_of(worker, AttemptId { task: TaskId(task), epoch: Epoch(epoch) })?;
            }
            Subject::Output => {
                head.extensions.insert(self.rights.allowance(worker, None).await?);
            }
            Subject::OutputPart => {
                let WritePartRequest { digest, size_bytes, task, .. } = decoded(call, &mut body).await?;
                let blob = BlobReference { digest: decode_digest(&digest).map_err(invalid)?, size_bytes };
                self.rights.allowance(worker, Some(TaskId(task))).await?.spend(blob)?;
            }
        }
        Ok(Request::from_parts(head, body))
    }

    /// The node with a TLS key, unless it is blocked or removed.
    pub(super) fn member(&self, key: Option<Digest>) -> Result<Caller, Status> {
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
            (_, NodeRole::Worker, _) => Ok(Caller::Worker(row.node)),
            (_, NodeRole::Server, None) => Err(Status::permission_denied("the server has no number")),
        }
    }

    fn caller(&self, callers: Callers, connection: &Connection) -> Result<Caller, Status> {
        let member = self.member(connection.tls_key);
        let caller = if callers == Callers::Anybody { member.unwrap_or(Caller::Stranger) } else { member? };
        let is_leaving = |number| {
            let membership = self.membership.borrow().clone();
            membership.nodes().next().is_some() && !membership.may_have_authority(number)
        };
        let leader = self.role.borrow().leader;
        match (callers, caller) {
            (Callers::Anybody | Callers::Members, _) => Ok(caller),
            // Servers are pinned by their keys, whatever the dates, so that a cluster starts again after a long downtime.
            (_, Caller::Worker(_)) if connection.is_expired => Err(Status::unauthenticated(
                "the certificate of the worker has expired; the worker can only renew it",
            )),
            (Callers::Nodes | Callers::Workers, Caller::Worker(_)) => Ok(caller),
            (Callers::Workers, _) => Err(Status::permission_denied("only workers may send this request")),
            (_, Caller::Worker(_) | Caller::Stranger) => {
                Err(Status::permission_denied("only servers may send this request"))
            }
            (Callers::StayingServers | Callers::Leader, Caller::Server(number)) if is_leaving(number) => {
                Err(Status::permission_denied("the server is leaving the cluster"))
            }
            // A late message of a former leader must not replace what the current leader has sent.
            (Callers::Leader, Caller::Server(number)) if number != leader => {
                Err(Status::failed_precondition(format!("this server knows server {leader} as the leader")))
            }
            (
                Callers::Nodes | Callers::Servers | Callers::StayingServers | Callers::Leader,
                Caller::Server(_),
            ) => Ok(caller),
        }
    }

    /// Resolves when the node with this TLS key loses its access, which ends its open streams.
    pub(super) async fn until_refused(self: Arc<Self>, key: Option<Digest>) -> Status {
        let mut membership = self.membership.clone();
        loop {
            if membership.changed().await.is_err() {
                return Status::unavailable("the server is stopping");
            }
            if let Err(status) = self.member(key) {
                return status;
            }
        }
    }
}
