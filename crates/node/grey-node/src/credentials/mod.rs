//! Keys and certificates of nodes: creation, storage, renewal, and the issuing key.

mod client_certificate;
mod client_roots;
mod issuing;
mod local_identity;
mod node_credentials;
mod renewal;
mod renewal_limit;
#[cfg(test)]
mod tests;

pub use client_certificate::follow_certificate;
pub use client_roots::ClientRoots;
pub use issuing::{Issuing, certificate_id, kept};
pub use local_identity::{Identity, Signing};
pub use node_credentials::{
    CA_FILE, NODE_FILE, NODE_KEY_FILE, NodeCredentials, node_secret, proof_key, tls_seed,
};
pub use renewal::{FirstRenewal, Renewal};
pub use renewal_limit::RenewalLimit;
