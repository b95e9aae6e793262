//! Secret variables that come with a submission. Each set is a secret without a name of its tenant, so that a new key
//! reaches it, too. Jobs with equal variables share the set, and it ends with the last of them.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::Digest;

use super::rows::SealedSecret;
use crate::model::{SealedVariables, TaskSpec, TenantId, limits};
use crate::state::{State, Stop, Transaction, refuse, too_many};

/// The names of the sets begin with this. It sorts behind all names that users can choose.
pub(super) const SET_PREFIX: char = '~';

/// The name of the secret that has a set of variables.
pub fn secret_env_name(id: &Digest) -> String {
    format!("{SET_PREFIX}{id}")
}

impl State {
    /// The encrypted bytes of the sets of all tenants.
    pub(super) fn all_secret_env_bytes(&self) -> u64 {
        self.secret_env_bytes.values().sum()
    }

    /// The sets are exactly those of live jobs, and are counted.
    pub(crate) fn check_secret_envs(&self) -> Result<(), String> {
        let used = self.specs.iter().filter_map(|(first, spec)| {
            let (id, job) = (spec.options.secret_env?, self.groups.get(first)?.job);
            Some((self.jobs.get(&job)?.info.tenant, id, job))
        });
        let (mut jobs, mut bytes) = (BTreeMap::new(), BTreeMap::new());
        for (tenant, id, _) in used.collect::<BTreeSet<_>>() {
            *jobs.entry((tenant, secret_env_name(&id))).or_insert(0u64) += 1;
        }
        for (tenant, name) in jobs.keys() {
            let set = self.secret(*tenant, name).ok_or("a live job has lost its secret variables")?;
            *bytes.entry(*tenant).or_insert(0u64) += set.sealed.len() as u64;
        }
        let stored = self.secrets.iter().filter(|((_, name), _)| name.starts_with(SET_PREFIX)).count();
        if stored == jobs.len()
            && self.secret_env_jobs.iter().eq(&jobs)
            && self.secret_env_bytes.iter().eq(&bytes)
        {
            return Ok(());
        }
        Err("the secret variables are not those of the live jobs".to_owned())
    }
}

impl Transaction<'_> {
    /// Moves the secret variables of a new job out of its specifications, which history keeps.
    pub(crate) fn hold_secret_envs<'a>(
        &mut self,
        tenant: TenantId,
        specs: impl Iterator<Item = &'a mut TaskSpec>,
    ) -> Result<(), Stop> {
        let mut held = BTreeSet::new();
        for spec in specs {
            let Some(id) = spec.options.secret_env else { continue };
            let sealed = spec.options.sealed_env.take();
            if !held.insert(id) {
                continue;
            }
            let key = (tenant, secret_env_name(&id));
            let jobs = self.rows.secret_env_jobs.get(&key).copied().unwrap_or(0);
            match sealed {
                _ if jobs > 0 => {}
                Some(sealed) => self.store_secret_env(tenant, key.1.clone(), *sealed)?,
                None => {
                    return refuse(
                        "secret_env",
                        "was deleted when its job finished; submit the job again",
                        0,
                    );
                }
            }
            self.rows.secret_env_jobs.insert(key, jobs + 1);
        }
        Ok(())
    }

    fn store_secret_env(&mut self, tenant: TenantId, name: String, set: SealedVariables) -> Result<(), Stop> {
        let SealedVariables { key, nonce, sealed } = set;
        let size_bytes = sealed.len() as u64;
        // An entry that encrypts secrets with another key must have room for the set.
        if sealed.len() > 2 * limits::SECRET_ENV_BYTES {
            return refuse("secret_env", "is too long", limits::SECRET_ENV_BYTES as u64);
        }
        let own_bytes = self.rows.secret_env_bytes.get(&tenant).copied().unwrap_or(0) + size_bytes;
        if own_bytes > limits::TENANT_SECRET_ENV_BYTES {
            return Err(too_many("bytes of different secret variables", limits::TENANT_SECRET_ENV_BYTES));
        }
        if self.rows.base.all_secret_env_bytes() + size_bytes > limits::ALL_SECRET_ENV_BYTES {
            let what = "bytes of secret variables, together with those of all other tenants,";
            return Err(too_many(what, limits::ALL_SECRET_ENV_BYTES));
        }
        self.rows.secret_env_bytes.insert(tenant, own_bytes);
        let secret =
            SealedSecret { version: 1, key, nonce, sealed, changed_wall_ms: 0, changed_by: String::new() };
        let row = self.row_of_key(key)?;
        self.put_secret((tenant, name), secret, row);
        Ok(())
    }

    /// Removes the secret variables that only an ended job has used.
    pub(crate) fn release_secret_envs<'a>(
        &mut self,
        tenant: TenantId,
        specs: impl Iterator<Item = &'a TaskSpec>,
    ) -> Result<(), Stop> {
        for id in specs.filter_map(|spec| spec.options.secret_env).collect::<BTreeSet<_>>() {
            let key = (tenant, secret_env_name(&id));
            if let Some(jobs @ 2..) = self.rows.secret_env_jobs.get(&key).copied() {
                self.rows.secret_env_jobs.insert(key, jobs - 1);
                continue;
            }
            let set = self.secret(&key).ok_or(Stop::Bug("a job without its secret variables"))?;
            let own_bytes = self.rows.secret_env_bytes.get(&tenant).copied().unwrap_or(0);
            match own_bytes.saturating_sub(set.sealed.len() as u64) {
                0 => self.rows.secret_env_bytes.remove(&tenant),
                left => self.rows.secret_env_bytes.insert(tenant, left),
            }
            self.rows.secret_env_jobs.remove(&key);
            self.drop_secret(&key, &set)?;
        }
        Ok(())
    }
}
