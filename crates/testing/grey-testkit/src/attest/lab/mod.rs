//! A laboratory that stands in for Intel in tests: it certifies a platform, states its level and signs any quote.
//!
//! Its quotes pass the same verification as genuine ones, under a policy with its root in `lab.dcap_roots`.

mod certificates;
mod collateral;
mod quote;

use rcgen::{Certificate, CertifiedIssuer, Error, KeyPair, SigningKey};

pub use self::collateral::{LabCollateral, Revoked};
pub use self::quote::LabQuote;
pub use dcap_qvl::TcbStatus;

/// The CPU model of the laboratory's platform.
pub const LAB_FMSPC: [u8; 6] = [0x4c, 0x41, 0x42, 0, 0, 1];

/// The platform to which a quote belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LabKind {
    Sgx,
    Tdx,
}

/// A root with everything below it that a quote needs.
pub struct DcapLab {
    root: CertifiedIssuer<'static, KeyPair>,
    /// Certifies platforms.
    authority: CertifiedIssuer<'static, KeyPair>,
    platform: (Certificate, KeyPair),
    /// Signs TCB information and the identity of the quoting enclave.
    statements: (Certificate, KeyPair),
    /// The quoting enclave's key.
    attestation_key: KeyPair,
}

impl DcapLab {
    /// Makes all keys. The certificates are valid from a year before `now_s` to 10 years after it.
    ///
    /// # Errors
    /// A key or certificate that cannot be made.
    pub fn new(now_s: u64) -> Result<DcapLab, Error> {
        certificates::make(now_s)
    }

    /// The root's certificate for a policy's `lab.dcap_roots`.
    pub fn root_pem(&self) -> String {
        self.root.pem()
    }
}

/// A signature as quotes and collateral have it: both numbers in 32 bytes each.
fn sign(key: &KeyPair, message: &[u8]) -> Result<[u8; 64], Error> {
    let signature = p256::ecdsa::Signature::from_der(&key.sign(message)?);
    Ok(signature.map_err(|_| Error::RemoteKeyError)?.to_bytes().into())
}
