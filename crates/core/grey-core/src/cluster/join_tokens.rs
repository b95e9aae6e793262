//! Tokens that admit nodes. The state stores only the digests of their secrets.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::node_rows::NodeRole;
use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, limits};
use crate::state::{
    ClusterKey, ClusterRow, FIRST, LAST, State, Stop, Transaction, check_expiry, refuse, too_many,
};

/// A token that admits 1 node, unless it is part of a [`WorkerTokenRow`](super::WorkerTokenRow).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenRow {
    /// Digest of the secret.
    pub id: Digest,
    /// The role that the node must have.
    pub role: NodeRole,
    /// The expiry, milliseconds since 1970.
    pub expires_wall_ms: u64,
    /// The time of its creation, milliseconds since 1970.
    pub created_wall_ms: u64,
}

impl JoinTokenRow {
    pub(crate) fn describe_creation(&self) -> Description {
        Description::new("join-token.create", format!("join token {}", self.id))
            .with("role", self.role.name())
            .with_expiry(self.expires_wall_ms)
    }
}

/// Creates a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateJoinToken {
    pub token: JoinTokenRow,
}

impl Audited for CreateJoinToken {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        self.token.describe_creation()
    }
}

/// Revokes a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeJoinToken {
    /// Digest of its secret.
    pub id: Digest,
}

impl Audited for RevokeJoinToken {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::new("join-token.revoke", format!("join token {}", self.id))
    }
}

impl State {
    /// Join tokens that are not used up. Some may have expired.
    pub fn join_tokens(&self) -> impl Iterator<Item = &JoinTokenRow> {
        let range = ClusterKey::JoinToken(FIRST)..=ClusterKey::JoinToken(LAST);
        self.cluster.range(range).filter_map(|(_, row)| row.join_token())
    }
}

impl Transaction<'_> {
    pub(crate) fn create_join_token(&mut self, body: CreateJoinToken) -> Result<Answer, Stop> {
        let key = self.key_of_new_token(&body.token, limits::JOIN_TOKEN_MS)?;
        self.rows.cluster.insert(key, ClusterRow::JoinToken(body.token));
        Ok(Answer::Identity)
    }

    /// Checks a new token that may be valid for `longest_ms`.
    pub(crate) fn key_of_new_token(
        &mut self,
        token: &JoinTokenRow,
        longest_ms: u64,
    ) -> Result<ClusterKey, Stop> {
        let JoinTokenRow { id, expires_wall_ms, created_wall_ms, .. } = *token;
        self.sweep(created_wall_ms);
        check_expiry("expires", expires_wall_ms, created_wall_ms, longest_ms)?;
        let key = ClusterKey::JoinToken(id);
        if self.rows.cluster.get(&key).is_some() {
            return refuse("id", "is taken", 0);
        }
        let swept = self.swept(created_wall_ms, |key| matches!(key, ClusterKey::JoinToken(_)));
        if self.rows.base.join_tokens().count().saturating_sub(swept) >= limits::JOIN_TOKENS {
            return Err(too_many("join tokens", limits::JOIN_TOKENS as u64));
        }
        Ok(key)
    }

    pub(crate) fn revoke_join_token(&mut self, body: RevokeJoinToken) -> Result<Answer, Stop> {
        let key = ClusterKey::JoinToken(body.id);
        if self.rows.cluster.get(&key).is_none() {
            return Err(Rejection::UnknownToken(body.id).into());
        }
        self.rows.cluster.remove(&key);
        Ok(Answer::Identity)
    }
}
