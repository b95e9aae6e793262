//! Requests to the servers of the cluster. A connection is reused until it fails.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use grey_agent::SecretValues;
use grey_blob::BlobStore;
use grey_core::{AttemptId, BlobReference, InputDirectory, InputFile, Stage};
use grey_proof::Digest;
use grey_replica::StateHash;
use grey_wire::{
    AuthorityRequest, BlobPiece, CosignReply, CosignRequest, FetchBlobRequest, GatherRequest,
    KeepAuthorityRequest, NamedSecretsKeyRequest, NodePlaneClient, PIECE_BYTES, PartAddress, ReadPartRequest,
    ReceiptsReply, ReceiptsRequest, SecretsKeyRequest, SecretsRequest, ServersReply, ServersRequest,
    SnapshotRequest, Standing, StandingRequest, StateHashesRequest, WorkerAddressesRequest, WritePartRequest,
    decode_digest, encode_stage,
};
use tokio::sync::mpsc::channel;
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::dial::{Dialler, root_of};
use super::responsive::Responsive;
use crate::error::GatherError;
use crate::membership::{RenewalCall, ServerPlace};

/// Timeout for answers that need no transfer of content.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the start of a snapshot: the server may have to write a checkpoint first.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(90);
/// Pieces of content that wait to be sent.
const PIECES_WAITING: usize = 4;
/// The longest pause between 2 pieces of content.
const NEXT_PIECE: Duration = Duration::from_secs(30);
/// Timeouts for content that is sent to a server.
const TRANSFER_TIMEOUTS: TransferTimeouts = TransferTimeouts {
    a_piece: NEXT_PIECE,
    kept: ANSWER_TIMEOUT,
    spread: Duration::from_secs(120),
    least_bytes_a_second: 1024 * 1024,
};

/// A stream of content, piece by piece.
pub(crate) type Content = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// Timeouts for a server that stores content.
#[derive(Debug, Clone, Copy)]
struct TransferTimeouts {
    /// For room for the next piece.
    a_piece: Duration,
    /// For its answer after the last piece: most of the content is on its disk by then.
    kept: Duration,
    /// For its answer where it replicates the content, to one server after the other. Some may not answer.
    spread: Duration,
    /// The slowest rate at which it writes or forwards content. The timeout of the answer grows with the size.
    least_bytes_a_second: u64,
}

impl TransferTimeouts {
    /// The timeout of the answer after so many bytes.
    fn answer_within(&self, bytes: u64, replicate: bool) -> Duration {
        let at_once = if replicate { self.spread } else { self.kept };
        at_once.saturating_add(Duration::from_secs(bytes / self.least_bytes_a_second.max(1)))
    }
}

/// The outputs of other tasks that an attempt gets.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    pub(crate) files: Vec<InputFile>,
    pub(crate) directories: Vec<InputDirectory>,
}

/// Connections to the servers.
pub(crate) struct Servers {
    dialler: Dialler,
    places: watch::Receiver<Vec<ServerPlace>>,
    connected: Mutex<Vec<(u64, NodePlaneClient<Channel>)>>,
    responsive: Responsive,
}

/// The pieces that a server sends. A pause of more than `NEXT_PIECE` is an error.
fn pieces(stream: Streaming<BlobPiece>) -> Content {
    let stream = futures_util::stream::unfold(stream, |mut stream| async move {
        let piece = match tokio::time::timeout(NEXT_PIECE, stream.message()).await {
            Ok(Ok(piece)) => piece.map(|piece| Ok(piece.data)),
            Ok(Err(status)) => Some(Err(io::Error::other(status.message().to_owned()))),
            Err(_) => Some(Err(io::Error::new(io::ErrorKind::TimedOut, "the server sent nothing for 30 s"))),
        };
        piece.map(|piece| (piece, stream))
    });
    stream.boxed()
}

/// Whether a status concerns the connection, so that a new one can help. A broken connection has a source error or the
/// code `Unknown`. `Unauthenticated` and `PermissionDenied` refuse the certificate of the connection, which another
/// certificate may change. Any other status is the server's answer, and a new connection would get the same.
fn is_of_the_connection(status: &tonic::Status) -> bool {
    let is_broken = core::error::Error::source(status).is_some();
    is_broken
        || matches!(
            status.code(),
            tonic::Code::Unknown | tonic::Code::Unauthenticated | tonic::Code::PermissionDenied
        )
}

