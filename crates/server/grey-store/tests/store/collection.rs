//! Collection removes whole segments permanently. Everything else stays as it was, even after power cuts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use grey_disk::StoreError;
use grey_proof::Digest;
use grey_replica::{Checkpoint, LogEntry, LogEntryKind, Membership, PersistBatch};
use grey_store::{Horizons, RecordKey, RecordKind, Rewritten, Storage, StorageOptions};

use crate::support::{Choices, Fault, ForgetfulDisk};

const OPTIONS: StorageOptions = StorageOptions { segment_bytes: 2_000 };

fn key(number: u64) -> RecordKey {
    RecordKey { kind: RecordKind(1), key: number, subkey: 0 }
}

fn open(disk: &ForgetfulDisk) -> Storage {
    Storage::open(Arc::new(disk.clone()), &OPTIONS).unwrap().0
}

fn append(storage: &mut Storage, numbers: std::ops::Range<u64>, choices: &mut Choices) {
    for number in numbers {
        let value = choices.bytes(400);
        storage.side.history.append([(key(number), value.as_slice())]).unwrap();
        storage.side.tree.append(&[Digest::of(&number.to_le_bytes())]).unwrap();
    }
}

/// Appends an entry at an index to the log, and writes a checkpoint there.
fn checkpoint(storage: &mut Storage, index: u64) -> Result<(), StoreError> {
    let entry = LogEntry { term: 1, index, kind: LogEntryKind::Normal, data: Bytes::new() };
    let batch = PersistBatch { number: index, entries: vec![entry], ..PersistBatch::default() };
    storage.log.append(&[batch])?;
    let membership = Membership { voters: vec![1], ..Membership::default() };
    storage.side.write_checkpoint(&Checkpoint {
        index,
        term: 1,
        membership,
        rows: Vec::new(),
        truncate_through: 0,
    })
}

/// Every record by its number, with the segment that has it.
fn records(storage: &Storage) -> BTreeMap<u64, (u32, Vec<u8>)> {
    let collector = storage.side.history.collector();
    let mut found = BTreeMap::new();
    for segment in collector.segments() {
        let mut from = Some(0);
        while let Some(place) = from {
            let batch = collector.records(segment.number, place, 700).unwrap();
            from = batch.next;
            found.extend(batch.records.into_iter().map(|(key, value)| (key.key, (segment.number, value))));
        }
    }
    for (number, (_, value)) in &found {
        assert_eq!(collector.reader().get(key(*number)).unwrap().as_ref(), Some(value), "record {number}");
    }
    found
}

#[test]
fn scan_ends_with_the_record_that_reaches_its_bytes() {
    let mut storage = open(&ForgetfulDisk::default());
    storage.side.history.append((1..6).map(|number| (key(number), [0; 10].as_slice()))).unwrap();
    let reader = storage.side.history.reader();
    let count = |bytes| reader.scan_within(key(0), key(99), (4, bytes), true).unwrap().len();
    assert_eq!([1, 20, 21, 99].map(count), [1, 2, 3, 4]);
}

#[test]
fn scan_returns_a_record_of_two_segments_once() {
    let mut storage = open(&ForgetfulDisk::default());
    for _ in 0..2 {
        append(&mut storage, 1..30, &mut Choices::new(1));
    }
    let reader = storage.side.history.reader();
    for limit in [7, 100] {
        let found = reader.scan(key(0), key(99), limit, false).unwrap();
        let keys: Vec<u64> = found.iter().map(|(key, _)| key.key).collect();
        assert_eq!(keys, (1..30).take(limit).collect::<Vec<u64>>());
    }
}

