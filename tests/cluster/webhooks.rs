//! Webhooks of a cluster: another leader sends what the killed one could not.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::receiver::{Receiver, SECRET};
use grey_testkit::{free_port, wait_until};

use super::leader;

#[test]
fn next_leader_delivers_the_webhooks_of_a_killed_one() {
    // Given: 3 servers that allow a host, at which nobody listens.
    let cluster = TestCluster::founded(3);
    let port = free_port();
    let start = |number: usize, token: Option<&str>| {
        let mut command = cluster.server_command(number, token);
        command.env("GREY_WEBHOOK_ALLOW", format!("http://127.0.0.1:{port}"));
        cluster.spawn(&format!("s{number}"), command);
    };
    cluster.terminate("s1");
    start(1, None);
    wait_until("the first server leads", || leader(&cluster).is_some());
    for number in [2, 3] {
        let token = cluster.token("server");
        start(number, Some(&token));
        wait_until("the server votes", || cluster.voters() == number);
    }
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    std::fs::write(cluster.path("secret"), SECRET).unwrap();
    let file = cluster.path("secret");
    let set = ["secret", "set", "WEBHOOK_SECRET", "--from-file", file.to_str().unwrap()];
    cluster.ok(&set);
    let url = format!("http://127.0.0.1:{port}/hook");
    let ran = cluster.grey(&["run", "--notify", &url, "--", "true"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    wait_until("a request has failed", || {
        let job = cluster.try_json(&["job", "status", "j1"]);
        job.is_some_and(|job| job["webhook"]["failures"].as_u64() > Some(0))
    });

    // When: the leader is killed, and the receiver starts.
    let killed = leader(&cluster).unwrap();
    cluster.kill_9(&killed);
    let receiver = Receiver::new(port, &[]);

    // Then: another server delivers the webhook, and says so.
    wait_until("the webhook is delivered", || {
        cluster.try_json(&["job", "status", "j1"]).is_some_and(|job| job["webhook"]["state"] == "delivered")
    });
    let received = receiver.received();
    assert!(!received.is_empty() && received.iter().all(|request| request.id == received[0].id));
    assert_eq!(received[0].body["data"]["id"], "j1");
}
