//! The charge of uploads, outputs that count once, and deleted blobs.

use grey_core::{
    BlobOrigin, DeletedFiles, MAX_UNFINISHED_UPLOADS, MeterStorage, Payer, PruneInputs, PruneUploads,
    RecordBlobs, RemovalTimes, ReserveUpload, SetPrices, UploadReservation, limits,
};
use grey_proof::{Digest, PriceList};

use super::*;

const TIMES: RemovalTimes = RemovalTimes { at_ms: 10, done_ms: 60_000 };

fn record(blobs: &[BlobReference], origin: BlobOrigin, wall_ms: u64) -> RecordBlobs {
    RecordBlobs { tenant: TENANT, blobs: blobs.to_vec(), origin, pooled: Vec::new(), wall_ms }
}

/// The end of an upload, whose reservation has the blob's digest as its id.
fn upload(blob: BlobReference, wall_ms: u64) -> Command {
    Command::RecordBlobs(record(&[blob], BlobOrigin::Upload { reservations: vec![blob.digest] }, wall_ms))
}

fn reserve(BlobReference { digest, size_bytes }: BlobReference) -> Command {
    let reservation = Some(UploadReservation { size_bytes, digest: None, used_ms: 10, signed_ms: None });
    Command::ReserveUpload(ReserveUpload { tenant: TENANT, id: digest, reservation })
}

fn of_first_job(blob: BlobReference, retained: Retained) -> RecordBlobs {
    let payer = Payer { job: JobId(1), retained, since_ms: 5_007 };
    record(&[blob], BlobOrigin::Job { task: TaskId(1), payer }, 5_007)
}

fn prune() -> Command {
    Command::PruneUploads(PruneUploads { tenant: TENANT, times: TIMES, pooled: Vec::new() })
}

fn delete(job: u64, stored: StoredBytes, named: &[BlobReference]) -> Command {
    let files = Some(Box::new(DeletedFiles { times: TIMES, ..DeletedFiles::default() }));
    let (tasks, added) = (TaskRange::single(TaskId(job)), DeleteFields { files, ..inputs(named) });
    Command::DeleteContent(DeleteContent {
        tenant: TENANT,
        job: JobId(job),
        tasks,
        ended_at_ms: 5_007,
        stored,
        added,
    })
}

/// The tenant's charge after a command.
fn after(state: &mut State, command: Command) -> Result<u64, Rejection> {
    applied(state, command).answer.map(|_| state.stored_by(TENANT).total())
}

/// The same without the check of the whole state, which is slow with many rows.
fn after_unchecked(state: &mut State, command: Command) -> Result<u64, Rejection> {
    let (entry, index) = (Entry { time_ms: state.meta().time_ms, command }, state.applied_index() + 1);
    apply(state, 1, index, &entry.encode().unwrap()).unwrap().answer.map(|_| state.stored_by(TENANT).total())
}

fn numbered(number: usize) -> BlobReference {
    BlobReference { digest: Digest::of(&number.to_le_bytes()), size_bytes: 0 }
}

#[test]
fn upload_counts_from_its_reservation_on_and_once_with_its_job() {
    let (state, first) = (&mut cluster(), blob(7, 6 * MIB));
    limit(state, Some(10 * MIB));
    for command in [reserve(first), reserve(first), upload(first, 10), upload(first, 10)] {
        assert_eq!(after(state, command), Ok(6 * MIB));
        for other in [reserve(blob(8, 4 * MIB + 1)), upload(blob(8, 4 * MIB + 1), 10)] {
            assert!(matches!(after(state, other), Err(Rejection::QuotaInUse { retry_after_ms: None, .. })));
        }
    }
    assert_eq!(after(state, upload(blob(9, 4 * MIB), 10)), Ok(10 * MIB));
    submitted(state, vec![(with_input("a", 7, 6 * MIB), 1)]).unwrap();
    assert_eq!((state.unused_upload_bytes(TENANT), plan(state, 100).placements.len()), (4 * MIB, 0));
    assert_eq!((after(state, prune()), place(state)), (Ok(6 * MIB), 1));
    // The running task has reserved 1 MiB.
    let refused = after(state, reserve(blob(8, 4 * MIB)));
    assert!(matches!(refused, Err(Rejection::QuotaInUse { retry_after_ms: Some(_), .. })), "{refused:?}");
}