#[test]
fn removed_segments_stay_gone_and_other_records_stay_complete() {
    let disk = ForgetfulDisk::default();
    let mut choices = Choices::new(1);
    let mut storage = open(&disk);
    append(&mut storage, 1..60, &mut choices);
    checkpoint(&mut storage, 1).unwrap();
    let before = records(&storage);
    let collector = storage.side.history.collector();
    let segments = collector.segments();
    assert!(segments.len() > 6, "{segments:?}");
    // When: some segments are removed, also from the middle.
    for number in [0, 1, 3] {
        collector.put_note(number, b"noted").unwrap();
        assert!(collector.remove(number).unwrap());
        assert!(!collector.remove(number).unwrap(), "it is gone already");
    }
    let kept: BTreeMap<_, _> =
        before.iter().filter(|(_, (segment, _))| ![0, 1, 3].contains(segment)).collect();
    // Then: exactly their records are missing, before and after a restart, and the tree has every hash.
    for round in 0..3 {
        let found = records(&storage);
        assert_eq!(found.iter().collect::<BTreeMap<_, _>>(), kept, "round {round}");
        assert_eq!(storage.side.tree.hashes(), 59);
        for (number, (segment, _)) in &before {
            let read = storage.side.history.reader().get(key(*number)).unwrap();
            assert_eq!(read.is_some(), ![0, 1, 3].contains(segment), "record {number}");
        }
        drop(storage);
        storage = open(&disk);
    }
    let names: Vec<String> = disk.lengths().into_iter().map(|(name, _)| name).collect();
    for gone in ["history-00000000.seg", "history-00000003.seg", "history-00000000.note"] {
        assert!(!names.iter().any(|name| name == gone), "{gone} is still there");
    }
}

#[test]
fn segment_is_removed_only_after_checkpoint_covers_it() {
    let disk = ForgetfulDisk::default();
    let mut choices = Choices::new(2);
    let mut storage = open(&disk);
    append(&mut storage, 1..30, &mut choices);
    let collector = storage.side.history.collector();
    let sealed: Vec<_> = collector.segments().into_iter().filter(|segment| segment.sealed).collect();
    assert!(sealed.len() > 3);
    for segment in &sealed {
        assert!(!segment.settled && !collector.remove(segment.number).unwrap());
    }
    checkpoint(&mut storage, 1).unwrap();
    let open_segment = collector.segments().last().unwrap().number;
    assert!(!collector.remove(open_segment).unwrap(), "the open one stays");
    assert!(collector.remove(0).unwrap());
}

#[test]
fn a_segment_is_sealed_early_once_and_only_when_it_has_records() {
    let disk = ForgetfulDisk::default();
    let mut choices = Choices::new(3);
    let mut storage = open(&disk);
    let numbers = |storage: &Storage| storage.side.history.collector().segments().len();
    storage.side.history.seal_early(0).unwrap();
    assert_eq!(numbers(&storage), 1, "an empty one stays open");
    append(&mut storage, 1..3, &mut choices);
    storage.side.history.seal_early(0).unwrap();
    storage.side.history.seal_early(0).unwrap();
    assert_eq!(numbers(&storage), 2);
    append(&mut storage, 3..5, &mut choices);
    checkpoint(&mut storage, 1).unwrap();
    let before = records(&storage);
    drop(storage);
    assert_eq!(records(&open(&disk)), before);
}

#[test]
fn horizons_only_grow_and_are_there_after_a_restart() {
    let disk = ForgetfulDisk::default();
    let storage = open(&disk);
    let collector = storage.side.history.collector();
    collector.move_horizons(Horizons { logs_ms: 5, results_ms: 7, history_ms: 0 }).unwrap();
    collector.move_horizons(Horizons { logs_ms: 3, results_ms: 9, history_ms: 1 }).unwrap();
    let expected = Horizons { logs_ms: 5, results_ms: 9, history_ms: 1 };
    assert_eq!(storage.side.history.reader().horizons(), expected);
    let mut choices = Choices::new(1);
    assert_eq!(open(&disk.after_power_cut(&mut choices)).side.history.reader().horizons(), expected);
}

