//! Attestation keys, which sign quotes.

use grey_proof::Digest;
use p256::elliptic_curve::sec1::{FromSec1Point, ModulusSize, Sec1Point, ToSec1Point};
use p256::elliptic_curve::{AffinePoint, Curve, CurveArithmetic, FieldBytes, FieldBytesSize, PublicKey};
use tpm2_protocol::data::{
    TpmAlgId, TpmEccCurve, TpmaObject, TpmsEccPoint, TpmtPublic, TpmuPublicId, TpmuPublicParms,
};

use super::encoding::decode;
use crate::refusal::Refusal;

/// The name of a key: the identifier of SHA-256, and the digest of its public part.
pub(super) type Name = [u8; 34];

/// Reads the public part of an attestation key, `TPMT_PUBLIC`.
///
/// # Errors
/// [`Refusal::UnrestrictedKey`] for a key that may sign other things than statements of its module, or that may exist
/// outside of it.
pub(super) fn attestation_key(public: &[u8]) -> Result<(p256::PublicKey, Name), Refusal> {
    let structure: TpmtPublic = decode("the attestation key", public)?;
    let point = match (&structure.parameters, &structure.unique) {
        (TpmuPublicParms::Ecc(parameters), TpmuPublicId::Ecc(point))
            if parameters.curve_id == TpmEccCurve::NistP256 && structure.name_alg == TpmAlgId::Sha256 =>
        {
            point
        }
        _ => {
            return Err(Refusal::Malformed(
                "the attestation key is not an ECC key of the curve P-256 with SHA-256".to_owned(),
            ));
        }
    };
    let required = TpmaObject::FIXED_TPM
        | TpmaObject::FIXED_PARENT
        | TpmaObject::SENSITIVE_DATA_ORIGIN
        | TpmaObject::RESTRICTED
        | TpmaObject::SIGN_ENCRYPT;
    let attributes = structure.object_attributes;
    if !attributes.contains(required) || attributes.contains(TpmaObject::DECRYPT) {
        return Err(Refusal::UnrestrictedKey);
    }
    let key = public_key(point)
        .ok_or_else(|| Refusal::Malformed("the attestation key is no point of its curve".to_owned()))?;
    let mut name = [0; 34];
    let (algorithm, digest) = name.split_at_mut(2);
    algorithm.copy_from_slice(&TpmAlgId::Sha256.value().to_be_bytes());
    digest.copy_from_slice(&Digest::of(public).0);
    Ok((key, name))
}

/// The key with these coordinates, if they are on the curve.
pub(super) fn public_key<C>(point: &TpmsEccPoint) -> Option<PublicKey<C>>
where
    C: CurveArithmetic,
    FieldBytesSize<C>: ModulusSize,
    AffinePoint<C>: FromSec1Point<C> + ToSec1Point<C>,
{
    let (x, y) = (coordinate::<C>(&point.x)?, coordinate::<C>(&point.y)?);
    Option::from(PublicKey::from_sec1_point(&Sec1Point::<C>::from_affine_coordinates(&x, &y, false)))
}

/// A number with the curve's size. Modules may leave out leading zeros.
pub(super) fn coordinate<C: Curve>(number: &[u8]) -> Option<FieldBytes<C>> {
    let mut padded = FieldBytes::<C>::default();
    let start = padded.len().checked_sub(number.len())?;
    padded.get_mut(start..)?.copy_from_slice(number);
    Some(padded)
}
