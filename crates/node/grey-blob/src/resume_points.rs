//! The states of the hash at places within large blobs. From one of them, the rest of a blob leads to its digest, so a
//! read of its end is verified without its beginning.

use std::collections::HashMap;

use grey_proof::{Digest, StreamDigest};
use parking_lot::Mutex;

/// The least distance between 2 points of a blob.
const MIN_STEP_BYTES: u64 = 512 << 10;
const MAX_POINTS_OF_A_BLOB: u64 = 4_096;
/// The most points that are remembered, about 120 bytes each. With more, all are forgotten.
const MAX_POINTS: usize = 1 << 16;

/// An offset in a blob, and the hash of the content before it.
pub(crate) type Point = (u64, StreamDigest);

/// The points of a read that has begun at the start of a blob.
pub(crate) struct Recording {
    step_bytes: u64,
    points: Vec<Point>,
}

impl Recording {
    pub(crate) fn new(size_bytes: u64) -> Recording {
        Recording { step_bytes: MIN_STEP_BYTES.max(size_bytes / MAX_POINTS_OF_A_BLOB), points: Vec::new() }
    }

    pub(crate) fn pass(&mut self, offset: u64, hash: &StreamDigest) {
        if offset >= self.points.last().map_or(0, |(last, _)| *last) + self.step_bytes {
            self.points.push((offset, hash.clone()));
        }
    }
}

#[derive(Debug, Default)]
struct Known {
    blobs: HashMap<Digest, Vec<Point>>,
    count: usize,
}

#[derive(Debug, Default)]
pub(crate) struct ResumePoints(Mutex<Known>);

impl ResumePoints {
    /// Keeps the points of a read whose content had this digest.
    pub(crate) fn keep(&self, digest: Digest, Recording { points, .. }: Recording) {
        let mut known = self.0.lock();
        if points.is_empty() || known.blobs.contains_key(&digest) {
            return;
        }
        if known.count + points.len() > MAX_POINTS {
            *known = Known::default();
        }
        known.count += points.len();
        known.blobs.insert(digest, points);
    }

    /// The last point at or before an offset.
    pub(crate) fn before(&self, digest: &Digest, offset: u64) -> Option<Point> {
        self.0.lock().blobs.get(digest)?.iter().rfind(|(at, _)| *at <= offset).cloned()
    }
}
