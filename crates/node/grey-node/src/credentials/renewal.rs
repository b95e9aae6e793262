//! Renews a node's certificate through the leader: after half of its lifetime, and when the issuing key or the trust
//! policy changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use grey_proof::Digest;
use grey_trust::join::{Accept, Reject, RejectCode};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::node_credentials::NodeCredentials;
use crate::clock::wall_ms;
use crate::membership::{RenewalCall, ServerPlace};
use crate::node_client::{Answered, ClusterLink, Joining};
use crate::spawn::spawn_blocking;

/// How often a node checks whether its certificate needs renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The same while a worker waits for its first renewal.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest time between 2 renewals for the same reasons. The server that named them and the one that renewed may
/// lag behind, and each renewal costs a log entry.
const AGAIN: Duration = Duration::from_secs(60);
/// The pause after the leader could not decide on a request.
const UNDECIDED_PAUSE: Duration = Duration::from_secs(2);

/// The renewal with which a worker sends new evidence at its start.
pub struct FirstRenewal {
    /// The renewal waits for this, because only a registered worker gets the orders to stop tasks if its tier falls.
    pub has_registered: Arc<AtomicBool>,
    /// Set when a server has accepted or refused the evidence.
    pub is_appraised: Arc<AtomicBool>,
}

/// An answered request for a renewal.
struct Asked {
    reasons: RenewalCall,
    at: Instant,
    at_wall_ms: u64,
    was_refused: bool,
}

impl Asked {
    fn now(reasons: RenewalCall, was_refused: bool) -> Asked {
        Asked { reasons, at: Instant::now(), at_wall_ms: wall_ms(), was_refused }
    }

    /// Whether it covers these reasons. After other reasons, the same ones are new again, such as the next change of the
    /// trust policy. After the clock was set back, the certificate may not be valid yet, and clients would refuse it.
    fn covers(&self, reasons: RenewalCall, wall_ms: u64) -> bool {
        self.reasons == reasons && self.at.elapsed() < AGAIN && wall_ms >= self.at_wall_ms
    }
}

/// Renews a node's certificate whenever that is due.
pub struct Renewal {
    credentials: Arc<Mutex<NodeCredentials>>,
    cluster: Digest,
    joining: Joining,
    link: ClusterLink,
    on_renewal: Box<dyn Fn(&NodeCredentials) + Send + Sync>,
    /// The last request that a server has answered.
    asked: Option<Asked>,
    /// Whether the disk has the certificate that is in use.
    is_kept: bool,
}

impl Renewal {
    pub fn new(
        credentials: NodeCredentials,
        joining: Joining,
        link: ClusterLink,
        on_renewal: Box<dyn Fn(&NodeCredentials) + Send + Sync>,
    ) -> Renewal {
        let (cluster, credentials) = (credentials.cluster(), Arc::new(Mutex::new(credentials)));
        Renewal { credentials, cluster, joining, link, on_renewal, asked: None, is_kept: true }
    }

    /// Runs until the node ends. `call` has the cluster's reasons for a renewal.
    pub async fn run(mut self, mut call: watch::Receiver<RenewalCall>, mut first: Option<FirstRenewal>) {
        let mut interval = Duration::ZERO;
        loop {
            // Without a sender of reasons, only the interval triggers a check.
            let told = async {
                if call.changed().await.is_err() {
                    core::future::pending::<()>().await;
                }
            };
            tokio::select! {
                () = crate::rest::pause(core::mem::replace(&mut interval, CHECK_INTERVAL)) => {}
                () = tokio::time::sleep(FIRST_CHECK_INTERVAL), if first.is_some() => {}
                () = told => {}
                Ok(()) = self.link.places.changed() => {}
            }
            let current = *call.borrow();
            let known = self.link.places.borrow().clone();
            let Some(wanted) = self.store_and_check(known.clone(), current).await else { return };
            self.asked.take_if(|asked| !asked.covers(current, wall_ms()));
            let due = match &self.asked {
                None => {
                    let is_first_due =
                        first.as_ref().map(|first| first.has_registered.load(Ordering::Relaxed));
                    wanted || is_first_due.unwrap_or(current.appraisal_outdated)
                }
                // The server has appraised refused evidence under the new policy, too.
                Some(asked) => wanted && asked.was_refused,
            };
            if !due {
                continue;
            }
            if let Some(accept) = self.ask(known, current).await
                && self.adopt(accept).await.is_none()
            {
                return;
            }
            if self.asked.is_some()
                && let Some(first) = first.take()
            {
                first.is_appraised.store(true, Ordering::Release);
                // A renewal for no other reason must not delay the next one.
                self.asked.take_if(|asked| !asked.was_refused && !wanted && !current.appraisal_outdated);
            }
        }
    }

