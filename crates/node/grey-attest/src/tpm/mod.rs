//! Evidence of a TPM 2.0 security module.
//!
//! A quote alone proves little, because any program can make a key and sign with it. So the exchange has 3 messages:
//!
//! 1. The node sends a [`TpmOffer`]: the endorsement key, which a manufacturer certified, and an attestation key.
//! 2. The cluster answers with a [`TpmChallenge`], made by [`challenge`]. It contains a secret that only the module
//!    with the endorsement key can decrypt, and only while it holds this attestation key.
//! 3. The node sends [`TpmEvidence`](crate::TpmEvidence): the secret, and registers that the attestation key signed.
//!    [`verify_tpm`] judges it.
//!
//! The node's side is [`Tpm`], on Linux.

mod challenge;
mod credential;
mod encoding;
mod endorsement;
mod endorsement_key;
mod key;
mod message;
mod p521_signature;
mod quote;
mod recorded;

#[cfg(target_os = "linux")]
mod client;
#[cfg(target_os = "linux")]
mod commands;
#[cfg(target_os = "linux")]
mod device;
#[cfg(target_os = "linux")]
mod error;
#[cfg(target_os = "linux")]
mod template;

pub use challenge::{OpenOffer, challenge};
#[cfg(target_os = "linux")]
pub use client::Tpm;
#[cfg(target_os = "linux")]
pub use error::TpmError;
pub use message::{TpmChallenge, TpmOffer};
pub use quote::verify_tpm;
pub use recorded::{RecordedQuote, is_quote, verify_recorded};
