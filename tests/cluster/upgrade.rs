//! Two versions side by side. Servers simulate the earlier one with a limit for their feature level.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;
use serde_json::Value;

const NEW: u64 = grey_core::NEWEST_FEATURE_LEVEL as u64;
const EARLIER: u16 = grey_core::RELEASED_LEVEL;

fn level(cluster: &TestCluster) -> Value {
    cluster.json(&["cluster", "status"])["feature_level"].clone()
}

fn understood(cluster: &TestCluster, server: &str) -> Option<u64> {
    cluster.node(server)?["feature_level"].as_u64()
}

#[test]
fn rolling_upgrade_keeps_cluster_working_and_prevents_downgrade() {
    // Given: servers of the earlier version.
    let cluster = TestCluster::of_three_that_understand(EARLIER);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    wait_until("every server has said what it runs", || {
        ["s1", "s2", "s3"].into_iter().all(|server| understood(&cluster, server) == Some(EARLIER.into()))
    });
    assert_eq!(understood(&cluster, "w1"), Some(NEW));
    // When: they become the new version one at a time, with both side by side meanwhile.
    cluster.set_limit(None);
    for server in ["s1", "s2", "s3"] {
        // Then: the level cannot rise.
        let nothing = cluster.grey(&["cluster", "upgrade"]);
        assert_eq!(nothing.status, 0, "{}", nothing.errors);
        let named = format!("nothing was changed: these servers run an earlier version: {server}");
        assert!(nothing.errors.contains(&named), "{}", nothing.errors);
        assert!(cluster.grey(&["node", "list"]).text.contains(&format!(", level {EARLIER} ")));
        cluster.terminate(server);
        cluster.start_server(server);
        wait_until("it is the new version", || understood(&cluster, server) == Some(NEW));
        let ran = cluster.grey(&["run", "--", "echo", server]);
        assert_eq!((ran.status, ran.text.trim()), (0, server), "{}", ran.errors);
    }
    assert_eq!(level(&cluster), EARLIER);
    let status = cluster.grey(&["cluster", "status"]);
    assert!(status.text.contains("`grey cluster upgrade` puts it in force"), "{}", status.text);
    // Then: the operator can enable the features of the new version.
    let raised = cluster.json(&["cluster", "upgrade"]);
    assert_eq!(
        (raised["before"].as_u64(), raised["feature_level"].as_u64()),
        (Some(EARLIER.into()), Some(NEW))
    );
    wait_until("all servers have the same state", || cluster.states_agree(3));
    // When: a server goes back to the earlier version.
    cluster.terminate("s3");
    cluster.set_limit(Some(EARLIER));
    let back = cluster.server_command(3, None).output().unwrap();
    // Then: it ends with the reason, and the cluster is not affected.
    let errors = String::from_utf8_lossy(&back.stderr);
    assert_eq!(back.status.code(), Some(1), "{errors}");
    assert!(errors.contains(&format!("understands up to {EARLIER}; install a newer version")), "{errors}");
    cluster.set_limit(None);
    cluster.start_server("s3");
    wait_until("all servers have the same state", || cluster.states_agree(3));
}

#[test]
fn server_refuses_a_limit_at_a_level_that_is_only_replayed() {
    let cluster = TestCluster::new(1);
    cluster.init();
    cluster.set_limit(Some(grey_core::OLDEST_SERVED_LEVEL - 1));
    let ran = cluster.server_command(1, None).output().unwrap();
    let errors = String::from_utf8_lossy(&ran.stderr);
    assert!(!ran.status.success() && errors.contains("write 37 or more"), "{errors}");
}

#[test]
fn new_cluster_starts_at_newest_feature_level_and_enforces_quota() {
    let cluster = TestCluster::new(1);
    cluster.init();
    cluster.start_server("s1");
    let first =
        std::iter::repeat_with(|| cluster.try_json(&["cluster", "status"])).take(1_000).flatten().next();
    assert_eq!(first.unwrap()["feature_level"], NEW, "already in its first answer");
    assert!(!cluster.said("s1").contains("before-level"), "a new cluster needs no copy");
    let set = cluster.json(&["tenant", "quota", "default", "--queued", "3", "--rate", "2", "--burst", "4"]);
    assert_eq!(
        (set["quota"]["queued_tasks"].as_u64(), set["quota"]["rate"]["burst_tasks"].as_u64()),
        (Some(3), Some(4))
    );
    let many = |count: u32| {
        let task = serde_json::json!({ "name": "t", "command": ["true"], "count": count });
        let job = serde_json::json!({ "version": 1, "name": "many", "task": [task] });
        let path = cluster.path(&format!("{count}.json"));
        std::fs::write(&path, job.to_string()).unwrap();
        cluster.grey(&["submit", path.to_str().unwrap(), "--json"])
    };
    // There is no worker: everything waits. `admission` checks the refusal of more.
    assert_eq!(many(3).status, 0);
    // Omitted values stay; `none` removes a limit.
    let changed = cluster.json(&["tenant", "quota", "default", "--queued", "none", "--weight", "2000"]);
    assert_eq!((changed["weight_milli"].as_u64(), changed["quota"].get("queued_tasks")), (Some(2_000), None));
    let refused = many(5);
    assert_eq!(refused.status, 3, "{}", refused.errors);
    assert!(refused.errors.contains("the tenant may submit 4 at once"), "{}", refused.errors);
    // A command without changes is wrong usage.
    let nothing = cluster.grey(&["tenant", "quota", "default"]);
    assert_eq!(nothing.status, 2, "{}", nothing.errors);
    let unknown = cluster.grey(&["tenant", "quota", "nobody", "--queued", "1"]);
    assert!(unknown.status != 0 && unknown.errors.contains("nobody"), "{}", unknown.errors);
}
