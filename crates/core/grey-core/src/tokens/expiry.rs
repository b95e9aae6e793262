//! Used nonces, and the removal of expired tokens and nonces.

use grey_proof::Digest;

use crate::model::limits;
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction, not_admitted, too_many};

impl State {
    pub(crate) fn used_nonces(&self) -> usize {
        self.cluster.index.nonces
    }

    /// Tokens and nonces that have expired at this time, at most `most`. A token stays until its expiry is confirmed,
    /// unless its room is needed. Nonces cannot wait, because every renewal of a certificate adds one.
    pub(crate) fn expired_identities(&self, wall_ms: u64, most: usize) -> Vec<ClusterKey> {
        let expired = self.cluster.index.expiring.iter().take_while(|(expires, _)| *expires < wall_ms);
        let confirmed_ms = self.read_time().map_or(u64::MAX, |time| time.confirmed_ms());
        let join_tokens = self.join_tokens().count();
        let tokens =
            self.cluster.index.expiring.len().saturating_sub(self.used_nonces()).saturating_sub(join_tokens);
        let expired = expired.filter(|(expires, key)| match key {
            ClusterKey::JoinToken(_) => *expires < confirmed_ms || join_tokens >= limits::JOIN_TOKENS,
            ClusterKey::Token(id) if self.is_grantor(id) => false,
            ClusterKey::Token(_) => *expires < confirmed_ms || tokens >= limits::TOKENS,
            _ => true,
        });
        expired.take(most).map(|(_, key)| key.clone()).collect()
    }
}

impl Transaction<'_> {
    pub(crate) fn use_nonce(&mut self, nonce: [u8; 32], wall_ms: u64) -> Result<(), Stop> {
        let key = ClusterKey::Nonce(Digest(nonce));
        if self.rows.cluster.get(&key).is_some() {
            return not_admitted("the challenge was answered before");
        }
        if self.used_nonces(wall_ms) >= limits::USED_NONCES {
            return Err(too_many("answered challenges", limits::USED_NONCES as u64));
        }
        let until = wall_ms.saturating_add(limits::NONCE_KEPT_MS);
        self.rows.cluster.insert(key, ClusterRow::Nonce(until));
        Ok(())
    }

    /// Removes expired tokens and nonces, at most `IDENTITIES_SWEPT`.
    pub(crate) fn sweep(&mut self, wall_ms: u64) {
        for key in self.rows.base.expired_identities(wall_ms, limits::IDENTITIES_SWEPT) {
            self.rows.cluster.remove(&key);
            if let ClusterKey::Token(id) = &key {
                self.forget_token(id);
            }
        }
    }

    /// The rows of a kind that [`Transaction::sweep`] has removed in this entry. The state still has them, and a refusal
    /// because of them would undo the sweep.
    pub(crate) fn swept(&self, wall_ms: u64, is_of_kind: impl Fn(&ClusterKey) -> bool) -> usize {
        if self.old_rules().counts_expired_tokens() {
            return 0;
        }
        let expired = self.rows.base.expired_identities(wall_ms, limits::IDENTITIES_SWEPT);
        expired.into_iter().filter(is_of_kind).count()
    }

    pub(crate) fn used_nonces(&self, wall_ms: u64) -> usize {
        let swept = self.swept(wall_ms, |key| matches!(key, ClusterKey::Nonce(_)));
        self.rows.base.used_nonces().saturating_sub(swept)
    }
}
