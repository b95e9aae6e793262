//! The keys with which a server signs, and their renewal.

use core::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::{Mutex, MutexGuard};

use super::refusal::{BucketError, store_error};
use crate::spawn::{spawn_blocking, spawn_future};

/// How long keys of an unknown lifetime are used. An instance role has new keys 5 minutes before the old ones expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(4 * 60);
/// The longest lifetime that counts.
const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3_600);
/// The least time between 2 renewals.
const RENEWAL_PAUSE: Duration = Duration::from_secs(2);

/// Keys of a bucket.
pub struct BucketKeys {
    pub credential: Arc<AwsCredential>,
    /// The time until they expire, if their source tells it.
    pub lifetime: Option<Duration>,
}

/// The origin of a server's keys. Each call gets the current ones, within a time limit of its own.
#[derive(Clone)]
pub struct KeySource(
    pub(super) Arc<dyn Fn() -> BoxFuture<'static, Result<BucketKeys, String>> + Send + Sync>,
);

impl KeySource {
    /// A source that reads files or runs a program.
    pub fn blocking(read: fn() -> Result<BucketKeys, String>) -> KeySource {
        let fetch = move || async move { spawn_blocking(read).await.map_err(|error| error.to_string())? };
        KeySource(Arc::new(move || fetch().boxed()))
    }
}

impl fmt::Debug for KeySource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("KeySource")
    }
}

#[derive(Debug)]
struct Current {
    credential: Arc<AwsCredential>,
    renew_at: Instant,
    expires_at: Option<Instant>,
    is_refused: bool,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Current>,
    /// The end of the last renewal, and the reason if it failed.
    tried_at: Option<Instant>,
    failure: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Keys {
    source: KeySource,
    state: Arc<Mutex<State>>,
    renewing: Arc<tokio::sync::Mutex<()>>,
}

/// Refuses keys that no header can have, because the library panics at them.
fn checked(keys: BucketKeys) -> Result<BucketKeys, String> {
    let AwsCredential { key_id, token, .. } = &*keys.credential;
    let is_visible =
        token.iter().chain([key_id]).all(|text| text.bytes().all(|byte| byte.is_ascii_graphic()));
    if is_visible {
        Ok(keys)
    } else {
        Err("the key's id or token has spaces or control characters".to_owned())
    }
}

impl Keys {
    pub(super) fn new(source: KeySource) -> Keys {
        Keys { source, state: Arc::default(), renewing: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Makes the next request ask the source again.
    pub(super) fn note_refusal(&self) {
        if let Some(current) = &mut self.state().current {
            current.is_refused = true;
        }
    }

    /// The reason why the last renewal failed. It is only for the operator.
    pub(super) fn failure(&self) -> Option<String> {
        self.state().failure.as_ref().map(|reason| format!("it gets no new keys: {reason}"))
    }

    /// The time until the keys expire, if it is known.
    pub(super) fn time_left(&self) -> Option<Duration> {
        Some(self.state().current.as_ref()?.expires_at?.saturating_duration_since(Instant::now()))
    }

    /// Keeps the old keys after a failure, because they may work for a long time yet.
    async fn renew(&self) {
        let fetched = (self.source.0)().await.and_then(checked);
        let (mut state, now) = (self.state(), Instant::now());
        (state.tried_at, state.failure) = (Some(now), fetched.as_ref().err().cloned());
        if let Ok(BucketKeys { credential, lifetime }) = fetched {
            let lifetime = lifetime.map(|lifetime| lifetime.min(MAX_LIFETIME));
            state.current = Some(Current {
                credential,
                renew_at: now + lifetime.map_or(RENEWAL_INTERVAL, |lifetime| lifetime / 2),
                expires_at: lifetime.map(|lifetime| now + lifetime),
                is_refused: false,
            });
        }
    }

    /// Begins a renewal if one is due. Returns whether a request should wait for it.
    fn renew_if_due(&self) -> bool {
        let (state, now) = (self.state(), Instant::now());
        let good = state
            .current
            .as_ref()
            .filter(|keys| !keys.is_refused && keys.expires_at.is_none_or(|at| now < at));
        if good.is_none_or(|keys| keys.renew_at <= now)
            && state.tried_at.is_none_or(|at| at.elapsed() >= RENEWAL_PAUSE)
            && let Ok(only) = self.renewing.clone().try_lock_owned()
        {
            // A task of its own outlasts the time limit of the request.
            let keys = self.clone();
            spawn_future(async move {
                keys.renew().await;
                drop(only);
            });
        }
        // A source that hangs must not hold up each request again.
        good.is_none() && state.failure.is_none()
    }
}

#[tonic::async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        if self.renew_if_due() {
            drop(self.renewing.lock().await);
        }
        let credential = self.state().current.as_ref().map(|current| current.credential.clone());
        credential.ok_or_else(|| store_error(BucketError("the server has no keys".to_owned())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keys_are_renewed_at_half_of_their_lifetime_and_outlast_a_bad_renewal() {
        let (ids, lifetime) = (Mutex::new(vec!["third", "line\nend", "first"]), Duration::from_secs(3_600));
        let keys = Keys::new(KeySource(Arc::new(move || {
            let key_id = ids.lock().pop().unwrap().to_owned();
            let credential = Arc::new(AwsCredential { key_id, secret_key: String::new(), token: None });
            async move { Ok(BucketKeys { credential, lifetime: Some(lifetime) }) }.boxed()
        })));
        let used = async || {
            keys.state().tried_at = None;
            let id = keys.get_credential().await.unwrap().key_id.clone();
            drop(keys.renewing.lock().await);
            (id, keys.failure().is_some())
        };
        for _ in 0..2 {
            assert_eq!(used().await, ("first".to_owned(), false));
        }
        keys.state().current.as_mut().unwrap().renew_at -= lifetime / 2;
        for (id, has_failed) in [("first", true), ("first", false), ("third", false)] {
            assert_eq!(used().await, (id.to_owned(), has_failed));
        }
    }
}
