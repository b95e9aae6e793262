//! The versions of data sets, and their charge.

use grey_core::{AddData, DeleteData, RemovalTimes, limits};

use super::*;
use crate::support::data_version;

fn add(state: &mut State, name: &str, seed: u8, blobs: &[BlobReference]) -> Result<(u32, bool), Rejection> {
    let command = Command::AddData(Box::new(data_version(TENANT, name, seed, blobs)));
    match applied(state, command).answer? {
        Answer::DataAdded { version, is_new } => Ok((version, is_new)),
        other => panic!("{other:?}"),
    }
}

fn deletion(name: &str, first: u32, last: u32) -> Command {
    let times = RemovalTimes { at_ms: 10, done_ms: 20 };
    Command::DeleteData(DeleteData { tenant: TENANT, name: name.to_owned(), first, last, times })
}

/// The tenant's charge after a deletion.
fn delete(state: &mut State, name: &str, version: u32) -> Result<u64, Rejection> {
    applied(state, deletion(name, version, version)).answer.map(|_| state.stored_by(TENANT).total())
}

#[test]
fn version_is_new_only_for_other_files_and_never_gets_a_used_number() {
    let state = &mut cluster();
    for (seed, expected) in [(1, (1, true)), (1, (1, false)), (2, (2, true)), (1, (3, true))] {
        assert_eq!(add(state, "a", seed, &[]), Ok(expected));
    }
    assert_eq!(add(state, "a.b", 1, &[]), Ok((1, true)));
    delete(state, "a", 3).unwrap();
    assert_eq!(delete(state, "a", 3), Err(Rejection::UnknownData("a".to_owned())));
    assert_eq!(add(state, "a", 3, &[]), Ok((4, true)));
    applied(state, deletion("a", 1, 4)).answer.unwrap();
    assert_eq!(add(state, "a", 1, &[]), Ok((5, true)));
    assert!(matches!(add(state, "a/b", 1, &[]), Err(Rejection::OutOfBounds { .. })));
    let rows = state.all_rows();
    assert!(State::load(rows.iter().map(|(key, value)| (&key[..], &value[..]))).unwrap() == *state);
}

#[test]
fn numbers_stay_unused_after_more_deleted_names_than_are_remembered() {
    let state = &mut cluster();
    for seed in 1..=3 {
        add(state, "first", seed, &[]).unwrap();
    }
    applied(state, deletion("first", 2, 3)).answer.unwrap();
    for number in 0..limits::DELETED_DATA_NAMES {
        add(state, &number.to_string(), 1, &[]).unwrap();
        delete(state, &number.to_string(), 1).unwrap();
    }
    assert_eq!(add(state, "first", 4, &[]), Ok((4, true)));
    assert!(state.all_rows().len() < 100);
}

#[test]
fn shared_blob_counts_once_never_expires_and_outlasts_its_version_for_a_job() {
    let state = &mut cluster();
    limit(state, Some(10 * MIB));
    let [shared, old, new] = [blob(7, 5 * MIB), blob(8, MIB), blob(9, 2 * MIB)];
    add(state, "a", 1, &[shared, old]).unwrap();
    add(state, "a", 2, &[shared, new]).unwrap();
    applied(state, release(&[Retained::Inputs], 1_000 * DAY_MS)).answer.unwrap();
    assert_eq!((state.stored_by(TENANT).total(), state.unused_upload_bytes(TENANT)), (8 * MIB, 0));
    let refused = add(state, "b", 3, &[shared, blob(10, 2 * MIB + 1)]);
    assert!(
        matches!(refused, Err(Rejection::QuotaInUse { needed, .. }) if needed == 2 * MIB + 1),
        "{refused:?}"
    );
    submitted(state, vec![(with_input("job", 7, 5 * MIB), 1)]).unwrap();
    assert_eq!(delete(state, "a", 1), Ok(7 * MIB));
    assert_eq!(delete(state, "a", 2), Ok(5 * MIB));
    assert_eq!([shared, old, new].map(|blob| state.is_discarded(blob.digest)), [false, true, true]);
}

#[test]
fn version_pays_for_the_blobs_that_it_does_not_list() {
    let state = &mut cluster();
    limit(state, Some(10 * MIB));
    let large = |name| {
        let version = data_version(TENANT, name, 1, &[blob(7, MIB)]);
        Command::AddData(Box::new(AddData { other_bytes: 6 * MIB, ..version }))
    };
    applied(state, large("a")).answer.unwrap();
    assert_eq!(state.stored_by(TENANT).total(), 7 * MIB);
    assert!(matches!(applied(state, large("b")).answer, Err(Rejection::QuotaInUse { .. })));
    let index = data_version(TENANT, "a", 1, &[]).content.directory.index.digest;
    assert!(state.is_index_of_data(TENANT, index) && !state.is_index_of_data(TenantId(1), index));
    assert_eq!(delete(state, "a", 1), Ok(0));
    assert!(!state.is_index_of_data(TENANT, index));
}

#[test]
fn commands_of_data_sets_keep_their_bytes() {
    let addition = Command::AddData(Box::new(data_version(TENANT, "a", 1, &[blob(7, 9)])));
    let one: &[u8] = &[1; 32];
    let added =
        [&[2, 1, b'a'], one, &[1, 5], one, &[4, 0, 0, 3], b"ada", &[0; 32], &[10, 1], &[7; 32], &[9, 0]];
    for (command, kind, body) in
        [(addition, 143, added.concat()), (deletion("a", 3, 4), 144, vec![2, 1, b'a', 3, 4, 10, 20])]
    {
        let bytes = Entry { time_ms: 0, command }.encode().unwrap();
        assert_eq!((&bytes[..4], &bytes[12..]), (&[38, 0, kind, 0][..], &body[..]));
    }
}
