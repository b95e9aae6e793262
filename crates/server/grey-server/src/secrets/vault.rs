//! The values of secrets, for workers that run a task which names them.

use std::sync::Arc;

use grey_agent::SecretValues;
use grey_core::{AttemptId, SealedSecret, State, TenantId, secret_env_name};
use grey_node::core_dumps::forbid_core_dumps;
use grey_node::error::GatherError;
use grey_proof::Digest;

use super::key::SecretPlace;
use super::keyring::Keyring;
use super::variable_set;
use crate::control_client::ControlClient;

/// The most bytes of all variables with secrets of a task. The system limits the environment of a program.
const VARIABLES_BYTES: usize = 1024 * 1024;

/// Decrypts secrets for attempts.
#[derive(Clone)]
pub struct Vault {
    pub cluster: Digest,
    pub control: ControlClient,
    pub keyring: Arc<Keyring>,
}

/// Names and encrypted values.
type Sealed = Vec<(String, Arc<SealedSecret>)>;

/// The encrypted secrets of an attempt.
struct Named {
    tenant: TenantId,
    variables: Sealed,
    files: Sealed,
    /// The secret variables of its job.
    sets: Sealed,
}

/// The secrets that an attempt gets, if a node holds it.
fn named(state: &State, attempt: AttemptId, node: &Digest) -> Result<Named, GatherError> {
    let not_held = || GatherError::Failed("the attempt is not assigned to this worker".to_owned());
    let live = state.live().get(&attempt.task).filter(|live| live.epoch == attempt.epoch);
    let (live, worker) = live.and_then(|live| Some((live, live.phase.worker()?))).ok_or_else(not_held)?;
    if state.workers().get(&worker).is_none_or(|row| row.node != *node) {
        return Err(not_held());
    }
    let group = state.groups().get(&live.group);
    let tenant = group.and_then(|group| state.jobs().get(&group.job)).ok_or_else(not_held)?.info.tenant;
    let spec = state.spec(live.group).ok_or_else(not_held)?;
    let found = |names: &[String]| {
        let secret = |name: &String| match state.secret(tenant, name) {
            Some(secret) => Ok((name.clone(), secret.clone())),
            None => Err(GatherError::Refused(format!(
                "the secret `{name}` was removed after the task was submitted; `grey secret set {name}` creates it again"
            ))),
        };
        names.iter().map(secret).collect::<Result<Sealed, GatherError>>()
    };
    let secrets = spec.options.secrets.clone().unwrap_or_default();
    let sets = found(spec.options.secret_env.as_ref().map(secret_env_name).as_slice())?;
    Ok(Named { tenant, sets, variables: found(&secrets.variables)?, files: found(&secrets.files)? })
}

impl Vault {
    /// The values of an attempt's secrets. Only the leader answers, because an earlier state can have values that were
    /// replaced or removed.
    pub async fn values(&self, attempt: AttemptId, node: Digest) -> Result<SecretValues, GatherError> {
        let read = self.control.read_linearizable(move |replica| named(replica.state(), attempt, &node));
        let named = read.await.map_err(|problem| GatherError::Failed(problem.detail))??;
        let open = |sealed: Sealed| {
            let value = |(name, secret): (String, Arc<SealedSecret>)| {
                let key = self.keyring.key(&secret.key).ok_or_else(|| {
                    GatherError::Failed("this server does not have the key of the secrets".to_owned())
                })?;
                let (cluster, tenant, version) = (self.cluster, named.tenant, secret.version);
                let value = key.open(&SecretPlace { cluster, tenant, name: &name, version }, &secret);
                let damaged = || {
                    GatherError::Refused(format!(
                        "the stored value of the secret `{name}` is damaged; `grey secret set {name}` replaces it"
                    ))
                };
                let value = value.ok_or_else(damaged)?;
                Ok((name, value))
            };
            sealed.into_iter().map(value).collect::<Result<Vec<_>, GatherError>>()
        };
        let mut values = SecretValues { variables: open(named.variables)?, files: open(named.files)? };
        values.variables.extend(open(named.sets)?.iter().flat_map(|(_, set)| variable_set::decode(set)));
        forbid_core_dumps();
        fit_into_environment(&values)?;
        Ok(values)
    }
}

/// Refuses values that no program can have in its environment.
fn fit_into_environment(values: &SecretValues) -> Result<(), GatherError> {
    if let Some((name, _)) = values.variables.iter().find(|(_, value)| value.contains(&0)) {
        return Err(GatherError::Refused(format!(
            "the secret `{name}` has a NUL byte, so it cannot be a variable; use `secret_files`"
        )));
    }
    let bytes = values.variables.iter().map(|(_, value)| value.len()).sum::<usize>();
    if bytes > VARIABLES_BYTES {
        return Err(GatherError::Refused(format!(
            "the secrets in variables have {bytes} bytes together; the limit is {VARIABLES_BYTES}; use `secret_files`"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_no_environment_can_have_are_refused() {
        let with = |value: &[u8], count: usize| {
            let variables = (0..count).map(|number| (format!("V{number}"), value.to_vec())).collect();
            fit_into_environment(&SecretValues { variables, files: vec![("f".to_owned(), b"\0".to_vec())] })
        };
        assert!(with(&[b'x'; 64 * 1024], 16).is_ok());
        for (refused, told) in [(with(&[b'x'; 64 * 1024], 17), "secret_files"), (with(b"a\0b", 1), "NUL")] {
            assert!(matches!(refused, Err(GatherError::Refused(text)) if text.contains(told)));
        }
    }
}
