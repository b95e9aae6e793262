//! Renews a node's certificate through the leader: after half of its lifetime, and when the issuing key or the trust
//! policy changes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use grey_trust::IdentityHandle;
use grey_trust::join::{Reject, RejectCode};
use tokio::sync::watch;

use super::node_credentials::NodeCredentials;
use crate::clock::wall_ms;
use crate::membership::{RenewalCall, ServerPlace};
use crate::node_client::{Answered, Dialler, Joining};

/// How often a node checks whether its certificate needs renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The same while a worker waits for its first renewal.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest time between 2 renewals for the same reasons. The server that named them and the one that renewed may
/// lag behind, and each renewal costs a log entry.
const AGAIN: Duration = Duration::from_secs(60);

/// The renewal with which a worker sends new evidence at its start.
pub(crate) struct FirstRenewal {
    /// The renewal waits for this, because only a registered worker gets the orders to stop tasks if its tier falls.
    pub(crate) has_registered: Arc<AtomicBool>,
    /// Set when a server has accepted or refused the evidence.
    pub(crate) is_appraised: Arc<AtomicBool>,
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

/// Renews a node's certificate whenever that is due, until the node ends.
pub(crate) async fn renew(
    credentials: Arc<Mutex<NodeCredentials>>,
    handle: IdentityHandle,
    joining: Joining,
    dialler: Dialler,
    (mut places, mut call): (watch::Receiver<Vec<ServerPlace>>, watch::Receiver<RenewalCall>),
    mut first: Option<FirstRenewal>,
    renewed: impl Fn(&NodeCredentials) + Send + Sync + 'static,
) {
    let mut look = tokio::time::interval(CHECK_INTERVAL);
    let mut asked: Option<Asked> = None;
    let mut is_kept = true;
    loop {
        // Without a sender of reasons, only the interval triggers a check.
        let told = async {
            if call.changed().await.is_err() {
                core::future::pending::<()>().await;
            }
        };
        tokio::select! {
            _ = look.tick() => {}
            () = tokio::time::sleep(FIRST_CHECK_INTERVAL), if first.is_some() => {}
            () = told => {}
            Ok(()) = places.changed() => {}
        }
        let current = *call.borrow();
        let known = places.borrow().clone();
        let looked = on_disk(&credentials, {
            let known = known.clone();
            move |credentials| {
                if !known.is_empty()
                    && known != credentials.servers()
                    && let Err(error) = credentials.know(&known)
                {
                    tracing::warn!(%error, "the addresses of the servers could not be stored; a restart uses the previous ones");
                }
                let is_kept = is_kept || keep(credentials);
                let is_other = current.issuer.is_some_and(|issuer| credentials.issuer().ok() != Some(issuer));
                (is_kept, credentials.cluster(), credentials.tls.needs_renewal(wall_ms()) || is_other)
            }
        });
        let Some((now_kept, cluster, wanted)) = looked.await else { return };
        is_kept = now_kept;
        asked = asked.filter(|asked| asked.covers(current, wall_ms()));
        let due = match &asked {
            None => {
                let is_first_due = first.as_ref().map(|first| first.has_registered.load(Ordering::Relaxed));
                wanted || is_first_due.unwrap_or(current.appraisal_outdated)
            }
            // The server has appraised refused evidence under the new policy, too.
            Some(asked) => wanted && asked.was_refused,
        };
        if !due {
            continue;
        }
        for place in known {
            let answered = match dialler.dial(&place.address, Some(place.tls_key)).await {
                Ok(dialled) => joining.ask(&dialled, &cluster, None).await,
                Err(error) => Err(error.to_string()),
            };
            match answered {
                Ok(Answered::Accepted(accept)) => {
                    asked = Some(Asked::now(current, false));
                    let taken = on_disk(&credentials, move |credentials| {
                        let renewed = credentials.renewed(&accept);
                        renewed.map(|()| keep(credentials))
                    });
                    let Some(taken) = taken.await else { return };
                    let credentials = credentials.lock().unwrap_or_else(PoisonError::into_inner);
                    let shown = taken.and_then(|kept| {
                        is_kept = kept;
                        Ok(handle.replace(&credentials.tls)?)
                    });
                    match shown {
                        // Used even if it could not be stored: the previous one expires, and the cluster counts on this
                        // one.
                        Ok(()) => {
                            renewed(&credentials);
                            tracing::info!("certificate renewed");
                        }
                        Err(error) => tracing::error!(%error, "the renewed certificate is not usable"),
                    }
                    break;
                }
                Ok(Answered::Rejected(Reject { code: RejectCode::NotLeader, .. })) => {}
                Ok(Answered::Rejected(reject)) => {
                    asked = Some(Asked::now(current, true));
                    tracing::error!(code = ?reject.code, detail = reject.detail, "certificate renewal failed");
                    break;
                }
                Err(reason) => {
                    tracing::debug!(server = place.number, reason, "certificate renewal failed; retrying");
                }
            }
        }
        if let Some(first) = first.take_if(|_| asked.is_some()) {
            first.is_appraised.store(true, Ordering::Release);
            // A renewal for no other reason must not delay the next one.
            asked = asked.filter(|asked| asked.was_refused || wanted || current.appraisal_outdated);
        }
    }
}

/// Runs an operation on the credentials on a blocking thread, because it may wait for the disk, and the runtime's
/// threads serve all other requests. None if the node ends meanwhile.
async fn on_disk<Kept: Send + 'static, T: Send + 'static>(
    credentials: &Arc<Mutex<Kept>>,
    act: impl FnOnce(&mut Kept) -> T + Send + 'static,
) -> Option<T> {
    let credentials = credentials.clone();
    let acting = tokio::task::spawn_blocking(move || {
        act(&mut credentials.lock().unwrap_or_else(PoisonError::into_inner))
    });
    acting.await.ok()
}

/// Writes the credentials to the disk. Returns whether that worked; [`renew`] retries at every check.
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
        assert_eq!((kept, others.is_ok(), *credentials.lock().unwrap()), (Some(true), true, 1));
    }
}
