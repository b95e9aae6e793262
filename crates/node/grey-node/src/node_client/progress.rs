//! The progress of transfers between nodes, for metrics and for the condition `transfer_stuck`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};

/// The bytes of blobs and snapshots that this process has exchanged with other nodes, or as a worker with the bucket.
/// A process is one node.
pub static SENT: Traffic = Traffic(AtomicU64::new(0));
pub static RECEIVED: Traffic = Traffic(AtomicU64::new(0));

pub struct Traffic(AtomicU64);

impl Traffic {
    pub fn count(&self, piece: &[u8]) {
        self.0.fetch_add(piece.len() as u64, Ordering::Relaxed);
    }

    pub fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A value for each blob, which exists while somebody holds it.
#[derive(Default)]
pub struct PerBlob<T>(Mutex<BTreeMap<Digest, Weak<T>>>);

impl<T: Default> PerBlob<T> {
    pub fn of(&self, digest: Digest) -> Arc<T> {
        let mut all = self.0.lock();
        all.get(&digest).and_then(Weak::upgrade).unwrap_or_else(|| {
            all.retain(|_, value| value.strong_count() > 0);
            let value = Arc::default();
            all.insert(digest, Arc::downgrade(&value));
            value
        })
    }
}

#[derive(Default)]
struct State {
    advanced_at: Option<Instant>,
    /// Since when the next bytes are due. `None` while the transfer waits for something other than a link.
    due_since: Option<Instant>,
    /// The last failure since it has advanced.
    failure: Option<String>,
}

/// The progress of one blob's transfer, over all of its tries.
#[derive(Default)]
pub struct Progress(Mutex<State>);

impl Progress {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(super) fn advance(&self, is_more_due: bool) {
        let now = Instant::now();
        *self.state() =
            State { advanced_at: Some(now), due_since: is_more_due.then_some(now), failure: None };
    }

    /// Notes a part that has gone to or come from the bucket.
    pub(crate) fn part_done(&self, traffic: &Traffic, bytes: u64) {
        traffic.0.fetch_add(bytes, Ordering::Relaxed);
        self.advance(false);
    }

    pub(super) fn fail(&self, failure: String) {
        let mut state = self.state();
        state.due_since.get_or_insert_with(Instant::now);
        state.failure = Some(failure);
    }

    pub(crate) fn end_try(&self, outcome: &Result<(), impl ToString>) {
        match outcome {
            Ok(()) => self.rest(),
            Err(error) => self.fail(error.to_string()),
        }
    }

    /// Notes that neither a link nor the bucket holds the transfer up. A full disk has a condition of its own.
    pub fn rest(&self) {
        self.state().due_since = None;
    }

    pub fn advanced_at(&self) -> Option<Instant> {
        self.state().advanced_at
    }

    /// The reason, if bytes have been due for this long.
    pub(crate) fn stuck_for(&self, time: Duration) -> Option<String> {
        let state = self.state();
        let reason = || state.failure.clone().unwrap_or_else(|| "the connection carries no data".to_owned());
        (state.due_since?.elapsed() >= time).then(reason)
    }
}
