//! Secrets of tenants: the key with which servers encrypt them, and their values for workers.
//!
//! Log, state and snapshots have only ciphertext. The key comes from the operator's file, from a file that the first
//! `grey secret set` creates in the data directory, or from another server.

mod key;
mod keyring;
mod rotation;
pub(crate) mod variable_set;
mod vault;

pub use key::{SecretPlace, SecretsKey};
pub(crate) use keyring::Keyring;
pub use vault::Vault;
