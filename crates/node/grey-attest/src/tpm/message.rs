//! The first two messages of the exchange, and the limits of all three.

use serde::{Deserialize, Serialize};

/// The most bytes of an encoded public key, quote or signature. An RSA key of 4096 bits takes 600.
pub(super) const MAX_STRUCTURE_BYTES: usize = 1024;
/// The most bytes of one certificate.
pub(super) const MAX_CERTIFICATE_BYTES: usize = 8 * 1024;
/// The most certificates between a module and its manufacturer's root, with the module's own.
pub(super) const MAX_CERTIFICATES: usize = 8;
/// The registers of a module.
pub(super) const REGISTERS: u8 = 24;

/// A node's first message: the keys of its security module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TpmOffer {
    /// The endorsement key, `TPMT_PUBLIC`. A module has it for life.
    pub endorsement_public: Vec<u8>,
    /// The certificate of the endorsement key, and those between it and the manufacturer's root. DER, the module's own
    /// first.
    pub endorsement_chain: Vec<Vec<u8>>,
    /// The attestation key, `TPMT_PUBLIC`. It signs the quote.
    pub attestation_public: Vec<u8>,
}

/// The cluster's answer: a secret for the module that has both keys of the offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TpmChallenge {
    /// The encrypted secret and its authentication code, the content of a `TPM2B_ID_OBJECT`.
    pub credential: Vec<u8>,
    /// The key exchange that protects the secret, the content of a `TPM2B_ENCRYPTED_SECRET`.
    pub key_exchange: Vec<u8>,
    /// Registers that the trust policy names. The node quotes them besides 0 to 7.
    pub registers: Vec<u8>,
}
