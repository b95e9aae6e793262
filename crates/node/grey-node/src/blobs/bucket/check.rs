//! Finds out whether the bucket answers, and whether it does all that Grey needs. Neither finding ends a server, because
//! tasks without files need no bucket.

use std::time::Duration;

use bytes::Bytes;
use grey_api::health::Condition;
use grey_io::backoff::Backoff;
use object_store::path::Path;
use reqwest::Method;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Bucket;
use super::layout::CHECKS;
use super::refusal::{BucketError, OBJECT_LOCK, Refusal, store_error};
use super::requests::text_of;
use crate::troubles::Troubles;

/// The time between probes without other traffic. A probe is a read, the cheapest kind of request.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between probes, and so their interval during an outage.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
const PROBE_TRIES: u32 = 4;
const PROBE_TIMEOUT: Duration = Duration::from_secs(6);
/// The time after a check. It doubles while the store lacks something, because writes and listings cost more.
const MIN_CHECK_PAUSE: Duration = Duration::from_secs(1);
const MAX_CHECK_PAUSE: Duration = Duration::from_secs(30);
const CONTENT: &str = "Grey checks this bucket, and deletes this object at once.";

/// The things that a store fails to do.
#[derive(Debug, Clone, Default)]
pub struct Lacks {
    reasons: Vec<String>,
    /// Whether files cannot be stored or found at all.
    pub is_vital: bool,
}

impl Lacks {
    fn note(&mut self, action: &str, is_right: object_store::Result<bool>) {
        let reason = match is_right {
            Ok(true) => return,
            Ok(false) => "the store reports success, with a wrong result".to_owned(),
            Err(error) => BucketError::from(error).0,
        };
        self.reasons.push(format!("cannot {action} ({reason})"));
    }

    pub fn text(&self) -> Option<String> {
        (!self.reasons.is_empty()).then(|| self.reasons.join(", and "))
    }
}

fn joined(first: Option<String>, second: Option<String>) -> Option<String> {
    first.into_iter().chain(second).reduce(|first, second| format!("{first}; {second}"))
}

impl Bucket {
    async fn reads_back(&self, path: &Path) -> object_store::Result<bool> {
        let Some(found) = self.store.read(path).await? else { return Ok(false) };
        Ok(found.meta.size == CONTENT.len() as u64 && found.bytes().await? == CONTENT)
    }

    async fn takes_signed_urls(&self, path: &Path, is_locked: &mut bool) -> object_store::Result<bool> {
        let url = self.store.url_to_write(path, CONTENT.len() as u64).await?;
        self.store.send(Method::PUT, &url, CONTENT.into()).await?;
        let url = self.store.signed_url(Method::GET, path).await?;
        let found = self.store.send(Method::GET, url.as_str(), Bytes::new()).await?;
        *is_locked = found.headers().contains_key("x-amz-object-lock-mode");
        Ok(text_of(found.into_body()).await == CONTENT)
    }

    /// Does everything once that Grey needs, with an object that only this server uses.
    pub async fn check(&self) -> Lacks {
        let (store, path) = (&self.store, self.root.clone().join(CHECKS).join(self.check_name.as_str()));
        let (mut lacks, mut is_locked) = (Lacks::default(), false);
        lacks.note("write", store.put(&path, CONTENT.into()).await.map(|()| true));
        if !lacks.reasons.is_empty() {
            return Lacks { is_vital: true, ..lacks };
        }
        lacks.note("read", self.reads_back(&path).await);
        lacks.note("list", store.is_listed(&path).await);
        lacks.is_vital = !lacks.reasons.is_empty();
        lacks.note("use signed URLs", self.takes_signed_urls(&path, &mut is_locked).await);
        let is_deleted = match store.delete(vec![path.clone()]).await {
            Ok(()) if is_locked => Err(store_error(BucketError(OBJECT_LOCK.to_owned()))),
            Ok(()) => Ok(!matches!(store.read(&path).await, Ok(Some(_)))),
            Err(error) => Err(error),
        };
        lacks.note("delete", is_deleted);
        lacks
    }

