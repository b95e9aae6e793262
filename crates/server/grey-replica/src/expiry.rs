//! The time for which workers have been lost. Only the leader counts it, and a new leader begins again.

use std::collections::BTreeMap;

use grey_core::State;
use grey_proof::Digest;

/// The time between 2 checks of all workers, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 1_000;

/// The lost workers that are removed from the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryOptions {
    /// The time for which a worker is lost before, in milliseconds.
    pub after_ms: u64,
    /// Whether all workers expire. Otherwise only those do that have joined with a token for many.
    pub of_all_workers: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Expiry {
    options: Option<ExpiryOptions>,
    absent_since_ms: BTreeMap<Digest, u64>,
    next_check_ms: u64,
    due: Vec<Digest>,
}

impl Expiry {
    pub(crate) fn new(options: Option<ExpiryOptions>) -> Expiry {
        Expiry { options, ..Expiry::default() }
    }

    pub(crate) fn reset(&mut self) {
        *self = Expiry::new(self.options);
    }

    /// The next worker whose time is over.
    pub(crate) fn next_due(&mut self, state: &State, now_ms: u64) -> Option<Digest> {
        let options = self.options?;
        if now_ms >= self.next_check_ms && (options.of_all_workers || state.origins().next().is_some()) {
            self.next_check_ms = now_ms.saturating_add(CHECK_INTERVAL_MS);
            let absent =
                state.absent_workers().filter(|node| options.of_all_workers || state.is_replaceable(node));
            self.absent_since_ms = absent
                .map(|node| (node, self.absent_since_ms.get(&node).copied().unwrap_or(now_ms)))
                .collect();
            let due = self
                .absent_since_ms
                .iter()
                .filter(|(_, since_ms)| now_ms.saturating_sub(**since_ms) >= options.after_ms);
            self.due = due.map(|(node, _)| *node).collect();
        }
        let node = self.due.pop()?;
        self.absent_since_ms.remove(&node);
        Some(node)
    }
}
