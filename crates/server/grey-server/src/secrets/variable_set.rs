//! The secret variables of a task as 1 value: each is `NAME=value` and a NUL byte.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{ErrorCode, Problem};
use grey_core::{SealedVariables, Submit, secret_env_name};
use grey_node::random::random;
use grey_proof::Digest;
use zeroize::Zeroizing;

use super::key::SecretPlace;
use super::keyring::Keyring;

pub(crate) fn encode(variables: &BTreeMap<String, String>) -> Zeroizing<String> {
    Zeroizing::new(variables.iter().flat_map(|(name, value)| [name, "=", value, "\0"]).collect())
}

pub(super) fn decode(set: &[u8]) -> impl Iterator<Item = (String, Vec<u8>)> {
    let variables = core::str::from_utf8(set).unwrap_or_default().split('\0');
    variables
        .filter_map(|variable| variable.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.into()))
}

/// Adds the encrypted variables to a submission. `sets` has those of each group.
pub(crate) async fn seal(
    keyring: &Keyring,
    cluster: Digest,
    sets: &[Zeroizing<String>],
    submission: &mut Submit,
) -> Result<(), Problem> {
    if sets.iter().all(|set| set.is_empty()) {
        return Ok(());
    }
    let (key, tenant, mut sealed_ids) = (keyring.key_to_seal().await?, submission.tenant, BTreeSet::new());
    let failed = || Problem::new(ErrorCode::Internal, "the secret variables could not be encrypted");
    for (group, set) in submission.groups.iter_mut().zip(sets).filter(|(_, set)| !set.is_empty()) {
        let id = key.id_of(tenant, set.as_bytes());
        group.spec.options.secret_env = Some(id);
        if sealed_ids.insert(id) {
            let nonce = random().ok().and_then(|random| random.first_chunk().copied()).ok_or_else(failed)?;
            let place = SecretPlace { cluster, tenant, name: &secret_env_name(&id), version: 1 };
            let sealed = key.seal(&place, nonce, set.as_bytes()).ok_or_else(failed)?;
            group.spec.options.sealed_env = Some(Box::new(SealedVariables { key: key.id, nonce, sealed }));
        }
    }
    Ok(())
}
