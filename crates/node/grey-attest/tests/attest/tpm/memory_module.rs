//! A security module that does what real ones refuse.

use grey_attest::TpmEvidence;
use grey_attest::tpm::TpmOffer;
use grey_proof::Digest;
use grey_testkit::attest::Authority;
use p256::ecdsa::SigningKey;
use p256::ecdsa::signature::Signer;
use p256::elliptic_curve::sec1::ToSec1Point;
use tpm2_protocol::data::{
    Tpm2bEccParameter, TpmAlgId, TpmEccCurve, TpmSt, TpmaObject, TpmlPcrSelection, TpmsAttest, TpmsEccParms,
    TpmsEccPoint, TpmsPcrSelect, TpmsPcrSelection, TpmsQuoteInfo, TpmsSignatureEcc, TpmtPublic,
    TpmtSignature, TpmtSymDefObject, TpmuAttest, TpmuPublicId, TpmuPublicParms, TpmuSignature,
    TpmuSymKeyBits, TpmuSymMode,
};
use tpm2_protocol::{TpmMarshal, TpmWriter};

use super::{BINDING, SECRET};

/// The keys of the module are in memory, and sign anything.
pub(crate) struct MemoryModule {
    endorsement: p256::SecretKey,
    attestation: SigningKey,
}

impl MemoryModule {
    pub(crate) fn new(seed: u8) -> MemoryModule {
        MemoryModule {
            endorsement: p256::SecretKey::from_slice(&[seed; 32]).unwrap(),
            attestation: SigningKey::from_slice(&[seed + 1; 32]).unwrap(),
        }
    }

    pub(crate) fn public(
        key: &p256::PublicKey,
        attributes: TpmaObject,
        symmetric: TpmtSymDefObject,
    ) -> Vec<u8> {
        let point = key.to_sec1_point(false);
        let coordinate = |bytes: &[u8]| Tpm2bEccParameter::try_from(bytes).unwrap();
        encode(&TpmtPublic {
            object_type: TpmAlgId::Ecc,
            name_alg: TpmAlgId::Sha256,
            object_attributes: attributes,
            parameters: TpmuPublicParms::Ecc(TpmsEccParms {
                symmetric,
                curve_id: TpmEccCurve::NistP256,
                ..TpmsEccParms::default()
            }),
            unique: TpmuPublicId::Ecc(TpmsEccPoint {
                x: coordinate(point.x().unwrap()),
                y: coordinate(point.y().unwrap()),
            }),
            ..TpmtPublic::default()
        })
    }

    pub(crate) fn endorsement_public(&self) -> Vec<u8> {
        let cipher = TpmtSymDefObject {
            algorithm: TpmAlgId::Aes,
            key_bits: TpmuSymKeyBits::Aes(128.into()),
            mode: TpmuSymMode::Aes(TpmAlgId::Cfb),
        };
        MemoryModule::public(&self.endorsement.public_key(), TpmaObject::DECRYPT, cipher)
    }

    pub(crate) fn offer_with(&self, chain: Vec<Vec<u8>>, attributes: TpmaObject) -> TpmOffer {
        let key = p256::PublicKey::from(self.attestation.verifying_key());
        TpmOffer {
            endorsement_public: self.endorsement_public(),
            endorsement_chain: chain,
            attestation_public: MemoryModule::public(&key, attributes, TpmtSymDefObject::default()),
        }
    }

    pub(crate) fn offer(&self, authority: &Authority) -> TpmOffer {
        self.offer_with(vec![authority.certify(&self.endorsement_public())], attestation_attributes())
    }

    /// A quote of the registers, which `change` can turn into another statement.
    pub(crate) fn evidence(
        &self,
        registers: &[(u8, [u8; 32])],
        change: impl FnOnce(&mut TpmsAttest),
    ) -> TpmEvidence {
        let mut bits = [0_u8; 3];
        registers.iter().for_each(|(register, _)| bits[usize::from(register / 8)] |= 1 << (register % 8));
        let mut selection = TpmlPcrSelection::default();
        let select = TpmsPcrSelect::try_from(&bits[..]).unwrap();
        selection.try_push(TpmsPcrSelection { hash: TpmAlgId::Sha256, pcr_select: select }).unwrap();
        let values: Vec<u8> = registers.iter().flat_map(|(_, value)| *value).collect();
        let mut attest = TpmsAttest {
            attest_type: TpmSt::AttestQuote,
            qualified_signer: Default::default(),
            extra_data: Digest::of(&BINDING).0[..].try_into().unwrap(),
            clock_info: Default::default(),
            firmware_version: 0x1_0002.into(),
            attested: TpmuAttest::Quote(TpmsQuoteInfo {
                pcr_select: selection,
                pcr_digest: Digest::of(&values).0[..].try_into().unwrap(),
            }),
        };
        change(&mut attest);
        let attest = encode(&attest);
        let signature = self.sign(&attest);
        TpmEvidence { attest, signature, registers: registers.to_vec(), secret: SECRET.to_vec() }
    }

    pub(crate) fn sign(&self, attest: &[u8]) -> Vec<u8> {
        let signature: p256::ecdsa::Signature = self.attestation.sign(attest);
        let (r, s) = signature.split_bytes();
        encode(&TpmtSignature {
            sig_alg: TpmAlgId::Ecdsa,
            signature: TpmuSignature::Ecdsa(TpmsSignatureEcc {
                hash: TpmAlgId::Sha256,
                signature_r: r[..].try_into().unwrap(),
                signature_s: s[..].try_into().unwrap(),
            }),
        })
    }
}

pub(crate) fn attestation_attributes() -> TpmaObject {
    TpmaObject::FIXED_TPM
        | TpmaObject::FIXED_PARENT
        | TpmaObject::SENSITIVE_DATA_ORIGIN
        | TpmaObject::RESTRICTED
        | TpmaObject::SIGN_ENCRYPT
}

pub(crate) fn encode(structure: &impl TpmMarshal) -> Vec<u8> {
    let mut buffer = [0; 4096];
    let mut writer = TpmWriter::new(&mut buffer);
    structure.marshal(&mut writer).unwrap();
    writer.as_bytes().to_vec()
}
