//! The handshake of a node that joins a cluster or renews its certificate.

use std::time::Duration;

use grey_core::NodeRole;
use grey_health::{Backoff, BackoffOptions, Chance};
use grey_proof::{Digest, SigningKey};
use grey_trust::join::{
    Accept, Challenge, Hello, JoinMessage as Said, Reject, RejectCode, binding, software_evidence,
};
use grey_trust::{JoinToken, certificate_request, tls_key_of_seed};
use grey_wire::JoinMessage;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::dial::{Dialled, Dialler};
use crate::attestation::PlatformSources;
use crate::attestation::measurement::Measurement;
use crate::error::NodeError;
use crate::random::seed;

/// Timeout for the answer to a challenge.
pub(crate) const CHALLENGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest wait before a node that was not admitted retries. `RETRY_BACKOFF` adds a random backoff.
const MIN_RETRY_MS: u64 = 500;
const RETRY_BACKOFF: BackoffOptions = BackoffOptions { first_ms: 500, longest_ms: 15_000 };
/// The version of this handshake.
pub(crate) const JOIN_VERSION: u32 = 1;

/// Encodes a message of the handshake.
pub(crate) fn encode_message(message: &Said) -> JoinMessage {
    JoinMessage { body: message.encode().into(), ..JoinMessage::default() }
}

/// The identity that a node presents when it joins or renews its certificate.
pub(crate) struct Joining {
    pub(crate) role: NodeRole,
    pub(crate) name: String,
    /// The address that others dial; empty for a worker.
    pub(crate) address: String,
    /// Whether a server joins as a spare.
    pub(crate) is_spare: bool,
    /// Signs its statements, and its evidence.
    pub(crate) key: SigningKey,
    pub(crate) tls_seed: [u8; 32],
    /// The digest of the running binary.
    pub(crate) measurement: Measurement,
    /// The sources of evidence of this machine's hardware.
    pub(crate) platform: PlatformSources,
}

/// The servers' answer to a node.
pub(crate) enum Answered {
    Accepted(Box<Accept>),
    Rejected(Reject),
}

impl Joining {
    /// Sends one server a request: to join with a token, to renew the certificate without one.
    pub(crate) async fn ask(
        &self,
        dialled: &Dialled,
        cluster: &Digest,
        token: Option<&JoinToken>,
    ) -> Result<Answered, String> {
        // Measured before the hello, because the server waits only 60 s for the evidence.
        let measurement = self.measurement.get().await.map_err(|error| error.to_string())?;
        let request = certificate_request(&self.tls_seed).map_err(|error| error.to_string())?;
        let hello = Hello {
            version: JOIN_VERSION,
            token: token.map(JoinToken::secret),
            certificate_request: request,
            public_key: self.key.verifying_key().to_bytes(),
            role: self.role,
            name: self.name.clone(),
            address: self.address.clone(),
        };
        let (sender, receiver) = mpsc::channel(2);
        let say = async |message: Said, platform: Vec<u8>| {
            let message =
                JoinMessage { spare: self.is_spare, platform: platform.into(), ..encode_message(&message) };
            sender.send(message).await.map_err(|_| "the connection broke".to_owned())
        };
        say(Said::Hello(hello), self.platform.offer().await).await?;
        let mut client = dialled.client.clone();
        let stream = ReceiverStream::new(receiver);
        let begun = match token {
            Some(_) => client.join(stream).await,
            None => client.renew(stream).await,
        };
        let mut answers = begun.map_err(|status| status.message().to_owned())?.into_inner();
        loop {
            let message = tokio::time::timeout(CHALLENGE_TIMEOUT, answers.message()).await;
            let message = message.map_err(|_| "no answer within 60 s".to_owned())?;
            let message = message.map_err(|status| status.message().to_owned())?;
            let message = message.ok_or_else(|| "the server closed the connection early".to_owned())?;
            match Said::decode(&message.body).map_err(|_| "the server's answer cannot be read".to_owned())? {
                Said::Challenge(Challenge { nonce, .. }) => {
                    let leaf_key = tls_key_of_seed(&self.tls_seed);
                    let node = self.key.verifying_key().id();
                    let bound = binding(cluster, &nonce, &node, &leaf_key, &dialled.exporter);
                    let version = env!("CARGO_PKG_VERSION").to_owned();
                    let platform = self.platform.answer(&message.platform, bound).await;
                    let claim = software_evidence(&self.key, measurement, version, &bound);
                    say(Said::Evidence(claim), platform).await?;
                }
                Said::Accept(accept) => return Ok(Answered::Accepted(Box::new(accept))),
                Said::Reject(reject) => return Ok(Answered::Rejected(reject)),
                Said::Hello(_) | Said::Evidence(_) => {
                    return Err("the server sent an unexpected answer".to_owned());
                }
            }
        }
    }

    /// Joins the cluster through one of these servers, or the leader that they name. Retries with backoff while none of
    /// them can admit the node.
    ///
    /// # Errors
    /// [`NodeError::NotAdmitted`] when a server refuses the node permanently.
    pub(crate) async fn enter(
        &self,
        dialler: &Dialler,
        addresses: &[String],
        token: &JoinToken,
    ) -> Result<Accept, NodeError> {
        self.measurement.get().await?;
        let mut chance = Chance::seeded(seed()?);
        let mut backoff =
            Backoff::new(RETRY_BACKOFF).map_err(|error| NodeError::Config(error.to_string()))?;
        loop {
            let reasons = match self.enter_once(dialler, addresses, token).await? {
                Ok(accept) => return Ok(accept),
                Err(reasons) => reasons,
            };
            let again = Duration::from_millis(backoff.wait_ms(Some(MIN_RETRY_MS), &mut chance));
            tracing::warn!(again_in_s = again.as_secs(), "no server has admitted this node yet: {reasons}");
            tokio::time::sleep(again).await;
        }
    }

    /// Tries each server, and the leaders that they name. The inner error has the reasons where a retry can succeed.
    async fn enter_once(
        &self,
        dialler: &Dialler,
        addresses: &[String],
        token: &JoinToken,
    ) -> Result<Result<Accept, String>, NodeError> {
        let mut waiting: Vec<String> = addresses.iter().rev().cloned().collect();
        let (mut tried, mut reasons) = (0, Vec::new());
        // Each server may name another leader, so the number of tries is limited.
        while let Some(address) = waiting.pop().filter(|_| tried < addresses.len() + 8) {
            tried += 1;
            let answered = match dialler.dial(&address, None).await {
                Ok(dialled) => self.ask(&dialled, &token.cluster(), Some(token)).await,
                Err(error) => Err(error.to_string()),
            };
            match answered {
                Ok(Answered::Accepted(accept)) => return Ok(Ok(*accept)),
                Ok(Answered::Rejected(Reject {
                    code: RejectCode::NotLeader, leader: Some(leader), ..
                })) => {
                    reasons.push(format!("{address}: the leader is {leader}"));
                    waiting.push(leader);
                }
                Ok(Answered::Rejected(Reject {
                    code: RejectCode::NotLeader | RejectCode::Unavailable | RejectCode::Expired,
                    detail,
                    ..
                }))
                | Err(detail) => reasons.push(format!("{address}: {detail}")),
                Ok(Answered::Rejected(reject)) => {
                    return Err(NodeError::NotAdmitted { server: address, reason: reject.detail });
                }
            }
        }
        Ok(Err(reasons.join("; ")))
    }
}
