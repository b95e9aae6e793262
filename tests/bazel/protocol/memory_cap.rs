//! Input beyond the limits, through both APIs, at a server that has 1 GiB of memory.

use std::time::Duration;

use bazel_remote_apis::build::bazel::remote::execution::v2::*;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use grey_api::{ErrorCode, Problem};
use grey_testkit::cluster::TestCluster;
use grey_testkit::machine::within;
use grey_testkit::{patience, wait_until};
use prost::Message;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::{Client, ExecutionClient, Storage, digest, script};

const JSON: &str = "application/json";

/// A cluster whose server aborts if it allocates more than 1 GiB.
fn capped() -> TestCluster {
    let cluster = TestCluster::new(1);
    cluster.init();
    let cap = ["sh", "-c", "ulimit -d 1048576 && exec \"$@\"", "sh"];
    cluster.spawn("s1", within(&cap, &cluster.server_command(1, None)));
    wait_until("the server leads", || cluster.node("s1").is_some_and(|node| node["leads"] == true));
    cluster
}

struct Tenant {
    grpc: Client,
    http: grey_api::Client,
}

impl Tenant {
    async fn new(cluster: &TestCluster, name: &str) -> Tenant {
        let grpc = Client::of_tenant(cluster, name).await;
        Tenant { http: cluster.client_with(1, Some(&grpc.token)).with_retries(None), grpc }
    }

    async fn upload(&self, content: Vec<u8>) -> Digest {
        let stored = self.http.post_blob(content.into()).await.unwrap();
        Digest { hash: stored.digest, size_bytes: stored.size_bytes as i64 }
    }

    async fn action(&self, command: &Digest, root: Digest) -> Digest {
        let action = Action {
            command_digest: Some(command.clone()),
            input_root_digest: Some(root),
            ..Default::default()
        };
        self.upload(action.encode_to_vec()).await
    }

    /// Succeeds once the action is queued.
    async fn execute(&self, action: &Digest) -> Result<(), Status> {
        let request =
            self.grpc.call(ExecuteRequest { action_digest: Some(action.clone()), ..Default::default() });
        let mut operations =
            ExecutionClient::new(self.grpc.channel.clone()).execute(request).await?.into_inner();
        let first = operations.message().await?.unwrap();
        assert!(!first.done, "{first:?}");
        Ok(())
    }

    async fn post(&self, path: &str, body: impl Into<Bytes>) -> Result<Value, Problem> {
        self.http.post_bytes(path, JSON, body.into(), None).await.map_err(|error| error.into_problem())
    }

