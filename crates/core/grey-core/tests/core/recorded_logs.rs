//! Logs that releases have applied. Every later version must replay them to the same hashes, rows and records, or its
//! servers would differ from those of the release. `tests/recorded/README.md` describes the files.

mod coverage;
mod tour;

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use grey_core::{
    Applied, Effect, Entry, HistoryRecord, ListedOptions, NEWEST_FEATURE_LEVEL, OLDEST_FEATURE_LEVEL,
    OPEN_LEVEL, RELEASED_LEVEL, State, apply, draft_of, level_of_entry,
};
use grey_proof::DigestBuilder;
use serde::{Deserialize, Serialize};

use self::coverage::Names;
use self::tour::log_of_tour;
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
    postcard::to_vec(value).unwrap()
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
        HistoryRecord::Series(attempt, record) => encoded(&(attempt, record)),
        HistoryRecord::GpuSeries(attempt, record) => encoded(&(attempt, record)),
        HistoryRecord::Hits(task, report) => encoded(&(task, report)),
        HistoryRecord::CacheKeys(index, keys) => encoded(&(index, keys)),
        HistoryRecord::Lost(task, attempt) => encoded(&(task, attempt)),
        HistoryRecord::Verdict(leaf) => encoded(leaf),
        HistoryRecord::Certificate(record) => encoded(record),
    }
}

fn record(state: &mut State, entry: &[u8]) -> (Recorded, Applied) {
    let index = state.applied_index() + 1;
    let applied = apply(state, 1, index, entry).unwrap();
    let mut written = DigestBuilder::domain("written");
    written.number(applied.answer.is_ok().into());
    let mut rows = state.take_dirty_rows();
    rows.sort();
    written.field(&encoded(&rows));
    for effect in &applied.effects {
        if let Effect::History(record) = effect {
            written.field(&encoded_record(record));
        }
    }
    let beginning = |hash: grey_proof::Digest| *hash.0.first_chunk().unwrap();
    let (state_hash, written_hash) = (beginning(state.hash()), beginning(written.finish()));
    (Recorded { entry: entry.to_vec(), state_hash, written_hash }, applied)
}

fn recorded() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded")
}

fn children(folder: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect()
}

fn read(path: &Path) -> Vec<Recorded> {
    postcard::from_bytes(&std::fs::read(path).unwrap()).unwrap()
}

/// Applies a recorded log, and returns what it uses. The error names the first entry that has other results.
fn replay(path: &Path) -> Result<Names, String> {
    let (mut state, mut used) = (State::new(), Names::new());
    for (index, expected) in (1..).zip(read(path)) {
        let place = format!("{}: entry {index}, at level {}", path.display(), state.feature_level());
        let entry = Entry::decode(&expected.entry).map_err(|error| format!("{place}: {error}"))?;
        let (found, applied) = record(&mut state, &expected.entry);
        if found != expected || entry.encode().unwrap() != expected.entry {
            return Err(format!("{place}, differs: {entry:?}"));
        }
        used.extend(coverage::used_by(&entry.command, &applied));
    }
    state.check().map(|()| used)
}

/// The logs of all releases.
fn released_logs() -> Vec<PathBuf> {
    children(&recorded()).iter().filter(|path| path.is_dir()).flat_map(|release| children(release)).collect()
}

/// Writes a log, if `GREY_RECORD_LOGS` is set. A recorded log never changes.
fn write_on_request(path: &Path, log: &[Vec<u8>]) {
    if std::env::var_os("GREY_RECORD_LOGS").is_some() && !path.exists() {
        let mut state = State::new();
        let log: Vec<Recorded> = log.iter().map(|entry| record(&mut state, entry).0).collect();
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, encoded(&log)).unwrap();
    }
}

/// The same for a log of this version, once that is a release.
fn write_for_release(name: &str, log: &[Vec<u8>]) {
    if RELEASED_LEVEL == NEWEST_FEATURE_LEVEL {
        write_on_request(&recorded().join(format!("{}/{name}.log", env!("CARGO_PKG_VERSION"))), log);
    }
}

/// The replay of each log of the releases, which 2 tests share.
static REPLAYS: LazyLock<Vec<Result<Names, String>>> =
    LazyLock::new(|| released_logs().iter().map(|path| replay(path)).collect());

#[test]
fn logs_of_releases_replay_to_the_same_hashes_rows_and_records() {
    assert!(REPLAYS.len() > 30, "{:?}", released_logs());
    let differences: Vec<&String> = REPLAYS.iter().filter_map(|replay| replay.as_ref().err()).collect();
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn logs_of_releases_use_every_command_and_option_and_the_tour_those_of_the_open_level() {
    let (mut state, tour) = (State::new(), log_of_tour());
    write_for_release("tour", &tour);
    let mut used: Names = REPLAYS.iter().flatten().flatten().cloned().collect();
    for bytes in &tour {
        let (entry, (_, applied)) = (Entry::decode(bytes).unwrap(), record(&mut state, bytes));
        if entry.command.feature_level().max(coverage::level_of_effects(&applied)) > RELEASED_LEVEL {
            used.extend(coverage::used_by(&entry.command, &applied));
        }
    }
    let declared = coverage::declared();
    assert!(declared.contains("Submit") && declared.contains("stop_grace_ms"), "{declared:?}");
    let missing: Vec<&String> = declared.difference(&used).collect();
    assert!(missing.is_empty(), "use these in recorded_logs/tour.rs: {missing:?}");
}

#[test]
fn at_most_1_level_is_unreleased() {
    let entries = released_logs().into_iter().flat_map(|path| read(&path));
    let released = entries.filter_map(|recorded| level_of_entry(&recorded.entry)).max().unwrap();
    assert_eq!(RELEASED_LEVEL, released, "a release records its logs; see tests/recorded/README.md");
    let declared = include_str!("../../src/model/level.rs").lines().filter_map(|line| {
        let (_, level) = line.split_once(": u16 = ")?;
        level.trim_end_matches(';').parse::<u16>().ok()
    });
    let newest = declared.fold(NEWEST_FEATURE_LEVEL, u16::max);
    assert!(newest <= released + 1, "level {newest} is a second unreleased one; use OPEN_LEVEL");
}

#[test]
fn log_of_the_open_level_replays_until_its_draft_changes() {
    let path = recorded().join(format!("draft-{OPEN_LEVEL}-{}.log", draft_of(OPEN_LEVEL).unwrap()));
    write_on_request(&path, &log_across_levels(0, OPEN_LEVEL..=OPEN_LEVEL, 400));
    let remedy = "see tests/recorded/README.md";
    assert!(path.exists(), "record {}; {remedy}", path.display());
    replay(&path).unwrap_or_else(|difference| {
        panic!("{difference}\nIf that is intended, count up the draft; {remedy}")
    });
}

#[test]
fn work_at_every_level_keeps_the_invariants_and_reads_back_from_rows() {
    for seed in 0..2 {
        let mut state = State::new();
        let log = log_across_levels(seed, OLDEST_FEATURE_LEVEL..=NEWEST_FEATURE_LEVEL, 30);
        for (index, entry) in (1..).zip(&log) {
            if level_of_entry(entry) > Some(state.feature_level()) && index > 1 {
                let rows = state.all_rows();
                let loaded = State::load(rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap();
                assert!(loaded == state, "seed {seed}, level {}", state.feature_level());
            }
            apply(&mut state, 1, index, entry).unwrap();
        }
        assert_eq!((state.feature_level(), state.meta().internal_bugs), (NEWEST_FEATURE_LEVEL, 0));
        write_for_release(&format!("random-{seed}"), &log);
    }
}
