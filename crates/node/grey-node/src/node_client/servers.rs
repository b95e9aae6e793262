//! Requests to the servers of the cluster. A connection is reused until it fails.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use grey_agent::SecretValues;
use grey_core::{AttemptId, BlobReference, InputDirectory, InputFile, Stage};
use grey_proof::Digest;
use grey_wire::{
    AuthorityRequest, CosignReply, CosignRequest, GatherRequest, KeepAuthorityRequest,
    NamedSecretsKeyRequest, NodePlaneClient, PartAddress, ReadPartRequest, ReceiptsReply, ReceiptsRequest,
    SecretsKeyRequest, SecretsRequest, ServersReply, ServersRequest, Standing, StandingRequest,
    StateHashesRequest, WorkerAddressesRequest, WritePartRequest, decode_digest, encode_stage,
};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

use super::dial::{Dialled, Dialler, root_of};
use super::failure::{Failure, Failures, Fault, is_of_the_connection};
use super::progress::{PerBlob, Progress};
use super::responsive::{Responsive, Turn};
use crate::error::GatherError;
use crate::membership::{RenewalCall, ServerPlace};

/// Timeout for answers that need no transfer of content.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause between 2 pieces of content.
pub const NEXT_PIECE: Duration = Duration::from_secs(30);
/// The pause before a broken transfer continues.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);
const GATHER_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for the only server that can continue a transfer, before another one begins anew.
pub const MAX_PATIENCE: Duration = Duration::from_secs(60);
/// A blob up to this size travels in one call.
pub(super) const SMALL_BYTES: u64 = 512 << 10;

/// The outputs of other tasks that an attempt gets.
#[derive(Debug, Default)]
pub struct Gathered {
    pub files: Vec<InputFile>,
    pub directories: Vec<InputDirectory>,
}

/// Connections to the servers.
pub struct Servers {
    pub dialler: Dialler,
    places: watch::Receiver<Vec<ServerPlace>>,
    connected: Mutex<Vec<(u64, Dialled)>>,
    pub(super) responsive: Responsive,
    pub progress: PerBlob<Progress>,
}

/// A number that differs between calls and processes, and is never 0. It is no secret.
pub(super) fn random_number() -> u64 {
    RandomState::new().hash_one(0_u8).max(1)
}

/// Waits for a server's answer, or for its next message.
pub(super) async fn within<T>(
    timeout: Duration,
    asked: impl Future<Output = Result<T, tonic::Status>>,
) -> Result<T, Failure> {
    let answer = tokio::time::timeout(timeout, asked).await;
    Ok(answer.map_err(|_| Fault::Link.because(format!("no answer within {} s", timeout.as_secs())))??)
}

impl Servers {
    pub fn new(dialler: Dialler, places: watch::Receiver<Vec<ServerPlace>>) -> Servers {
        Servers {
            dialler,
            places,
            connected: Mutex::new(Vec::new()),
            responsive: Responsive::new(random_number()),
            progress: PerBlob::default(),
        }
    }

    /// The servers that are known here.
    pub fn places(&self) -> Vec<ServerPlace> {
        self.places.borrow().clone()
    }

    /// The servers without the one that has this number.
    pub fn others(&self, own: Option<u64>) -> Vec<ServerPlace> {
        self.places().into_iter().filter(|place| Some(place.number) != own).collect()
    }

    pub(super) async fn reach(&self, place: &ServerPlace) -> Result<NodePlaneClient<Channel>, Failure> {
        self.to(place).await.map_err(|error| Fault::Link.because(root_of(&error)))
    }

    /// Drops a broken connection, and prefers other servers for a while. A refusal costs little, and may only mean
    /// that a follower lags.
    pub(super) fn blame(&self, place: &ServerPlace, failure: &Failure) {
        if failure.fault == Fault::Link {
            self.failed(place.number);
        }
        if !matches!(failure.fault, Fault::Refused | Fault::Local) {
            self.responsive.avoid(place.number);
        }
    }

