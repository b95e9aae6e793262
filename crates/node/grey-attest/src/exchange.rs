//! Messages about a node's hardware. They travel beside the messages of the join handshake, and earlier versions ignore
//! them.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::evidence::{EVIDENCE_BYTES, PlatformEvidence};
use crate::refusal::Refusal;
use crate::tpm::{TpmChallenge, TpmOffer};

/// The hardware that a node can prove, with its hello.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlatformOffer {
    /// The node has a security module. It needs a challenge of its own.
    Tpm(Box<TpmOffer>),
    /// The node runs in an SGX enclave or a TDX trust domain.
    Dcap,
}

/// The server's answer to an offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlatformChallenge {
    Tpm(TpmChallenge),
    /// The node sends a quote over the binding of the join.
    Dcap,
}

/// Encodes a message.
pub fn encode_platform<T: Serialize>(message: &T) -> Vec<u8> {
    // Serialising to memory fails only for types without a known length, and messages have none of those.
    postcard::to_vec(message).unwrap_or_default()
}

/// Reads a message of at most [`EVIDENCE_BYTES`]; every byte must be used.
///
/// # Errors
/// [`Refusal::TooLarge`] or [`Refusal::Malformed`].
pub fn decode_platform<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Refusal> {
    if bytes.len() > EVIDENCE_BYTES {
        return Err(Refusal::TooLarge { limit: EVIDENCE_BYTES });
    }
    match postcard::take_from_bytes(bytes) {
        Ok((message, [])) => Ok(message),
        Ok(_) => Err(Refusal::Malformed("bytes follow the message".to_owned())),
        Err(error) => Err(Refusal::Malformed(error.to_string())),
    }
}

impl PlatformEvidence {
    /// The kind of evidence: `tpm`, `sgx` or `tdx`.
    pub fn kind(&self) -> &'static str {
        match self {
            PlatformEvidence::Tpm(_) => "tpm",
            PlatformEvidence::Dcap(dcap) => crate::dcap::kind_of(&dcap.quote).unwrap_or("dcap"),
        }
    }
}
