//! A server that was down for so long that the others have dropped log entries that it lacks.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

use super::leader;

#[test]
fn server_installing_snapshot_also_gets_history_of_ended_jobs() {
    // Given: a server is away while a job runs to its end and the log is dropped behind it.
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let away = ["s2", "s3"].into_iter().find(|name| Some((*name).to_owned()) != leader(&cluster)).unwrap();
    cluster.terminate(away);
    let ran = cluster.grey(&["run", "--", "sh", "-c", "echo while it was away"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let job = cluster.rows(&["job", "list"])[0]["id"].as_str().unwrap().to_owned();
    cluster.fill_log();
    // When: it is back.
    cluster.start_server(away);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    assert!(cluster.said(away).contains("installed a snapshot"), "{}", cluster.said(away));
    // Then: it serves that job with its proof as any other server does, even if its history is not complete yet, and also
    // after a restart.
    let asked = |what: &str| {
        let transferred = cluster.grey(&["cluster", "transfer", away]);
        assert_eq!(transferred.status, 0, "{}", transferred.errors);
        let listed = cluster.rows(&["job", "list", "--limit", "0"]);
        assert!(listed.iter().any(|listed| listed["id"] == job.as_str()), "{what}: {job} is not listed");
        let shown = cluster.grey(&["job", "status", &job]);
        assert_eq!(shown.status, 0, "{what}: {}", shown.errors);
        let logs = cluster.grey(&["job", "logs", &job]);
        assert!(logs.text.contains("while it was away"), "{what}: {}", logs.errors);
        let proof = cluster.path("proof.json");
        let taken = cluster.grey(&["job", "proof", &job, "--out", proof.to_str().unwrap()]);
        assert_eq!(taken.status, 0, "{what}: {}", taken.errors);
    };
    asked("at once");
    wait_until("its history is complete", || cluster.said(away).contains("history backfill is complete"));
    // Without a checkpoint after the backfill, a crash would discard it.
    cluster.kill_9(away);
    cluster.start_server(away);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    asked("after a start");
    assert_eq!(cluster.said(away).matches("history backfill is complete").count(), 1);
}

/// Several times the size of a message. `.ci/nightly` sets a larger one with `GREY_TEST_STATE_MIB`.
fn state_mib() -> u64 {
    std::env::var("GREY_TEST_STATE_MIB").ok().and_then(|mib| mib.parse().ok()).unwrap_or(48)
}

#[test]
fn server_catches_up_with_large_state_during_leader_change() {
    // Given: a server is away while the state grows far beyond the size of a message.
    let cluster = TestCluster::of_three();
    let away = ["s2", "s3"].into_iter().find(|name| Some((*name).to_owned()) != leader(&cluster)).unwrap();
    cluster.terminate(away);
    cluster.fill_state(state_mib());
    let term = || cluster.try_json(&["cluster", "status"]).and_then(|status| status["term"].as_u64());
    let before = term();
    // When: it is back, and jobs come in meanwhile.
    cluster.start_server(away);
    wait_until("it fetches a snapshot", || cluster.said(away).contains("fetching a snapshot"));
    cluster.fill_state(4);
    assert_eq!(term(), before, "the leader has the time to lead");
    let other = ["s1", "s2", "s3"]
        .into_iter()
        .find(|name| *name != away && Some((*name).to_owned()) != leader(&cluster))
        .unwrap();
    let transferred = cluster.grey(&["cluster", "transfer", other]);
    assert_eq!(transferred.status, 0, "{}", transferred.errors);
    cluster.fill_state(4);
    // Then: it has everything, and can lead.
    wait_until("all servers have the same state", || cluster.states_agree(3));
    assert!(cluster.said(away).contains("installed a snapshot"), "{}", cluster.said(away));
    wait_until("it leads", || {
        cluster.grey(&["cluster", "transfer", away]);
        leader(&cluster).as_deref() == Some(away)
    });
    cluster.fill_state(1);
}
