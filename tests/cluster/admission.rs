//! Refusals of submissions, as a user sees them.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;

/// A client repeats a submission to a full queue for a minute. So this test begins before all others, by its name.
#[test]
fn full_queue_refuses_a_submission_with_its_limit() {
    let cluster = TestCluster::founded(1);
    let set = cluster.grey(&["tenant", "quota", "default", "--queued", "3"]);
    assert_eq!(set.status, 0, "{}", set.errors);
    let many = |count: u32| {
        let task = serde_json::json!({ "name": "t", "command": ["true"], "count": count });
        let job = serde_json::json!({ "version": 1, "name": "many", "task": [task] });
        let path = cluster.path(&format!("{count}.json"));
        std::fs::write(&path, job.to_string()).unwrap();
        cluster.grey(&["submit", path.to_str().unwrap(), "--json"])
    };
    // There is no worker: everything waits.
    assert_eq!(many(3).status, 0);
    let refused = many(1);
    assert_eq!(refused.status, 3, "{}", refused.errors);
    assert!(refused.errors.contains("the limit is 3"), "{}", refused.errors);
}
