//! Logs that releases have applied. Every later version must replay them to the same hashes, rows and records, or its
//! servers would differ from those of the release. `tests/recorded/README.md` describes the files.

use std::path::{Path, PathBuf};

use grey_core::{
    Applied, Effect, Entry, HistoryRecord, ListedOptions, NEWEST_FEATURE_LEVEL, State, apply, level_of_entry,
};
use grey_proof::DigestBuilder;
use serde::{Deserialize, Serialize};

use crate::support::upgrading::log_across_levels;

/// An entry with its results. Each hash covers all earlier entries, so its first bytes suffice.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Recorded {
    entry: Vec<u8>,
    state_hash: [u8; 8],
    /// Of whether the entry was refused, and of the rows and records that it wrote.
    written_hash: [u8; 8],
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).unwrap()
}

fn encoded_record(record: &HistoryRecord) -> Vec<u8> {
    match record {
        HistoryRecord::Attempts { tasks, epoch, pointer } => encoded(&(tasks, epoch, pointer)),
        HistoryRecord::Report(report) => encoded(report),
        HistoryRecord::Job(job, record) => {
            encoded(&(job, record, ListedOptions::of(record.groups.iter().map(|group| &group.1))))
        }
        HistoryRecord::Flow(job, record) => encoded(&(job, record)),
        HistoryRecord::Audit(leaf) => encoded(&(leaf.number, leaf.position, &leaf.bytes)),
        HistoryRecord::Lost(task, attempt) => encoded(&(task, attempt)),
    }
}

fn record(state: &mut State, entry: &[u8]) -> Recorded {
    let index = state.applied_index() + 1;
    let Applied { answer, effects } = apply(state, 1, index, entry).unwrap();
    let mut written = DigestBuilder::domain("written");
    written.number(answer.is_ok().into());
    let mut rows = state.take_dirty_rows();
    rows.sort();
    written.field(&encoded(&rows));
    for effect in &effects {
        if let Effect::History(record) = effect {
            written.field(&encoded_record(record));
        }
    }
    let beginning = |hash: grey_proof::Digest| *hash.0.first_chunk().unwrap();
    let (state_hash, written_hash) = (beginning(state.hash()), beginning(written.finish()));
    Recorded { entry: entry.to_vec(), state_hash, written_hash }
}

fn recorded_logs(release: &str) -> Vec<(PathBuf, Vec<Recorded>)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded").join(release);
    let paths = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    paths.map(|path| (path.clone(), postcard::from_bytes(&std::fs::read(path).unwrap()).unwrap())).collect()
}

#[test]
fn logs_of_release_0_2_0_replay_to_the_same_hashes_rows_and_records() {
    let mut newest = 0;
    for (path, log) in recorded_logs("0.2.0") {
        let mut state = State::new();
        for (index, expected) in (1..).zip(&log) {
            let level = state.feature_level();
            let found = record(&mut state, &expected.entry);
            let entry = Entry::decode(&expected.entry).unwrap();
            assert!(
                found == *expected,
                "{}: entry {index} differs at level {level}: {entry:?}",
                path.display()
            );
            assert_eq!(entry.encode().unwrap(), expected.entry, "{entry:?}");
        }
        state.check().unwrap();
        newest = newest.max(state.feature_level());
    }
    assert_eq!(newest, 34);
}

/// With `GREY_RECORD_LOGS=DIRECTORY`, it also writes these logs, to record a release.
#[test]
fn work_at_every_level_keeps_the_invariants_and_reads_back_from_rows() {
    for seed in 0..2 {
        let (mut state, mut log) = (State::new(), Vec::new());
        for entry in log_across_levels(seed, NEWEST_FEATURE_LEVEL, 30) {
            if level_of_entry(&entry) > Some(state.feature_level()) && !log.is_empty() {
                let rows = state.all_rows();
                let loaded = State::load(rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap();
                assert!(loaded == state, "seed {seed}, level {}", state.feature_level());
            }
            log.push(record(&mut state, &entry));
        }
        assert_eq!((state.feature_level(), state.meta().internal_bugs), (NEWEST_FEATURE_LEVEL, 0));
        if let Some(directory) = std::env::var_os("GREY_RECORD_LOGS") {
            std::fs::write(Path::new(&directory).join(format!("random-{seed}.log")), encoded(&log)).unwrap();
        }
    }
}
