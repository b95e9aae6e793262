//! Keys and certificates of nodes: creation, storage, renewal, and the issuing key.

mod client_certificate;
mod client_roots;
mod issuing;
mod local_identity;
mod node_credentials;
mod rekey;
mod renewal;
mod renewal_limit;
#[cfg(test)]
mod tests;

pub(crate) use client_certificate::follow_certificate;
pub(crate) use client_roots::ClientRoots;
pub(crate) use issuing::{Issuing, certificate_id, kept};
pub(crate) use local_identity::{Identity, Signing};
pub(crate) use node_credentials::{
    CA_FILE, NODE_FILE, NODE_KEY_FILE, NodeCredentials, node_secret, proof_key, tls_seed,
};
pub use rekey::certify;
pub(crate) use renewal::{FirstRenewal, Renewal};
pub(crate) use renewal_limit::RenewalLimit;
