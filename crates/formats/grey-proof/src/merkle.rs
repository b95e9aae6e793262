//! Merkle trees as in RFC 6962, section 2.1: leaves and nodes are hashed with different prefixes, so that neither can
//! stand for the other.

use crate::digest::{Digest, Hmac};
use grey_sha256::Batch;
use grey_sha256::MAX_LANES;
use grey_sha256::digest_of;
use grey_sha256::digests;

/// The first byte that is hashed for a leaf.
const LEAF: u8 = 0;
/// The first byte that is hashed for an interior node.
const NODE: u8 = 1;
/// Length of the bytes that are hashed for an interior node.
const NODE_BYTES: usize = 1 + 2 * 32;

/// The hash of a leaf.
pub fn leaf_hash(data: &[u8]) -> Digest {
    Digest(digest_of(LEAF, &[data]))
}

/// The hash of an interior node.
pub fn node_hash(left: &Digest, right: &Digest) -> Digest {
    Digest(digest_of(NODE, &[&left.0, &right.0]))
}

/// The largest power of two below `size`, for a size of at least two.
fn split(size: usize) -> usize {
    size.next_power_of_two() >> 1
}

/// The root over leaf hashes; for no leaves, the digest of no bytes.
pub fn merkle_root(leaves: &[Digest]) -> Digest {
    match leaves {
        [] => Digest::of(&[]),
        [leaf] => *leaf,
        _ => merkle_root(&parents(leaves)),
    }
}

/// The next level of a tree: each pair is hashed, and a node without a partner moves up.
fn parents(level: &[Digest]) -> Vec<Digest> {
    let (pairs, rest) = level.as_chunks::<2>();
    let mut parents = Vec::with_capacity(pairs.len() + rest.len());
    let mut nodes = Batch::<NODE_BYTES, 2>::new(&[NODE; NODE_BYTES]);
    for pairs in pairs.chunks(MAX_LANES) {
        for (node, [left, right]) in nodes.messages().zip(pairs) {
            node[1..33].copy_from_slice(&left.0);
            node[33..].copy_from_slice(&right.0);
        }
        parents.extend(nodes.digests(pairs.len()).into_iter().take(pairs.len()).map(Digest));
    }
    parents.extend_from_slice(rest);
    parents
}

/// The path that proves leaf `index`, from the leaf upwards; `None` when there is no such leaf.
pub fn inclusion_path(leaves: &[Digest], index: usize) -> Option<Vec<Digest>> {
    if index >= leaves.len() {
        return None;
    }
    let (mut part, mut index, mut path) = (leaves, index, Vec::new());
    while part.len() > 1 {
        let (left, right) = part.split_at(split(part.len()));
        if index < left.len() {
            path.push(merkle_root(right));
            part = left;
        } else {
            path.push(merkle_root(left));
            index -= left.len();
            part = right;
        }
    }
    path.reverse();
    Some(path)
}

/// All hashes of a tree, for the paths of many leaves.
#[derive(Debug, Clone)]
pub struct MerkleTree {
    /// The leaves first, the root last.
    levels: Vec<Vec<Digest>>,
}

impl MerkleTree {
    /// The tree over these leaf hashes.
    pub fn new(leaves: Vec<Digest>) -> MerkleTree {
        let mut levels = vec![leaves];
        while let Some(level) = levels.last().filter(|level| level.len() > 1) {
            levels.push(parents(level));
        }
        MerkleTree { levels }
    }

    /// The same path as [`inclusion_path`] returns.
    pub fn path(&self, index: usize) -> Option<Vec<Digest>> {
        let leaves = self.levels.first()?;
        if index >= leaves.len() {
            return None;
        }
        let below_root = self.levels.iter().take(self.levels.len().saturating_sub(1)).enumerate();
        // A node without a partner moves up, and adds nothing to the path.
        Some(below_root.filter_map(|(height, level)| level.get((index >> height) ^ 1).copied()).collect())
    }
}

/// Whether `path` proves that `leaf` is leaf `index` of a tree of `size` leaves with this root (RFC 9162, 2.1.3.2).
pub fn verify_inclusion(leaf: &Digest, index: u64, size: u64, path: &[Digest], root: &Digest) -> bool {
    if index >= size {
        return false;
    }
    let (mut node, mut last, mut hash) = (index, size - 1, *leaf);
    for sibling in path {
        if last == 0 {
            return false;
        }
        if node & 1 == 1 || node == last {
            hash = node_hash(sibling, &hash);
            while node & 1 == 0 && node != 0 {
                node >>= 1;
                last >>= 1;
            }
        } else {
            hash = node_hash(&hash, sibling);
        }
        node >>= 1;
        last >>= 1;
    }
    last == 0 && hash == *root
}

