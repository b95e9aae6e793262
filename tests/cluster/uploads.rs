//! Uploads within the storage quota, and deleted files by their digests, on every server.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::{Duration, SystemTime};

use grey_api::{BlobCreated, Client, ErrorCode, calls};
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, code, wait_until};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::leader;

const MIB: usize = 1 << 20;
const BYTES: &str = "application/octet-stream";

/// The token of the new tenant `red`, which may store 10 MiB.
pub(super) fn limited_tenant(cluster: &TestCluster) -> String {
    cluster.ok(&["tenant", "create", "red", "--max-storage", "10MiB", "--output-limit", "1MiB"]);
    cluster.grey(&["token", "create", "red", "--role", "submitter", "-t", "red"]).text.trim().to_owned()
}

pub(super) fn client(cluster: &TestCluster, server: usize, token: &str) -> Client {
    cluster.client_with(server, Some(token))
}

pub(super) fn inputs_bytes(cluster: &TestCluster) -> usize {
    cluster.json(&["tenant", "show", "red"])["stored"]["inputs_bytes"].as_u64().unwrap() as usize
}

fn let_lead(cluster: &TestCluster, server: &str) {
    wait_until("the server leads", || {
        cluster.grey(&["cluster", "transfer", server]);
        leader(cluster).as_deref() == Some(server)
    });
}

/// Runs a trial that needs one leader from start to end. A slow disk can cause an election at any time, which breaks
/// the uploads in flight. A trial that has failed after one starts again without its uploads.
fn under_one_leader<T>(cluster: &TestCluster, trial: impl Fn() -> T) -> T {
    let term = || cluster.json(&["cluster", "status"])["term"].as_u64().unwrap();
    for _ in 0..3 {
        let first_term = term();
        match catch_unwind(AssertUnwindSafe(&trial)) {
            Ok(outcome) => return outcome,
            Err(failure) if term() == first_term => resume_unwind(failure),
            Err(_) => wait_until("the uploads of the trial are gone", || {
                cluster.grey(&["tenant", "prune", "red"]);
                inputs_bytes(cluster) == 0
            }),
        }
    }
    panic!("each of 3 trials has failed after an election");
}

/// Sends uploads that compete for the quota. Returns the one of 6 MiB that stays.
fn count_uploads_in_flight(cluster: &TestCluster, token: &str) -> BlobCreated {
    let runtime = Runtime::new().unwrap();
    let at = |server| client(cluster, server, token);
    let post = |server, byte, size| {
        runtime.block_on(at(server).post_blob(vec![byte; size].into())).map_err(|error| code(&error))
    };
    assert_eq!(post(2, 0, 20 * MIB), Err(ErrorCode::QuotaExceeded));
    // A body without a length counts while it arrives, and not after it has broken off.
    let stream = |size| {
        let ((sender, pieces), client) = (mpsc::channel(1), at(3));
        sender.try_send(Ok(vec![9; size].into())).unwrap();
        (
            sender,
            runtime
                .spawn(async move { client.post_pieces("/v1/blobs", BYTES, pieces, None).await.map(drop) }),
        )
    };
    let (sender, _) = stream(5 * MIB);
    wait_until("the stream counts", || inputs_bytes(cluster) >= 5 * MIB);
    assert_eq!(post(1, 0, 6 * MIB), Err(ErrorCode::QuotaInUse));
    sender.try_send(Err(std::io::Error::other("given up"))).unwrap();
    wait_until("its room is free", || inputs_bytes(cluster) == 0);
    let (_, too_long) = stream(11 * MIB);
    assert_eq!(code(&runtime.block_on(too_long).unwrap().unwrap_err()), ErrorCode::QuotaInUse);
    // Of 3 uploads at once, each to another server, 1 fits.
    let mut stored: Vec<BlobCreated> = std::thread::scope(|scope| {
        let uploads = [1, 2, 3].map(|server| scope.spawn(move || post(server, server as u8, 6 * MIB)));
        uploads.into_iter().filter_map(|upload| upload.join().unwrap().ok()).collect()
    });
    assert_eq!((stored.len(), inputs_bytes(cluster)), (1, 6 * MIB));
    stored.remove(0)
}

