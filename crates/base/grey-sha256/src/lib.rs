//! SHA-256 with the fastest implementation for this CPU.
//!
//! On CPUs with SHA instructions the `sha2` crate is as fast as any, and has the least overhead for short inputs.
//! Without them it takes twice as long as `ring`, which is assembly. Hashing several messages side by side in the
//! vector unit is faster still.
//!
//! This is a crate of its own so that debug builds can optimise it fully, without the rest of `grey-proof`.

mod batch;
mod lanes;
#[cfg(target_arch = "x86_64")]
mod pairs;

#[cfg(target_arch = "x86_64")]
use ring::digest::{Context, SHA256};
use sha2::Digest as _;

pub use self::batch::Batch;

/// The most messages that are hashed at once.
pub const MAX_LANES: usize = lanes::LANES;
/// The fewest messages that are hashed at once. Below that, hashing them one by one is faster.
const MIN_LANES: usize = 4;

/// A running hash.
#[derive(Clone)]
pub enum Sha256 {
    Plain(sha2::Sha256),
    #[cfg(target_arch = "x86_64")]
    Assembly(Context),
}

impl Sha256 {
    pub fn new() -> Sha256 {
        #[cfg(target_arch = "x86_64")]
        if !std::arch::is_x86_feature_detected!("sha") {
            return Sha256::Assembly(Context::new(&SHA256));
        }
        Sha256::Plain(sha2::Sha256::new())
    }

    /// Adds the next piece.
    pub fn update(&mut self, piece: &[u8]) {
        match self {
            Sha256::Plain(hash) => hash.update(piece),
            #[cfg(target_arch = "x86_64")]
            Sha256::Assembly(hash) => hash.update(piece),
        }
    }

    /// The digest of all pieces.
    pub fn finish(self) -> [u8; 32] {
        match self {
            Sha256::Plain(hash) => hash.finalize().into(),
            #[cfg(target_arch = "x86_64")]
            Sha256::Assembly(hash) => {
                let mut digest = [0; 32];
                // A SHA-256 digest has 32 bytes.
                digest.iter_mut().zip(hash.finish().as_ref()).for_each(|(to, from)| *to = *from);
                digest
            }
        }
    }
}

/// Whether the CPU hashes faster side by side.
fn has_lanes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return !std::arch::is_x86_feature_detected!("sha") && std::arch::is_x86_feature_detected!("avx2");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

/// The digests of at most [`MAX_LANES`] messages in order. Each message is `prefix`, then its two parts.
pub fn digests(prefix: u8, messages: &[[&[u8]; 2]]) -> Vec<[u8; 32]> {
    if messages.len() < MIN_LANES || !has_lanes() {
        return messages.iter().map(|parts| digest_of(prefix, parts)).collect();
    }
    let prefix = [prefix];
    let messages: Vec<[&[u8]; 3]> =
        messages.iter().map(|[first, second]| [&prefix[..], *first, *second]).collect();
    lanes::digests(&messages)
}

/// The digest of one message: `prefix`, then its parts.
pub fn digest_of(prefix: u8, parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(&[prefix]);
    parts.iter().for_each(|part| hash.update(part));
    hash.finish()
}

impl Default for Sha256 {
    fn default() -> Sha256 {
        Sha256::new()
    }
}

impl core::fmt::Debug for Sha256 {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        formatter.write_str("Sha256")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_digests_match_single_digests_at_every_length() {
        let bytes: Vec<u8> = (0..600u16).map(|number| (number % 251) as u8).collect();
        let single = |parts: &[&[u8]; 3]| {
            let mut hash = sha2::Sha256::new();
            parts.iter().for_each(|part| hash.update(part));
            <[u8; 32]>::from(hash.finalize())
        };
        for length in 0..300 {
            // Lengths differ, so that lanes end at different blocks.
            let lengths = (0..=lanes::LANES).map(|lane| (length + 37 * lane) % 300);
            let messages: Vec<[&[u8]; 3]> = lengths
                .map(|length| [&bytes[..1], &bytes[..length / 3], &bytes[length / 3..length]])
                .collect();
            for count in 0..=lanes::LANES {
                let messages = &messages[..count];
                let expected: Vec<[u8; 32]> = messages.iter().map(single).collect();
                assert_eq!(lanes::digests(messages), expected, "{count} messages from {length} bytes on");
            }
        }
    }

    #[cfg(target_arch = "x86_64")]
    #[test]
    fn sha256_implementations_agree_at_every_length_and_split() {
        let bytes: Vec<u8> = (0..300u16).map(|number| (number % 251) as u8).collect();
        for length in 0..bytes.len() {
            for split in [0, length / 3, length] {
                let digest = |mut hash: Sha256| {
                    hash.update(&bytes[..split]);
                    hash.update(&bytes[split..length]);
                    hash.finish()
                };
                let plain = digest(Sha256::Plain(sha2::Sha256::new()));
                assert_eq!(plain, digest(Sha256::Assembly(Context::new(&SHA256))), "{length} bytes");
            }
        }
    }
}
