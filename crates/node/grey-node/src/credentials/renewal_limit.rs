//! Limits how often the leader renews the certificate of one node.
//!
//! Each renewal stores a nonce, and all nodes and logins share the room for nonces. A worker that filled it would keep
//! people from logging in, and let the certificates of all other nodes expire.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_core::limits;
use grey_proof::Digest;
use parking_lot::Mutex;

/// Renewals of one node within `WINDOW`. It needs 2 an hour, and 1 for each start, issuing key and trust policy.
const MAX_RENEWALS: u64 = 20;
const WINDOW: Duration = Duration::from_secs(60);

// One node takes less than 1 % of the nonces.
const _: () = assert!(
    MAX_RENEWALS * (limits::NONCE_KEPT_MS / 1_000 / WINDOW.as_secs() + 1) < limits::USED_NONCES as u64 / 100
);

/// A node has reached the limit.
#[derive(Debug, thiserror::Error)]
#[error("the node has reached the limit of {MAX_RENEWALS} renewals a minute; it can try again in a minute")]
pub struct TooManyRenewals;

#[derive(Default)]
struct Window {
    end: Option<Instant>,
    renewals: BTreeMap<Digest, u64>,
}

/// The recent renewals of each node.
#[derive(Default)]
pub struct RenewalLimit(Mutex<Window>);

impl RenewalLimit {
    /// Counts a renewal. The node must have proved its key, or a stranger could use up its renewals.
    pub fn count(&self, node: Digest, now: Instant) -> Result<(), TooManyRenewals> {
        let mut window = self.0.lock();
        if window.end.is_none_or(|end| now >= end) {
            *window = Window { end: Some(now + WINDOW), renewals: BTreeMap::new() };
        }
        let renewals = window.renewals.entry(node).or_default();
        if *renewals >= MAX_RENEWALS {
            return Err(TooManyRenewals);
        }
        *renewals += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_holds_for_one_node_and_one_window() {
        let (limit, node, now) = (RenewalLimit::default(), Digest::of(b"node"), Instant::now());
        assert!((0..MAX_RENEWALS).all(|_| limit.count(node, now).is_ok()));
        assert!(limit.count(node, now + WINDOW / 2).is_err());
        assert!(limit.count(Digest::of(b"other"), now + WINDOW / 2).is_ok());
        assert!(limit.count(node, now + WINDOW).is_ok());
    }
}
