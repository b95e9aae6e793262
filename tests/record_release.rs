//! Records work with the binary of a release, for the tests of `tests/compat/work.rs`. `tests/compat/README.md` says
//! when and how to run this.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use bazel_remote_apis::build::bazel::remote::execution::v2::content_addressable_storage_client::ContentAddressableStorageClient;
use bazel_remote_apis::build::bazel::remote::execution::v2::execution_client::ExecutionClient;
use bazel_remote_apis::build::bazel::remote::execution::v2::{
    Action, BatchUpdateBlobsRequest, Command, Digest, Directory, ExecuteRequest, FileNode,
    batch_update_blobs_request,
};
use grey_testkit::RunsGrey;
use grey_testkit::bucket::TestBucket;
use grey_testkit::cluster::TestCluster;
use grey_testkit::shell::with_slurm_commands;
use grey_testkit::{runtime, wait_until};
use prost::Message;
use serde_json::{Value, json};
use tonic::Request;

const WORKER_FLAGS: [&str; 10] = [
    "--label",
    "zone=a",
    "--device",
    "gpu=2",
    "--device",
    "fpga=1",
    "--mount",
    "data=/usr/share",
    "--cpus",
    "2",
];

fn founded(cluster: TestCluster) -> TestCluster {
    cluster.init();
    let cluster = cluster.led();
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.args(WORKER_FLAGS);
    cluster.spawn("w1", worker);
    wait_until("the worker is there", || cluster.workers() == 1);
    cluster
}

/// Runs commands that can call the functions of `work.sh`.
fn shell(cluster: &TestCluster, commands: &str) -> String {
    let script = format!("{}\n{commands}", include_str!("compat/work.sh"));
    with_slurm_commands(&mut cluster.command_of(Path::new("bash"), &[]), &script)
}

/// Stops the server, and packs its directory, `files`, and `facts` as `recorded.json`.
fn pack(cluster: &TestCluster, name: &str, files: &str, mut facts: Value) {
    cluster.terminate("s1");
    facts["now_s"] = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() + 120).into();
    std::fs::write(cluster.path("recorded.json"), facts.to_string()).unwrap();
    let archive = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.tar.zst"));
    // Without its caches, the worker has to fetch what the server has stored.
    let tar = "tar -c --sort=name --numeric-owner --exclude 'w1/*/*'";
    shell(cluster, &format!("{tar} s1 recorded.json {files} | zstd -19 -qf -o {archive:?}"));
    println!("{}", archive.display());
}

/// Executes an action of Bazel that writes a word and its input to the file `out`. Returns the name of its operation.
async fn execute(cluster: &TestCluster, word: &str, waits: bool) -> String {
    let id = cluster.json(&["cluster", "root"])["cluster"].as_str().unwrap().parse().unwrap();
    let channel = grey_testkit::channel::connect((id, &cluster.join()), None).await.unwrap();
    let token = std::fs::read_to_string(cluster.path("operator.token")).unwrap();
    fn call<T>(token: &str, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", format!("Bearer {}", token.trim()).parse().unwrap());
        request
    }
    let mut requests = Vec::new();
    let mut put = |data: Vec<u8>| {
        let hash = grey_proof::Digest::of(&data).to_string();
        let digest = Some(Digest { hash, size_bytes: data.len().try_into().unwrap() });
        requests.push(batch_update_blobs_request::Request { digest: digest.clone(), data, compressor: 0 });
        digest
    };
    let input = FileNode { name: "in".to_owned(), digest: put(b"input\n".to_vec()), ..Default::default() };
    let command = Command {
        arguments: vec!["/bin/sh".to_owned(), "-c".to_owned(), format!("echo {word} | cat - in >out")],
        output_paths: vec!["out".to_owned()],
        ..Default::default()
    };
    let action = Action {
        command_digest: put(command.encode_to_vec()),
        input_root_digest: put(Directory { files: vec![input], ..Default::default() }.encode_to_vec()),
        ..Default::default()
    };
    let action = ExecuteRequest { action_digest: put(action.encode_to_vec()), ..Default::default() };
    let blobs = call(&token, BatchUpdateBlobsRequest { requests, ..Default::default() });
    ContentAddressableStorageClient::new(channel.clone()).batch_update_blobs(blobs).await.unwrap();
    let mut operations =
        ExecutionClient::new(channel).execute(call(&token, action)).await.unwrap().into_inner();
    let queued = operations.message().await.unwrap().unwrap();
    assert!(!queued.done, "{queued:?}");
    while waits && operations.message().await.unwrap().is_some() {}
    queued.name
}

#[test]
fn record_cached_results_and_waiting_jobs() {
    let cluster = founded(TestCluster::new(1));
    // A task with `verify` needs a second worker.
    cluster.start_worker("w2");
    wait_until("both workers are there", || cluster.workers() == 2);
    shell(&cluster, "run_cached");
    let gpu_output = shell(&cluster, "grey run --cache --gpu 1 -- cat /proc/sys/kernel/random/uuid");
    shell(&cluster, "run_watched; grey cluster root --json >root.json");
    let reader_output = shell(&cluster, "run_reader");
    let environment_job = shell(&cluster, "run_with_environment");
    let cached_operation = runtime().block_on(execute(&cluster, "cached", true));
    cluster.terminate("w1");
    cluster.terminate("w2");
    wait_until("the workers are gone", || cluster.workers() == 0);
    shell(&cluster, "submit_waiting");
    let facts = json!({
        "server": cluster.join(),
        "gpu_output": gpu_output,
        "reader_output": reader_output,
        "environment_job": environment_job.trim(),
        "cached_operation": cached_operation,
        "waiting_operation": runtime().block_on(execute(&cluster, "waiting", false)),
    });
    let inputs = "cached.yaml watched.yaml project lines.txt table.csv tree.tar image.tar";
    pack(&cluster, "work", &format!("w1 expected root.json *.bundle watched {inputs}"), facts);
}

#[test]
fn record_bucket() {
    let bucket = TestBucket::start().expect("recording needs the store");
    let cluster = TestCluster::new(1);
    cluster.set_variables(bucket.variables("content"));
    let cluster = founded(cluster);
    shell(&cluster, "run_with_bucket");
    let keys = bucket.keys_with("content/");
    keys.iter().for_each(|key| bucket.save(key, &cluster.path("objects").join(key)));
    pack(&cluster, "bucket", "objects", json!({ "keys": keys }));
}
