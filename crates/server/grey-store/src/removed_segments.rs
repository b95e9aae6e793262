//! Removals from history: the removed segments, and the times up to which data of ended jobs may be missing. They are
//! in one small file. A new version replaces it durably before the removal begins.

use std::collections::BTreeSet;

use grey_disk::Disk;
use grey_disk::StoreError;

pub(crate) const GONE_FILE: &str = "history.gone";
const NEW_FILE: &str = "history.gone.new";
const MAGIC: &[u8; 8] = b"GREYGON1";

/// Data of jobs that ended at or before these times may be missing: wall clock, milliseconds since 1970. The times only
/// grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Horizons {
    /// Streams that are blobs.
    pub logs_ms: u64,
    /// Output files that are blobs.
    pub results_ms: u64,
    /// Records and their proofs.
    pub history_ms: u64,
}

impl Horizons {
    /// The later time of both, for each field.
    #[must_use]
    pub fn later(self, other: Horizons) -> Horizons {
        Horizons {
            logs_ms: self.logs_ms.max(other.logs_ms),
            results_ms: self.results_ms.max(other.results_ms),
            history_ms: self.history_ms.max(other.history_ms),
        }
    }
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RemovedSegments {
    pub(crate) horizons: Horizons,
    /// Numbers of segments that were removed.
    pub(crate) segments: BTreeSet<u32>,
}

/// Adjacent segments as ranges of first and last, because an old node has removed most of its segments.
fn ranges(segments: &BTreeSet<u32>) -> Vec<(u32, u32)> {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for number in segments {
        match ranges.last_mut() {
            Some((_, last)) if last.checked_add(1) == Some(*number) => *last = *number,
            _ => ranges.push((*number, *number)),
        }
    }
    ranges
}

impl RemovedSegments {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        let Horizons { logs_ms, results_ms, history_ms } = self.horizons;
        [logs_ms, results_ms, history_ms].iter().for_each(|time| bytes.extend(time.to_le_bytes()));
        for (first, last) in ranges(&self.segments) {
            bytes.extend(first.to_le_bytes());
            bytes.extend(last.to_le_bytes());
        }
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8], most: u32) -> Option<RemovedSegments> {
        let (body, checksum) = bytes.split_last_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let rest = body.strip_prefix(MAGIC.as_slice())?;
        let (logs, rest) = rest.split_first_chunk::<8>()?;
        let (results, rest) = rest.split_first_chunk::<8>()?;
        let (history, rest) = rest.split_first_chunk::<8>()?;
        let horizons = Horizons {
            logs_ms: u64::from_le_bytes(*logs),
            results_ms: u64::from_le_bytes(*results),
            history_ms: u64::from_le_bytes(*history),
        };
        let mut segments = BTreeSet::new();
        let (pairs, remainder) = rest.as_chunks::<8>();
        if !remainder.is_empty() {
            return None;
        }
        for pair in pairs {
            let (first, last) = pair.split_first_chunk::<4>()?;
            let (first, last) = (u32::from_le_bytes(*first), u32::from_le_bytes(last.try_into().ok()?));
            // Only segments before the checkpoint's segment are ever removed.
            if first > last || last >= most {
                return None;
            }
            segments.extend(first..=last);
        }
        Some(RemovedSegments { horizons, segments })
    }

    /// Reads the file. Without a file, nothing is removed. Segment numbers are below `most`.
    pub(crate) fn read(disk: &dyn Disk, names: &[String], most: u32) -> Result<RemovedSegments, StoreError> {
        if !names.iter().any(|name| name == GONE_FILE) {
            return Ok(RemovedSegments::default());
        }
        let shown = &disk.shown(GONE_FILE);
        let medium = disk.open(GONE_FILE).map_err(|error| StoreError::io(shown, "open", error))?;
        let length = medium.length().map_err(|error| StoreError::io(shown, "measure", error))?;
        let mut bytes = vec![0; usize::try_from(length.min(1 << 30)).unwrap_or(0)];
        medium.read_at(0, &mut bytes).map_err(|error| StoreError::io(shown, "read", error))?;
        RemovedSegments::decode(&bytes, most).ok_or_else(|| {
            StoreError::damaged(shown, "byte 0", "it does not decode, so the removed items are unknown")
        })
    }

    /// Replaces the file; durable when this returns.
    pub(crate) fn write(&self, disk: &dyn Disk) -> Result<(), StoreError> {
        let shown = &disk.shown(NEW_FILE);
        let io = |action| move |error| StoreError::io(shown, action, error);
        let medium = disk.open(NEW_FILE).map_err(io("open"))?;
        medium.set_len(0).map_err(io("cut"))?;
        medium.write_at(0, &self.encode()).map_err(io("write"))?;
        medium.sync().map_err(io("sync"))?;
        let replaced = disk.replace(NEW_FILE, GONE_FILE);
        replaced.map_err(|error| StoreError::io(&disk.shown(GONE_FILE), "replace", error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_segments_round_trip_and_any_damage_is_detected() {
        let horizons = Horizons { logs_ms: 3, results_ms: 1 << 40, history_ms: 7 };
        let gone = RemovedSegments { horizons, segments: [0, 1, 2, 5, 9, 10].into() };
        let bytes = gone.encode();
        assert_eq!(RemovedSegments::decode(&bytes, 11).as_ref(), Some(&gone));
        assert_eq!(RemovedSegments::decode(&bytes, 10), None, "a segment that cannot be gone");
        for place in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[place] ^= 1;
            assert_eq!(RemovedSegments::decode(&damaged, 11), None, "byte {place}");
            assert_eq!(RemovedSegments::decode(&bytes[..place], 11), None, "cut at {place}");
        }
    }
}
