//! SHA-256 digests, and length-prefixed hashing of structures.

use core::fmt;
use core::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::error::ProofError;
use grey_sha256::Sha256;

/// A SHA-256 digest (FIPS 180-4). Written as 64 lowercase hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Thirty-two zero bytes: the digest of nothing that exists.
    pub const ZERO: Digest = Digest([0; 32]);

    /// The digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Digest {
        let mut hash = Sha256::new();
        hash.update(bytes);
        Digest(hash.finish())
    }
}

impl fmt::Display for Digest {
    // A request can name 10,000 digests, and `{:02x}` for each byte would take most of its time.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
        let digits = self.0.map(|byte| [digit(byte >> 4), digit(byte & 15)]);
        formatter.write_str(str::from_utf8(digits.as_flattened()).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second, third, fourth, ..] = self.0;
        write!(formatter, "Digest({first:02x}{second:02x}{third:02x}{fourth:02x}…)")
    }
}

impl FromStr for Digest {
    type Err = ProofError;

    fn from_str(text: &str) -> Result<Digest, ProofError> {
        let digits: &[u8; 64] = text.as_bytes().try_into().map_err(|_| ProofError::NotADigest)?;
        // The digits are random, so a branch for each one would be mispredicted often.
        let is_digit = |digit: &u8| digit.is_ascii_digit() | (b'a'..=b'f').contains(digit);
        if !digits.iter().fold(true, |are_all, digit| are_all & is_digit(digit)) {
            return Err(ProofError::NotADigest);
        }
        let nibble = |digit: u8| (digit & 15) + 9 * u8::from(digit >= b'a');
        let mut bytes = [0u8; 32];
        for (byte, [high, low]) in bytes.iter_mut().zip(digits.as_chunks().0) {
            *byte = nibble(*high) << 4 | nibble(*low);
        }
        Ok(Digest(bytes))
    }
}

impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Digest, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
        } else {
            <[u8; 32]>::deserialize(deserializer).map(Digest)
        }
    }
}

/// A running SHA-256 over fields, each preceded by its length so that no two sequences of fields hash alike.
#[derive(Clone)]
pub struct DigestBuilder(Sha256);

impl DigestBuilder {
    /// Starts with a domain, so that digests of different kinds of structure never collide.
    pub fn domain(name: &str) -> DigestBuilder {
        let mut builder = DigestBuilder(Sha256::new());
        builder.field(name.as_bytes());
        builder
    }

    /// Adds a field: its length as eight little-endian bytes, then its bytes.
    pub fn field(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.update(bytes);
    }

    /// Adds a sequence of encoded fields, so that many small ones cost one call.
    pub fn fields(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Adds a number as eight little-endian bytes.
    pub fn number(&mut self, number: u64) {
        self.0.update(&number.to_le_bytes());
    }

    /// The digest.
    pub fn finish(self) -> Digest {
        Digest(self.0.finish())
    }
}

/// The length and digest of content that comes piece by piece.
#[derive(Debug, Clone, Default)]
pub struct StreamDigest {
    hash: Sha256,
    length_bytes: u64,
}

impl StreamDigest {
    /// A stream without content.
    pub fn new() -> StreamDigest {
        StreamDigest::default()
    }

    /// Adds the next piece.
    pub fn update(&mut self, piece: &[u8]) {
        self.hash.update(piece);
        self.length_bytes = self.length_bytes.saturating_add(piece.len() as u64);
    }

    /// Length in bytes and digest of all pieces.
    pub fn finish(self) -> (u64, Digest) {
        (self.length_bytes, Digest(self.hash.finish()))
    }
}

/// HMAC-SHA256 (RFC 2104) with a key of at most one block, which is hashed once for all messages.
pub(crate) struct Hmac {
    inner: Sha256,
    outer: Sha256,
}

impl Hmac {
    pub(crate) fn new(key: &[u8; 32]) -> Hmac {
        let padded = |filler: u8| {
            let mut block = [filler; 64];
            for (byte, key) in block.iter_mut().zip(key) {
                *byte ^= key;
            }
            let mut hash = Sha256::new();
            hash.update(&block);
            hash
        };
        Hmac { inner: padded(0x36), outer: padded(0x5c) }
    }

    pub(crate) fn of(&self, parts: &[&[u8]]) -> [u8; 32] {
        let (mut inner, mut outer) = (self.inner.clone(), self.outer.clone());
        parts.iter().for_each(|part| inner.update(part));
        outer.update(&inner.finish());
        outer.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_round_trips_as_lowercase_hex_and_other_text_is_refused() {
        let digest = Digest::of(b"abc");
        assert_eq!(digest.to_string(), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(digest.to_string().parse::<Digest>().unwrap(), digest);
        for wrong in ["", "ba", &digest.to_string().to_uppercase(), &format!("{digest}0"), &"é".repeat(32)] {
            assert!(wrong.parse::<Digest>().is_err(), "{wrong} was taken");
        }
    }

    #[test]
    fn digest_writes_every_byte_and_reads_only_hexadecimal_digits() {
        for byte in 0..=u8::MAX {
            let text = Digest([byte; 32]).to_string();
            assert_eq!(text, format!("{byte:02x}").repeat(32));
            assert_eq!(text.parse::<Digest>().unwrap(), Digest([byte; 32]));
            let text = format!("{}{}", "0".repeat(63), char::from(byte));
            assert_eq!(text.parse::<Digest>().is_ok(), b"0123456789abcdef".contains(&byte), "{byte}");
        }
    }

    #[test]
    fn moving_a_byte_between_fields_changes_the_digest() {
        let hash = |fields: &[&[u8]]| {
            let mut builder = DigestBuilder::domain("test");
            fields.iter().for_each(|field| builder.field(field));
            builder.finish()
        };
        assert_ne!(hash(&[b"ab", b"c"]), hash(&[b"a", b"bc"]));
        assert_ne!(hash(&[b"ab"]), hash(&[b"ab", b""]));
    }

    #[test]
    fn gathered_fields_hash_like_single_fields() {
        let (mut each, mut gathered) = (DigestBuilder::domain("test"), DigestBuilder::domain("test"));
        let mut bytes = Vec::new();
        for field in [&b"one"[..], b"", b"three"] {
            each.field(field);
            bytes.extend_from_slice(&(field.len() as u64).to_le_bytes());
            bytes.extend_from_slice(field);
        }
        gathered.fields(&bytes);
        assert_eq!(each.finish(), gathered.finish());
    }

    #[test]
    fn hmac_agrees_with_rfc_4231_case_2_with_its_key_padded() {
        let mut key = [0u8; 32];
        key[..4].copy_from_slice(b"Jefe");
        assert_eq!(
            Digest(Hmac::new(&key).of(&[b"what do ya want ", b"for nothing?"])).to_string(),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
    }
}
