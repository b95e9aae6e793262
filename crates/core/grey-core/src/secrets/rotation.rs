//! Replacement of the secrets key while tasks run.
//!
//! Both keys are in use until every secret is encrypted with the next one. The row of the next key lies beside that of
//! the present one and has the same form, so the table of secrets keeps its format.

use std::sync::Arc;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::rows::{KEY_ROW, SealedSecret, SecretRow, SecretsKeyRow};
use crate::audit::{Audited, Description};
use crate::model::{Answer, KeyId, Rejection, TenantId, limits};
use crate::state::{State, Stop, Transaction};

/// The most rows that a search for secrets looks at, so that it is short.
const MAX_LOOKED_AT: usize = 10_000;

/// The place of the next key's row. Its counts are those of the secrets that have the next key.
pub(crate) fn next_key_row() -> KeyId {
    (TenantId(0), "next".to_owned())
}

/// Begins a replacement. New values are encrypted with the next key from then on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaceSecretsKey {
    /// The id of the next key.
    pub key: Digest,
}

impl Audited for ReplaceSecretsKey {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("secret.rekey").with("key", self.key)
    }
}

/// A secret with the same value and another ciphertext.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReencryptedSecret {
    pub tenant: TenantId,
    pub name: String,
    /// The version whose value it has.
    pub version: u64,
    pub nonce: [u8; 12],
    pub sealed: Vec<u8>,
}

/// Stores secrets that the leader has encrypted with the next key. Those that changed meanwhile stay as they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReencryptSecrets {
    /// The id of the next key.
    pub key: Digest,
    pub secrets: Vec<ReencryptedSecret>,
}

/// Ends a replacement, after all secrets have the next key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishSecretsKey {
    /// The id of the next key.
    pub key: Digest,
}

impl Audited for FinishSecretsKey {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("secret.rekey-end").with("key", self.key)
    }
}

impl State {
    /// The key that replaces the present one, during a replacement.
    pub fn next_secrets_key(&self) -> Option<&SecretsKeyRow> {
        match self.secrets.get(&next_key_row()) {
            Some(SecretRow::Key(row)) => Some(row),
            _ => None,
        }
    }

    /// The next part of the secrets that still have the present key during a replacement, for 1 entry. It begins after
    /// a place, and has the place after which the next part begins; `None` at the end.
    pub fn secrets_to_reencrypt(&self, after: &KeyId) -> (Vec<(KeyId, Arc<SealedSecret>)>, Option<KeyId>) {
        let Some(next) = self.next_secrets_key() else { return (Vec::new(), None) };
        let (mut found, mut bytes) = (Vec::new(), 0usize);
        let rows = self.secrets.range(after.clone()..).filter(|(place, _)| *place != after);
        for ((place, row), number) in rows.zip(1usize..) {
            if let SecretRow::Secret(secret) = row
                && secret.key != next.id
            {
                bytes = bytes.saturating_add(secret.sealed.len());
                found.push((place.clone(), secret.clone()));
            }
            let is_full = found.len() >= limits::REENCRYPTED_SECRETS || bytes >= limits::REENCRYPTED_BYTES;
            if is_full || number >= MAX_LOOKED_AT {
                return (found, Some(place.clone()));
            }
        }
        (found, None)
    }
}

fn refuse(field: &str, problem: &str, limit: usize) -> Stop {
    let (field, problem) = (field.to_owned(), problem.to_owned());
    Rejection::OutOfBounds { field, problem, limit: limit as u64 }.into()
}

impl Transaction<'_> {
    pub(crate) fn next_secrets_key(&self) -> Option<SecretsKeyRow> {
        match self.rows.secrets.get(&next_key_row()) {
            Some(SecretRow::Key(row)) => Some(*row),
            _ => None,
        }
    }

    /// Counts a secret that gets the next key, or loses it.
    pub(crate) fn count_next(&mut self, before: Option<&SealedSecret>, after: Option<&SealedSecret>) {
        let Some(mut next) = self.next_secrets_key() else { return };
        let with = |secret: Option<&SealedSecret>| {
            let bytes =
                secret.filter(|secret| secret.key == next.id).map(|secret| secret.sealed.len() as u64);
            (u64::from(bytes.is_some()), bytes.unwrap_or(0))
        };
        let (lost, gained) = (with(before), with(after));
        next.secrets = next.secrets.saturating_add(gained.0).saturating_sub(lost.0);
        next.sealed_bytes = next.sealed_bytes.saturating_add(gained.1).saturating_sub(lost.1);
        self.rows.secrets.insert(next_key_row(), SecretRow::Key(next));
    }

    pub(crate) fn replace_secrets_key(&mut self, body: ReplaceSecretsKey) -> Result<Answer, Stop> {
        let Some(row) = self.secrets_key() else {
            return Err(refuse("secrets", "do not exist yet, so no key has to be replaced", 0));
        };
        if row.id == body.key {
            return Err(refuse("key", "is the present key of the secrets", 0));
        }
        match self.next_secrets_key() {
            Some(next) if next.id == body.key => {}
            Some(next) if next.secrets > 0 || self.old_rules().keeps_unused_next_key() => {
                return Err(Rejection::OtherSecretsKey { needed: next.id, given: body.key }.into());
            }
            _ => {
                let next = SecretsKeyRow { id: body.key, is_locked: false, secrets: 0, sealed_bytes: 0 };
                self.rows.secrets.insert(next_key_row(), SecretRow::Key(next));
            }
        }
        Ok(Answer::Identity)
    }

    pub(crate) fn reencrypt_secrets(&mut self, body: ReencryptSecrets) -> Result<Answer, Stop> {
        if body.secrets.len() > limits::REENCRYPTED_SECRETS {
            return Err(refuse("secrets", "are too many", limits::REENCRYPTED_SECRETS));
        }
        if self.next_secrets_key().is_none_or(|next| next.id != body.key) {
            return Err(refuse("key", "is not the next key of the secrets", 0));
        }
        for changed in body.secrets {
            let place = (changed.tenant, changed.name);
            let Some(before) = self.secret(&place) else { continue };
            // The padding depends on the value only, so another length belongs to another value.
            if before.version != changed.version
                || before.key == body.key
                || before.sealed.len() != changed.sealed.len()
            {
                continue;
            }
            let (nonce, sealed) = (changed.nonce, changed.sealed);
            let after = SealedSecret { key: body.key, nonce, sealed, ..SealedSecret::clone(&before) };
            self.count_next(Some(&before), Some(&after));
            self.rows.secrets.insert(place, SecretRow::Secret(Arc::new(after)));
        }
        Ok(Answer::Identity)
    }

    pub(crate) fn finish_secrets_key(&mut self, body: FinishSecretsKey) -> Result<Answer, Stop> {
        let (row, next) = (self.secrets_key(), self.next_secrets_key());
        let Some((row, next)) = row.zip(next).filter(|(_, next)| next.id == body.key) else {
            return Err(refuse("key", "is not the next key of the secrets", 0));
        };
        if (next.secrets, next.sealed_bytes) != (row.secrets, row.sealed_bytes) {
            return Err(refuse("secrets", "still have the earlier key", 0));
        }
        self.rows.secrets.remove(&next_key_row());
        self.rows.secrets.insert(KEY_ROW, SecretRow::Key(next));
        Ok(Answer::Identity)
    }
}