    /// Writes the servers and the certificate to the disk if it lacks them. Returns whether the certificate is old or
    /// of another issuing key, or `None` if the node ends.
    async fn store_and_check(&mut self, known: Vec<ServerPlace>, reasons: RenewalCall) -> Option<bool> {
        let was_kept = self.is_kept;
        let checked = on_disk(&self.credentials, move |credentials| {
            if !known.is_empty()
                && known != credentials.servers()
                && let Err(error) = credentials.know(&known)
            {
                tracing::warn!(%error, "the addresses of the servers could not be stored; a restart uses the previous ones");
            }
            let is_kept = was_kept || keep(credentials);
            let is_other = reasons.issuer.is_some_and(|issuer| credentials.issuer().ok() != Some(issuer));
            (is_kept, credentials.tls.needs_renewal(wall_ms()) || is_other)
        });
        let (is_kept, is_wanted) = checked.await?;
        self.is_kept = is_kept;
        Some(is_wanted)
    }

    /// Asks one server after another until the leader answers. Returns its answer if it has accepted.
    async fn ask(&mut self, servers: Vec<ServerPlace>, reasons: RenewalCall) -> Option<Box<Accept>> {
        for place in servers {
            let answered = match self.link.dialler.dial(&place.address, Some(place.tls_key)).await {
                Ok(dialled) => self.joining.ask(&dialled, &self.cluster, None).await,
                Err(error) => Err(error.to_string()),
            };
            match answered {
                Ok(Answered::Accepted(accept)) => {
                    self.asked = Some(Asked::now(reasons, false));
                    return Some(accept);
                }
                Ok(Answered::Rejected(Reject { code: RejectCode::NotLeader, .. })) => {}
                // The evidence was not appraised, so a worker that has just started must not use its former tier yet.
                Ok(Answered::Rejected(Reject {
                    code: RejectCode::Unavailable | RejectCode::Expired,
                    detail,
                    ..
                })) => {
                    tracing::warn!(server = place.number, detail, "certificate renewal failed; retrying");
                    tokio::time::sleep(UNDECIDED_PAUSE).await;
                }
                Ok(Answered::Rejected(reject)) => {
                    self.asked = Some(Asked::now(reasons, true));
                    tracing::error!(code = ?reject.code, detail = reject.detail, "certificate renewal failed");
                    break;
                }
                Err(reason) => {
                    tracing::debug!(server = place.number, reason, "certificate renewal failed; retrying");
                }
            }
        }
        None
    }

    /// Stores a new certificate, and uses it. `None` if the node ends.
    async fn adopt(&mut self, accept: Box<Accept>) -> Option<()> {
        let taken = on_disk(&self.credentials, move |credentials| {
            let renewed = credentials.renewed(&accept);
            renewed.map(|()| keep(credentials))
        });
        let taken = taken.await?;
        let credentials = self.credentials.lock();
        let shown = taken.and_then(|is_kept| {
            self.is_kept = is_kept;
            Ok(self.link.identity.replace(&credentials.tls)?)
        });
        match shown {
            // Used even if it could not be stored: the previous one expires, and the cluster counts on this one.
            Ok(()) => {
                (self.on_renewal)(&credentials);
                tracing::info!("certificate renewed");
            }
            Err(error) => tracing::error!(%error, "the renewed certificate is not usable"),
        }
        Some(())
    }
}

/// Runs an operation on the credentials on a blocking thread, because it may wait for the disk, and the runtime's
/// threads serve all other requests. None if the node ends meanwhile.
async fn on_disk<Kept: Send + 'static, T: Send + 'static>(
    credentials: &Arc<Mutex<Kept>>,
    act: impl FnOnce(&mut Kept) -> T + Send + 'static,
) -> Option<T> {
    let credentials = credentials.clone();
    let acting = spawn_blocking(move || act(&mut credentials.lock()));
    acting.await.ok()
}

/// Writes the credentials to the disk. Returns whether that worked; [`Renewal`] retries at every check.
fn keep(credentials: &NodeCredentials) -> bool {
    let kept = credentials.write();
    if let Err(error) = &kept {
        tracing::error!(%error, "the renewed certificate is in use but could not be stored; a restart uses the previous one");
    }
    kept.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewal_is_repeated_at_once_after_the_clock_was_set_back() {
        let reasons = RenewalCall::default();
        let asked = Asked::now(reasons, false);
        assert!(asked.covers(reasons, asked.at_wall_ms + 5_000));
        assert!(!asked.covers(reasons, asked.at_wall_ms - 30 * 24 * 3_600_000));
    }

    #[tokio::test]
    async fn disk_write_does_not_block_async_runtime() {
        let (disk, written) = std::sync::mpsc::channel();
        let credentials = Arc::new(Mutex::new(0));
        // The runtime has 1 thread, which must not block for this test to end.
        let acting = on_disk(&credentials, move |credentials| {
            *credentials += 1;
            written.recv_timeout(Duration::from_secs(30)).is_ok()
        });
        let (kept, others) = tokio::join!(acting, async { disk.send(()) });
        assert_eq!((kept, others.is_ok(), *credentials.lock()), (Some(true), true, 1));
    }
}
