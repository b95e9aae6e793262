//! The handshake of a node that joins a cluster or renews its certificate.

use std::collections::{BTreeSet, VecDeque};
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
pub const CHALLENGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest wait before a node that was not admitted retries. `RETRY_BACKOFF` adds a random backoff.
const MIN_RETRY_MS: u64 = 500;
const RETRY_BACKOFF: BackoffOptions = BackoffOptions { first_ms: 500, longest_ms: 15_000 };
/// The tries of a round beyond one for each address. A load balancer that chooses among 3 servers at random misses the
/// leader in 1 of 130 such rounds.
const FURTHER_TRIES: usize = 12;
/// The version of this handshake.
pub const JOIN_VERSION: u32 = 1;

/// Encodes a message of the handshake.
pub fn encode_message(message: &Said) -> JoinMessage {
    JoinMessage { body: message.encode().into(), ..JoinMessage::default() }
}

/// The identity that a node presents when it joins or renews its certificate.
pub struct Joining {
    pub role: NodeRole,
    pub name: String,
    /// The address that others dial; empty for a worker.
    pub address: String,
    /// Whether a server joins as a spare.
    pub is_spare: bool,
    /// Signs its statements, and its evidence.
    pub key: SigningKey,
    pub tls_seed: [u8; 32],
    /// The digest of the running binary.
    pub measurement: Measurement,
    /// The sources of evidence of this machine's hardware.
    pub platform: PlatformSources,
}

/// The servers' answer to a node.
pub enum Answered {
    Accepted(Box<Accept>),
    Rejected(Reject),
}

/// The order in which a node asks servers to admit it. Only the leader can, and behind a load balancer the node may
/// not reach the leader's own address. It then asks the balancer again.
#[derive(Default)]
struct Round {
    waiting: VecDeque<String>,
    tries_left: usize,
    /// The last server that has named a leader, and that leader.
    referral: Option<(String, String)>,
    unreachable_leaders: BTreeSet<String>,
    reasons: Vec<String>,
}

impl Round {
    fn new(addresses: &[String]) -> Round {
        let tries_left = addresses.len() + FURTHER_TRIES;
        Round { waiting: addresses.iter().cloned().collect(), tries_left, ..Round::default() }
    }

    fn next_address(&mut self) -> Option<String> {
        self.tries_left = self.tries_left.checked_sub(1)?;
        self.waiting.pop_front()
    }

    fn failed(&mut self, address: &str, reason: &str) {
        let reason = format!("{address}: {reason}");
        if !self.reasons.contains(&reason) {
            self.reasons.push(reason);
        }
    }

    fn referred(&mut self, address: String, leader: String) {
        self.failed(&address, &format!("the leader is {leader}"));
        if self.unreachable_leaders.contains(&leader) {
            self.waiting.push_back(address);
        } else {
            self.waiting.push_front(leader.clone());
            self.referral = Some((address, leader));
        }
    }

    fn unreachable(&mut self, address: &str, reason: &str) {
        self.failed(address, reason);
        if let Some((referrer, leader)) = self.referral.take_if(|(_, leader)| leader == address) {
            self.unreachable_leaders.insert(leader);
            self.waiting.push_back(referrer);
        }
    }

    fn explanation(mut self) -> String {
        if !self.unreachable_leaders.is_empty() {
            let advice = "only the leader admits nodes, so let this node reach it, or name a TCP load balancer in \
                          --join that spreads one client's connections over all servers";
            self.reasons.push(advice.to_owned());
        }
        self.reasons.join("; ")
    }
}

impl Joining {
    /// Sends one server a request: to join with a token, to renew the certificate without one.
    pub async fn ask(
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
    pub async fn enter(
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
        let mut round = Round::new(addresses);
        while let Some(address) = round.next_address() {
            let answered = match dialler.dial(&address, None).await {
                Ok(dialled) => self.ask(&dialled, &token.cluster(), Some(token)).await,
                Err(error) => {
                    round.unreachable(&address, &error.to_string());
                    continue;
                }
            };
            match answered {
                Ok(Answered::Accepted(accept)) => return Ok(Ok(*accept)),
                Ok(Answered::Rejected(Reject {
                    code: RejectCode::NotLeader, leader: Some(leader), ..
                })) => round.referred(address, leader),
                Ok(Answered::Rejected(Reject {
                    code: RejectCode::NotLeader | RejectCode::Unavailable | RejectCode::Expired,
                    detail,
                    ..
                }))
                | Err(detail) => round.failed(&address, &detail),
                Ok(Answered::Rejected(reject)) => {
                    return Err(NodeError::NotAdmitted { server: address, reason: reject.detail });
                }
            }
        }
        Ok(Err(round.explanation()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The addresses of a round in which all others name `leader`, and its explanation.
    fn asked(addresses: &[&str], at_leader: fn(&mut Round, &str, &str)) -> (Vec<String>, String) {
        let mut round = Round::new(&Vec::from_iter(addresses.iter().map(ToString::to_string)));
        let mut asked = Vec::new();
        while let Some(address) = round.next_address() {
            asked.push(address.clone());
            match address.as_str() {
                "leader" => at_leader(&mut round, &address, "no"),
                _ => round.referred(address, "leader".to_owned()),
            }
        }
        (asked, round.explanation())
    }

    #[test]
    fn balancers_are_asked_in_turn_while_the_leader_cannot_be_reached() {
        let (asked, explanation) = asked(&["a", "b"], Round::unreachable);
        assert_eq!(asked[..6], ["a", "leader", "b", "a", "b", "a"]);
        assert_eq!(asked.len(), 2 + FURTHER_TRIES);
        let reasons = "a: the leader is leader; leader: no; b: the leader is leader; only the leader admits";
        assert!(explanation.starts_with(reasons), "{explanation}");
    }

    #[test]
    fn leader_that_answers_ends_the_round() {
        let (asked, explanation) = asked(&["a"], Round::failed);
        assert_eq!(asked, ["a", "leader"]);
        assert_eq!(explanation, "a: the leader is leader; leader: no");
    }
}
