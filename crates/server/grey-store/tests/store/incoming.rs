//! The transfer of another server's state continues after any interruption, and replaces the local state as a whole.

use std::sync::Arc;

use grey_core::{Bootstrap, Command, Entry, Resources, State, TaskDefaults, TenantRecord};
use grey_disk::{Disk, StoreError};
use grey_proof::Digest;
use grey_replica::{Checkpoint, HardState, Membership, PersistBatch, RaftSnapshot, StateRows};
use grey_store::{Incoming, IncomingPosition, SnapshotReader, SnapshotWriter, Storage, StorageOptions};

use crate::support::{Choices, Fault, ForgetfulDisk};

const OPTIONS: StorageOptions = StorageOptions { segment_bytes: 4_000 };
const INDEX: u64 = 3;
const TERM: u64 = 2;

/// A state with many rows.
fn state() -> State {
    let resources = Resources { cpu_millicores: 100, memory_bytes: 1, disk_bytes: 0 };
    let defaults = TaskDefaults { resources, timeout_ms: 1_000, output_limit_bytes: 1_000, priority: 1 };
    let tenants = (0..200).map(|tenant| TenantRecord { name: format!("tenant-{tenant}"), defaults });
    let command =
        Command::Bootstrap(Bootstrap { cluster: Digest::of(b"c"), wall_ms: 1, tenants: tenants.collect() });
    let entry = Entry { time_ms: 1, command }.encode().unwrap();
    let mut state = State::new();
    for (index, bytes) in [(1, entry.as_slice()), (2, &[]), (INDEX, &[])] {
        grey_core::apply(&mut state, TERM, index, bytes).unwrap().answer.ok();
    }
    state
}

fn membership() -> Membership {
    Membership { voters: vec![1, 2, 3], ..Membership::default() }
}

/// Another server's storage with the state under a checkpoint.
fn other() -> Storage {
    let (mut storage, _) = Storage::open(Arc::new(ForgetfulDisk::default()), &OPTIONS).unwrap();
    let rows = state().all_rows().into_iter().map(|(key, value)| (key, Some(value))).collect();
    let checkpoint =
        Checkpoint { index: INDEX, term: TERM, membership: membership(), rows, truncate_through: 0 };
    storage.side.write_checkpoint(&checkpoint).unwrap();
    storage
}

/// The other server's stream for a transfer at this position.
fn stream(other: &Storage, position: &IncomingPosition) -> Vec<u8> {
    let frozen = other.side.freeze().unwrap().unwrap();
    let after = if position.index == frozen.facts().index { position.after.as_slice() } else { &[] };
    let mut writer = SnapshotWriter::begin(Vec::new(), &frozen.row_count().to_le_bytes()).unwrap();
    writer.state(&frozen, after).unwrap();
    writer.end().unwrap()
}

fn receive(disk: &Arc<dyn Disk>, stream: &[u8]) -> Result<(), StoreError> {
    let snapshot = Incoming::open(disk)?.receive(SnapshotReader::begin(stream)?)?;
    assert_eq!(snapshot.position(), (INDEX, TERM));
    Ok(())
}

fn install(storage: &mut Storage) -> Result<(), StoreError> {
    let raft_snapshot = RaftSnapshot {
        index: INDEX,
        term: TERM,
        membership: membership(),
        rows: StateRows::Fetched,
        tree_hashes: 0,
    };
    storage.side.install(&raft_snapshot)?;
    storage.log.append(&[PersistBatch {
        number: 1,
        raft_snapshot: Some(Box::new(raft_snapshot)),
        hard_state: Some(HardState { term: TERM, vote: 0, commit: INDEX }),
        ..PersistBatch::default()
    }])
}

#[test]
fn interrupted_transfer_continues_after_last_received_row() {
    let other = other();
    let whole = stream(&other, &IncomingPosition::default());
    for cut in (0..whole.len()).step_by(611) {
        let disk: Arc<dyn Disk> = Arc::new(ForgetfulDisk::default());
        let interrupted = receive(&disk, &whole[..cut]);
        assert!(matches!(interrupted, Err(StoreError::Damaged { .. })), "{interrupted:?}");
        let rest = stream(&other, &Incoming::open(&disk).unwrap().position());
        assert!(rest.len() + cut < whole.len() + 1_000, "{} and {cut} of {}", rest.len(), whole.len());
        receive(&disk, &rest).unwrap();
    }
}

#[test]
fn rows_of_another_snapshot_and_damaged_ones_are_dropped() {
    let other = other();
    let whole = stream(&other, &IncomingPosition::default());
    let disk: Arc<dyn Disk> = Arc::new(ForgetfulDisk::default());
    // Given: a part of the stream, and then all of it from the beginning, as after a restart of the other server.
    receive(&disk, &whole[..whole.len() / 2]).unwrap_err();
    receive(&disk, &whole).unwrap();
    // And: a stream that was damaged on the way.
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    receive(&disk, &damaged).unwrap_err();
    receive(&disk, &stream(&other, &Incoming::open(&disk).unwrap().position())).unwrap();
}

#[test]
fn a_power_cut_leaves_the_old_state_or_the_fetched_one_as_a_whole() {
    let whole = stream(&other(), &IncomingPosition::default());
    let fetched = || {
        let disk = ForgetfulDisk::default();
        let (mut storage, _) = Storage::open(Arc::new(disk.clone()), &OPTIONS).unwrap();
        let rows = vec![(b"old".to_vec(), Some(b"row".to_vec()))];
        let old = Checkpoint { index: 1, term: 1, membership: membership(), rows, truncate_through: 0 };
        let entry = grey_replica::LogEntry {
            term: 1,
            index: 1,
            kind: grey_replica::LogEntryKind::Normal,
            data: Vec::new().into(),
        };
        let batch = PersistBatch { number: 1, entries: vec![entry], ..PersistBatch::default() };
        storage.log.append(&[batch]).unwrap();
        storage.side.write_checkpoint(&old).unwrap();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        receive(&shared, &whole).unwrap();
        (disk, storage)
    };
    let changes = {
        let (disk, mut storage) = fetched();
        let before = disk.changes();
        install(&mut storage).unwrap();
        disk.changes() - before
    };
    let mut expected = state().all_rows();
    expected.sort();
    let (mut old, mut new) = (0, 0);
    for cut in 0..=changes {
        let (disk, mut storage) = fetched();
        disk.set_fault(Some(Fault::PowerOff(cut)));
        let acknowledged = install(&mut storage).is_ok();
        drop(storage);
        let disk = disk.after_power_cut(&mut Choices::new(cut));
        let (_, recovered) = Storage::open(Arc::new(disk), &OPTIONS).unwrap();
        if recovered.checkpoint_index == INDEX {
            assert_eq!(recovered.rows, expected);
            assert_eq!((recovered.truncated, recovered.last_index), ((INDEX, TERM), INDEX));
            new += 1;
        } else {
            assert!(!acknowledged, "what was acknowledged is there");
            assert_eq!(recovered.rows, [(b"old".to_vec(), b"row".to_vec())]);
            old += 1;
        }
    }
    assert!(old > 3 && new > 3, "cuts fell on both sides: {old} and {new}");
}