#[test]
fn a_segment_that_is_missing_and_was_not_removed_is_damage() {
    let disk = ForgetfulDisk::default();
    let mut choices = Choices::new(4);
    let mut storage = open(&disk);
    append(&mut storage, 1..30, &mut choices);
    checkpoint(&mut storage, 1).unwrap();
    storage.side.history.collector().remove(0).unwrap();
    drop(storage);
    for (lost, named) in
        [("history-00000001.seg", "history-00000001.seg"), ("history.gone", "history-00000000.seg")]
    {
        let copy = disk.copy();
        grey_disk::Disk::remove(&copy, lost).unwrap();
        let error = Storage::open(Arc::new(copy), &OPTIONS).unwrap_err().to_string();
        assert!(error.contains(named) && error.contains("missing"), "{lost}: {error}");
    }
    let damaged = disk.with_flipped_bit("history.gone", 9, 4);
    let error = Storage::open(Arc::new(damaged), &OPTIONS).unwrap_err().to_string();
    assert!(error.contains("history.gone"), "{error}");
}

#[test]
fn damaged_segment_note_is_ignored() {
    let disk = ForgetfulDisk::default();
    let mut choices = Choices::new(5);
    let mut storage = open(&disk);
    append(&mut storage, 1..9, &mut choices);
    let collector = storage.side.history.collector();
    collector.put_note(0, b"too early").unwrap();
    assert_eq!(collector.note(0), None, "it may come again from the log with other records");
    checkpoint(&mut storage, 1).unwrap();
    collector.put_note(0, b"a longer one").unwrap();
    collector.put_note(0, b"a note").unwrap();
    assert_eq!(collector.note(0).as_deref(), Some(b"a note".as_slice()));
    let length = disk.content("history-00000000.note").len();
    for position in 0..length {
        let damaged = disk.with_flipped_bit("history-00000000.note", position, 1);
        assert_eq!(open(&damaged).side.history.collector().note(0), None, "byte {position}");
    }
}

#[test]
fn a_power_cut_while_segments_are_removed_loses_nothing_else() {
    for seed in 0..60 {
        let mut choices = Choices::new(seed);
        let disk = ForgetfulDisk::default();
        let mut storage = open(&disk);
        append(&mut storage, 1..40, &mut choices);
        checkpoint(&mut storage, 1).unwrap();
        let before = records(&storage);
        let collector = storage.side.history.collector();
        let settled: Vec<u32> =
            collector.segments().iter().filter(|segment| segment.settled).map(|found| found.number).collect();
        // When: some segments are removed, and the power fails at any step.
        disk.set_fault(Some(Fault::PowerOff(choices.below(30))));
        let (mut removed, mut tried) = (BTreeSet::new(), BTreeSet::new());
        for number in settled.iter().filter(|number| *number % 2 == seed as u32 % 2) {
            tried.insert(*number);
            match collector.remove(*number) {
                Ok(true) => drop(removed.insert(*number)),
                _ => break,
            }
        }
        disk.set_fault(Some(Fault::PowerOff(0)));
        let survivor = disk.after_power_cut(&mut choices);
        drop(storage);
        // Then: removed segments are gone, untouched ones are complete, and the one in between is either.
        let found = records(&open(&survivor));
        let segments: BTreeSet<u32> = found.values().map(|(segment, _)| *segment).collect();
        assert!(segments.is_disjoint(&removed), "seed {seed}");
        for (number, (segment, value)) in &before {
            match found.get(number) {
                Some((_, there)) => assert_eq!(there, value, "seed {seed}"),
                None => assert!(tried.contains(segment), "seed {seed}: record {number} is lost"),
            }
        }
        // And: the next process continues with it.
        let mut again = open(&survivor);
        append(&mut again, 100..110, &mut choices);
        checkpoint(&mut again, 2).unwrap();
        drop(again);
        assert_eq!(records(&open(&survivor)).len(), found.len() + 10, "seed {seed}");
    }
}

/// Replaces the content of records 3 and 4, which share a segment.
fn redact(key: RecordKey, value: &[u8]) -> Option<Vec<u8>> {
    ([3, 4].contains(&key.key) && value != b"removed").then(|| b"removed".to_vec())
}

