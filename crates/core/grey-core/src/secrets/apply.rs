//! Changes of secrets. They arrive encrypted.

use std::sync::Arc;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::job_variables::SET_PREFIX;
use super::rotation::next_key_row;
use super::rows::{KEY_ROW, SealedSecret, SecretRow, SecretsKeyRow};
use crate::audit::{Audited, Description, audit_text};
use crate::model::{Answer, KeyId, Rejection, TenantId, check_secret_name, limits};
use crate::state::{Stop, Transaction, too_many};

/// Creates a secret or replaces its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSecret {
    pub tenant: TenantId,
    pub name: String,
    pub secret: SealedSecret,
}

impl Audited for SetSecret {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("secret.set", format!("secret {}", audit_text(&self.name)))
            .in_tenant(transaction.tenant_name(self.tenant))
            .with("version", self.secret.version)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveSecret {
    pub tenant: TenantId,
    pub name: String,
}

impl Audited for RemoveSecret {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("secret.remove", format!("secret {}", audit_text(&self.name)))
            .in_tenant(transaction.tenant_name(self.tenant))
    }
}

/// Notes whether the leader has the secrets key. The leader proposes it when that changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockSecrets {
    /// The id of the key.
    pub key: Digest,
    pub is_locked: bool,
}

impl Transaction<'_> {
    pub(crate) fn secrets_key(&self) -> Option<SecretsKeyRow> {
        match self.rows.secrets.get(&KEY_ROW) {
            Some(SecretRow::Key(row)) => Some(*row),
            _ => None,
        }
    }

    pub(crate) fn secret(&self, key: &KeyId) -> Option<Arc<SealedSecret>> {
        match self.rows.secrets.get(key) {
            Some(SecretRow::Secret(secret)) => Some(secret.clone()),
            _ => None,
        }
    }

    fn must_be_tenant(&self, tenant: TenantId) -> Result<(), Stop> {
        let is_known = self.rows.tenants.contains(&tenant);
        if is_known { Ok(()) } else { Err(Rejection::UnknownTenant(tenant).into()) }
    }

    /// The row of the present key, if a new value may have `key`.
    pub(super) fn row_of_key(&self, key: Digest) -> Result<SecretsKeyRow, Stop> {
        let row = self.secrets_key().unwrap_or(SecretsKeyRow {
            id: key,
            is_locked: false,
            secrets: 0,
            sealed_bytes: 0,
        });
        let next = self.next_secrets_key();
        if row.id != key && next.is_none_or(|next| next.id != key) {
            return Err(Rejection::OtherSecretsKey { needed: row.id, given: key }.into());
        }
        Ok(row)
    }

    pub(crate) fn set_secret(&mut self, body: SetSecret) -> Result<Answer, Stop> {
        let SetSecret { tenant, name, secret } = body;
        self.must_be_tenant(tenant)?;
        check_secret_name("name", &name)?;
        let size_bytes = secret.sealed.len();
        let is_long = [
            ("value", size_bytes, limits::SEALED_SECRET_BYTES),
            ("changed_by", secret.changed_by.len(), limits::AUDIT_TEXT_BYTES),
        ];
        if let Some((field, _, limit)) = is_long.into_iter().find(|(_, size, limit)| size > limit) {
            let problem = "is too long".to_owned();
            return Err(
                Rejection::OutOfBounds { field: field.to_owned(), problem, limit: limit as u64 }.into()
            );
        }
        let row = self.row_of_key(secret.key)?;
        let key = (tenant, name);
        let before = self.secret(&key);
        let version = before.as_ref().map_or(0, |before| before.version);
        if version.checked_add(1) != Some(secret.version) {
            return Err(Rejection::SecretChanged { name: key.1 }.into());
        }
        let replaced_bytes = before.as_ref().map_or(0, |before| before.sealed.len());
        let (mut count, mut total) = (usize::from(before.is_none()), size_bytes);
        for (_, secret) in self.rows.base.secrets_of(tenant) {
            count += 1;
            total = total.saturating_add(secret.sealed.len());
        }
        if count > limits::TENANT_SECRETS {
            return Err(too_many("secrets", limits::TENANT_SECRETS as u64));
        }
        if total.saturating_sub(replaced_bytes) > limits::TENANT_SECRET_BYTES {
            return Err(too_many("encrypted bytes of all secrets", limits::TENANT_SECRET_BYTES as u64));
        }
        let all_bytes =
            row.sealed_bytes.saturating_sub(replaced_bytes as u64).saturating_add(size_bytes as u64);
        if all_bytes.saturating_sub(self.rows.base.all_secret_env_bytes()) > limits::ALL_SECRET_BYTES {
            let what = "secrets, together with those of all other tenants,";
            return Err(too_many(what, limits::ALL_SECRET_BYTES));
        }
        self.put_secret(key, secret, row);
        Ok(Answer::Identity)
    }

    /// Stores a value, and counts it in the `row` of the present key.
    pub(super) fn put_secret(&mut self, key: KeyId, secret: SealedSecret, row: SecretsKeyRow) {
        let before = self.secret(&key);
        let kept_bytes =
            row.sealed_bytes.saturating_sub(before.as_ref().map_or(0, |before| before.sealed.len() as u64));
        let secrets = row.secrets.saturating_add(u64::from(before.is_none()));
        let row = SecretsKeyRow {
            secrets,
            sealed_bytes: kept_bytes.saturating_add(secret.sealed.len() as u64),
            ..row
        };
        self.rows.secrets.insert(KEY_ROW, SecretRow::Key(row));
        self.count_next(before.as_deref(), Some(&secret));
        self.rows.secrets.insert(key, SecretRow::Secret(Arc::new(secret)));
    }

    pub(crate) fn remove_secret(&mut self, body: RemoveSecret) -> Result<Answer, Stop> {
        self.must_be_tenant(body.tenant)?;
        let key = (body.tenant, body.name);
        let Some(before) = self.secret(&key).filter(|_| !key.1.starts_with(SET_PREFIX)) else {
            return Err(Rejection::UnknownSecret { field: "name".to_owned(), name: key.1 }.into());
        };
        self.drop_secret(&key, &before)?;
        Ok(Answer::Identity)
    }

    pub(super) fn drop_secret(&mut self, key: &KeyId, before: &SealedSecret) -> Result<(), Stop> {
        let row = self.secrets_key().ok_or(Stop::Bug("a secret without the secrets key"))?;
        let secrets = row.secrets.checked_sub(1).ok_or(Stop::Bug("the secrets fell below zero"))?;
        let sealed_bytes = row.sealed_bytes.saturating_sub(before.sealed.len() as u64);
        // Without secrets, the next one can have another key.
        if secrets == 0 {
            self.rows.secrets.remove(&KEY_ROW);
            self.rows.secrets.remove(&next_key_row());
        } else {
            self.count_next(Some(before), None);
            let row = SecretsKeyRow { secrets, sealed_bytes, ..row };
            self.rows.secrets.insert(KEY_ROW, SecretRow::Key(row));
        }
        self.rows.secrets.remove(key);
        Ok(())
    }

    pub(crate) fn lock_secrets(&mut self, body: LockSecrets) -> Result<Answer, Stop> {
        // The key can have changed since the leader looked.
        let rows = [(KEY_ROW, self.secrets_key()), (next_key_row(), self.next_secrets_key())];
        for (place, row) in rows {
            if let Some(row) = row.filter(|row| row.id == body.key) {
                let row = SecretsKeyRow { is_locked: body.is_locked, ..row };
                self.rows.secrets.insert(place, SecretRow::Key(row));
            }
        }
        Ok(Answer::Identity)
    }
}
