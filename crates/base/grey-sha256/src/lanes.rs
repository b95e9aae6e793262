//! SHA-256 (FIPS 180-4) of several messages side by side, one in each lane of a vector register.
//!
//! The compiler vectorizes the loops over lanes. A library with hand-written kernels hashes faster, but takes 3 minutes
//! to compile.

use multiversion::multiversion;

/// How many messages are hashed side by side: as many 32-bit words as an AVX2 register has.
pub(crate) const LANES: usize = 8;
pub(crate) const BLOCK_BYTES: usize = 64;
/// Bytes of the end of a message: a marker and the length.
pub(crate) const END_BYTES: usize = 9;

/// One word of each message.
type Words = [u32; LANES];

pub(crate) const INITIAL: [u32; 8] =
    [0x6a09_e667, 0xbb67_ae85, 0x3c6e_f372, 0xa54f_f53a, 0x510e_527f, 0x9b05_688c, 0x1f83_d9ab, 0x5be0_cd19];
#[rustfmt::skip]
pub(crate) const ROUND: [u32; 64] = [
    0x428a_2f98, 0x7137_4491, 0xb5c0_fbcf, 0xe9b5_dba5, 0x3956_c25b, 0x59f1_11f1, 0x923f_82a4, 0xab1c_5ed5,
    0xd807_aa98, 0x1283_5b01, 0x2431_85be, 0x550c_7dc3, 0x72be_5d74, 0x80de_b1fe, 0x9bdc_06a7, 0xc19b_f174,
    0xe49b_69c1, 0xefbe_4786, 0x0fc1_9dc6, 0x240c_a1cc, 0x2de9_2c6f, 0x4a74_84aa, 0x5cb0_a9dc, 0x76f9_88da,
    0x983e_5152, 0xa831_c66d, 0xb003_27c8, 0xbf59_7fc7, 0xc6e0_0bf3, 0xd5a7_9147, 0x06ca_6351, 0x1429_2967,
    0x27b7_0a85, 0x2e1b_2138, 0x4d2c_6dfc, 0x5338_0d13, 0x650a_7354, 0x766a_0abb, 0x81c2_c92e, 0x9272_2c85,
    0xa2bf_e8a1, 0xa81a_664b, 0xc24b_8b70, 0xc76c_51a3, 0xd192_e819, 0xd699_0624, 0xf40e_3585, 0x106a_a070,
    0x19a4_c116, 0x1e37_6c08, 0x2748_774c, 0x34b0_bcb5, 0x391c_0cb3, 0x4ed8_aa4a, 0x5b9c_ca4f, 0x682e_6ff3,
    0x748f_82ee, 0x78a5_636f, 0x84c8_7814, 0x8cc7_0208, 0x90be_fffa, 0xa450_6ceb, 0xbef9_a3f7, 0xc671_78f2,
];

/// The blocks of one message: its parts, the marker, zeros and the length.
struct Blocks<'a> {
    parts: [&'a [u8]; 3],
    bits: u64,
    left: usize,
    is_marked: bool,
}

