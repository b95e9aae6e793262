//! The set of blobs in use, in bounded memory: a Bloom filter (Bloom, Space/time trade-offs in hash coding
//! with allowable errors, 1970). It never misses a blob in use. Rarely it reports an unused one as used. A
//! later scan removes that one, because each scan has another seed.

use grey_proof::{Digest, DigestBuilder};

/// Bits that are set for each digest.
const PLACES: u64 = 7;
/// Bytes for each digest. They set less than a quarter of the bits, so 1 of 20,000 unused blobs is reported as used.
const DIGEST_BYTES: usize = 4;
/// The bounds of a filter's size in bytes. With 25 million digests, the largest filter reports 1 % as used.
const SMALLEST_BYTES: usize = 64 * 1024;
const MAX_FILTER_BYTES: usize = 32 * 1024 * 1024;

pub(crate) struct Marks {
    words: Vec<u64>,
    seed: [u64; 2],
    set: u64,
    /// Calls of `insert`, which can repeat a digest.
    inserted: usize,
}

impl Marks {
    /// A filter of about `bytes`. The seed must be random, or clients could create blobs that are never removed.
    pub(crate) fn new(bytes: usize, seed: [u64; 2]) -> Marks {
        let words = bytes.clamp(SMALLEST_BYTES, MAX_FILTER_BYTES).next_power_of_two() / 8;
        Marks { words: vec![0; words], seed, set: 0, inserted: 0 }
    }

    /// Whether more than half of the bits are set, and a larger filter exists.
    pub(crate) fn is_too_small(&self) -> bool {
        self.set > self.words.len() as u64 * 32 && self.words.len() * 8 < MAX_FILTER_BYTES
    }

    /// The size of the next filter, in bytes. A filter is full when a quarter of its bits are set.
    pub(crate) fn next_bytes(&self) -> usize {
        let (bytes, bits) = (self.words.len() * 8, self.words.len() as u64 * 64);
        if self.set > bits / 4 {
            self.inserted.saturating_mul(DIGEST_BYTES).max(bytes * 2)
        } else if self.set < bits / 16 {
            bytes / 2
        } else {
            bytes
        }
    }

    /// Derives all positions from 2 hashes (Kirsch and Mitzenmacher, Less hashing, same performance, 2006).
    fn places(&self, digest: &Digest) -> impl Iterator<Item = (usize, u64)> + use<> {
        let mut hash = DigestBuilder::domain("grey/marks/v1");
        self.seed.iter().for_each(|number| hash.number(*number));
        hash.field(&digest.0);
        let Digest([a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p, ..]) = hash.finish();
        let first = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        let step = u64::from_le_bytes([i, j, k, l, m, n, o, p]) | 1;
        let bits = self.words.len() as u64 * 64;
        (0..PLACES).map(move |number| {
            let place = first.wrapping_add(number.wrapping_mul(step)) % bits;
            ((place / 64) as usize, 1 << (place % 64))
        })
    }

    pub(crate) fn insert(&mut self, digest: &Digest) {
        self.inserted = self.inserted.saturating_add(1);
        for (word, bit) in self.places(digest) {
            if let Some(word) = self.words.get_mut(word) {
                self.set += u64::from(*word & bit == 0);
                *word |= bit;
            }
        }
    }

    /// Whether a digest was inserted. Rarely true for one that was not.
    pub(crate) fn has(&self, digest: &Digest) -> bool {
        self.places(digest).all(|(word, bit)| self.words.get(word).is_none_or(|word| word & bit != 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(number: u64) -> Digest {
        Digest::of(&number.to_le_bytes())
    }

    #[test]
    fn filter_has_no_false_negatives_and_few_false_positives() {
        let mut marks = Marks::new(0, [1, 2]);
        (0..50_000).for_each(|number| marks.insert(&digest(number)));
        assert!((0..50_000).all(|number| marks.has(&digest(number))));
        let wrong = (50_000..100_000).filter(|number| marks.has(&digest(*number))).count();
        assert!(wrong < 1_500, "{wrong} of 50000");
        // With another seed, the filter is wrong about other digests.
        let mut again = Marks::new(0, [3, 4]);
        (0..50_000).for_each(|number| again.insert(&digest(number)));
        let both = (50_000..100_000)
            .filter(|number| marks.has(&digest(*number)) && again.has(&digest(*number)))
            .count();
        assert!(both < 100, "{both} of {wrong} would stay for ever");
    }

    #[test]
    fn overfull_filter_is_followed_by_larger_one_within_size_limit() {
        let mut marks = Marks::new(0, [1, 2]);
        assert_eq!(marks.next_bytes(), SMALLEST_BYTES / 2);
        (0..100_000).for_each(|number| marks.insert(&digest(number)));
        assert!(marks.is_too_small());
        let mut next = Marks::new(marks.next_bytes(), [1, 2]);
        (0..100_000).for_each(|number| next.insert(&digest(number)));
        assert!(!next.is_too_small() && next.next_bytes() == next.words.len() * 8);
        assert!((100_000..200_000).filter(|number| next.has(&digest(*number))).count() < 10);
        assert_eq!(Marks::new(usize::MAX / 4, [0, 0]).words.len() * 8, MAX_FILTER_BYTES);
    }
}
