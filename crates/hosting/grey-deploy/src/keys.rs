//! The work of the root key, which stays on this machine: it certifies issuing keys, and makes operators' tokens.

use std::path::Path;

use grey_api::{
    Client, ClientError, ClusterStatus, ErrorCode, IssuingKeyAsked, IssuingKeyCertified, IssuingKeyStatus,
    RootLoginRequest, TlsFault, Trust, calls,
};
use grey_client::Reporter;
use grey_client::clock::wall_ms;
use grey_client::connection::contexts::write_private;
use grey_client::error::Error;
use grey_proof::{Digest, SigningKey, VerifyingKey};
use grey_trust::{TrustError, certify_issuer, from_pem, pem, request_from_pem};

use crate::record::Record;

const DAY_MS: u64 = 24 * 3_600_000;
const TOKEN_MS: u64 = 365 * DAY_MS;
/// Each is renewed after half of its time, which leaves room for a long holiday.
const TOKEN_MARGIN_MS: u64 = TOKEN_MS / 2;
const KEY_MARGIN_MS: u64 = 45 * DAY_MS;
/// How often a key is asked for, if the leader changes each time before it is certified.
const MAX_ROUNDS: u32 = 3;
/// A certificate that is named by mistake fits too, and so gets the better message.
const MAX_KEY_BYTES: u64 = 64 << 10;

/// Reads the seed of a root key.
pub fn root_key_in(file: &Path) -> Result<Digest, Error> {
    let text = grey_io::text::decode(grey_inputs::read_bounded(file, MAX_KEY_BYTES)?).unwrap_or_default();
    text.trim().parse().map_err(|_| {
        Error::usage(format!("{} is not a root key: a key has 64 hexadecimal digits", file.display()))
            .hint("name the file `root.key` of `grey cluster init`")
    })
}

pub(crate) fn random_key() -> Result<Digest, Error> {
    let mut key = [0; 32];
    getrandom::fill(&mut key)
        .map_err(|error| Error::failed(format!("the system has no random numbers: {error}")))?;
    Ok(Digest(key))
}

/// The root key of a cluster. Before the founding, it makes one.
pub(crate) fn root_key_of(record: &Record) -> Result<Digest, Error> {
    let file = record.root_key_file()?;
    if record.ca.is_none() && !file.exists() {
        write_private(&file, &format!("{}\n", random_key()?))?;
    }
    root_key_in(&file)
}

/// The identity of the cluster with this root key.
pub(crate) fn cluster_of(root_key: &Digest) -> Digest {
    SigningKey::from_seed(root_key.0).verifying_key().id()
}

/// Certifies the issuing key that a cluster requests.
pub fn certify(root_key: &Digest, asked: &IssuingKeyAsked) -> Result<IssuingKeyCertified, TrustError> {
    let given = cluster_of(root_key);
    if given.to_string() != asked.cluster {
        return Err(TrustError::ForeignRoot { given });
    }
    let unreadable = || TrustError::Unreadable("requested issuing key");
    let key: Digest = asked.public_key.parse().map_err(|_| unreadable())?;
    let key = VerifyingKey::from_bytes(&key.0).map_err(|_| unreadable())?;
    let root = from_pem(&asked.root_certificate)?;
    let p256_request = asked.p256_request.as_deref().map(request_from_pem).transpose()?;
    let root_key = SigningKey::from_seed(root_key.0);
    let certified = certify_issuer(&root_key, &root, &key, p256_request.as_deref(), asked.serial, wall_ms())?;
    Ok(IssuingKeyCertified { certificate: pem(&certified.issuing), issuer: certified.issuer })
}

/// Replaces the issuing key.
pub async fn rekey(client: &Client, root_key: &Digest) -> Result<IssuingKeyStatus, Error> {
    let term = async || client.call(calls::get_cluster()).await.ok().map(|status| status.term);
    let mut rounds_left = MAX_ROUNDS;
    loop {
        rounds_left -= 1;
        let asked_in = term().await;
        let asked = client.call(calls::request_issuing_key()).await?;
        let certified = certify(root_key, &asked).map_err(|error| Error::failed(error.to_string()))?;
        let answer = client.call(calls::certify_issuing_key(&certified)).await;
        // Only the leader that made the key has it. Its successor refuses, and nothing has changed.
        let problem = answer.as_ref().err().and_then(ClientError::problem);
        let is_refused = problem.is_some_and(|problem| problem.code == ErrorCode::Conflict);
        if !is_refused || rounds_left == 0 || term().await == asked_in {
            return Ok(answer?);
        }
    }
}

