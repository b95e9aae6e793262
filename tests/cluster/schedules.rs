//! Schedules while the leader changes.

use std::collections::BTreeSet;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

use super::leader;

/// The missed runs, one for each hour.
const RUNS: usize = 30;

/// The jobs of the schedule that have ended, oldest first.
fn ended(cluster: &TestCluster) -> Vec<serde_json::Value> {
    let mut jobs = cluster.rows(&["job", "list", "--schedule", "report", "--limit", "0"]);
    jobs.retain(|job| job["ended"] == true);
    jobs.reverse();
    jobs
}

#[test]
fn each_due_time_has_one_run_while_leaders_are_killed() {
    let cluster = TestCluster::of_three();
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let since = format!("{RUNS}h");
    let mut create = vec!["schedule", "create", "report", "--cron", "@hourly", "--since", &since];
    create.extend(["--missed", "all", "--", "sh", "-c", "echo $GREY_DUE"]);
    let created = cluster.grey(&create);
    assert_eq!(created.status, 0, "{}", created.errors);
    for killed_after in [RUNS / 4, RUNS / 2] {
        wait_until("some runs have ended", || ended(&cluster).len() >= killed_after);
        assert!(ended(&cluster).len() < RUNS, "no run is left for the next leader");
        let killed = leader(&cluster).unwrap();
        cluster.kill_9(&killed);
        wait_until("another server leads", || leader(&cluster).is_some_and(|leader| leader != killed));
        cluster.start_server(&killed);
    }
    wait_until("all missed runs have ended", || ended(&cluster).len() >= RUNS);
    let due: Vec<String> = ended(&cluster)
        .iter()
        .map(|job| {
            let logs = cluster.grey(&["task", "logs", job["first_task"].as_str().unwrap()]);
            assert_eq!(logs.status, 0, "{}", logs.errors);
            logs.text.trim().to_owned()
        })
        .collect();
    let different: BTreeSet<&String> = due.iter().collect();
    assert!(due.is_sorted() && different.len() == due.len(), "{due:?}");
    assert!(due.iter().all(|due| due.ends_with(":00:00.000Z")), "{due:?}");
    // None is missing: each is an hour after the one before.
    let hours: Vec<u32> = due.iter().map(|due| due[11..13].parse().unwrap()).collect();
    assert!(hours.windows(2).all(|pair| (pair[0] + 1) % 24 == pair[1]), "{due:?}");
    wait_until("all servers have the same state", || cluster.states_agree(3));
}