    /// Like [`Servers::blame`], for a failure that holds up a transfer.
    pub(super) fn note(&self, place: &ServerPlace, failure: &Failure, progress: &Progress) {
        self.blame(place, failure);
        progress.fail(failure.at(place));
    }

    /// A client for one server, on the open connection or a new one.
    pub async fn to(&self, place: &ServerPlace) -> io::Result<NodePlaneClient<Channel>> {
        Ok(self.connection(place).await?.client)
    }

    pub async fn connection(&self, place: &ServerPlace) -> io::Result<Dialled> {
        let found = self.locked().iter().find(|(number, _)| *number == place.number).cloned();
        if let Some((_, dialled)) = found.filter(|(_, dialled)| dialled.is_current()) {
            return Ok(dialled);
        }
        let dialled = self.dialler.dial(&place.address, Some(place.tls_key)).await?;
        self.replace(place.number, dialled.clone());
        Ok(dialled)
    }

    /// Sets the connection for later calls to a server.
    pub fn replace(&self, number: u64, dialled: Dialled) {
        let mut connected = self.locked();
        connected.retain(|(other, _)| *other != number);
        connected.push((number, dialled));
    }

    /// A new connection, for a call whose reader may pause. Its unread data would fill the window of a shared one.
    pub async fn unshared(&self, place: &ServerPlace) -> io::Result<NodePlaneClient<Channel>> {
        Ok(self.dialler.dial(&place.address, Some(place.tls_key)).await?.client)
    }

