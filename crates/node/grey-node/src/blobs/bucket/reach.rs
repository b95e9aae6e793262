//! Whether this server reaches the bucket. Requests only raise a doubt; a probe decides, so that one bad object or one
//! lost connection stops nothing else.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::{Notify, watch};

use super::refusal::BucketError;

#[derive(Debug, Default)]
pub(super) struct Reach {
    /// The reason why all requests fail at once.
    outage: watch::Sender<Option<String>>,
    /// Counts good answers and their pieces.
    progress: AtomicU64,
    /// Asks for a probe.
    pub(super) doubt: Notify,
    /// Asks for a check of all that the store must do.
    pub(super) refusal: Notify,
}

impl Reach {
    pub(super) fn note_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    pub(super) fn set_outage(&self, outage: Option<String>) {
        self.outage.send_replace(outage);
    }

    /// Fails during an outage.
    pub(super) fn check(&self) -> Result<(), BucketError> {
        self.outage.borrow().clone().map(BucketError).map_or(Ok(()), Err)
    }

    pub(super) async fn until_lost(&self) -> BucketError {
        let mut outage = self.outage.subscribe();
        let reason = outage.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        BucketError(reason.unwrap_or_default())
    }

    pub(super) async fn until_reached(&self) {
        drop(self.outage.subscribe().wait_for(Option::is_none).await);
    }
}
