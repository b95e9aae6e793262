//! A worker goes by the cluster's time, which comes with the list of servers. Bills and proofs depend on its dates.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use grey_api::health::Condition;
use grey_node::clock::{agreed_ms, skew, wall_ms};
use grey_node::spawn::spawn_task;
use grey_node::troubles::Troubles;
use grey_proof::{Certificate, Envelope};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The date from which the worker's certificate is valid. A process has one worker.
static CERTIFIED_FROM_MS: AtomicU64 = AtomicU64::new(0);

/// The date for an attempt that starts now. A date before the certificate would make its proof invalid for good.
pub(crate) fn attempt_date_ms() -> u64 {
    wall_ms().max(CERTIFIED_FROM_MS.load(Ordering::Relaxed))
}

/// Sets the certificate under which later attempts are signed.
pub fn date_attempts_under(certificate: &Envelope) {
    let from_ms =
        Certificate::decode(&certificate.payload).map_or(0, |certificate| certificate.not_before_ms);
    CERTIFIED_FROM_MS.store(from_ms, Ordering::Relaxed);
    grey_exec::date_attempts_by(attempt_date_ms);
}

/// Reports a wrong clock of this machine, which tasks still see.
pub fn watch_clock(troubles: Troubles) {
    spawn_task("clock", async move {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            troubles.set(Condition::ClockSkew, agreed_ms().and_then(skew));
        }
    });
}
