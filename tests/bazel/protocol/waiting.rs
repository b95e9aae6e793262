//! Actions without a client, and actions without a worker.

use grey_api::{JobRequest, calls};
use grey_testkit::RunsGrey;
use serde_json::{from_value, json};

use super::*;

#[tokio::test]
async fn job_is_cancelled_only_if_nobody_waits_for_it_or_for_an_equal_one() {
    let cluster = TestCluster::of_three();
    let follower =
        (1..=3).find(|number| cluster.node(&format!("s{number}")).unwrap()["leads"] != true).unwrap();
    let api = cluster.client(follower);
    let submit = async |program: &str, timeout: &str| {
        let job = json!({ "labels": { JobRequest::CLIENT_TIMEOUT_LABEL: timeout }, "tasks": [{ "command": [program], "cache": "always" }] });
        api.call(calls::submit_job(&from_value(job).unwrap(), None)).await
    };
    assert!(submit("a", "soon").await.is_err());
    for (program, timeout) in [("a", "5s"), ("a", "5s"), ("b", "7s")] {
        submit(program, timeout).await.unwrap();
    }
    let state = async |job| api.call(calls::get_job(job)).await.unwrap().state;
    let cancelled = async |job| {
        let polls = async {
            while state(job).await != "cancelled" {
                tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            }
        };
        tokio::time::timeout(grey_testkit::patience(), polls).await.unwrap();
    };
    tokio::select! {
        status = api.call(calls::get_task("t2").wait_ms(60_000)) => panic!("{status:?}"),
        () = cancelled("j3") => assert_ne!(state("j1").await, "cancelled"),
    }
    cancelled("j2").await;
    cancelled("j1").await;
}

#[tokio::test]
async fn action_without_a_worker_fails_with_the_reason_unless_a_pool_suits_it() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker has joined", || cluster.workers() == 1);
    let client = Client::of_tenant(&cluster, "astro").await;
    let shape = json!({ "cpu_millicores": 8_000, "memory_bytes": 1u64 << 34, "labels": { "pool": "zero" } });
    let pools = json!({ "pools": [{ "name": "zero", "shape": shape, "available": 1, "starting": 0 }] });
    cluster.client(1).call(calls::report_pools(&from_value(pools).unwrap())).await.unwrap();
    let start = async |pool, timeout| {
        let properties = [("label-pool", pool), ("worker_timeout", timeout)]
            .map(|(name, value): (&str, &str)| platform::Property { name: name.into(), value: value.into() });
        let action = Action {
            command_digest: client.put(&script("true", &[]).encode_to_vec()).await,
            input_root_digest: Some(digest(b"")),
            platform: Some(Platform { properties: properties.into() }),
            ..Default::default()
        };
        let action_digest = client.put(&action.encode_to_vec()).await;
        client.start(&ExecuteRequest { action_digest, ..Default::default() }).await.unwrap()
    };
    let (_scaled, mut hopeless) = (start("zero", "1ms").await, start("nowhere", "2s").await);
    let name = hopeless.message().await.unwrap().unwrap().name;
    let status = ending(hopeless).await.status.unwrap();
    assert!(
        status.code == Code::FailedPrecondition as i32 && status.message.contains("nowhere"),
        "{status:?}"
    );
    let [scaled, hopeless] = ["j1", "j2"].map(|job| cluster.json(&["job", "status", job]));
    assert!(scaled["state"] != "cancelled" && hopeless["state"] == "cancelled");
    assert_eq!(scaled["labels"][JobRequest::CLIENT_TIMEOUT_LABEL], "30s");
    // At this code, a client that comes back to a cancelled action sends it again.
    assert_eq!(client.wait(name).await.message().await.unwrap_err().code(), Code::NotFound);
}