#[test]
fn unused_upload_is_billed_until_its_last_use_has_expired() {
    let (state, file) = (&mut cluster(), blob(7, 3 * MIB));
    let list = PriceList {
        from_ms: 0,
        currency: "EUR".to_owned(),
        micros: [("storage_gib_month".to_owned(), 1)].into(),
    };
    after(state, Command::SetPrices(SetPrices { list, wall_ms: 1_000 })).unwrap();
    after(state, upload(file, 1_000)).unwrap();
    after(state, Command::MeterStorage(MeterStorage { wall_ms: 11_000 })).unwrap();
    assert_eq!(state.storage_days(0, DAY_MS, None)[0].mib_s, 30);
    after(state, Command::RecordBlobs(record(&[file], BlobOrigin::Renewal, DAY_MS))).unwrap();
    assert_eq!(after(state, release(&[Retained::Inputs], DAY_MS - 1)), Ok(3 * MIB));
    assert_eq!(after(state, release(&[Retained::Inputs], DAY_MS)), Ok(0));
}

#[test]
fn tenant_that_uploads_and_prunes_in_turn_waits_for_the_servers() {
    let state = &mut cluster();
    limit(state, Some(MIB));
    for seed in [1, 2] {
        after(state, upload(blob(seed, MIB), 10)).unwrap();
        assert_eq!(after(state, prune()), Ok(0));
    }
    let refused = after(state, upload(blob(3, 1), 10));
    assert!(
        matches!(refused, Err(Rejection::QuotaInUse { retry_after_ms: Some(59_991), .. })),
        "{refused:?}"
    );
    assert_eq!(after(state, upload(blob(1, MIB), 60_001)), Ok(MIB));
    assert_eq!([1, 2].map(|seed| state.is_discarded(blob(seed, 0).digest)), [false, true]);
    after(state, release(&[Retained::Inputs], TIMES.at_ms)).unwrap();
    assert_eq!(state.last_discard_ms(), None);
}

#[test]
fn intermediate_file_counts_once_and_goes_with_the_last_job_that_has_it() {
    let (state, file) = (&mut cluster(), blob(2, 9_000));
    submitted(state, vec![(spec("writes"), 1)]).unwrap();
    place(state);
    end(state, 1, 0, 9_000);
    let keep = || Command::RecordBlobs(of_first_job(file, Retained::Results));
    assert_eq!(after(state, keep()), Ok(9_000));
    submitted(state, vec![(with_input("reads", 2, 9_000), 1)]).unwrap();
    place(state);
    end(state, 2, 0, 0);
    let (as_output, as_input) = (
        StoredBytes { logs: 0, results: 9_000, inputs: 0 },
        StoredBytes { logs: 0, results: 0, inputs: 9_000 },
    );
    assert_eq!(state.stored_by(TENANT), as_output);
    let expired = &mut state.clone();
    after(expired, release(&[Retained::Results], DAY_MS)).unwrap();
    after(state, delete(1, as_output, &[])).unwrap();
    assert_eq!([state.stored_by(TENANT), expired.stored_by(TENANT)], [as_input; 2]);
    assert_eq!(after(state, delete(2, as_input, &[file])), Ok(0));
    assert!(state.is_discarded(file.digest) && !state.has_input(TENANT, file.digest));
    assert_eq!(after(state, keep()), Err(Rejection::ContentDeleted(JobId(1))));
}

#[test]
fn pruned_input_leaves_its_ended_jobs_and_stays_with_a_live_one() {
    let state = &mut cluster();
    let file = blob(7, MIB);
    let prune =
        || Command::PruneInputs(PruneInputs { tenant: TENANT, times: TIMES, digests: vec![file.digest] });
    let pruned = |state: &State| Vec::from_iter(state.pruned_inputs());
    submitted(state, vec![(with_input("old", 7, MIB), 1)]).unwrap();
    assert_eq!((after(state, prune()), pruned(state)), (Ok(MIB), vec![]));
    place(state);
    end(state, 1, 0, 0);
    assert_eq!((after(state, prune()), pruned(state)), (Ok(0), vec![(file.digest, TIMES.at_ms)]));
    assert!(state.is_discarded(file.digest));

    // The deletion of the old job does not take the blob from a new one.
    let again = &mut state.clone();
    submitted(again, vec![(with_input("new", 7, MIB), 1)]).unwrap();
    let stored = StoredBytes { inputs: MIB, ..StoredBytes::default() };
    assert_eq!((after(again, delete(1, stored, &[file])), pruned(again)), (Ok(MIB), vec![]));

    after(state, release(&[Retained::Inputs], TIMES.at_ms)).unwrap();
    assert_eq!(pruned(state), []);
}