#[test]
fn rewritten_segment_has_new_records_and_all_others() {
    let disk = ForgetfulDisk::default();
    let mut choices = Choices::new(6);
    let mut storage = open(&disk);
    append(&mut storage, 1..30, &mut choices);
    let collector = storage.side.history.collector();
    let rewrite = |number| collector.rewrite(number, |key, value| Ok(redact(key, value))).unwrap();
    let (segment, _) = records(&storage)[&3];
    assert_eq!(rewrite(segment), Rewritten::Busy, "the log may write it again");
    checkpoint(&mut storage, 1).unwrap();
    let mut expected = records(&storage);
    let snapshot = storage.side.freeze().unwrap();
    assert_eq!(rewrite(segment), Rewritten::Busy, "a snapshot has positions in it");
    drop(snapshot);
    assert_eq!((rewrite(segment), rewrite(segment)), (Rewritten::Done, Rewritten::Unchanged));
    for number in [3, 4] {
        expected.insert(number, (segment, b"removed".to_vec()));
    }
    assert_eq!(records(&storage), expected);
    drop(storage);
    assert_eq!(records(&open(&disk)), expected);
}

#[test]
fn retain_removes_the_other_records_of_one_segment_for_good() {
    let disk = ForgetfulDisk::default();
    let mut storage = open(&disk);
    append(&mut storage, 1..30, &mut Choices::new(6));
    checkpoint(&mut storage, 1).unwrap();
    let (mut expected, collector) = (records(&storage), storage.side.history.collector());
    let segment = expected[&3].0;
    let retain = || collector.retain(segment, |key| key.key == 3).unwrap();
    assert_eq!((retain(), retain()), (Rewritten::Done, Rewritten::Unchanged));
    expected.retain(|number, (own, _)| *own != segment || *number == 3);
    assert_eq!(records(&storage), expected);
    drop(storage);
    assert_eq!(records(&open(&disk)), expected);
}

#[test]
fn rewrite_on_a_full_disk_leaves_no_file() {
    let disk = ForgetfulDisk::default();
    let mut storage = open(&disk);
    append(&mut storage, 1..20, &mut Choices::new(1));
    checkpoint(&mut storage, 1).unwrap();
    let (before, files) = (records(&storage), grey_disk::Disk::list(&disk).unwrap());
    disk.set_fault(Some(Fault::Full(0)));
    let collector = storage.side.history.collector();
    assert!(collector.rewrite(before[&3].0, |key, value| Ok(redact(key, value))).is_err());
    assert_eq!((records(&storage), grey_disk::Disk::list(&disk).unwrap()), (before, files));
}

#[test]
fn power_cut_during_rewrite_leaves_old_or_new_segment() {
    let mut complete = 0;
    for seed in 0..60 {
        let mut choices = Choices::new(seed);
        let disk = ForgetfulDisk::default();
        let mut storage = open(&disk);
        append(&mut storage, 1..20, &mut choices);
        checkpoint(&mut storage, 1).unwrap();
        let before = records(&storage);
        let (segment, _) = before[&3];
        disk.set_fault(Some(Fault::PowerOff(choices.below(10))));
        let collector = storage.side.history.collector();
        let rewritten = collector.rewrite(segment, |key, value| Ok(redact(key, value)));
        disk.set_fault(Some(Fault::PowerOff(0)));
        let found = records(&open(&disk.after_power_cut(&mut choices)));
        let is_new = found[&3].1 == b"removed";
        assert!(is_new || rewritten.is_err(), "seed {seed}");
        for (number, (_, value)) in &found {
            let changed = is_new && [3, 4].contains(number);
            assert_eq!(value == b"removed", changed, "seed {seed}");
            assert!(changed || *value == before[number].1, "seed {seed}");
        }
        assert_eq!(found.len(), before.len(), "seed {seed}");
        complete += u32::from(is_new);
    }
    assert!((5..55).contains(&complete), "both results occur: {complete}");
}
