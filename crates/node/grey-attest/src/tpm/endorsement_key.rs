//! Endorsement keys. A manufacturer certifies the key of each module.

use p256::elliptic_curve::sec1::ToSec1Point;
use tpm2_protocol::data::{
    TpmAlgId, TpmEccCurve, TpmtPublic, TpmuPublicId, TpmuPublicParms, TpmuSymKeyBits, TpmuSymMode,
};

use super::encoding::decode;
use super::key::public_key;
use crate::refusal::Refusal;

/// The public key of a certificate up to its coordinates, for keys of the curve P-256.
const P256_HEADER: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86,
    0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];
/// The same for the curve P-384.
const P384_HEADER: [u8; 23] = [
    0x30, 0x76, 0x30, 0x10, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b, 0x81,
    0x04, 0x00, 0x22, 0x03, 0x62, 0x00,
];

/// The two kinds of ECC keys that modules have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndorsementKey {
    /// With SHA-256 and AES-128. Most hardware has it.
    P256(p256::PublicKey),
    /// With SHA-384 and AES-256. Simulated modules of virtual machines have it.
    P384(p384::PublicKey),
}

impl EndorsementKey {
    /// Reads the public part of a key, `TPMT_PUBLIC`.
    ///
    /// # Errors
    /// [`Refusal::Malformed`] for a key of another kind, because the cluster could not encrypt for it.
    pub(super) fn read(public: &[u8]) -> Result<EndorsementKey, Refusal> {
        let structure: TpmtPublic = decode("the endorsement key", public)?;
        let (TpmuPublicParms::Ecc(parameters), TpmuPublicId::Ecc(point)) =
            (&structure.parameters, &structure.unique)
        else {
            return Err(Refusal::Malformed("the endorsement key is not an ECC key".to_owned()));
        };
        let cipher = &parameters.symmetric;
        let is_suite = |hash: TpmAlgId, key_bits: u16| {
            structure.name_alg == hash
                && cipher.key_bits == TpmuSymKeyBits::Aes(key_bits.into())
                && cipher.mode == TpmuSymMode::Aes(TpmAlgId::Cfb)
        };
        let key = match parameters.curve_id {
            TpmEccCurve::NistP256 if is_suite(TpmAlgId::Sha256, 128) => {
                public_key(point).map(EndorsementKey::P256)
            }
            TpmEccCurve::NistP384 if is_suite(TpmAlgId::Sha384, 256) => {
                public_key(point).map(EndorsementKey::P384)
            }
            curve => {
                return Err(Refusal::Malformed(format!(
                    "the endorsement key has the curve {curve}, {} and {} bits of AES: expected P-256 with SHA-256 \
                     and 128 bits, or P-384 with SHA-384 and 256 bits",
                    structure.name_alg,
                    if let TpmuSymKeyBits::Aes(bits) = cipher.key_bits { bits.value() } else { 0 }
                )));
            }
        };
        key.ok_or_else(|| Refusal::Malformed("the endorsement key is no point of its curve".to_owned()))
    }

    /// The key as a certificate contains it.
    pub(super) fn subject_public_key_info(&self) -> Vec<u8> {
        match self {
            EndorsementKey::P256(key) => [&P256_HEADER[..], key.to_sec1_point(false).as_bytes()].concat(),
            EndorsementKey::P384(key) => [&P384_HEADER[..], key.to_sec1_point(false).as_bytes()].concat(),
        }
    }
}
