//! Content in a bucket of a real store.

mod mock;
mod stores;

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::Duration;

use grey_api::{BlobParts, BlobRequest, ErrorCode, PartClient, PartError, calls};
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::bucket::TestBucket;
use grey_testkit::cluster::TestCluster;
use grey_testkit::python::installed;
use grey_testkit::switch::Weather;
use grey_testkit::{Ran, code, finish, repository, require, runtime, wait_until};

use super::uploads::{client, inputs_bytes, limited_tenant};

/// A `PYTHONPATH` with the client and its dependencies. The distribution's packages would serve only its own Python.
fn python_path() -> Option<OsString> {
    require("python3").then_some(())?;
    let dependencies = installed(&["cloudpickle==3.1.1"])?;
    Some(std::env::join_paths([repository().join("clients/python/src"), dependencies]).unwrap())
}

fn founded(bucket: &TestBucket, servers: usize) -> TestCluster {
    let cluster = TestCluster::new(servers);
    cluster.set_variables(bucket.variables("content"));
    cluster.init();
    cluster.led()
}

fn start_worker(cluster: &TestCluster) {
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
}

/// The token of a new tenant.
fn tenant(cluster: &TestCluster, name: &str) -> String {
    cluster.ok(&["tenant", "create", name]);
    cluster.grey(&["token", "create", name, "--role", "submitter", "-t", name]).text.trim().to_owned()
}

/// Writes the file `data` with content of 3 parts.
fn data(cluster: &TestCluster) -> Vec<u8> {
    let content: Vec<u8> = (0..4_500_000_u32).flat_map(u32::to_le_bytes).collect();
    std::fs::write(cluster.path("data"), &content).unwrap();
    content
}

/// A run that writes `data` and a letter to `results/out`.
fn copying(cluster: &TestCluster, letter: &str) -> Command {
    let script = format!("cat data > out; printf {letter} >> out; seq 5000");
    cluster.command(&[
        "run",
        "--in",
        "data",
        "--out",
        "out",
        "--results",
        "results",
        "--",
        "sh",
        "-c",
        &script,
    ])
}

fn has_copy(cluster: &TestCluster, ran: &Ran, expected: &[u8]) {
    assert!(ran.status == 0 && ran.text.ends_with("\n5000\n"), "{}", ran.errors);
    assert!(std::fs::read(cluster.path("results/out")).unwrap() == expected, "the result differs");
}

/// The size of the blobs on the disk of the first server.
fn bytes_on_disk(cluster: &TestCluster) -> u64 {
    let folders = std::fs::read_dir(cluster.path("s1/blobs")).unwrap().flatten();
    let blobs = folders.flat_map(|folder| std::fs::read_dir(folder.path()).into_iter().flatten().flatten());
    blobs.flat_map(|blob| blob.metadata()).map(|facts| facts.len()).sum()
}

#[test]
fn content_bypasses_the_servers_and_leaves_the_bucket_with_its_job() {
    let Some(bucket) = TestBucket::start() else { return };
    let cluster = founded(&bucket, 1);
    start_worker(&cluster);
    let (token, content) = (tenant(&cluster, "red"), data(&cluster));
    let run = |letter| Ran::of(copying(&cluster, letter).env("GREY_TOKEN", &token).output().unwrap());
    let (first, output) = (run("a"), [&content, b"a".as_slice()].concat());
    has_copy(&cluster, &first, &output);
    assert!(first.errors.contains("sent 1 file") && !first.errors.contains("relayed"), "{}", first.errors);
    // The server may cache the few bytes with the time of the input.
    assert!(bytes_on_disk(&cluster) < 100);
    let stored = || cluster.json(&["tenant", "show", "red"])["stored"]["inputs_bytes"].as_u64().unwrap();
    let stored_at_first = stored();
    assert!((0..100).contains(&(stored_at_first - content.len() as u64)), "{stored_at_first}");
    // A restarted server knows the input, which counts once.
    cluster.kill_9("s1");
    cluster.start_server("s1");
    wait_until("the worker is back", || cluster.workers() == 1);
    let second = run("b");
    assert!(second.status == 0 && !second.errors.contains("sent"), "{}", second.errors);
    assert_eq!(stored(), stored_at_first);
    assert!(cluster.grey(&["cluster", "status"]).text.contains("content   in s3://grey/content\n"));
    // A client of an earlier release reads through the server.
    let read =
        runtime().block_on(cluster.client(1).get_bytes("/v1/tasks/t1/outputs/0?offset=9000000")).unwrap();
    assert!(read == output[9_000_000..] && bytes_on_disk(&cluster) < 100);
    let objects = |content: &[u8]| bucket.keys_with(&Digest::of(content).to_string()).len();
    assert_eq!((objects(&output), objects(&content)), (4, 4));
    cluster.ok(&["job", "delete", "j1"]);
    wait_until("the output has left the bucket", || objects(&output) == 0);
    let urls = runtime().block_on(cluster.client(1).get::<BlobParts>("/v1/tasks/t1/outputs/0/parts"));
    assert!(urls.is_ok_and(|urls| urls.parts.is_empty()));
    assert_eq!((objects(&[&content, b"b".as_slice()].concat()), objects(&content)), (4, 4));
    cluster.ok(&["cluster", "retention", "--now", "--logs", "1s", "--results", "1s"]);
    wait_until("all output has expired", || bucket.keys_with("/task-").is_empty());
    assert_eq!(objects(&content), 4);
}

