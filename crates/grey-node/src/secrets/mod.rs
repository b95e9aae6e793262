//! Secrets of tenants: the key with which servers encrypt them, and their values for workers.
//!
//! Log, state and snapshots have only ciphertext. The key comes from the operator's file, from a file that the first
//! `grey secret set` creates in the data directory, or from another server.

mod key;
mod keyring;
mod rotation;
pub(crate) mod variable_set;
mod vault;

pub(crate) use key::SecretPlace;
pub(crate) use keyring::Keyring;
pub(crate) use vault::Vault;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Keeps this process from writing its memory to a core dump, from the time at which it has a key or a secret.
pub(crate) fn forbid_core_dumps() {
    let limit = getrlimit(Resource::Core);
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(0), ..limit }) {
        tracing::warn!(%error, "a core dump of this process would contain secrets");
    }
}
