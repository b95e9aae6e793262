//! Hashes of the state at the same indexes on every server. Each hash covers all earlier changes. So 2 servers that
//! differ once differ at every later index, and a few hashes suffice to notice it.

use std::collections::{BTreeMap, VecDeque};

use grey_proof::Digest;

/// The intervals, in entries, at which a hash is kept. They are short enough for an idle cluster, and long enough that
/// the hashes of a busy one reach back to a server that lags.
const INTERVALS: [u64; 3] = [16, 1_024, 65_536];
/// The number of hashes that are kept for each interval.
const HASHES_PER_INTERVAL: usize = 64;

/// The state's hash at an index.
pub type StateHash = (u64, Digest);

/// The last hashes.
#[derive(Debug, Default)]
pub(crate) struct Hashes([VecDeque<StateHash>; 3]);

impl Hashes {
    /// Stores the hash after an applied entry, if its index is one of the intervals.
    pub(crate) fn note(&mut self, index: u64, hash: Digest) {
        for (kept, every) in self.0.iter_mut().zip(INTERVALS) {
            if index.is_multiple_of(every) {
                kept.truncate(HASHES_PER_INTERVAL - 1);
                kept.push_front((index, hash));
            }
        }
    }

    /// Ascending by index.
    pub(crate) fn all(&self) -> Vec<StateHash> {
        let all: BTreeMap<u64, Digest> = self.0.iter().flatten().copied().collect();
        all.into_iter().collect()
    }
}

/// The result of comparing a server's state with those of others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Agreement {
    /// No server has another hash.
    Agrees,
    /// At least 1 server has another hash, but no majority has the same one.
    Unclear {
        /// The states differ from this index on, or earlier.
        index: u64,
    },
    /// A majority of all servers has another hash.
    Diverged {
        /// The states differ from this index on, or earlier.
        index: u64,
    },
}

/// Compares a server's own hashes with those of others. `servers` is the size of the cluster.
pub fn compare(own: &[StateHash], others: &[Vec<StateHash>], servers: usize) -> Agreement {
    let mut found = Agreement::Agrees;
    for (index, hash) in own {
        let mut alike: BTreeMap<Digest, usize> = BTreeMap::new();
        for (_, other) in others.iter().flatten().filter(|(at, other)| at == index && other != hash) {
            *alike.entry(*other).or_default() += 1;
        }
        match alike.values().max() {
            Some(most) if *most > servers / 2 => return Agreement::Diverged { index: *index },
            Some(_) if found == Agreement::Agrees => found = Agreement::Unclear { index: *index },
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(salt: u8, indexes: core::ops::RangeInclusive<u64>) -> Vec<StateHash> {
        let mut hashes = Hashes::default();
        indexes
            .for_each(|index| hashes.note(index, Digest::of(&[&[salt][..], &index.to_le_bytes()].concat())));
        hashes.all()
    }

    #[test]
    fn state_hashes_stay_few_and_reach_far_back() {
        let kept = hashes(0, 1..=200_000);
        assert!(kept.len() <= 3 * HASHES_PER_INTERVAL && kept.windows(2).all(|pair| pair[0].0 < pair[1].0));
        assert_eq!(kept.last().map(|(index, _)| *index), Some(200_000));
        assert!(kept[0].0 < 100_000, "{}", kept[0].0);
    }

    #[test]
    fn divergence_needs_majority_with_same_other_hash() {
        let (own, same, other) = (hashes(0, 1..=500), hashes(0, 1..=900), hashes(1, 1..=700));
        for (others, servers, expected) in [
            (vec![], 3, Agreement::Agrees),
            (vec![same.clone(), same.clone()], 3, Agreement::Agrees),
            (vec![same.clone(), other.clone()], 3, Agreement::Unclear { index: 16 }),
            (vec![other.clone(), other.clone()], 3, Agreement::Diverged { index: 16 }),
            (vec![other.clone()], 2, Agreement::Unclear { index: 16 }),
            (vec![other.clone(), other.clone()], 5, Agreement::Unclear { index: 16 }),
            // Servers that differ from each other are no majority.
            (vec![other.clone(), hashes(2, 1..=500)], 3, Agreement::Unclear { index: 16 }),
            // A server that has not reached an index says nothing about it.
            (vec![hashes(1, 1..=15), hashes(1, 1..=15)], 3, Agreement::Agrees),
        ] {
            assert_eq!(compare(&own, &others, servers), expected);
        }
    }
}