#[test]
fn python_writes_to_the_bucket_and_a_client_without_parts_through_the_server() {
    let (Some(packages), Some(bucket)) = (python_path(), TestBucket::start()) else { return };
    let cluster = founded(&bucket, 1);
    let (digest, script) = (
        Digest::of(&data(&cluster)).to_string(),
        "import grey; print(grey.Client().upload('data')['digest'])",
    );
    // Content that passes the disk leaves its folder behind.
    let blobs = cluster.path("s1/blobs");
    let mut python = cluster.command_of("python3".as_ref(), &["-B", "-c", script]);
    let ran = Ran::of(
        python.env("PYTHONPATH", packages).env("GREY_BIN", grey_testkit::grey_binary()).output().unwrap(),
    );
    assert_eq!((ran.text.trim(), bucket.keys_with(&digest).len()), (digest.as_str(), 4), "{}", ran.errors);
    assert!(!blobs.join(&digest[..2]).exists());
    let relayed = runtime().block_on(cluster.client(1).post_blob(vec![7; 9 << 20].into())).unwrap().digest;
    assert_eq!((bucket.keys_with(&relayed).len(), cluster.blobs("s1")), (3, 0));
    assert!(blobs.join(&relayed[..2]).exists());
}

#[test]
fn tenant_gets_no_content_for_a_digest_alone_and_a_damaged_copy_is_sent_again() {
    let Some(bucket) = TestBucket::start() else { return };
    let cluster = founded(&bucket, 1);
    let [red, blue] = ["red", "blue"].map(|name| tenant(&cluster, name));
    // A smaller file would go through the server.
    let padded = |text: &str| format!("{text}{}", " ".repeat(1 << 20));
    let (secret, wrong) = (padded("the secret"), format!("@{}", cluster.path("wrong").display()));
    std::fs::write(cluster.path("secret"), &secret).unwrap();
    std::fs::write(cluster.path("wrong"), padded("wrong text")).unwrap();
    let run = || {
        let mut command = cluster.command(&["run", "--in", "secret", "--", "head", "-c10", "secret"]);
        command.env("GREY_TOKEN", &red).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let first = run();
    wait_until("the job is there", || cluster.try_json(&["job", "status", "j1"]).is_some());
    // When: another tenant writes other bytes under the digest.
    let (client, runtime) = (client(&cluster, 1, &blue), runtime());
    let blob =
        BlobRequest { digest: Digest::of(secret.as_bytes()).to_string(), size_bytes: secret.len() as u64 };
    let next = || runtime.block_on(client.post::<_, BlobParts>("/v1/blobs/parts", &blob, None));
    let url = next().unwrap().parts.remove(0).url;
    let put = |url: &str| {
        let arguments = [
            "--silent",
            "--fail",
            "--noproxy",
            "*",
            "-X",
            "PUT",
            "--header",
            "content-type:",
            "--data-binary",
            &wrong,
            url,
        ];
        Command::new("curl").args(arguments).output().unwrap().status.success()
    };
    assert!(
        put(&url)
            && !put(&url.replace("tenant-", "tenant-1"))
            && !url.contains(grey_testkit::bucket::SECRET_KEY)
    );
    // Then: it can name the content neither directly nor in a list.
    assert_eq!(code(&next().unwrap_err()), ErrorCode::InvalidRequest);
    let file = serde_json::json!({ "path": "a", "digest": blob.digest, "size_bytes": blob.size_bytes });
    let list = runtime.block_on(client.post_blob(file.to_string().into())).unwrap();
    for task in [serde_json::json!({ "inputs": [file] }), serde_json::json!({ "count": 1, "items": list })] {
        let mut job = serde_json::json!({ "tasks": [task] });
        job["tasks"][0]["command"] = ["true"].into();
        let refused =
            runtime.block_on(client.post::<_, serde_json::Value>("/v1/jobs", &job, None)).unwrap_err();
        assert!(refused.to_string().contains("was not sent"), "{refused}");
    }
    // When: the store damages the real copy. Then: no task sees it, and the next run sends the file again.
    assert!(bucket.write(&bucket.keys_with(&format!("parts/{}", blob.digest))[0], &wrong));
    start_worker(&cluster);
    let first = finish(first);
    assert!(first.status != 0 && first.text.is_empty(), "{first:?}");
    let second = finish(run());
    assert!(second.text == "the secret" && second.errors.contains("sent 1 file"), "{second:?}");
}

#[test]
fn signed_url_needs_room_in_the_quota_and_takes_only_its_length() {
    let Some(bucket) = TestBucket::start() else { return };
    let (cluster, runtime, timeout) = (founded(&bucket, 1), runtime(), Duration::from_secs(60));
    let (client, store) =
        (client(&cluster, 1, &limited_tenant(&cluster)), PartClient::new(timeout, timeout).unwrap());
    let next = |size: usize| {
        let blob = BlobRequest { digest: Digest::of(&vec![7; size]).to_string(), size_bytes: size as u64 };
        runtime.block_on(client.call(calls::upload_blob_parts(&blob))).map_err(|error| code(&error))
    };
    let url = next(1_000).unwrap().parts.remove(0).url;
    let put = |size| runtime.block_on(store.write(&url, vec![7; size].into()));
    for size in [999, 1_001, 40_000] {
        assert!(matches!(put(size), Err(PartError::Status(403))), "{size}");
    }
    // A body in chunks has no length at all.
    let mut chunked = Command::new("curl");
    chunked.args(["--silent", "--fail", "--noproxy", "*", "-X", "PUT", "-H", "transfer-encoding: chunked"]);
    assert!(
        !chunked.args(["-H", "content-type:", "-d", &"x".repeat(2_000), &url]).status().unwrap().success()
    );
    assert_eq!((bucket.keys_with("parts/").len(), inputs_bytes(&cluster)), (0, 1_000));
    put(1_000).unwrap();
    assert_eq!((next(1_000).unwrap().size_bytes, inputs_bytes(&cluster)), (1_000, 1_000));
    // The room of an unfinished upload stays taken while its URLs are valid.
    assert_eq!(next(6 << 20).unwrap().parts.len(), 1);
    let pruned = runtime.block_on(client.call(calls::delete_unused_uploads("red"))).unwrap();
    assert_eq!((pruned.deleted_bytes, pruned.kept_bytes), (1_000, 6 << 20));
    assert_eq!(next(5 << 20), Err(ErrorCode::QuotaInUse));
}

#[test]
fn attempt_waits_for_a_store_that_is_slow_and_restarts() {
    let Some(mut bucket) = TestBucket::start() else { return };
    let cluster = founded(&bucket, 1);
    start_worker(&cluster);
    bucket.set(Weather { jitter_ms: 2, ..Weather::default() });
    let (content, [runs, go]) = (data(&cluster), ["runs", "go"].map(|name| cluster.path(name)));
    let waiting = format!(
        "a >> out; touch {}; until test -e {}; do sleep 0.05; done; true",
        runs.display(),
        go.display()
    );
    let running = copying(&cluster, &waiting).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let state = || cluster.json(&["task", "status", "t1"])["state"].clone();
    wait_until("the task runs", || runs.exists() && state() == "running");
    bucket.kill_9();
    std::fs::write(go, "").unwrap();
    wait_until("the worker waits", || cluster.said("w1").contains("wait for the bucket"));
    assert_eq!(state(), "running");
    // The waiting attempt leaves the whole worker to others.
    let cpus = format!("{}m", cluster.json(&["cluster", "status"])["workers"][0]["cpu_millicores"]);
    assert_eq!(cluster.grey(&["run", "--cpu", &cpus, "--", "echo", "small"]).text, "small\n");
    bucket.restart();
    has_copy(&cluster, &finish(running), &[&content, b"a".as_slice()].concat());
    assert_eq!(cluster.json(&["task", "status", "t1"])["attempt"], 1);
}

#[test]
fn directories_arrive_whole_while_one_node_after_another_is_killed() {
    let Some(bucket) = TestBucket::start() else { return };
    super::directories::storm(&founded(&bucket, 3).grown(), bucket.switch(), &[]);
}

#[test]
fn content_moves_from_disks_to_a_bucket_and_through_a_backup_to_another_prefix() {
    let Some(bucket) = TestBucket::start() else { return };
    let cluster = TestCluster::founded(2);
    start_worker(&cluster);
    let output = [&data(&cluster), b"a".as_slice()].concat();
    has_copy(&cluster, &Ran::of(copying(&cluster, "a").output().unwrap()), &output);
    let has_output = || {
        let read = || runtime().block_on(cluster.client(1).get_bytes("/v1/tasks/t1/outputs/0"));
        wait_until("the output is read", || read().is_ok_and(|read| read == output));
        assert_eq!(cluster.blobs("s1"), 0);
    };
    let refusal = |number, token| Ran::of(cluster.server_command(number, token).output().unwrap()).errors;
    let listen = cluster.address(1).replace("https://", "");
    let on_disk = |prefix, arguments: &[&str]| {
        let mut command = cluster.command(&[arguments, &["--listen", &listen, "--name", "s1"]].concat());
        Ran::of(command.env("GREY_DATA", cluster.path("s1")).envs(bucket.variables(prefix)).output().unwrap())
    };
    let join = cluster.token("server");
    cluster.terminate("s1");
    cluster.set_variables(bucket.variables("content"));
    assert!(refusal(1, None).contains("run `grey cluster move-content`"));
    let moved = on_disk("content", &["cluster", "move-content"]);
    assert!(moved.text.starts_with("moved 4 blob(s), 34"), "{moved:?}");
    cluster.set_variables(Vec::new());
    assert!(refusal(1, None).contains("the files of this cluster are in s3://grey/content"));
    cluster.set_variables(bucket.variables("content"));
    cluster.start_server("s1");
    has_output();
    // A backup has the content, and a restore keeps away from the objects of the cluster that it copies.
    cluster.ok(&["cluster", "snapshot", "backup"]);
    cluster.set_variables(Vec::new());
    assert!(refusal(2, Some(&join)).contains("server 1 keeps its files in s3://grey/content"));
    cluster.kill_9("s1");
    std::fs::remove_dir_all(cluster.path("s1")).unwrap();
    let restore = ["cluster", "restore", "backup", "--root-key", "root.key"];
    assert!(on_disk("content", &restore).errors.contains("has files of this cluster"));
    assert_eq!(on_disk("restored", &restore).status, 0);
    std::fs::copy(cluster.path("s1/operator.token"), cluster.path("operator.token")).unwrap();
    cluster.set_variables(bucket.variables("restored"));
    cluster.start_server("s1");
    has_output();
}

#[test]
fn check_names_the_job_of_a_damaged_object_and_repairs_it_from_a_backup() {
    let Some(bucket) = TestBucket::start() else { return };
    let cluster = founded(&bucket, 1);
    start_worker(&cluster);
    let log = cluster.grey(&["run", "--", "seq", "300000"]).stdout;
    cluster.ok(&["cluster", "snapshot", "--strict", "all.snapshot"]);
    cluster.ok(&["cluster", "check", "--quick"]);
    let keys = bucket.keys_with(&grey_proof::Digest::of(&log).to_string());
    assert!(!keys.is_empty() && keys.iter().all(|key| bucket.write(key, "spoiled")));
    let checked = cluster.grey(&["cluster", "check"]);
    assert!(checked.status == 1 && checked.text.contains("damaged jobs: j1\n"), "{checked:?}");
    let repaired = cluster.grey(&["cluster", "check", "--backup", "all.snapshot"]);
    assert_eq!(repaired.status, 0, "{repaired:?}");
    assert_eq!(cluster.grey(&["task", "logs", "t1"]).stdout, log);
}