    fn locked(&self) -> parking_lot::MutexGuard<'_, Vec<(u64, Dialled)>> {
        self.connected.lock()
    }

    /// Drops a connection that failed.
    pub fn failed(&self, number: u64) {
        self.locked().retain(|(other, _)| *other != number);
    }

    async fn answered<T>(
        &self,
        place: &ServerPlace,
        asked: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> io::Result<T> {
        match tokio::time::timeout(ANSWER_TIMEOUT, asked).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                if is_of_the_connection(&status) {
                    self.failed(place.number);
                }
                Err(io::Error::other(status.message().to_owned()))
            }
            Err(_) => {
                self.failed(place.number);
                Err(io::Error::new(io::ErrorKind::TimedOut, "no answer within 30 s"))
            }
        }
    }

    /// The standing of a node, according to the leader.
    pub async fn standing(&self, place: &ServerPlace, asked: StandingRequest) -> io::Result<Standing> {
        let mut client = self.to(place).await?;
        Ok(self.answered(place, client.standing(asked)).await?.standing())
    }

    /// The issuing key of a server, with its certificates.
    pub async fn authority(&self, place: &ServerPlace) -> io::Result<Bytes> {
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
    pub async fn secrets_key(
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
    pub async fn secrets(&self, attempt: AttemptId) -> Result<SecretValues, GatherError> {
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
    pub async fn renewal_call(&self, place: &ServerPlace) -> io::Result<RenewalCall> {
        let answer = self.membership(place).await?;
        let issuer = decode_digest(&answer.issuer).ok();
        Ok(RenewalCall { issuer, appraisal_outdated: answer.appraisal_outdated })
    }

    /// The servers and the leader, as a server knows them.
    pub async fn membership(&self, place: &ServerPlace) -> io::Result<ServersReply> {
        let mut client = self.to(place).await?;
        self.answered(place, client.servers(ServersRequest {})).await
    }

    /// Removes the server to try next from `untried`: one that answers now, if there is one. A request to a server
    /// that hangs would fail only after seconds.
    pub async fn next_to_try(&self, untried: &mut Vec<ServerPlace>) -> Option<ServerPlace> {
        self.take_turn(untried, Turn::Home).await
    }

    pub(super) async fn any_answers(&self, places: &[ServerPlace]) -> bool {
        let mut probes: FuturesUnordered<_> = places.iter().map(|place| self.membership(place)).collect();
        while let Some(answer) = probes.next().await {
            if answer.is_ok() {
                return true;
            }
        }
        false
    }

    pub(super) async fn take_turn(&self, untried: &mut Vec<ServerPlace>, turn: Turn) -> Option<ServerPlace> {
        let answers = |place: ServerPlace| async move { self.membership(&place).await.is_ok() };
        let position = self.responsive.choose(untried, turn, answers).await?;
        Some(untried.remove(position))
    }

    /// The addresses from which workers are connected to a server.
    pub async fn worker_addresses(&self, place: &ServerPlace) -> io::Result<Vec<IpAddr>> {
        let mut client = self.to(place).await?;
        let answer = self.answered(place, client.worker_addresses(WorkerAddressesRequest {})).await?;
        Ok(answer.addresses.iter().filter_map(|address| address.parse().ok()).collect())
    }

    /// A server's signature of the log's root at a size.
    pub async fn cosign(&self, place: &ServerPlace, size: u64, root: Digest) -> io::Result<CosignReply> {
        let mut client = self.to(place).await?;
        let request = CosignRequest { size, root: Bytes::copy_from_slice(&root.0) };
        self.answered(place, client.cosign(request)).await
    }

    /// Hashes of a server's state; nothing where it does not answer.
    pub async fn state_hashes(&self, place: &ServerPlace) -> Option<Vec<(u64, Digest)>> {
        let mut client = self.to(place).await.ok()?;
        let answer = self.answered(place, client.state_hashes(StateHashesRequest {})).await.ok()?;
        let hash = |hash: grey_wire::StateHash| Some((hash.index, decode_digest(&hash.hash).ok()?));
        answer.hashes.into_iter().map(hash).collect()
    }

    /// Has a server store or find receipts.
    pub async fn receipts(&self, place: &ServerPlace, request: ReceiptsRequest) -> io::Result<ReceiptsReply> {
        let mut client = self.to(place).await?;
        let mut kind = io::ErrorKind::Other;
        let asked = async {
            let answer = client.receipts(request).await;
            if answer.as_ref().is_err_and(|status| status.code() == tonic::Code::ResourceExhausted) {
                kind = io::ErrorKind::StorageFull;
            }
            answer
        };
        let answer = self.answered(place, asked).await;
        answer.map_err(|error| io::Error::new(kind, error))
    }

    /// The answer of the first server whose bucket works, or else the failures of all.
    async fn part_address<Asking: Future<Output = Result<tonic::Response<PartAddress>, tonic::Status>>>(
        &self,
        digest: &[u8],
        ask: impl Fn(NodePlaneClient<Channel>) -> Asking,
    ) -> Option<PartAddress> {
        let (mut untried, mut failures) = (self.places(), Failures::default());
        let mut has_bad_parts = false;
        let progress = self.progress.of(decode_digest(digest).unwrap_or_default());
        while let Some(place) = self.next_to_try(&mut untried).await {
            let client =
                self.reach(&place).await.inspect_err(|failure| self.note(&place, failure, &progress));
            let Ok(client) = client else { continue };
            let Ok(answer) = self.answered(&place, ask(client)).await else { continue };
            if answer.has_bucket && answer.failure.is_empty() {
                progress.rest();
            }
            if answer.failure.is_empty() {
                return Some(answer);
            }
            self.responsive.avoid(place.number);
            has_bad_parts |= answer.has_bad_parts;
            failures.add(&place, Fault::Unavailable.because(answer.failure));
        }
        let failed = || PartAddress {
            has_bucket: true,
            failure: failures.to_string(),
            has_bad_parts,
            ..PartAddress::default()
        };
        failures.is_interrupted().then(failed)
    }

    pub(crate) async fn read_part(&self, request: ReadPartRequest) -> Option<PartAddress> {
        let request = &request;
        self.part_address(
            &request.digest,
            |mut client| async move { client.read_part(request.clone()).await },
        )
        .await
    }

    pub(crate) async fn write_part(&self, request: WritePartRequest) -> Option<PartAddress> {
        let request = &request;
        self.part_address(
            &request.digest,
            |mut client| async move { client.write_part(request.clone()).await },
        )
        .await
    }

    /// The answer of any server. It waits while one cannot be reached, because a broken link must not fail an attempt.
    async fn gathered(&self, request: GatherRequest) -> Result<grey_wire::GatherReply, Failures> {
        loop {
            let (mut untried, mut failures, mut is_cut_off) = (self.places(), Failures::default(), false);
            while let Some(place) = self.next_to_try(&mut untried).await {
                let asked =
                    async { within(ANSWER_TIMEOUT, self.reach(&place).await?.gather(request.clone())).await };
                match asked.await {
                    Ok(answer) => return Ok(answer.into_inner()),
                    Err(failure) => {
                        self.blame(&place, &failure);
                        is_cut_off |= failure.fault == Fault::Link;
                        failures.add(&place, failure);
                    }
                }
            }
            if !is_cut_off {
                return Err(failures);
            }
            tokio::time::sleep(GATHER_RETRY_INTERVAL).await;
        }
    }

    /// The output files that a stage's tasks get as inputs, as a server finds them.
    pub async fn gather(
        &self,
        (stage, skips_failures): (&Stage, bool),
        index: u64,
        taken: &[String],
    ) -> Result<Gathered, GatherError> {
        let request =
            GatherRequest { stage: encode_stage(stage), index, taken: taken.to_vec(), skips_failures };
        let answer =
            self.gathered(request).await.map_err(|failures| GatherError::Failed(failures.to_string()))?;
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
        Ok(gathered)
    }
}

#[cfg(test)]
impl Servers {
    /// A client for one server, on this connection.
    pub fn by(client: NodePlaneClient<Channel>) -> Servers {
        Servers::of([client])
    }

    /// A client for servers with numbers from 1 on.
    pub fn of(clients: impl IntoIterator<Item = NodePlaneClient<Channel>>) -> Servers {
        use tokio_rustls::rustls::{ClientConfig, RootCertStore};
        let nobody = ClientConfig::builder_with_provider(grey_api::web::cryptography().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(RootCertStore::empty());
        let dialler = Dialler::new(std::sync::Arc::new(nobody.with_no_client_auth()));
        let clients: Vec<_> = (1..).zip(clients.into_iter().map(Dialled::of)).collect();
        let place =
            |number| ServerPlace { number, address: "127.0.0.1:1".to_owned(), tls_key: Digest::of(b"key") };
        let servers =
            Servers::new(dialler, watch::channel((1..=clients.len() as u64).map(place).collect()).1);
        *servers.locked() = clients;
        servers
    }
}

#[cfg(test)]
mod tests {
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

    #[tokio::test]
    async fn server_without_its_bucket_is_passed_over_and_named() {
        let server = |failure: &'static str| {
            answering(move |request| async move {
                let answer =
                    PartAddress { has_bucket: true, failure: failure.into(), ..PartAddress::default() };
                let is_probe = request.uri().path().ends_with("/Servers");
                canned_response(&[&if is_probe {
                    Vec::new()
                } else {
                    prost::Message::encode_to_vec(&answer)
                }])
            })
        };
        let servers = Servers::of(["no key", ""].map(server));
        servers.responsive.avoid(2);
        assert_eq!(servers.write_part(WritePartRequest::default()).await.unwrap().failure, "");
        let answer =
            Servers::of(["no key", "no route"].map(server)).read_part(ReadPartRequest::default()).await;
        assert_eq!(
            answer.unwrap().failure,
            "server 1 at 127.0.0.1:1: no key; server 2 at 127.0.0.1:1: no route"
        );
    }
}