/// The way to the servers of a cluster.
pub(crate) struct Access {
    trust: Trust,
    pub(crate) token: Option<String>,
}

impl Access {
    pub(crate) fn of(record: &Record) -> Result<Access, Error> {
        let trust = Trust::from_pem(record.ca.as_deref().unwrap_or_default().as_bytes());
        let trust = trust
            .map_err(|error| Error::failed(format!("the cluster's root certificate is damaged: {error}")))?;
        Ok(Access { trust, token: record.context()?.and_then(|context| context.token) })
    }

    /// A client of these servers that repeats no request.
    pub(crate) fn client(&self, urls: &[String]) -> Result<Client, Error> {
        let mut addresses = grey_api::addresses(&urls.join(","))?;
        let first = (!addresses.is_empty()).then(|| addresses.remove(0));
        let first = first.ok_or_else(|| Error::failed("the cluster has no server"))?;
        Ok(Client::new(first, self.token.clone()).with_others(addresses).with_trust(self.trust.clone()))
    }

    /// Renews the token and the issuing key if it is time, and saves the context. With `repairs`, it also trusts servers
    /// whose certificates have expired.
    pub(crate) async fn renew(
        &mut self,
        record: &mut Record,
        repairs: bool,
        reporter: &dyn Reporter,
    ) -> Result<ClusterStatus, Error> {
        let urls = record.urls();
        let answer = self.client(&urls)?.with_retries(None).call(calls::get_cluster()).await;
        let has_expired =
            matches!(answer, Err(ClientError::Unreachable { tls: Some(TlsFault::Expired), .. }));
        let trust =
            if has_expired && repairs { self.trust.clone().accepting_expired() } else { self.trust.clone() };
        let mut lenient = Access { trust, token: self.token.clone() };
        let is_refused = answer
            .as_ref()
            .err()
            .and_then(ClientError::problem)
            .is_some_and(|problem| problem.code == ErrorCode::Unauthorized);
        if is_refused || self.token.is_none() || record.token_expires_at_ms < wall_ms() + TOKEN_MARGIN_MS {
            let user = ["USER", "USERNAME"].into_iter().find_map(|name| std::env::var(name).ok());
            let name = user.filter(|name| !name.is_empty()).unwrap_or_else(|| "operator".to_owned());
            let login = RootLoginRequest::signed(
                &SigningKey::from_seed(root_key_of(record)?.0),
                name,
                TOKEN_MS,
                wall_ms(),
            );
            lenient.token = None;
            let created = lenient.client(&urls)?.call(calls::log_in_with_root_key(&login)).await?;
            if self.token.replace(created.token).is_some() {
                reporter.note("renewed your operator's token");
            }
            record.token_expires_at_ms = created.status.expires_at_ms;
        }
        record.save_context(self.token.as_deref().unwrap_or_default())?;
        record.write()?;
        lenient.token.clone_from(&self.token);
        let client = lenient.client(&urls)?;
        let mut status = client.call(calls::get_cluster()).await?;
        let is_due = |key: &IssuingKeyStatus| {
            key.not_after_ms < wall_ms() + KEY_MARGIN_MS || (repairs && key.servers_left > 0)
        };
        if status.issuing_key.as_ref().is_some_and(is_due) {
            status.issuing_key = Some(rekey(&client, &root_key_of(record)?).await?);
            reporter.note("renewed the cluster's issuing key");
        }
        let of_key = status
            .issuing_key
            .as_ref()
            .map_or(u64::MAX, |key| key.not_after_ms.saturating_sub(KEY_MARGIN_MS));
        record.renew_at_ms = Some(of_key.min(record.token_expires_at_ms.saturating_sub(TOKEN_MARGIN_MS)));
        record.feature_level = Some(status.feature_level);
        record.write()?;
        Ok(status)
    }
}