    /// The reason why the last renewal of the keys failed.
    pub fn failure_of_keys(&self) -> Option<String> {
        self.store.requests.keys.failure()
    }

    /// Reads an object that does not exist. Returns the reason if that fails.
    async fn probe(&self) -> Option<String> {
        let path = self.root.clone().join(CHECKS).join("absent");
        // A later try has new keys, if the first one was refused.
        let tries = async {
            for _ in 1..PROBE_TRIES {
                if self.probes.read(&path).await.is_ok() {
                    return Ok(());
                }
                sleep(PROBE_PAUSE / PROBE_TRIES).await;
            }
            self.probes.read(&path).await.map(drop)
        };
        match timeout(PROBE_TIMEOUT, tries).await {
            Ok(Err(error)) if Refusal::of(&error).is_some_and(|refusal| refusal.code == "SlowDown") => None,
            Ok(read) => read.err().map(|error| BucketError::from(error).0),
            Err(_) => Some(format!("no answer within {} s", PROBE_TIMEOUT.as_secs())),
        }
    }

    /// Checks at the start, after a refusal, and for as long as the store lacks something.
    async fn keep_checking(&self, found: &watch::Sender<Lacks>) {
        let reach = &self.store.requests.reach;
        let mut pauses = Backoff::new(MIN_CHECK_PAUSE, MAX_CHECK_PAUSE);
        loop {
            reach.until_reached().await;
            let lacks = tokio::select! {
                lacks = self.check() => lacks,
                _ = reach.until_lost() => continue,
            };
            if lacks.reasons.is_empty() {
                found.send_replace(lacks);
                sleep(MAX_CHECK_PAUSE).await;
                reach.refusal.notified().await;
                pauses.reset();
                continue;
            }
            // A lack counts when 2 checks in a row find one, and no outage explains them.
            if self.probe().await.is_some() {
                reach.doubt.notify_one();
                pauses.reset();
                sleep(MIN_CHECK_PAUSE).await;
                continue;
            }
            let pause = pauses.next_wait();
            if pause > MIN_CHECK_PAUSE {
                found.send_replace(lacks);
            }
            sleep(pause).await;
        }
    }

    async fn keep_probing(&self, troubles: &Troubles, mut found: watch::Receiver<Lacks>) {
        let (reach, mut is_due, mut said) = (&self.store.requests.reach, true, None);
        loop {
            let before = reach.progress();
            // On a full link, a probe can starve beside transfers that go on.
            let outage =
                if is_due { self.probe().await.filter(|_| reach.progress() == before) } else { None };
            reach.set_outage(outage.as_ref().map(|reason| format!("on server {}: {reason}", self.server)));
            let lacks = found.borrow_and_update().clone();
            let unsuitable = joined(lacks.text(), self.failure_of_keys());
            // A server that cannot write is unfit to lead, but it still reads, and makes room in a full bucket.
            let unreachable = outage.clone().or(lacks.text().filter(|_| lacks.is_vital));
            let placed = |reason: String| format!("{}: {reason}", self.location);
            troubles.set(Condition::BucketUnreachable, unreachable.map(placed));
            troubles.set(Condition::BucketUnsuitable, unsuitable.clone().map(placed));
            let all = joined(outage.clone(), unsuitable);
            match &all {
                _ if all == said => {}
                Some(reason) => {
                    tracing::error!(bucket = %self.location, reason, "the bucket fails on this server")
                }
                None => tracing::info!(bucket = %self.location, "the bucket works again on this server"),
            }
            said = all;
            sleep(PROBE_PAUSE).await;
            let before = reach.progress();
            is_due = outage.is_some()
                || tokio::select! {
                    () = reach.doubt.notified() => true,
                    _ = found.changed() => false,
                    () = sleep(IDLE_INTERVAL - PROBE_PAUSE) => reach.progress() == before,
                };
        }
    }

    /// Keeps the server's conditions up to date, and never returns.
    pub(crate) async fn watch(&self, troubles: &Troubles) {
        let (lacks, found) = watch::channel(Lacks::default());
        tokio::join!(self.keep_checking(&lacks), self.keep_probing(troubles, found));
    }
}