impl<'a> Blocks<'a> {
    fn new(parts: [&'a [u8]; 3]) -> Blocks<'a> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        let left = (length + END_BYTES).div_ceil(BLOCK_BYTES);
        Blocks { parts, bits: 8 * length as u64, left, is_marked: false }
    }

    fn next(&mut self) -> [u8; BLOCK_BYTES] {
        let mut block = [0; BLOCK_BYTES];
        let mut filled = 0;
        for part in &mut self.parts {
            let (now, later) = part.split_at(part.len().min(BLOCK_BYTES - filled));
            block[filled..filled + now.len()].copy_from_slice(now);
            (filled, *part) = (filled + now.len(), later);
        }
        if filled < BLOCK_BYTES && !self.is_marked {
            block[filled] = 0x80;
            self.is_marked = true;
        }
        if self.left == 1 {
            block[BLOCK_BYTES - 8..].copy_from_slice(&self.bits.to_be_bytes());
        }
        self.left -= 1;
        block
    }
}

/// The digests of at most [`LANES`] messages, each given in three parts.
pub(crate) fn digests(messages: &[[&[u8]; 3]]) -> Vec<[u8; 32]> {
    let mut blocks: Vec<Blocks<'_>> = messages.iter().map(|parts| Blocks::new(*parts)).collect();
    let mut digests = vec![[0; 32]; messages.len()];
    let mut state = INITIAL.map(|word| [word; LANES]);
    let most = blocks.iter().map(|blocks| blocks.left).max().unwrap_or(0);
    for _ in 0..most {
        let mut words = [[0; LANES]; 16];
        // A lane whose message has ended continues with zeros, and its state is ignored.
        let mut ends = [false; LANES];
        for (lane, blocks) in blocks.iter_mut().enumerate().filter(|(_, blocks)| blocks.left > 0) {
            for (word, bytes) in words.iter_mut().zip(blocks.next().as_chunks().0) {
                word[lane] = u32::from_be_bytes(*bytes);
            }
            ends[lane] = blocks.left == 0;
        }
        compress(&mut state, &mut words);
        for (lane, digest) in digests.iter_mut().enumerate().filter(|(lane, _)| ends[*lane]) {
            for (bytes, word) in digest.as_chunks_mut().0.iter_mut().zip(&state) {
                *bytes = word[lane].to_be_bytes();
            }
        }
    }
    digests
}

/// The digests of one padded message in each lane, all of one length.
pub(crate) fn digests_of_batch<const BLOCKS: usize>(
    padded: &[[[u8; BLOCK_BYTES]; BLOCKS]; LANES],
) -> [[u8; 32]; LANES] {
    let mut state = INITIAL.map(|word| [word; LANES]);
    for block in 0..BLOCKS {
        let mut words = [[0; LANES]; 16];
        for (lane, padded) in padded.iter().enumerate() {
            for (word, bytes) in words.iter_mut().zip(padded[block].as_chunks().0) {
                word[lane] = u32::from_be_bytes(*bytes);
            }
        }
        compress(&mut state, &mut words);
    }
    let mut digests = [[0; 32]; LANES];
    for (lane, digest) in digests.iter_mut().enumerate() {
        for (bytes, word) in digest.as_chunks_mut().0.iter_mut().zip(&state) {
            *bytes = word[lane].to_be_bytes();
        }
    }
    digests
}

#[inline(always)]
fn each(word: impl Fn(usize) -> u32) -> Words {
    let mut words = [0; LANES];
    for (lane, to) in words.iter_mut().enumerate() {
        *to = word(lane);
    }
    words
}

/// Hashes a block of each message. It overwrites `words`.
#[multiversion(targets("x86_64+avx2+avx512f+avx512vl", "x86_64+avx2"))]
fn compress(state: &mut [Words; 8], words: &mut [Words; 16]) {
    let [mut a, mut b, mut c, mut d, mut e, mut f, mut g, mut h] = *state;
    for (start, constants) in ROUND.as_chunks::<16>().0.iter().enumerate() {
        if start > 0 {
            for at in 0..16 {
                let (old, second) = (words[at], words[(at + 1) % 16]);
                let (ninth, last) = (words[(at + 9) % 16], words[(at + 14) % 16]);
                words[at] = each(|lane| {
                    let (second, last) = (second[lane], last[lane]);
                    let small = second.rotate_right(7) ^ second.rotate_right(18) ^ (second >> 3);
                    let large = last.rotate_right(17) ^ last.rotate_right(19) ^ (last >> 10);
                    old[lane].wrapping_add(small).wrapping_add(ninth[lane]).wrapping_add(large)
                });
            }
        }
        // The variables change their roles from round to round, so that no register is copied.
        macro_rules! round {
            ($at:expr, $a:ident $b:ident $c:ident $d:ident $e:ident $f:ident $g:ident $h:ident) => {
                let (constant, word) = (constants[$at], words[$at]);
                let added = each(|lane| {
                    let (e, f, g) = ($e[lane], $f[lane], $g[lane]);
                    let sum = e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25);
                    let choice = (e & f) ^ (!e & g);
                    let added = $h[lane].wrapping_add(sum).wrapping_add(choice);
                    added.wrapping_add(constant).wrapping_add(word[lane])
                });
                $d = each(|lane| $d[lane].wrapping_add(added[lane]));
                $h = each(|lane| {
                    let (a, b, c) = ($a[lane], $b[lane], $c[lane]);
                    let sum = a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22);
                    let majority = (a & b) ^ (a & c) ^ (b & c);
                    added[lane].wrapping_add(sum).wrapping_add(majority)
                });
            };
        }
        for at in [0, 8] {
            round!(at, a b c d e f g h);
            round!(at + 1, h a b c d e f g);
            round!(at + 2, g h a b c d e f);
            round!(at + 3, f g h a b c d e);
            round!(at + 4, e f g h a b c d);
            round!(at + 5, d e f g h a b c);
            round!(at + 6, c d e f g h a b);
            round!(at + 7, b c d e f g h a);
        }
    }
    for (before, after) in state.iter_mut().zip([a, b, c, d, e, f, g, h]) {
        *before = each(|lane| before[lane].wrapping_add(after[lane]));
    }
}