impl Servers {
    pub(crate) fn new(dialler: Dialler, places: watch::Receiver<Vec<ServerPlace>>) -> Servers {
        Servers { dialler, places, connected: Mutex::new(Vec::new()), responsive: Responsive::default() }
    }

    /// The servers that are known here.
    pub(crate) fn places(&self) -> Vec<ServerPlace> {
        self.places.borrow().clone()
    }

    /// A client for one server, on the open connection or a new one.
    pub(crate) async fn to(&self, place: &ServerPlace) -> io::Result<NodePlaneClient<Channel>> {
        let found = self
            .locked()
            .iter()
            .find(|(number, _)| *number == place.number)
            .map(|(_, client)| client.clone());
        if let Some(client) = found {
            return Ok(client);
        }
        let client = self.unshared(place).await?;
        let mut connected = self.locked();
        connected.retain(|(number, _)| *number != place.number);
        connected.push((place.number, client.clone()));
        Ok(client)
    }

    /// A new connection, for a call whose reader may pause. Its unread data would fill the window of a shared one.
    pub(crate) async fn unshared(&self, place: &ServerPlace) -> io::Result<NodePlaneClient<Channel>> {
        Ok(self.dialler.dial(&place.address, Some(place.tls_key)).await?.client)
    }

    fn locked(&self) -> std::sync::MutexGuard<'_, Vec<(u64, NodePlaneClient<Channel>)>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops a connection that failed.
    pub(crate) fn failed(&self, number: u64) {
        self.locked().retain(|(other, _)| *other != number);
    }

    /// Drops a connection if the status concerns it, and not the request.
    fn refused(&self, number: u64, status: &tonic::Status) {
        if is_of_the_connection(status) {
            self.failed(number);
        }
    }

