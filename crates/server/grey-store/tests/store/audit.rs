//! Audit records lie in segments of their own, which checkpoints and snapshots cover.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use grey_disk::{Disk, DiskFile};
use grey_replica::Checkpoint;
use grey_store::{
    AUDIT_RECORDS, Backfill, HistoryReader, RecordKey, RecordKind, Restoring, SnapshotPart, SnapshotReader,
    SnapshotWriter, Storage, StorageOptions, clear,
};

use crate::support::ForgetfulDisk;

const OPTIONS: StorageOptions = StorageOptions { segment_bytes: 4_096 };

fn open(disk: &ForgetfulDisk) -> Storage {
    Storage::open(Arc::new(disk.clone()), &OPTIONS).unwrap().0
}

fn key(kind: RecordKind, number: u64) -> RecordKey {
    RecordKey { kind, key: number, subkey: 0 }
}

/// Appends an audit record and another one with the same number.
fn append(storage: &mut Storage, number: u64) {
    let records = [(key(AUDIT_RECORDS, number), b"audit".as_slice()), (key(RecordKind(1), number), b"job")];
    storage.side.append(records).unwrap();
}

/// A checkpoint of a state that has applied nothing.
fn checkpoint(storage: &mut Storage) {
    storage.side.write_checkpoint(&Checkpoint::default()).unwrap();
}

fn numbers(reader: &HistoryReader, kind: RecordKind) -> Vec<u64> {
    let found = reader.scan(key(kind, 0), key(kind, u64::MAX), usize::MAX, false).unwrap();
    found.iter().map(|(key, _)| key.key).collect()
}

fn both(storage: &Storage) -> [Vec<u64>; 2] {
    let (audit, history) = (storage.side.audit.reader(), storage.side.history.reader());
    assert!(numbers(&audit, RecordKind(1)).is_empty() && numbers(&history, AUDIT_RECORDS).is_empty());
    [numbers(&audit, AUDIT_RECORDS), numbers(&history, RecordKind(1))]
}

#[test]
fn audit_records_up_to_checkpoint_survive_restart_and_later_ones_come_from_log() {
    let disk = ForgetfulDisk::default();
    let mut storage = open(&disk);
    (1..=3).for_each(|number| append(&mut storage, number));
    checkpoint(&mut storage);
    append(&mut storage, 4);
    assert_eq!(both(&storage), [vec![1, 2, 3, 4], vec![1, 2, 3, 4]]);
    drop(storage);
    let mut storage = open(&disk);
    assert_eq!(both(&storage), [vec![1, 2, 3], vec![1, 2, 3]]);
    // The log applies the entry again.
    append(&mut storage, 4);
    assert_eq!(both(&storage), [vec![1, 2, 3, 4], vec![1, 2, 3, 4]]);
}

#[test]
fn removed_audit_segment_leaves_history_alone() {
    let disk = ForgetfulDisk::default();
    let mut storage = open(&disk);
    append(&mut storage, 1);
    let number = storage.side.audit.collector().segments()[0].number;
    storage.side.audit.seal_early(number).unwrap();
    append(&mut storage, 2);
    checkpoint(&mut storage);
    assert!(storage.side.audit.collector().remove(number).unwrap());
    assert_eq!(both(&storage), [vec![2], vec![1, 2]]);
    drop(storage);
    assert_eq!(both(&open(&disk)), [vec![2], vec![1, 2]]);
}

#[test]
fn snapshot_has_audit_records_up_to_its_checkpoint() {
    let disk = ForgetfulDisk::default();
    let mut storage = open(&disk);
    (1..=3).for_each(|number| append(&mut storage, number));
    checkpoint(&mut storage);
    append(&mut storage, 4);
    let frozen = storage.side.freeze().unwrap().unwrap();
    let mut writer = SnapshotWriter::begin(Vec::new(), b"").unwrap();
    writer.frozen(&frozen, |_, _| Ok(())).unwrap();
    let bytes = writer.end().unwrap();
    let mut reader = SnapshotReader::begin(bytes.as_slice()).unwrap();
    let (other, mut restoring) = (ForgetfulDisk::default(), None);
    let disk: Arc<dyn Disk> = Arc::new(other.clone());
    while let Some(part) = reader.next_part().unwrap() {
        match (part, &mut restoring) {
            (SnapshotPart::Facts(facts), None) => {
                restoring = Some(Restoring::begin(&disk, &OPTIONS, facts).unwrap());
            }
            (part, Some(restoring)) => drop(restoring.take(&part).unwrap()),
            _ => {}
        }
    }
    restoring.unwrap().finish().unwrap();
    assert_eq!(both(&open(&other)), [vec![1, 2, 3], vec![1, 2, 3]]);
    clear(disk.as_ref()).unwrap();
    assert!(disk.list().unwrap().is_empty(), "{:?}", disk.list());
}

