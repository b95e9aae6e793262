//! The replacement of the secrets key.

use std::sync::Arc;

use super::{Application, Stop};
use crate::effect::Answer;
use crate::level::UNUSED_NEXT_KEY_LEVEL;
use crate::limits;
use crate::rejection::Rejection;
use crate::secret::{KEY_ROW, SealedSecret, SecretRow, SecretsKeyRow};
use crate::secret_rotation::{FinishSecretsKey, ReencryptSecrets, ReplaceSecretsKey, next_key_row};

fn refuse(field: &str, problem: &str, limit: usize) -> Stop {
    let (field, problem) = (field.to_owned(), problem.to_owned());
    Rejection::OutOfBounds { field, problem, limit: limit as u64 }.into()
}

impl Application<'_> {
    pub(super) fn next_secrets_key(&self) -> Option<SecretsKeyRow> {
        match self.rows.secrets.get(&next_key_row()) {
            Some(SecretRow::Key(row)) => Some(*row),
            _ => None,
        }
    }

    /// Counts a secret that gets the next key, or loses it.
    pub(super) fn count_next(&mut self, before: Option<&SealedSecret>, after: Option<&SealedSecret>) {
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

    pub(super) fn replace_secrets_key(&mut self, body: &ReplaceSecretsKey) -> Result<Answer, Stop> {
        let Some(row) = self.secrets_key() else {
            return Err(refuse("secrets", "do not exist yet, so no key has to be replaced", 0));
        };
        if row.id == body.key {
            return Err(refuse("key", "is the present key of the secrets", 0));
        }
        match self.next_secrets_key() {
            Some(next) if next.id == body.key => {}
            Some(next) if next.secrets > 0 || self.rows.meta.feature_level < UNUSED_NEXT_KEY_LEVEL => {
                return Err(Rejection::OtherSecretsKey { needed: next.id, given: body.key }.into());
            }
            _ => {
                let next = SecretsKeyRow { id: body.key, is_locked: false, secrets: 0, sealed_bytes: 0 };
                self.rows.secrets.insert(next_key_row(), SecretRow::Key(next));
            }
        }
        Ok(Answer::Identity)
    }

    pub(super) fn reencrypt_secrets(&mut self, body: ReencryptSecrets) -> Result<Answer, Stop> {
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

    pub(super) fn finish_secrets_key(&mut self, body: &FinishSecretsKey) -> Result<Answer, Stop> {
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
