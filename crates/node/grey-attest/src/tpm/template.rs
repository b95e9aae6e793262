//! The keys that a security module creates. The same template always gives the same key, until the module's owner
//! clears it, so no key needs to be stored.

use tpm2_protocol::TpmError;
use tpm2_protocol::data::{
    Tpm2bDigest, Tpm2bEccParameter, TpmAlgId, TpmEccCurve, TpmaObject, TpmsEccParms, TpmsEccPoint,
    TpmsSchemeHash, TpmtEccScheme, TpmtPublic, TpmtSymDefObject, TpmuAsymScheme, TpmuPublicId,
    TpmuPublicParms, TpmuSymKeyBits, TpmuSymMode,
};

/// A template of the TCG's EK Credential Profile. The manufacturer certified the key that it gives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndorsementTemplate {
    /// `L-2`, a key of the curve P-256.
    P256,
    /// `H-3`, a key of the curve P-384.
    P384,
}

/// Only a session of the endorsement hierarchy's owner may use keys with this policy.
const POLICY_A: [u8; 32] = [
    0x83, 0x71, 0x97, 0x67, 0x44, 0x84, 0xb3, 0xf8, 0x1a, 0x90, 0xcc, 0x8d, 0x46, 0xa5, 0xd7, 0x24, 0xfd,
    0x52, 0xd7, 0x6e, 0x06, 0x52, 0x0b, 0x64, 0xf2, 0xa1, 0xda, 0x1b, 0x33, 0x14, 0x69, 0xaa,
];
/// The policy of newer keys. They may also be used with their password, which is empty.
const POLICY_B: [u8; 48] = [
    0xb2, 0x6e, 0x7d, 0x28, 0xd1, 0x1a, 0x50, 0xbc, 0x53, 0xd8, 0x82, 0xbc, 0xf5, 0xfd, 0x3a, 0x1a, 0x07,
    0x41, 0x48, 0xbb, 0x35, 0xd3, 0xb4, 0xe4, 0xcb, 0x1c, 0x0a, 0xd9, 0xbd, 0xe4, 0x19, 0xca, 0xcb, 0x47,
    0xba, 0x09, 0x69, 0x96, 0x46, 0x15, 0x0f, 0x9f, 0xc0, 0x00, 0xf3, 0xf8, 0x0e, 0x12,
];

impl EndorsementTemplate {
    /// In the order of preference.
    pub(super) const ALL: [EndorsementTemplate; 2] = [EndorsementTemplate::P256, EndorsementTemplate::P384];

    /// The index of the key's certificate in the module's memory.
    pub(super) fn certificate_index(self) -> u32 {
        match self {
            EndorsementTemplate::P256 => 0x01c0_000a,
            EndorsementTemplate::P384 => 0x01c0_0016,
        }
    }

    /// Whether the key is used in a session instead of with its password.
    pub(super) fn needs_session(self) -> bool {
        self == EndorsementTemplate::P256
    }

    pub(super) fn public(self) -> Result<TpmtPublic, TpmError> {
        let is_p256 = self == EndorsementTemplate::P256;
        let attributes = TpmaObject::ADMIN_WITH_POLICY | TpmaObject::RESTRICTED | TpmaObject::DECRYPT;
        let cipher_bits = if is_p256 { 128 } else { 256 };
        let parameters = TpmsEccParms {
            symmetric: TpmtSymDefObject {
                algorithm: TpmAlgId::Aes,
                key_bits: TpmuSymKeyBits::Aes(cipher_bits.into()),
                mode: TpmuSymMode::Aes(TpmAlgId::Cfb),
            },
            curve_id: if is_p256 { TpmEccCurve::NistP256 } else { TpmEccCurve::NistP384 },
            ..TpmsEccParms::default()
        };
        Ok(if is_p256 {
            TpmtPublic {
                auth_policy: Tpm2bDigest::try_from(&POLICY_A[..])?,
                ..ecc_key(attributes, parameters, Tpm2bEccParameter::try_from(&[0; 32][..])?)
            }
        } else {
            TpmtPublic {
                name_alg: TpmAlgId::Sha384,
                auth_policy: Tpm2bDigest::try_from(&POLICY_B[..])?,
                ..ecc_key(attributes | TpmaObject::USER_WITH_AUTH, parameters, Tpm2bEccParameter::default())
            }
        })
    }
}

/// A key that signs only statements of its module.
pub(super) fn attestation_template() -> TpmtPublic {
    let parameters = TpmsEccParms {
        scheme: TpmtEccScheme {
            scheme: TpmAlgId::Ecdsa,
            details: TpmuAsymScheme::Hash(TpmsSchemeHash { hash_alg: TpmAlgId::Sha256 }),
        },
        curve_id: TpmEccCurve::NistP256,
        ..TpmsEccParms::default()
    };
    let attributes =
        TpmaObject::USER_WITH_AUTH | TpmaObject::NO_DA | TpmaObject::RESTRICTED | TpmaObject::SIGN_ENCRYPT;
    ecc_key(attributes, parameters, Tpm2bEccParameter::default())
}

/// A key that never leaves its module. Its two coordinates are `unique` in the template.
fn ecc_key(attributes: TpmaObject, parameters: TpmsEccParms, unique: Tpm2bEccParameter) -> TpmtPublic {
    TpmtPublic {
        object_type: TpmAlgId::Ecc,
        name_alg: TpmAlgId::Sha256,
        object_attributes: TpmaObject::FIXED_TPM
            | TpmaObject::FIXED_PARENT
            | TpmaObject::SENSITIVE_DATA_ORIGIN
            | attributes,
        auth_policy: Tpm2bDigest::default(),
        parameters: TpmuPublicParms::Ecc(parameters),
        unique: TpmuPublicId::Ecc(TpmsEccPoint { x: unique, y: unique }),
    }
}
