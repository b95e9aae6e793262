//! Secrets of tenants: values that tasks get by name. The state has only their ciphertext.
//!
//! Servers encrypt and decrypt with the cluster's secrets key, which is no part of the state. The state has the key's id,
//! and notes whether the leader has the key. While it does not, tasks with secrets wait.

use std::sync::Arc;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::job_variables::SET_PREFIX;
use super::rotation::next_key_row;
use crate::jobs::Submit;
use crate::model::{KeyId, Rejection, TaskSpec, TenantId};
use crate::state::State;

/// An encrypted value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedSecret {
    /// 1 for a new secret. Each change increases it by 1.
    pub version: u64,
    /// The id of the secrets key.
    pub key: Digest,
    pub nonce: [u8; 12],
    /// The ciphertext with its authentication tag.
    pub sealed: Vec<u8>,
    /// Wall clock of the server that received the value, milliseconds since 1970.
    pub changed_wall_ms: u64,
    /// The name of the token that set the value.
    pub changed_by: String,
}

/// The secrets key of the cluster. The row exists while there are secrets, so that the first of them chooses the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretsKeyRow {
    /// The id of the key.
    pub id: Digest,
    /// Whether the leader lacks the key. Tasks with secrets wait meanwhile.
    pub is_locked: bool,
    /// The number of secrets of all tenants.
    pub secrets: u64,
    /// The bytes of their ciphertext.
    pub sealed_bytes: u64,
}

/// A row of the table of secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SecretRow {
    Key(SecretsKeyRow),
    Secret(Arc<SealedSecret>),
}

/// The place of the key's row. No tenant has the number 0.
pub(crate) const KEY_ROW: KeyId = (TenantId(0), String::new());

impl State {
    pub fn secret(&self, tenant: TenantId, name: &str) -> Option<&Arc<SealedSecret>> {
        match self.secrets.get(&(tenant, name.to_owned())) {
            Some(SecretRow::Secret(secret)) => Some(secret),
            _ => None,
        }
    }

    /// The secrets of a tenant by name.
    pub fn secrets_of(&self, tenant: TenantId) -> impl Iterator<Item = (&str, &Arc<SealedSecret>)> {
        let rows = self.secrets.range((tenant, String::new())..);
        let rows =
            rows.take_while(move |((owner, name), _)| *owner == tenant && !name.starts_with(SET_PREFIX));
        rows.filter_map(|((_, name), row)| match row {
            SecretRow::Secret(secret) => Some((name.as_str(), secret)),
            SecretRow::Key(_) => None,
        })
    }

    /// The secrets key, if there are secrets.
    pub fn secrets_key(&self) -> Option<&SecretsKeyRow> {
        match self.secrets.get(&KEY_ROW) {
            Some(SecretRow::Key(row)) => Some(row),
            _ => None,
        }
    }

    /// Whether a task waits because the leader lacks the secrets key.
    pub fn waits_for_secrets_key(&self, spec: &TaskSpec) -> bool {
        let mut keys = self.secrets_key().into_iter().chain(self.next_secrets_key());
        spec.options.has_secrets() && keys.any(|key| key.is_locked)
    }

    /// Refuses a submission that names a secret which its tenant does not have.
    pub(crate) fn check_known_secrets(&self, body: &Submit) -> Result<(), Rejection> {
        if body.groups.iter().all(|group| group.spec.options.secrets.is_none()) {
            return Ok(());
        }
        let known: std::collections::BTreeSet<&str> =
            self.secrets_of(body.tenant).map(|(name, _)| name).collect();
        for secrets in body.groups.iter().filter_map(|group| group.spec.options.secrets.as_ref()) {
            for (field, names) in [("secrets", &secrets.variables), ("secret_files", &secrets.files)] {
                if let Some(name) = names.iter().find(|name| !known.contains(name.as_str())) {
                    let (field, name) = (field.to_owned(), name.clone());
                    return Err(Rejection::UnknownSecret { field, name });
                }
            }
        }
        Ok(())
    }

    /// The key's row matches the secrets, and each secret belongs to a tenant.
    pub(crate) fn check_secrets(&self) -> Result<(), String> {
        let (mut secrets, mut sealed_bytes) = (0u64, 0u64);
        // Those that have the next key.
        let mut replaced = (0u64, 0u64);
        for (key, row) in self.secrets.iter() {
            match row {
                SecretRow::Key(_) if *key == KEY_ROW || *key == next_key_row() => {}
                SecretRow::Secret(secret) if self.tenants.contains_key(&key.0) => {
                    let has_next = self.next_secrets_key().is_some_and(|row| row.id == secret.key);
                    if !has_next && self.secrets_key().is_none_or(|row| row.id != secret.key) {
                        return Err(format!("the secret {} has another key", key.1));
                    }
                    secrets += 1;
                    sealed_bytes = sealed_bytes.saturating_add(secret.sealed.len() as u64);
                    if has_next {
                        replaced = (replaced.0 + 1, replaced.1.saturating_add(secret.sealed.len() as u64));
                    }
                }
                _ => return Err(format!("the secret {} belongs to nobody", key.1)),
            }
        }
        let counts = |row: &SecretsKeyRow| (row.secrets, row.sealed_bytes);
        let next = self.next_secrets_key();
        if next.is_some_and(|row| secrets == 0 || counts(row) != replaced) {
            return Err("the row of the next secrets key counts other secrets".to_owned());
        }
        let counted = self.secrets_key().map(counts);
        if counted == (secrets > 0).then_some((secrets, sealed_bytes)) {
            Ok(())
        } else {
            Err("the row of the secrets key counts other secrets".to_owned())
        }
    }
}
