//! Hashes messages of one length together. A report has thousands of them, each of a few blocks.

use crate::lanes::{self, BLOCK_BYTES, END_BYTES, INITIAL};
use crate::{MAX_LANES, MIN_LANES, Sha256, has_lanes};

/// [`MAX_LANES`] messages of `BYTES` bytes. Their padding stays, so that the next messages only write the bytes that
/// differ. `BLOCKS` is the number of blocks of a padded message.
pub struct Batch<const BYTES: usize, const BLOCKS: usize>([[[u8; BLOCK_BYTES]; BLOCKS]; MAX_LANES]);

impl<const BYTES: usize, const BLOCKS: usize> Batch<BYTES, BLOCKS> {
    /// Equal messages.
    pub fn new(message: &[u8; BYTES]) -> Batch<BYTES, BLOCKS> {
        const { assert!((BYTES + END_BYTES).div_ceil(BLOCK_BYTES) == BLOCKS) };
        let mut padded = [[0; BLOCK_BYTES]; BLOCKS];
        let bytes = padded.as_flattened_mut();
        bytes[..BYTES].copy_from_slice(message);
        bytes[BYTES] = 0x80;
        bytes[BLOCKS * BLOCK_BYTES - 8..].copy_from_slice(&(8 * BYTES as u64).to_be_bytes());
        Batch([padded; MAX_LANES])
    }

    /// The messages, for writing.
    pub fn messages(&mut self) -> impl Iterator<Item = &mut [u8; BYTES]> {
        self.0.iter_mut().filter_map(|padded| padded.as_flattened_mut().first_chunk_mut())
    }

    /// The digests of the first `count` messages. The others have no meaning.
    pub fn digests(&self, count: usize) -> [[u8; 32]; MAX_LANES] {
        if prefers_pairs() {
            return self.in_pairs(count);
        }
        if count >= MIN_LANES && has_lanes() {
            return lanes::digests_of_batch(&self.0);
        }
        let mut digests = [[0; 32]; MAX_LANES];
        for (digest, padded) in digests.iter_mut().zip(&self.0).take(count) {
            let mut hash = Sha256::new();
            hash.update(&padded.as_flattened()[..BYTES]);
            *digest = hash.finish();
        }
        digests
    }

    fn in_pairs(&self, count: usize) -> [[u8; 32]; MAX_LANES] {
        let mut digests = [[0; 32]; MAX_LANES];
        let pairs = digests.as_chunks_mut().0.iter_mut().zip(self.0.as_chunks().0);
        for (digests, [one, other]) in pairs.take(count.div_ceil(2)) {
            *digests = digests_of_pair([one, other]);
        }
        digests
    }
}

/// The digests of 2 padded messages of one length.
fn digests_of_pair(messages: [&[[u8; BLOCK_BYTES]]; 2]) -> [[u8; 32]; 2] {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("sha") && std::arch::is_x86_feature_detected!("sse4.1") {
        #[expect(unsafe_code, reason = "the compiler does not see the check of the processor's features")]
        // SAFETY: the CPU has the instructions that the function uses. SSE4.1 includes SSSE3.
        return unsafe { crate::pairs::digests_of_pair(messages) };
    }
    messages.map(|blocks| {
        let mut state = INITIAL;
        sha2::block_api::compress256(&mut state, blocks);
        let mut digest = [0; 32];
        for (bytes, word) in digest.as_chunks_mut().0.iter_mut().zip(state) {
            *bytes = word.to_be_bytes();
        }
        digest
    })
}

/// Whether the CPU has SHA instructions, so that 2 messages in turn are fastest. Other architectures use the `sha2`
/// crate.
fn prefers_pairs() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("sha");
    #[cfg(not(target_arch = "x86_64"))]
    true
}

#[cfg(test)]
mod tests {
    use sha2::Digest as _;

    use super::*;

    #[test]
    fn digests_of_messages_of_one_length_match_single_digests() {
        fn check<const BYTES: usize, const BLOCKS: usize>() {
            let mut batch = Batch::<BYTES, BLOCKS>::new(&[7; BYTES]);
            // The second round overwrites the first one.
            for round in 0..2 {
                let mut expected: Vec<[u8; 32]> = Vec::new();
                for (number, message) in (round..).zip(batch.messages()) {
                    *message = core::array::from_fn(|at| number ^ at as u8);
                    expected.push(sha2::Sha256::digest(message).into());
                }
                for count in 0..=MAX_LANES {
                    assert_eq!(batch.digests(count)[..count], expected[..count], "{count} of {BYTES} bytes");
                }
                // A CPU uses only one of the two.
                assert_eq!(lanes::digests_of_batch(&batch.0)[..], expected, "{BYTES} bytes in lanes");
                assert_eq!(batch.in_pairs(MAX_LANES)[..], expected, "{BYTES} bytes in pairs");
            }
        }
        // A message ends before, at and after the place of its length.
        check::<0, 1>();
        check::<55, 1>();
        check::<56, 2>();
        check::<64, 2>();
        check::<183, 3>();
    }
}
