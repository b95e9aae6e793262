//! A secret that one security module can decrypt, and only while it holds a certain key. This is the command
//! `TPM2_MakeCredential` (TPM 2.0 Library, part 1, section 24), computed without a module.

use aes::cipher::{BlockCipherEncrypt, Key, KeyInit};
use aes::{Aes128, Aes256, Block};
use p256::elliptic_curve::group::Group;
use p256::elliptic_curve::ops::Reduce;
use p256::elliptic_curve::sec1::{Coordinates, FromSec1Point, ModulusSize, ToSec1Point};
use p256::elliptic_curve::{
    AffinePoint, CurveArithmetic, FieldBytes, FieldBytesSize, ProjectivePoint, PublicKey, Scalar,
};
use ring::{digest, hmac};

use super::endorsement_key::EndorsementKey;
use super::key::Name;

pub(super) struct Credential {
    /// The encrypted secret behind its authentication code.
    pub(super) protected: Vec<u8>,
    /// The public part of the exchange.
    pub(super) key_exchange: Vec<u8>,
}

/// The algorithms of an endorsement key.
struct Suite {
    hash: &'static digest::Algorithm,
    code: hmac::Algorithm,
    encrypt: fn(&[u8], &mut [u8]),
    cipher_bits: u32,
}

/// Encrypts `secret` for the module with the key `endorsement`, which decrypts it only if it holds the key called
/// `name`. The private part of the exchange comes from `random`.
pub(super) fn make_credential(
    endorsement: &EndorsementKey,
    name: &Name,
    secret: &[u8; 32],
    random: &[u8; 32],
) -> Credential {
    match endorsement {
        EndorsementKey::P256(key) => {
            let suite = Suite {
                hash: &digest::SHA256,
                code: hmac::HMAC_SHA256,
                encrypt: encrypt::<Aes128>,
                cipher_bits: 128,
            };
            protect(&suite, key, name, secret, random)
        }
        EndorsementKey::P384(key) => {
            let suite = Suite {
                hash: &digest::SHA384,
                code: hmac::HMAC_SHA384,
                encrypt: encrypt::<Aes256>,
                cipher_bits: 256,
            };
            protect(&suite, key, name, secret, random)
        }
    }
}

fn protect<C>(suite: &Suite, key: &PublicKey<C>, name: &Name, secret: &[u8], random: &[u8]) -> Credential
where
    C: CurveArithmetic,
    FieldBytesSize<C>: ModulusSize,
    AffinePoint<C>: FromSec1Point<C> + ToSec1Point<C>,
    Scalar<C>: Reduce<FieldBytes<C>>,
{
    // The hash has as many bits as the curve.
    let mut private = FieldBytes::<C>::default();
    private.iter_mut().zip(digest::digest(suite.hash, random).as_ref()).for_each(|(to, from)| *to = *from);
    let private = Scalar::<C>::reduce(&private);
    let (sent_x, sent_y) = coordinates::<C>(ProjectivePoint::<C>::generator() * private);
    let (shared_x, _) = coordinates::<C>(key.to_projective() * private);
    let (own_x, _) = coordinates::<C>(key.to_projective());

    // `KDFe` with one round, which gives as many bits as the seed needs.
    let seed = [&[0, 0, 0, 1][..], &shared_x, b"IDENTITY\0", &sent_x, &own_x].concat();
    let seed = digest::digest(suite.hash, &seed);

    let storage_key = derive(suite, seed.as_ref(), b"STORAGE\0", name, suite.cipher_bits);
    let mut encrypted = sized(secret);
    (suite.encrypt)(storage_key.as_ref(), &mut encrypted);

    let integrity_bits = 8 * suite.hash.output_len() as u32;
    let integrity_key = derive(suite, seed.as_ref(), b"INTEGRITY\0", &[], integrity_bits);
    let code = authenticate(suite, integrity_key.as_ref(), &[&encrypted, name]);
    Credential {
        protected: [sized(code.as_ref()), encrypted].concat(),
        key_exchange: [sized(&sent_x), sized(&sent_y)].concat(),
    }
}

fn coordinates<C>(point: ProjectivePoint<C>) -> (FieldBytes<C>, FieldBytes<C>)
where
    C: CurveArithmetic,
    FieldBytesSize<C>: ModulusSize,
    AffinePoint<C>: ToSec1Point<C>,
{
    let point: AffinePoint<C> = point.into();
    match point.to_sec1_point(false).coordinates() {
        Coordinates::Uncompressed { x, y } => (*x, *y),
        // Only the point at infinity, which takes a private part of 0.
        _ => Default::default(),
    }
}

/// `KDFa` with one round, whose first bytes are the key.
fn derive(suite: &Suite, key: &[u8], label: &[u8], context: &[u8], bits: u32) -> hmac::Tag {
    authenticate(suite, key, &[&1_u32.to_be_bytes(), label, context, &bits.to_be_bytes()])
}

fn authenticate(suite: &Suite, key: &[u8], parts: &[&[u8]]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(suite.code, key), &parts.concat())
}

/// Encrypts in CFB mode from a vector of zeros. The key has been derived for this one text.
fn encrypt<A: BlockCipherEncrypt<BlockSize = aes::cipher::consts::U16> + KeyInit>(
    derived: &[u8],
    text: &mut [u8],
) {
    let mut key = Key::<A>::default();
    key.iter_mut().zip(derived).for_each(|(to, from)| *to = *from);
    let cipher = A::new(&key);
    let mut feedback = Block::default();
    for chunk in text.chunks_mut(feedback.len()) {
        cipher.encrypt_block(&mut feedback);
        for (byte, mask) in chunk.iter_mut().zip(&mut feedback) {
            *byte ^= *mask;
            *mask = *byte;
        }
    }
}

/// Bytes behind their length. All are shorter than 64.
fn sized(bytes: &[u8]) -> Vec<u8> {
    [&[0, bytes.len() as u8][..], bytes].concat()
}