/// The leaf of a statement in its report. The salt prevents guesses of a statement from its leaf.
pub fn statement_leaf(salt: &[u8; 32], statement: &[u8]) -> Digest {
    Digest(digest_of(LEAF, &[salt, statement]))
}

/// The salts of a report's leaves. Each leaf has its own, so that a published salt reveals nothing about other leaves.
struct LeafSalts(Hmac);

impl LeafSalts {
    /// Derives the salts from the report's salt.
    fn new(report_salt: &[u8; 32]) -> LeafSalts {
        LeafSalts(Hmac::new(report_salt))
    }

    /// The salt of one leaf.
    fn of(&self, index: u32) -> [u8; 32] {
        self.0.of(&[b"grey/leaf-salt/v1", &index.to_le_bytes()])
    }
}

/// The leaves of a report, hashed many at once.
pub struct StatementLeaves {
    salts: LeafSalts,
    /// Salts and statements whose leaves are not hashed yet.
    waiting: Vec<u8>,
    /// End of each of them in `waiting`.
    ends: Vec<usize>,
    leaves: Vec<Digest>,
}

impl StatementLeaves {
    /// The leaves of a report with this salt.
    pub fn new(report_salt: &[u8; 32]) -> StatementLeaves {
        StatementLeaves {
            salts: LeafSalts::new(report_salt),
            waiting: Vec::new(),
            ends: Vec::with_capacity(MAX_LANES),
            leaves: Vec::new(),
        }
    }

    /// Adds the leaf of the next statement.
    pub fn push(&mut self, statement: &[u8]) {
        let index = u32::try_from(self.leaves.len() + self.ends.len()).unwrap_or(u32::MAX);
        self.waiting.extend_from_slice(&self.salts.of(index));
        self.waiting.extend_from_slice(statement);
        self.ends.push(self.waiting.len());
        if self.ends.len() == MAX_LANES {
            self.hash();
        }
    }

    fn hash(&mut self) {
        let mut rest = &self.waiting[..];
        let mut begin = 0;
        let salted: Vec<[&[u8]; 2]> = self
            .ends
            .drain(..)
            .map(|end| {
                let (salted, after) = rest.split_at(end - begin);
                (rest, begin) = (after, end);
                [salted, &[][..]]
            })
            .collect();
        self.leaves.extend(digests(LEAF, &salted).into_iter().map(Digest));
        self.waiting.clear();
    }

    /// The leaves in order.
    pub fn finish(mut self) -> Vec<Digest> {
        self.hash();
        self.leaves
    }
}

/// The salt of a single leaf.
pub fn leaf_salt(report_salt: &[u8; 32], index: u32) -> [u8; 32] {
    LeafSalts::new(report_salt).of(index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn leaves(count: usize) -> Vec<Digest> {
        (0..count).map(|number| leaf_hash(&number.to_le_bytes())).collect()
    }

    #[test]
    fn tree_has_the_paths_of_all_leaves() {
        for size in 0..70_u64 {
            let leaves: Vec<Digest> = (0..size).map(|number| leaf_hash(&number.to_le_bytes())).collect();
            let tree = MerkleTree::new(leaves.clone());
            for index in 0..leaves.len() + 2 {
                assert_eq!(tree.path(index), inclusion_path(&leaves, index), "{index} of {size}");
            }
        }
    }

    #[test]
    fn the_empty_tree_and_the_empty_leaf_hash_as_rfc_6962_says() {
        assert_eq!(
            merkle_root(&[]).to_string(),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        );
        assert_eq!(
            leaf_hash(b"").to_string(),
            "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d"
        );
    }

    proptest! {
        #[test]
        fn inclusion_path_proves_only_its_leaf_at_its_index(size in 1usize..80, at in 0usize..80, other in 0usize..80) {
            let (at, other) = (at % size, other % size);
            let leaves = leaves(size);
            let root = merkle_root(&leaves);
            let path = inclusion_path(&leaves, at).unwrap();
            prop_assert!(verify_inclusion(&leaves[at], at as u64, size as u64, &path, &root));
            if other != at {
                prop_assert!(!verify_inclusion(&leaves[other], at as u64, size as u64, &path, &root));
                prop_assert!(!verify_inclusion(&leaves[at], other as u64, size as u64, &path, &root));
            }
            prop_assert!(!verify_inclusion(&leaves[at], size as u64, size as u64, &path, &root));
            let mut longer = path.clone();
            longer.push(Digest::ZERO);
            prop_assert!(!verify_inclusion(&leaves[at], at as u64, size as u64, &longer, &root));
            if !path.is_empty() {
                prop_assert!(!verify_inclusion(&leaves[at], at as u64, size as u64, &path[1..], &root));
            }
        }
    }
}
