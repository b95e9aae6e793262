//! The first requests to a server or a local cluster that is starting.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use grey_api::{Capacity, Client, ClusterStatus, ErrorCode, Trust};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, free_port, runtime, wait_until};

/// A server that ends with the test.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn valid_token_is_never_refused_while_server_starts() {
    let home = Home::new();
    let address = format!("127.0.0.1:{}", free_port());
    let (data, place) = (home.path("s1"), ["--name", "s1", "--listen", &address, "--advertise", &address]);
    let data_dir = ["--data-dir", data.to_str().unwrap()];
    let made = home.grey(&[&["cluster", "init"][..], &place, &data_dir].concat());
    assert_eq!(made.status, 0, "{}", made.errors);
    let token = std::fs::read_to_string(data.join("operator.token")).unwrap().trim().to_owned();
    let trust = Trust::from_pem(&std::fs::read(data.join("ca.pem")).unwrap()).unwrap();
    let client = Client::new(format!("https://{address}").parse().unwrap(), Some(token));
    let client = client.with_trust(trust).with_retries(None);
    // The founding entries follow the start, and a restarted server has to apply its log.
    for start in ["first", "second"] {
        let mut command = home.command(&[&["server"][..], &place, &data_dir].concat());
        let _server = Server(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let begun = Instant::now();
        loop {
            assert!(begun.elapsed() < Duration::from_secs(60), "the {start} start takes too long");
            let Err(refused) = runtime().block_on(client.get::<ClusterStatus>("/v1/cluster")) else { break };
            if let Some(problem) = refused.problem() {
                assert_eq!(problem.code, ErrorCode::Unavailable, "{start}: {problem:?}");
                assert!(problem.retry_after_ms.is_some(), "{start}: {problem:?}");
            }
        }
    }
}

#[test]
fn first_answer_of_a_local_cluster_has_the_worker_of_this_start() {
    let home = Home::new();
    for zone in ["a", "b", "c"] {
        let mut command =
            home.command(&["dev", "--label", &format!("zone={zone}"), "--listen", "127.0.0.1:0"]);
        command.arg("--data-dir").arg(home.data());
        let _cluster = Server(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        // The socket exists early in the start, so the request waits there for the first possible answer.
        let mut first = None;
        wait_until("the local cluster answers", || {
            first = home.get::<Capacity>("/v1/capacity").ok();
            first.is_some()
        });
        let workers = first.unwrap().workers;
        assert_eq!(Vec::from_iter(workers.iter().map(|equal| &equal.labels["zone"])), [zone]);
    }
}