    /// Submits jobs for as long as some work takes. None may be refused.
    async fn is_served_during<T>(&self, work: impl Future<Output = T>) -> T {
        let submit = async || self.post("/v1/tasks", r#"{"executor":"noop"}"#).await.unwrap();
        let submissions = async {
            loop {
                submit().await;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        let done = tokio::select! {
            done = tokio::time::timeout(patience(), work) => done.unwrap(),
            never = submissions => never,
        };
        submit().await;
        done
    }
}

#[tokio::test]
async fn messages_beyond_their_limits_are_refused_while_another_tenant_is_served() {
    let cluster = capped();
    let (red, blue) = (Tenant::new(&cluster, "red").await, Tenant::new(&cluster, "blue").await);
    let (command, empty) = (red.upload(script("true", &[]).encode_to_vec()).await, digest(b""));
    let with_root = async |root| red.action(&command, red.upload(root).await).await;
    let with_command = async |command| red.action(&red.upload(command).await, empty.clone()).await;
    // Each level names the one below 100 times.
    let multiplied = async |mut below: Directory, levels| {
        for _ in 0..levels {
            let digest = Some(red.upload(below.encode_to_vec()).await);
            let directories =
                (100..200).map(|name| DirectoryNode { name: format!("{name}"), digest: digest.clone() });
            below = Directory { directories: directories.collect(), ..Default::default() };
        }
        with_root(below.encode_to_vec()).await
    };
    let link =
        |name| SymlinkNode { name: format!("{name}"), target: "b".repeat(4_000), node_properties: None };
    let links = Directory { symlinks: (100..150).map(link).collect(), ..Default::default() };
    let output_paths = (0..5_000).map(|name| format!("{name}")).collect();
    let outputs = Command { working_directory: "d".repeat(1 << 20), output_paths, ..script("true", &[]) };
    let cases = [
        (with_root([0x0a, 0].repeat(2_000_000)).await, 1, "the Directory has more than 1000000 entries"),
        (with_root([0x0a, 0].repeat(12_000_000)).await, 6, "the Directory has more than 1000000 entries"),
        (with_command([0x0a, 1, b'a'].repeat(16_000_000)).await, 32, "the limit is 4194304"),
        (with_root([0x0a, 0].repeat(1_000_000)).await, 1, "the 341 MiB of memory"),
        (with_command([0x0a, 0].repeat(250_001)).await, 1, "the Command has more than 250000 entries"),
        (with_command(outputs.encode_to_vec()).await, 4, "the paths of the Command"),
        (red.upload([0x52, 2, 0x0a, 0].repeat(2_000)).await, 4, "the Action has more than 1024 entries"),
        (multiplied(links.clone(), 5).await, 4, "more than 1000000 files"),
        (multiplied(links, 2).await, 4, "more than 256 MiB"),
    ];
    let calls =
        cases.iter().flat_map(|case| std::iter::repeat_n(case, case.1)).map(async |(action, _, reason)| {
            let status = red.execute(action).await.unwrap_err();
            assert!(
                status.code() == Code::InvalidArgument && status.message().contains(reason),
                "{reason}: {status}"
            );
        });
    blue.is_served_during(join_all(calls)).await;

    let long = Digest { hash: "a".repeat(5 << 20), size_bytes: 1 };
    for (blob_digests, reason) in
        [(vec![Digest::default(); 100_001], "more than 100000 entries"), (vec![long], "the limit is 4194304")]
    {
        let request = red.grpc.call(FindMissingBlobsRequest { blob_digests, ..Default::default() });
        let status = Storage::new(red.grpc.channel.clone()).find_missing_blobs(request).await.unwrap_err();
        assert!(status.message().contains(reason), "{status}");
    }

    let file =
        |name| FileNode { name: format!("{name:030}"), digest: Some(command.clone()), ..Default::default() };
    let project = Directory { files: (0..20_000).map(file).collect(), ..Default::default() };
    red.execute(&with_root(project.encode_to_vec()).await).await.unwrap();
    eprintln!("the server's peak: {} MiB", cluster.peak_memory_mib("s1"));
}

#[tokio::test]
async fn documents_beyond_their_limits_are_refused_while_another_tenant_is_served() {
    let cluster = capped();
    let (red, blue) = (Tenant::new(&cluster, "red").await, Tenant::new(&cluster, "blue").await);
    let tasks = format!("[{}{{}}]", "{},".repeat(1_000_000));
    let list = red.upload(format!("[{}0]", "0,".repeat(12_000_000)).into()).await;
    let items =
        json!({ "command": ["true"], "items": { "digest": list.hash, "size_bytes": list.size_bytes } });
    let mut followers = vec![json!({ "items_after": ["a"] }); 2_000];
    followers.push(json!({ "name": "a", "first_item": 0, "columns": ["c".repeat(1 << 20)] }));
    let cases = [
        ("/v1/tasks", tasks.clone(), "so many values"),
        ("/v1/jobs", format!(r#"{{"tasks":{tasks}}}"#), "so many values"),
        ("/v1/tasks", items.to_string(), "line 1 of the list is longer"),
        ("/v1/tasks", json!(followers).to_string(), "inherit more than"),
        ("/v1/tasks", json!({ "count": "a".repeat(100_000) }).to_string(), "aaa…"),
        ("/v1/tasks/ended", json!({ "tasks": ["t1,".repeat(100_000)] }).to_string(), "more than 1000 tasks"),
        ("/v1/tasks/stream", " ".repeat(2 << 20), "line 1 is too long"),
    ];
    for (path, body, reason) in &cases {
        let problem = red.post(path, body.clone()).await.unwrap_err();
        assert!(problem.detail.contains(reason) && problem.retry_after_ms.is_none(), "{reason}: {problem:?}");
    }
    let at_once = cases.iter().cycle().take(4 * cases.len()).map(async |(path, body, reason)| {
        let Problem { detail, .. } = red.post(path, body.clone()).await.unwrap_err();
        assert!(detail.contains(reason) || detail.starts_with("memory_full"), "{reason}: {detail}");
    });
    blue.is_served_during(join_all(at_once)).await;

    let stranger = cluster.client_with(1, None).with_retries(None);
    let login = stranger.post::<_, Value>("/v1/login/root", &"a".repeat(200_000), None).await;
    assert_eq!(login.unwrap_err().into_problem().code, ErrorCode::TooLarge);

    // The share of a tenant holds 7 of these bodies, which never end.
    let begin = Bytes::from(vec![b' '; 15 << 20]);
    let stall = async |_| {
        let (sender, pieces) = tokio::sync::mpsc::channel(1);
        sender.send(Ok(begin.clone())).await.unwrap();
        red.http.post_pieces("/v1/jobs", JSON, pieces, None).await.unwrap_err().into_problem()
    };
    let mut stalled: FuturesUnordered<_> = (0..10).map(stall).collect();
    for problem in blue.is_served_during(stalled.by_ref().take(3).collect::<Vec<_>>()).await {
        assert!(problem.detail.starts_with("memory_full") && problem.retry_after_ms.is_some(), "{problem:?}");
    }
    let most: Vec<_> =
        (0..10_000).map(|number| json!({ "command": ["echo", format!("{number:0200}")] })).collect();
    assert_eq!(blue.post("/v1/tasks", json!(most).to_string()).await.unwrap()["tasks"], 10_000);
    eprintln!("the server's peak: {} MiB", cluster.peak_memory_mib("s1"));
}
