//! SHA-256 (FIPS 180-4) of 2 messages in turn, with the SHA instructions of x86-64.
//!
//! Each round waits for the one before it, which leaves half of the CPU's SHA unit idle. The rounds of a second
//! message fill it.

use core::arch::x86_64::{
    __m128i, _mm_add_epi32, _mm_alignr_epi8, _mm_extract_epi32, _mm_set_epi32, _mm_set_epi64x,
    _mm_sha256msg1_epu32, _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32, _mm_shuffle_epi8, _mm_shuffle_epi32,
};

use crate::lanes::{BLOCK_BYTES, INITIAL, ROUND};

/// Messages that are hashed in turn. More of them do not fit into the registers.
pub(crate) const PAIR: usize = 2;

type Pair = [__m128i; PAIR];

/// The digests of 2 padded messages of one length.
#[target_feature(enable = "sha,sse4.1,ssse3")]
pub(crate) fn digests_of_pair(messages: [&[[u8; BLOCK_BYTES]]; PAIR]) -> [[u8; 32]; PAIR] {
    // The instructions keep the words a, b, e, f in one register, and c, d, g, h in the other.
    let [a, b, c, d, e, f, g, h] = INITIAL.map(u32::cast_signed);
    let mut first: Pair = [_mm_set_epi32(a, b, e, f); PAIR];
    let mut second: Pair = [_mm_set_epi32(c, d, g, h); PAIR];
    for (one, other) in messages[0].iter().zip(messages[1]) {
        let mut words = [words(one), words(other)];
        let before = (first, second);
        for (part, constants) in ROUND.as_chunks::<16>().0.iter().enumerate() {
            // The compiler unrolls this loop, so that all words stay in registers.
            for (at, constants) in constants.as_chunks::<4>().0.iter().enumerate() {
                let [k0, k1, k2, k3] = constants.map(u32::cast_signed);
                let constants = _mm_set_epi32(k3, k2, k1, k0);
                for lane in 0..PAIR {
                    let words = &mut words[lane];
                    if part > 0 {
                        let (next, last) = (words[(at + 1) % 4], words[(at + 3) % 4]);
                        let sum = _mm_add_epi32(
                            _mm_sha256msg1_epu32(words[at], next),
                            _mm_alignr_epi8::<4>(last, words[(at + 2) % 4]),
                        );
                        words[at] = _mm_sha256msg2_epu32(sum, last);
                    }
                    let added = _mm_add_epi32(words[at], constants);
                    second[lane] = _mm_sha256rnds2_epu32(second[lane], first[lane], added);
                    let added = _mm_shuffle_epi32::<0x0e>(added);
                    first[lane] = _mm_sha256rnds2_epu32(first[lane], second[lane], added);
                }
            }
        }
        for lane in 0..PAIR {
            first[lane] = _mm_add_epi32(first[lane], before.0[lane]);
            second[lane] = _mm_add_epi32(second[lane], before.1[lane]);
        }
    }
    [digest(first[0], second[0]), digest(first[1], second[1])]
}

/// The 16 words of a block.
#[target_feature(enable = "sha,sse4.1,ssse3")]
fn words(block: &[u8; BLOCK_BYTES]) -> [__m128i; 4] {
    let swap = _mm_set_epi64x(0x0c0d_0e0f_0809_0a0b, 0x0405_0607_0001_0203);
    let mut words = [swap; 4];
    for (words, bytes) in words.iter_mut().zip(block.as_chunks::<16>().0) {
        let bytes = u128::from_le_bytes(*bytes).cast_signed();
        *words = _mm_shuffle_epi8(_mm_set_epi64x((bytes >> 64) as i64, bytes as i64), swap);
    }
    words
}

#[target_feature(enable = "sha,sse4.1,ssse3")]
fn digest(abef: __m128i, cdgh: __m128i) -> [u8; 32] {
    let words = [
        _mm_extract_epi32::<3>(abef),
        _mm_extract_epi32::<2>(abef),
        _mm_extract_epi32::<3>(cdgh),
        _mm_extract_epi32::<2>(cdgh),
        _mm_extract_epi32::<1>(abef),
        _mm_extract_epi32::<0>(abef),
        _mm_extract_epi32::<1>(cdgh),
        _mm_extract_epi32::<0>(cdgh),
    ];
    let mut digest = [0; 32];
    for (bytes, word) in digest.as_chunks_mut().0.iter_mut().zip(words) {
        *bytes = word.to_be_bytes();
    }
    digest
}
