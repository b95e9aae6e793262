//! Removes expired audit records, whole segments at a time.

use grey_disk::StoreError;
use grey_store::HistoryCollector;

use super::stop::Stop;
use crate::audit::decode_leaf;

/// How much of a segment is read at once, in bytes.
const READ_BYTES: usize = 1024 * 1024;

/// The result of a scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Expired {
    /// Number of removed segments.
    pub(super) removed: u64,
    /// The open segment, if its first record is old enough to seal it: only sealed segments are removed.
    pub(super) seal: Option<u32>,
    /// Whether a checkpoint has to cover a segment before its removal.
    pub(super) wants_checkpoint: bool,
}

/// Removes segments whose records are all older than `retain_ms`. The open segment is sealed at an eighth of that age.
/// Calls `rest` after each small part.
pub(super) fn remove_expired(
    audit: &HistoryCollector,
    retain_ms: u64,
    now_ms: u64,
    mut rest: impl FnMut() -> Result<(), Stop>,
) -> Result<Expired, Stop> {
    let mut expired = Expired::default();
    let age_ms = |time_ms: u64| now_ms.saturating_sub(time_ms);
    for segment in audit.segments() {
        if !segment.sealed {
            let first = audit.records(segment.number, 0, 1)?.records;
            let is_old = latest_ms(&first)?.is_some_and(|first_ms| age_ms(first_ms) > retain_ms / 8);
            expired.seal = is_old.then_some(segment.number);
        } else if segment_ms(audit, segment.number, &mut rest)?.is_some_and(|last| age_ms(last) <= retain_ms)
        {
            continue;
        } else if segment.settled {
            expired.removed += u64::from(audit.remove(segment.number)?);
        } else {
            expired.wants_checkpoint = true;
        }
    }
    Ok(expired)
}

/// The time of the latest of some records, milliseconds since 1970.
fn latest_ms<K>(records: &[(K, Vec<u8>)]) -> Result<Option<u64>, StoreError> {
    let mut latest = None;
    for (_, bytes) in records {
        latest = latest.max(decode_leaf(bytes)?.record.time_ms());
    }
    Ok(latest)
}

/// The time of a sealed segment's latest record. It may be any of them, because a server that catches up appends earlier
/// records behind later ones. The segment's note keeps the time, so that a scan reads each segment once.
fn segment_ms(
    audit: &HistoryCollector,
    number: u32,
    rest: &mut impl FnMut() -> Result<(), Stop>,
) -> Result<Option<u64>, Stop> {
    if let Some(noted) = audit.note(number).and_then(|note| note.try_into().ok()) {
        return Ok(Some(u64::from_le_bytes(noted)));
    }
    let (mut latest, mut from) = (None, Some(0));
    while let Some(place) = from {
        let batch = audit.records(number, place, READ_BYTES)?;
        latest = latest.max(latest_ms(&batch.records)?);
        from = batch.next;
        rest()?;
    }
    if let Some(latest) = latest
        && let Err(error) = audit.put_note(number, &latest.to_le_bytes())
    {
        // Continue, because the removal of expired data matters most when the disk is full.
        tracing::warn!(%error, "the time of an audit segment could not be stored; it is read again next time");
    }
    Ok(latest)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grey_core::AuditLeaf;
    use grey_disk::DirectoryDisk;
    use grey_proof::AuditRecord;
    use grey_replica::Checkpoint;
    use grey_store::{Storage, StorageOptions};

    use super::*;
    use crate::audit::encode_leaf;

    const NOW_MS: u64 = 1_700_000_000_000;
    const RETAIN_MS: u64 = 1_000_000;

    /// Appends records with these numbers and ages to one segment.
    fn append(storage: &mut Storage, records: &[(u64, u64)]) {
        for (number, age_ms) in records {
            let record = AuditRecord { number: *number, ..AuditRecord::at(NOW_MS - age_ms).unwrap() };
            let bytes = record.encode_v1().unwrap();
            let (key, bytes) = encode_leaf(&AuditLeaf { number: *number, position: 0, bytes });
            storage.side.append([(key, bytes.as_slice())]).unwrap();
        }
    }

    fn scan(storage: &Storage) -> Expired {
        remove_expired(&storage.side.audit.collector(), RETAIN_MS, NOW_MS, || Ok(())).ok().unwrap()
    }

    #[test]
    fn segment_is_removed_once_all_of_its_records_have_expired() {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let mut storage = Storage::open(disk, &StorageOptions::default()).unwrap().0;
        // A server that caught up has earlier records behind a later one.
        let segments: [&[(u64, u64)]; 3] = [&[(9, 5), (1, 3_000_000)], &[(2, 2_000_000)], &[(3, 1_000_000)]];
        for (number, records) in (0..).zip(segments) {
            append(&mut storage, records);
            storage.side.audit.seal_early(number).unwrap();
        }
        append(&mut storage, &[(10, 200_000)]);
        let before = scan(&storage);
        assert_eq!(before, Expired { removed: 0, seal: Some(3), wants_checkpoint: true });
        storage.side.write_checkpoint(&Checkpoint::default()).unwrap();
        for removed in [1, 0] {
            assert_eq!(scan(&storage), Expired { removed, seal: Some(3), wants_checkpoint: false });
        }
        let left: Vec<u32> =
            storage.side.audit.collector().segments().iter().map(|segment| segment.number).collect();
        assert_eq!(left, [0, 2, 3]);
    }
}