#[test]
fn damaged_audit_segment_is_named() {
    let disk = ForgetfulDisk::default();
    let mut storage = open(&disk);
    append(&mut storage, 1);
    checkpoint(&mut storage);
    let reader = storage.side.audit.reader();
    disk.open("audit-00000000.seg").unwrap().write_at(30, b"x").unwrap();
    let error = reader.get(key(AUDIT_RECORDS, 1)).unwrap_err().to_string();
    assert!(error.contains("audit-00000000.seg"), "{error}");
    drop(storage);
    let error = Storage::open(Arc::new(disk), &OPTIONS).err().unwrap().to_string();
    assert!(error.contains("audit-00000000.seg"), "{error}");
}

/// A disk, or one of its files, that counts reads.
#[derive(Debug, Clone)]
struct Counting<T>(T, Arc<AtomicUsize>);

impl Disk for Counting<ForgetfulDisk> {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(Counting(self.0.open(name)?, self.1.clone())))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }

    fn replace(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.replace(from, to)
    }

    fn sync_names(&self) -> io::Result<()> {
        self.0.sync_names()
    }
}

impl DiskFile for Counting<Arc<dyn DiskFile>> {
    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.read_at(offset, out)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, data)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}

#[test]
fn page_of_records_reads_only_the_segments_that_have_it() {
    const SEGMENTS: u64 = 40;
    const RECORDS: u64 = 50;
    let reads = Arc::new(AtomicUsize::new(0));
    let disk = Counting(ForgetfulDisk::default(), reads.clone());
    let mut storage = Storage::open(Arc::new(disk), &OPTIONS).unwrap().0;
    for segment in 0..SEGMENTS {
        let numbers = segment * RECORDS..(segment + 1) * RECORDS;
        numbers.for_each(|number| append(&mut storage, number));
        let open = storage.side.audit.collector().segments().last().unwrap().number;
        storage.side.audit.seal_early(open).unwrap();
    }
    let reader = storage.side.audit.reader();
    let page = |from, to, highest| {
        let before = reads.load(Ordering::Relaxed);
        let found = reader.scan(key(AUDIT_RECORDS, from), key(AUDIT_RECORDS, to), 70, highest).unwrap();
        let numbers: Vec<u64> = found.iter().map(|(key, _)| key.key).collect();
        (numbers, reads.load(Ordering::Relaxed) - before)
    };
    // The first scan reads every index once.
    page(0, u64::MAX, true);
    for (from, to, highest, expected) in [
        (0, u64::MAX, true, (1_930..2_000).rev().collect::<Vec<u64>>()),
        (0, 1_000, true, (930..1_000).rev().collect()),
        (120, u64::MAX, false, (120..190).collect()),
    ] {
        let (numbers, count) = page(from, to, highest);
        assert_eq!(numbers, expected);
        // Two reads for a record, and one for its place, of the records of two segments.
        assert!(count < 400, "{count} reads");
    }
}

#[test]
fn server_that_catches_up_reads_little_for_each_of_100_000_records() {
    const RECORDS: u64 = 100_000;
    let reads = Arc::new(AtomicUsize::new(0));
    let disk = Counting(ForgetfulDisk::default(), reads.clone());
    let mut storage = Storage::open(Arc::new(disk), &OPTIONS).unwrap().0;
    // Given: a server that has only the newest record.
    append(&mut storage, RECORDS);
    checkpoint(&mut storage);
    let mut backfill = Backfill::begin(storage.side.freeze().unwrap().unwrap().facts());
    let value = vec![7; 400];
    let records = (0..RECORDS).map(|number| SnapshotPart::Record(key(AUDIT_RECORDS, number), value.clone()));
    let records: Vec<SnapshotPart> = records.collect();
    let before = reads.load(Ordering::Relaxed);
    // When: it gets the others, in batches of the real size. Then: it has all.
    for batch in records.chunks(256) {
        storage.side.fill(&mut backfill, batch).unwrap();
    }
    let count = reads.load(Ordering::Relaxed) - before;
    assert!(count < 50 * RECORDS as usize, "{count} reads");
    let reader = storage.side.audit.reader();
    for from in (0..RECORDS).step_by(1_000) {
        let page = reader.scan(key(AUDIT_RECORDS, from), key(AUDIT_RECORDS, u64::MAX), 1_000, false).unwrap();
        assert!(page.iter().map(|(key, _)| key.key).eq(from..from + 1_000), "from {from}");
    }
}
