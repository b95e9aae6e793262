//! Spans of several processes make one trace.

use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::collector::Collector;
use grey_testkit::{finish, require, wait_until};

use super::leader;

/// A trace that another program started.
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "b7ad6b7169203331";

#[test]
fn forwarded_request_is_one_trace_and_worker_exports_attempt_span() {
    if !require("curl") {
        return;
    }
    // Given: two servers and a worker that export their spans.
    let (collector, cluster) = (Collector::new(), TestCluster::new(2));
    let telling = |mut command: Command| {
        command.env("GREY_TRACES_ENDPOINT", collector.endpoint());
        command
    };
    cluster.init();
    cluster.spawn("s1", telling(cluster.server_command(1, None)));
    wait_until("the first server leads", || leader(&cluster).is_some());
    let token = cluster.token("server");
    cluster.spawn("s2", telling(cluster.server_command(2, Some(&token))));
    wait_until("two vote", || cluster.voters() == 2);
    let token = cluster.token("worker");
    cluster.spawn("w1", telling(cluster.worker_command("w1", Some(&token))));
    wait_until("the worker is there", || cluster.workers() == 1);
    // When: the follower receives a request that belongs to a trace.
    let follower = if leader(&cluster).as_deref() == Some("s1") { 2 } else { 1 };
    let token = std::fs::read_to_string(cluster.path("operator.token")).unwrap();
    let asking = Command::new("curl")
        .args(["-sS", "--fail-with-body", "--cacert"])
        .arg(cluster.path("ca.pem"))
        .args(["-H", &format!("Authorization: Bearer {}", token.trim())])
        .args(["-H", &format!("traceparent: 00-{TRACE}-{PARENT}-01")])
        .args(["-H", "Content-Type: application/json", "-d", "{\"command\":[\"true\"]}"])
        .arg(format!("{}/v1/tasks", cluster.address(follower)))
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let ran = finish(asking);
    assert_eq!(ran.status, 0, "{}{}", ran.text, ran.errors);
    // Then: both servers' spans are in the trace, the leader's below the other's.
    let of_trace = || -> Vec<_> {
        collector.named("POST /v1/tasks").into_iter().filter(|told| told.trace() == TRACE).collect()
    };
    wait_until("both are told", || of_trace().len() == 2);
    let (asked, led): (Vec<_>, Vec<_>) = of_trace().into_iter().partition(|told| told.parent() == PARENT);
    assert_eq!((asked.len(), led.len()), (1, 1));
    assert_eq!(led[0].parent(), asked[0].id());
    assert_eq!(asked[0].teller("grey.node.name"), Some(format!("s{follower}")));
    assert_ne!(led[0].teller("grey.node.name"), asked[0].teller("grey.node.name"));
    wait_until("the attempt is told", || {
        collector.named("attempt").iter().any(|told| {
            let names = (told.teller("grey.role"), told.teller("grey.node.name"));
            told.has("grey.task", "t1") && names == (Some("worker".to_owned()), Some("w1".to_owned()))
        })
    });
}

#[test]
fn job_of_a_verification_has_a_span() {
    let (collector, cluster) = (Collector::new(), TestCluster::new(1));
    cluster.init();
    let mut server = cluster.server_command(1, None);
    server.env("GREY_TRACES_ENDPOINT", collector.endpoint());
    cluster.spawn("s1", server);
    wait_until("the server leads", || leader(&cluster).is_some());
    cluster.start_worker("w1");
    cluster.start_worker("w2");
    wait_until("the workers are there", || cluster.workers() == 2);
    cluster.ok(&["run", "true"]);
    cluster.ok(&["task", "verify", "t1", "--wait"]);
    wait_until("the span arrives", || collector.named("job").iter().any(|span| span.has("grey.job", "j2")));
}
