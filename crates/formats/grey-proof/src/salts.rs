//! Salts of version 2: each leaf of a report has a published one for its statement, and a secret one for its execution
//! key.

use core::fmt;
use core::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::digest::Digest;
use crate::error::ProofError;

/// Separates the salts from other digests over the report's salt.
const DOMAIN: [u8; 13] = *b"grey/salts/v2";
/// Length of the message from which the salts of a leaf are derived.
pub(crate) const SEED_BYTES: usize = 32 + DOMAIN.len() + 4;
/// Length of the message whose digest is a sealed execution key.
pub(crate) const SEAL_BYTES: usize = 16 + 32;

/// A random number that nobody can guess. Written as 32 lowercase hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Salt(pub [u8; 16]);

impl fmt::Display for Salt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

impl FromStr for Salt {
    type Err = ProofError;

    fn from_str(text: &str) -> Result<Salt, ProofError> {
        // A digest has the same digits, and twice as many.
        let digest: Digest = format!("{text}{text}").parse().map_err(|_| ProofError::NotASalt)?;
        digest.0.first_chunk().copied().map(Salt).ok_or(ProofError::NotASalt)
    }
}

impl Serialize for Salt {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Salt {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Salt, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// Both salts of a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeafSalts {
    /// The salt of the statement. Every proof has it.
    pub statement: Salt,
    /// The salt of the execution key. Only the task's tenant gets it.
    pub exec_key: Salt,
}

impl LeafSalts {
    /// The salts of a leaf, from the secret salt of its report. They reveal nothing about each other or other leaves.
    pub fn of(report_salt: &[u8; 32], index: u32) -> LeafSalts {
        LeafSalts::from_digest(&Digest::of(&seed(report_salt, index)).0)
    }

    pub(crate) fn from_digest(digest: &[u8; 32]) -> LeafSalts {
        let halves = digest.as_chunks::<16>().0;
        LeafSalts { statement: Salt(halves[0]), exec_key: Salt(halves[1]) }
    }
}

/// The message behind the salts of a leaf. Its length is fixed, so that the secret at its beginning is enough to keep
/// the digest secret.
pub(crate) fn seed(report_salt: &[u8; 32], index: u32) -> [u8; SEED_BYTES] {
    let mut bytes = [0; SEED_BYTES];
    bytes[..32].copy_from_slice(report_salt);
    bytes[32..SEED_BYTES - 4].copy_from_slice(&DOMAIN);
    bytes[SEED_BYTES - 4..].copy_from_slice(&index.to_le_bytes());
    bytes
}

/// The message behind a sealed execution key.
pub(crate) fn sealed(salt: &Salt, exec_key: &Digest) -> [u8; SEAL_BYTES] {
    let mut bytes = [0; SEAL_BYTES];
    bytes[..16].copy_from_slice(&salt.0);
    bytes[16..].copy_from_slice(&exec_key.0);
    bytes
}

/// An execution key as a statement of version 2 has it. Without the salt, nobody can test guesses of the command and the
/// environment.
pub fn seal_exec_key(salt: &Salt, exec_key: &Digest) -> Digest {
    Digest::of(&sealed(salt, exec_key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn salts_and_sealed_key_match_published_values() {
        let salts = LeafSalts::of(&[9; 32], 2);
        let sealed = seal_exec_key(&salts.exec_key, &Digest::of(b"exec"));
        let shown = [salts.statement.to_string(), salts.exec_key.to_string(), sealed.to_string()];
        let expected = [
            "02f251b6e6c02c423adb858be03720f2",
            "afaade56c96f57005bf7b8f65bb48836",
            "c59c6c04c2f06efb73e57d35a3a584cee6b04b3f6dc2ce597c16d0a938708072",
        ];
        assert_eq!(shown, expected);
    }

    #[test]
    fn salt_reads_32_lowercase_digits_only() {
        let salt = LeafSalts::of(&[9; 32], 2).statement;
        assert_eq!(salt.to_string().parse(), Ok(salt));
        for wrong in ["", "ba", &salt.to_string().to_uppercase(), &format!("{salt}00"), &"é".repeat(16)] {
            assert_eq!(wrong.parse::<Salt>(), Err(ProofError::NotASalt), "{wrong}");
        }
    }
}
