//! Evidence that a node's hardware creates, as the node sends it beside the claim about its software.

use serde::{Deserialize, Serialize};

/// The most bytes of encoded evidence. Collateral of Intel platforms takes up to 60 KB.
pub const EVIDENCE_BYTES: usize = 256 * 1024;

/// Evidence of one kind of hardware.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlatformEvidence {
    /// A quote of a security module.
    Tpm(TpmEvidence),
    /// A quote of an Intel SGX enclave or TDX trust domain.
    Dcap(DcapEvidence),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DcapEvidence {
    /// The quote. Its report data is the join's binding.
    pub quote: Vec<u8>,
    /// The collateral as JSON: TCB information, identity of the quoting enclave and revocation lists, each signed by
    /// Intel. The fields have the names of Intel's `sgx_ql_qve_collateral_t`, with the signatures apart and binary values
    /// as hexadecimal digits. `QuoteCollateralV3.to_json()` of the Python package `dcap-qvl` writes this form.
    pub collateral: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TpmEvidence {
    /// The quoted structure, `TPMS_ATTEST`.
    pub attest: Vec<u8>,
    /// The signature of the attestation key, `TPMT_SIGNATURE`.
    pub signature: Vec<u8>,
    /// The SHA-256 values of the quoted registers, ascending by number.
    pub registers: Vec<(u8, [u8; 32])>,
    /// The secret of the challenge's credential, which only the module with the endorsement key can decrypt.
    pub secret: Vec<u8>,
}