    async fn answered<T>(
        &self,
        place: &ServerPlace,
        asked: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> io::Result<T> {
        match tokio::time::timeout(ANSWER_TIMEOUT, asked).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                self.refused(place.number, &status);
                Err(io::Error::other(status.message().to_owned()))
            }
            Err(_) => {
                self.failed(place.number);
                Err(io::Error::new(io::ErrorKind::TimedOut, "no answer within 30 s"))
            }
        }
    }

    /// The standing of a node, according to the leader.
    pub(crate) async fn standing(&self, place: &ServerPlace, asked: StandingRequest) -> io::Result<Standing> {
        let mut client = self.to(place).await?;
        Ok(self.answered(place, client.standing(asked)).await?.standing())
    }

    /// The issuing key of a server, with its certificates.
    pub(crate) async fn authority(&self, place: &ServerPlace) -> io::Result<Bytes> {
        let mut client = self.to(place).await?;
        Ok(self.answered(place, client.authority(AuthorityRequest {})).await?.authority)
    }

    /// Has a server store the next issuing key.
    pub(crate) async fn keep_authority(&self, place: &ServerPlace, authority: Vec<u8>) -> io::Result<()> {
        let mut client = self.to(place).await?;
        let request = KeepAuthorityRequest { authority: authority.into() };
        self.answered(place, client.keep_authority(request)).await.map(drop)
    }

    /// The key that encrypts secrets, or the one with an id during a replacement, and whether this server may store it.
    pub(crate) async fn secrets_key(
        &self,
        place: &ServerPlace,
        named: Option<Digest>,
    ) -> io::Result<([u8; 32], bool)> {
        let mut client = self.to(place).await?;
        let answer = match named {
            None => self.answered(place, client.secrets_key(SecretsKeyRequest {})).await?,
            Some(id) => {
                let request = NamedSecretsKeyRequest { id: Bytes::copy_from_slice(&id.0) };
                self.answered(place, client.named_secrets_key(request)).await?
            }
        };
        let key = answer.key.as_ref().try_into().map_err(io::Error::other)?;
        Ok((key, answer.may_be_stored))
    }

    /// The secrets of an attempt that this worker holds, from the leader.
    pub(crate) async fn secrets(&self, attempt: AttemptId) -> Result<SecretValues, GatherError> {
        let mut last = "no server is known".to_owned();
        let mut untried = self.places();
        while let Some(place) = self.next_to_try(&mut untried).await {
            let request = SecretsRequest { task: attempt.task.0, epoch: attempt.epoch.0 };
            let answer = match self.to(&place).await {
                Ok(mut client) => self.answered(&place, client.secrets(request)).await,
                Err(error) => Err(error),
            };
            let answer = match answer {
                Ok(answer) => answer,
                Err(error) => {
                    last = root_of(&error);
                    continue;
                }
            };
            if !answer.refused.is_empty() {
                return Err(GatherError::Refused(answer.refused));
            }
            let values = |values: Vec<grey_wire::SecretValue>| {
                values.into_iter().map(|secret| (secret.name, secret.value.to_vec())).collect()
            };
            return Ok(SecretValues { variables: values(answer.variables), files: values(answer.files) });
        }
        Err(GatherError::Failed(last))
    }

    /// The reasons for this node to renew its certificate, as a server knows them.
    pub(crate) async fn renewal_call(&self, place: &ServerPlace) -> io::Result<RenewalCall> {
        let answer = self.membership(place).await?;
        let issuer = decode_digest(&answer.issuer).ok();
        Ok(RenewalCall { issuer, appraisal_outdated: answer.appraisal_outdated })
    }

    /// The servers and the leader, as a server knows them.
    pub(crate) async fn membership(&self, place: &ServerPlace) -> io::Result<ServersReply> {
        let mut client = self.to(place).await?;
        self.answered(place, client.servers(ServersRequest {})).await
    }

    /// Removes the server to try next from `untried`: one that answers now, if there is one. A request to a server
    /// that hangs would fail only after seconds.
    pub(crate) async fn next_to_try(&self, untried: &mut Vec<ServerPlace>) -> Option<ServerPlace> {
        let answers = |place: ServerPlace| async move { self.membership(&place).await.is_ok() };
        let position = self.responsive.choose(untried, answers).await?;
        Some(untried.remove(position))
    }

    /// The addresses from which workers are connected to a server.
    pub(crate) async fn worker_addresses(&self, place: &ServerPlace) -> io::Result<Vec<IpAddr>> {
        let mut client = self.to(place).await?;
        let answer = self.answered(place, client.worker_addresses(WorkerAddressesRequest {})).await?;
        Ok(answer.addresses.iter().filter_map(|address| address.parse().ok()).collect())
    }

    /// A server's signature of the log's root at a size.
    pub(crate) async fn cosign(
        &self,
        place: &ServerPlace,
        size: u64,
        root: Digest,
    ) -> io::Result<CosignReply> {
        let mut client = self.to(place).await?;
        let request = CosignRequest { size, root: Bytes::copy_from_slice(&root.0) };
        self.answered(place, client.cosign(request)).await
    }

    /// Hashes of a server's state; nothing where it does not answer.
    pub(crate) async fn state_hashes(&self, place: &ServerPlace) -> Option<Vec<StateHash>> {
        let mut client = self.to(place).await.ok()?;
        let answer = self.answered(place, client.state_hashes(StateHashesRequest {})).await.ok()?;
        let hash = |hash: grey_wire::StateHash| Some((hash.index, decode_digest(&hash.hash).ok()?));
        answer.hashes.into_iter().map(hash).collect()
    }

    /// Has a server store or find receipts. An earlier version has none, and none are needed while it is a member.
    pub(crate) async fn receipts(
        &self,
        place: &ServerPlace,
        request: ReceiptsRequest,
    ) -> io::Result<ReceiptsReply> {
        let (mut client, missing) = (self.to(place).await?, request.find.clone());
        let mut kind = io::ErrorKind::Other;
        let asked = async {
            client.receipts(request).await.or_else(|status| match status.code() {
                tonic::Code::Unimplemented => Ok(tonic::Response::new(ReceiptsReply { missing })),
                tonic::Code::ResourceExhausted => {
                    kind = io::ErrorKind::StorageFull;
                    Err(status)
                }
                _ => Err(status),
            })
        };
        let answer = self.answered(place, asked).await;
        answer.map_err(|error| io::Error::new(kind, error))
    }

    /// The first answer of a server about its bucket. An earlier version has none.
    async fn part_address<Asking: Future<Output = Result<tonic::Response<PartAddress>, tonic::Status>>>(
        &self,
        ask: impl Fn(NodePlaneClient<Channel>) -> Asking,
    ) -> Option<PartAddress> {
        let mut untried = self.places();
        while let Some(place) = self.next_to_try(&mut untried).await {
            let Ok(client) = self.to(&place).await else { continue };
            let asking = ask(client);
            let asked = async {
                asking.await.or_else(|status| match status.code() {
                    tonic::Code::Unimplemented => Ok(tonic::Response::new(PartAddress::default())),
                    _ => Err(status),
                })
            };
            if let Ok(answer) = self.answered(&place, asked).await {
                return Some(answer);
            }
        }
        None
    }

    pub(crate) async fn read_part(&self, request: ReadPartRequest) -> Option<PartAddress> {
        let request = &request;
        self.part_address(|mut client| async move { client.read_part(request.clone()).await }).await
    }

    pub(crate) async fn write_part(&self, request: WritePartRequest) -> Option<PartAddress> {
        let request = &request;
        self.part_address(|mut client| async move { client.write_part(request.clone()).await }).await
    }

    /// The content of a blob from one server.
    async fn fetch_from(&self, place: &ServerPlace, digest: &Digest, anywhere: bool) -> io::Result<Content> {
        let mut client = self.to(place).await?;
        let request = FetchBlobRequest { digest: Bytes::copy_from_slice(&digest.0), anywhere };
        let asked = tokio::time::timeout(ANSWER_TIMEOUT, client.fetch_blob(request)).await;
        let stream = match asked {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) => {
                self.refused(place.number, &status);
                return Err(io::Error::other(status.message().to_owned()));
            }
            Err(_) => {
                self.failed(place.number);
                return Err(io::Error::new(io::ErrorKind::TimedOut, "no answer within 30 s"));
            }
        };
        Ok(pieces(stream))
    }

    /// A snapshot of a server, or the part of it that is requested.
    pub(crate) async fn snapshot(
        &self,
        place: &ServerPlace,
        request: SnapshotRequest,
    ) -> io::Result<Content> {
        let mut client = self.to(place).await?;
        let asked = tokio::time::timeout(SNAPSHOT_TIMEOUT, client.snapshot(request)).await;
        match asked {
            Ok(Ok(answer)) => Ok(pieces(answer.into_inner())),
            Ok(Err(status)) => {
                self.refused(place.number, &status);
                Err(io::Error::other(status.message().to_owned()))
            }
            Err(_) => {
                self.failed(place.number);
                Err(io::Error::new(io::ErrorKind::TimedOut, "no answer within 90 s"))
            }
        }
    }

    /// The content of a blob from the first server that has it. With `anywhere`, a server also asks the others.
    pub(crate) async fn fetch(&self, digest: &Digest, anywhere: bool) -> io::Result<Content> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no server is known");
        let mut untried = self.places();
        while let Some(place) = self.next_to_try(&mut untried).await {
            match self.fetch_from(&place, digest, anywhere).await {
                Ok(pieces) => return Ok(pieces),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Has one server keep a blob durably; returns how many servers have it.
    pub(crate) async fn store_at(
        &self,
        place: &ServerPlace,
        digest: Digest,
        content: Content,
        replicate: bool,
    ) -> io::Result<u32> {
        let client = self.to(place).await?;
        match stored(client, digest, content, replicate, TRANSFER_TIMEOUTS).await {
            Ok(servers) => Ok(servers),
            Err(NotStored::Refused(status)) => {
                self.refused(place.number, &status);
                let is_full = status.code() == tonic::Code::ResourceExhausted;
                let kind = if is_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
                Err(io::Error::new(kind, status.message().to_owned()))
            }
            Err(NotStored::Late(late)) => {
                self.failed(place.number);
                Err(io::Error::new(io::ErrorKind::TimedOut, late))
            }
            Err(NotStored::Unread(error)) => Err(error),
        }
    }

    /// Has a server store a blob on a majority of the servers.
    pub(crate) async fn store(&self, digest: Digest, local: &BlobStore) -> io::Result<()> {
        let mut last = io::Error::new(io::ErrorKind::NotFound, "no server is known");
        let mut untried = self.places();
        while let Some(place) = self.next_to_try(&mut untried).await {
            match self.store_at(&place, digest, content_of(local, &digest).await?, true).await {
                Ok(_) => return Ok(()),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// The output files that a stage's tasks get as inputs, as a server finds them.
    pub(crate) async fn gather(
        &self,
        (stage, skips_failures): (&Stage, bool),
        index: u64,
        taken: &[String],
    ) -> Result<Gathered, GatherError> {
        let mut last = "no server is known".to_owned();
        let mut untried = self.places();
        while let Some(place) = self.next_to_try(&mut untried).await {
            let mut client = match self.to(&place).await {
                Ok(client) => client,
                Err(error) => {
                    last = root_of(&error);
                    continue;
                }
            };
            let request =
                GatherRequest { stage: encode_stage(stage), index, taken: taken.to_vec(), skips_failures };
            let answer = match tokio::time::timeout(ANSWER_TIMEOUT, client.gather(request)).await {
                Ok(Ok(answer)) => answer.into_inner(),
                Ok(Err(status)) => {
                    self.refused(place.number, &status);
                    last = status.message().to_owned();
                    continue;
                }
                Err(_) => {
                    self.failed(place.number);
                    last = "no answer within 30 s".to_owned();
                    continue;
                }
            };
            if !answer.refused.is_empty() {
                return Err(GatherError::Refused(answer.refused));
            }
            let (mut gathered, failed) =
                (Gathered::default(), |error: grey_wire::WireError| GatherError::Failed(error.to_string()));
            for file in answer.files {
                if file.directory.is_empty() {
                    let blob = BlobReference {
                        digest: decode_digest(&file.digest).map_err(failed)?,
                        size_bytes: file.size_bytes,
                    };
                    gathered.files.push(InputFile { path: file.path, blob, executable: file.executable });
                } else {
                    let content = grey_wire::decode_directory(&file.directory).map_err(failed)?;
                    gathered.directories.push(InputDirectory { path: file.path, content });
                }
            }
            return Ok(gathered);
        }
        Err(GatherError::Failed(last))
    }
}

/// The reason why a server did not store content.
#[derive(Debug)]
enum NotStored {
    /// The server refused it, or the connection broke.
    Refused(tonic::Status),
    /// It took too long.
    Late(&'static str),
    /// The local content cannot be read.
    Unread(io::Error),
}

/// Sends content to a server that stores it. Returns how many servers have it.
async fn stored(
    mut client: NodePlaneClient<Channel>,
    digest: Digest,
    mut content: Content,
    replicate: bool,
    patience: TransferTimeouts,
) -> Result<u32, NotStored> {
    let (sender, received) = channel(PIECES_WAITING);
    let sent = async move {
        let opening = BlobPiece { digest: Bytes::copy_from_slice(&digest.0), data: Bytes::new(), replicate };
        let (mut next, mut bytes) = (vec![opening], 0_u64);
        loop {
            for piece in next {
                bytes = bytes.saturating_add(piece.data.len() as u64);
                match tokio::time::timeout(patience.a_piece, sender.send(piece)).await {
                    Ok(Ok(())) => {}
                    // The server reads no more: its answer is there, or about to be.
                    Ok(Err(_)) => return Ok(bytes),
                    Err(_) => {
                        return Err(NotStored::Late("the server accepted no more of the content for 30 s"));
                    }
                }
            }
            // Pieces from the disk can be larger than `PIECE_BYTES`.
            next = match content.next().await {
                Some(Ok(piece)) => pieces_of(piece),
                Some(Err(error)) => return Err(NotStored::Unread(error)),
                None => return Ok(bytes),
            };
        }
    };
    let answered = client.store_blob(ReceiverStream::new(received));
    tokio::pin!(sent, answered);
    let answer = tokio::select! {
        answer = &mut answered => answer,
        sent = &mut sent => {
            let within = patience.answer_within(sent?, replicate);
            let answer = tokio::time::timeout(within, answered).await;
            answer.map_err(|_| NotStored::Late("the server did not confirm the content in time"))?
        }
    };
    answer.map(|answer| answer.into_inner().servers).map_err(NotStored::Refused)
}

/// The content of a local blob, for sending.
pub(crate) async fn content_of(local: &BlobStore, digest: &Digest) -> io::Result<Content> {
    let (_, pieces) = local.reader(digest, 0).await.map_err(io::Error::other)?;
    Ok(pieces.map(|piece| piece.map_err(io::Error::other)).boxed())
}

/// Splits a piece into messages.
pub(crate) fn pieces_of(mut piece: Bytes) -> Vec<BlobPiece> {
    let mut pieces = Vec::with_capacity(piece.len().div_ceil(PIECE_BYTES));
    while !piece.is_empty() {
        let data = piece.split_to(piece.len().min(PIECE_BYTES));
        pieces.push(BlobPiece { digest: Bytes::new(), data, replicate: false });
    }
    pieces
}

#[cfg(test)]
impl Servers {
    /// A client for one server, on this connection.
    pub(crate) fn by(client: NodePlaneClient<Channel>) -> Servers {
        use tokio_rustls::rustls::{ClientConfig, RootCertStore};
        let nobody = ClientConfig::builder().with_root_certificates(RootCertStore::empty());
        let dialler = Dialler::new(std::sync::Arc::new(nobody.with_no_client_auth()));
        let place = ServerPlace { number: 1, address: "127.0.0.1:1".to_owned(), tls_key: Digest::of(b"key") };
        let servers = Servers::new(dialler, watch::channel(vec![place]).1);
        servers.locked().push((1, client));
        servers
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use tonic::Status;

    use super::super::test_server::{answering, canned_response};
    use super::*;

    #[test]
    fn connection_is_dropped_when_broken_or_unauthorized_only() {
        let reset = || Box::new(io::Error::from(io::ErrorKind::ConnectionReset));
        for (status, ends) in [
            (Status::from_error(reset()), true),
            (Status::unknown("Service was not ready: broken pipe"), true),
            (Status::unauthenticated("the node does not belong to this cluster, or was removed"), true),
            (Status::permission_denied("the node is blocked"), true),
            (Status::unavailable("not that much of the log yet"), false),
            (Status::failed_precondition("this server knows server 2 as the leader"), false),
            (Status::unimplemented(""), false),
            (Status::not_found("blob"), false),
            (Status::invalid_argument("a digest"), false),
        ] {
            assert_eq!(is_of_the_connection(&status), ends, "{status:?}");
        }
    }

    #[tokio::test]
    async fn broken_connection_is_classified_as_connection_error() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // The server accepts the connection, and closes it after the first byte.
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = [0; 1];
            drop(tokio::io::AsyncReadExt::read(&mut stream, &mut asked).await);
        });
        let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect_lazy();
        let status = NodePlaneClient::new(channel).servers(ServersRequest {}).await.unwrap_err();
        assert!(is_of_the_connection(&status), "{status:?}");
    }

    const TIGHT: TransferTimeouts = TransferTimeouts {
        a_piece: Duration::from_millis(200),
        kept: Duration::from_millis(200),
        spread: Duration::from_millis(200),
        least_bytes_a_second: u64::MAX,
    };

    /// Content of so many pieces. 32 are more than the buffers on the way to a stalled server hold.
    fn content(pieces: usize) -> Content {
        let piece = |_| Ok(Bytes::from(vec![7; PIECE_BYTES]));
        futures_util::stream::iter((0..pieces).map(piece)).boxed()
    }

    #[tokio::test]
    async fn upload_times_out_when_server_stops_reading_or_never_answers() {
        // A server that reads no content, and one that reads all of it and does not answer.
        for (takes, said) in [(false, "no more of the content"), (true, "in time")] {
            let client = answering(move |request| async move {
                let mut body = request.into_body();
                while takes && body.frame().await.is_some() {}
                // Unread content stays in flight.
                let _body = body;
                core::future::pending().await
            });
            for replicate in [false, true] {
                let storing = stored(client.clone(), Digest::of(b"x"), content(32), replicate, TIGHT);
                let stored = tokio::time::timeout(Duration::from_secs(30), storing).await.unwrap();
                assert!(matches!(&stored, Err(NotStored::Late(late)) if late.contains(said)), "{stored:?}");
            }
        }
    }

    #[tokio::test]
    async fn upload_to_slow_server_continues_while_it_reads() {
        let client = answering(|request| async move {
            let mut body = request.into_body();
            while body.frame().await.is_some() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            // The answer: 2 servers have the content.
            canned_response(&[&[0x08, 2]])
        });
        let patient =
            TransferTimeouts { a_piece: Duration::from_secs(20), kept: Duration::from_secs(20), ..TIGHT };
        let stored = stored(client, Digest::of(b"x"), content(32), false, patient).await;
        assert_eq!(stored.unwrap(), 2);
    }

    #[tokio::test]
    async fn unreadable_local_content_is_not_blamed_on_server() {
        let client = answering(|request| async move {
            let mut body = request.into_body();
            while body.frame().await.is_some() {}
            core::future::pending().await
        });
        let broken = content(1).chain(futures_util::stream::iter([Err(io::Error::other("a bad sector"))]));
        let stored = stored(client, Digest::of(b"x"), broken.boxed(), false, TRANSFER_TIMEOUTS).await;
        assert!(matches!(&stored, Err(NotStored::Unread(error)) if error.to_string() == "a bad sector"));
    }

    #[test]
    fn answer_timeout_grows_with_sent_bytes() {
        assert_eq!(TRANSFER_TIMEOUTS.answer_within(0, false), Duration::from_secs(30));
        assert_eq!(TRANSFER_TIMEOUTS.answer_within(1 << 30, false), Duration::from_secs(30 + 1_024));
        assert_eq!(TRANSFER_TIMEOUTS.answer_within(1 << 30, true), Duration::from_secs(120 + 1_024));
    }
}