#[test]
fn uploads_count_from_their_first_byte_on_every_server_until_they_are_pruned() {
    let cluster = TestCluster::of_three();
    let runtime = Runtime::new().unwrap();
    let token = limited_tenant(&cluster);
    let at = |server| client(&cluster, server, &token);
    let stored = under_one_leader(&cluster, || count_uploads_in_flight(&cluster, &token));
    // An abandoned upload in parts fills the rest, also for the next leader.
    let path = format!("/v1/blobs?digest={}&size_bytes={}&offset=0", Digest::ZERO, 4 * MIB);
    runtime.block_on(at(2).post_bytes::<BlobCreated>(&path, BYTES, "begun".into(), None)).unwrap();
    let_lead(&cluster, if leader(&cluster).unwrap() == "s2" { "s3" } else { "s2" });
    std::fs::write(cluster.path("small"), "small").unwrap();
    let as_red =
        |arguments: &[&str]| Ran::of(cluster.command(arguments).env("GREY_TOKEN", &token).output().unwrap());
    let refused = as_red(&["run", "--in", "small", "--", "true"]);
    assert!(refused.errors.contains("`grey tenant prune red`"), "{refused:?}");
    assert_ne!(as_red(&["tenant", "prune", "default"]).status, 0);
    assert_eq!(as_red(&["tenant", "prune", "red"]).text, "deleted 10 MiB of unused uploads of red\n");
    let small = runtime.block_on(at(1).post_blob(vec![0; 5].into())).unwrap();
    assert_eq!((small.size_bytes, inputs_bytes(&cluster)), (5, 5));
    // The time of a file is the end of its promise, which was days away.
    let digest = &stored.digest;
    let soon = SystemTime::now() + Duration::from_secs(600);
    wait_until("every server is about to remove the upload", || {
        let files =
            ["s1", "s2", "s3"].map(|name| cluster.path(name).join("blobs").join(&digest[..2]).join(digest));
        files.iter().filter_map(|file| file.metadata().ok()).all(|facts| facts.modified().unwrap() < soon)
    });
}

#[test]
fn no_server_returns_the_files_of_a_deleted_job_by_their_digests() {
    let (cluster, runtime) = (TestCluster::of_three(), Runtime::new().unwrap());
    cluster.start_worker("w1");
    let (token, input) = (limited_tenant(&cluster), "a".repeat(50_000));
    std::fs::write(cluster.path("input"), &input).unwrap();
    let as_red =
        |arguments: &[&str]| Ran::of(cluster.command(arguments).env("GREY_TOKEN", &token).output().unwrap());
    let run = || {
        as_red(&["run", "--stdin", "input", "--out", "out", "--", "sh", "-c", "tr a b >out; echo password"])
    };
    let_lead(&cluster, "s1");
    assert_eq!((run().status, inputs_bytes(&cluster)), (0, input.len()));
    let digests =
        [&input, &input.replace('a', "b"), "password\n"].map(|text| Digest::of(text.as_bytes()).to_string());
    let all_answer = |expected: Result<(), ErrorCode>| {
        for reader in (1..=3).flat_map(|server| [client(&cluster, server, &token), cluster.client(server)]) {
            let read = |digest: &String| runtime.block_on(reader.call(calls::get_blob(digest))).map(drop);
            assert_eq!(
                digests.each_ref().map(|digest| read(digest).map_err(|error| code(&error))),
                [expected; 3]
            );
        }
    };
    let keep = |task| runtime.block_on(client(&cluster, 1, &token).call(calls::keep_outputs_as_blobs(task)));
    keep("t1").unwrap();
    all_answer(Ok(()));
    // When: another server deletes the job, and the first one, which knew the files, leads again.
    let_lead(&cluster, "s2");
    all_answer(Ok(()));
    assert_eq!(as_red(&["job", "delete", "j1"]).status, 0);
    all_answer(Err(ErrorCode::NotFound));
    let_lead(&cluster, "s1");
    all_answer(Err(ErrorCode::NotFound));
    assert_eq!((code(&keep("t1").unwrap_err()), inputs_bytes(&cluster)), (ErrorCode::NotRetained, 0));
    let rerun = as_red(&["job", "rerun", "j1", "--all"]);
    assert!(rerun.status != 0 && rerun.errors.contains("j1 is deleted"), "{rerun:?}");
    // The same files of a new job are its own.
    assert_eq!(run().status, 0);
    keep("t2").unwrap();
    all_answer(Ok(()));
}