#[test]
fn file_of_a_long_list_needs_no_second_room_and_moves_to_its_job() {
    let (state, file, mut listing) = (&mut cluster(), blob(7, 6 * MIB), spec("list"));
    limit(state, Some(10 * MIB));
    after(state, upload(file, 10)).unwrap();
    listing.options.listed_bytes = Some(6 * MIB);
    submitted(state, vec![(listing, 1)]).unwrap();
    assert_eq!(after(state, Command::RecordBlobs(of_first_job(file, Retained::Inputs))), Ok(6 * MIB));
    assert_eq!((after(state, prune()), state.has_input(TENANT, file.digest)), (Ok(6 * MIB), true));
}

#[test]
fn unfinished_uploads_are_limited_and_uploads_beyond_the_rows_still_count() {
    let state = &mut cluster();
    limit(state, Some(100));
    let accepted = (0..).take_while(|number| after_unchecked(state, reserve(numbered(*number))).is_ok());
    assert_eq!(accepted.take(2 * MAX_UNFINISHED_UPLOADS).count(), MAX_UNFINISHED_UPLOADS);
    let blobs: Vec<_> = (0..limits::TENANT_INPUTS / 2).map(numbered).collect();
    let fill = record(&blobs, BlobOrigin::Upload { reservations: Vec::new() }, 9 * DAY_MS);
    after_unchecked(state, Command::RecordBlobs(fill)).unwrap();
    assert_eq!(after_unchecked(state, upload(blob(1, 60), 10)), Ok(60));
    assert_eq!(after_unchecked(state, upload(blob(2, 40), 10)), Ok(100));
    assert!(
        !state.has_input(TENANT, blob(1, 60).digest)
            && after_unchecked(state, upload(blob(3, 1), 10)).is_err()
    );
    let moved = RecordBlobs { pooled: vec![(10, 60)], ..of_first_job(blob(1, 60), Retained::Inputs) };
    assert_eq!(after_unchecked(state, Command::RecordBlobs(moved)), Ok(40));
    assert_eq!(after_unchecked(state, release(&[Retained::Inputs], DAY_MS)), Ok(0));
}

#[test]
fn commands_of_uploads_keep_their_bytes() {
    let (one, id): (_, &[u8]) = (blob(7, 9), &[7; 32]);
    let without_blobs =
        |origin| Command::RecordBlobs(RecordBlobs { pooled: vec![(4, 5)], ..record(&[], origin, 10) });
    let payer = Payer { job: JobId(6), retained: Retained::Inputs, since_ms: 8 };
    for (command, kind, body) in [
        (reserve(one), 115, [&[2], id, &[1, 9, 0, 10, 0]].concat()),
        (upload(one, 10), 116, [&[2, 1], id, &[9, 0, 1], id, &[0, 10]].concat()),
        (without_blobs(BlobOrigin::Renewal), 116, vec![2, 0, 1, 1, 4, 5, 10]),
        (
            without_blobs(BlobOrigin::Job { task: TaskId(9), payer }),
            116,
            vec![2, 0, 2, 9, 6, 3, 8, 1, 4, 5, 10],
        ),
        (without_blobs(BlobOrigin::Operator), 116, vec![2, 0, 3, 1, 4, 5, 10]),
        (prune(), 117, vec![2, 10, 0xe0, 0xd4, 3, 0]),
    ] {
        let bytes = Entry { time_ms: 0, command }.encode().unwrap();
        assert_eq!((&bytes[2..4], &bytes[12..]), (&[kind, 0][..], &body[..]));
    }
}
