//! Stores that differ from S3 or fail, and keys that expire.

use grey_api::{BlobRequest, calls};
use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::metrics::scrape;
use grey_testkit::{Ran, free_port, runtime, wait_until};

use super::mock::{DENIED, MockStore, State};
use super::{python_path, start_worker};

const KEYS: &str = "[default]\naws_access_key_id = a\naws_secret_access_key = b\n";

fn variables(cluster: &TestCluster, store: &MockStore) -> Vec<(&'static str, String)> {
    let profile = cluster.path("profile").display().to_string();
    let mut variables = vec![
        ("GREY_CONTENT_STORE", "s3://grey/content".to_owned()),
        ("AWS_ENDPOINT_URL_S3", store.url.clone()),
        ("AWS_ALLOW_HTTP", "true".to_owned()),
        ("AWS_REGION", "us-east-1".to_owned()),
        ("AWS_SHARED_CREDENTIALS_FILE", profile.clone()),
        ("AWS_CONFIG_FILE", profile),
    ];
    // No provider is left with its default URL, or with one of this machine.
    let providers =
        ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_ENDPOINT_URL_STS"];
    variables.extend(providers.map(|name| (name, format!("{}/role", store.url))));
    let unset = [
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_PROFILE",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ];
    variables.extend(unset.map(|name| (name, String::new())));
    variables
}

/// A cluster whose server has not started.
fn prepared(state: State, more: &[(&'static str, String)]) -> (TestCluster, MockStore) {
    let (cluster, store) = (TestCluster::new(1), MockStore::start(state));
    std::fs::write(cluster.path("profile"), KEYS).unwrap();
    cluster.set_variables([&variables(&cluster, &store), more].concat());
    cluster.init();
    (cluster, store)
}

/// The conditions of the bucket, each with its detail.
fn findings(cluster: &TestCluster) -> String {
    let status = cluster.json(&["cluster", "status"]);
    let all = status["health"]["findings"].as_array().into_iter().flatten();
    all.map(ToString::to_string).filter(|finding| finding.contains("\"bucket_")).collect()
}

fn wait_for_finding(cluster: &TestCluster, texts: &[&str]) {
    wait_until(&format!("the status has {texts:?}"), || {
        let findings = findings(cluster);
        texts.iter().all(|text| findings.contains(text))
    });
}

/// Sends a new input that is large enough for signed URLs, and gets it back as an output.
fn round_trip(cluster: &TestCluster, byte: u8) -> Ran {
    let content = vec![byte; 1 << 20];
    std::fs::write(cluster.path("in"), &content).unwrap();
    let script = "cat in > out; echo >> out";
    let ran =
        cluster.grey(&["run", "--in", "in", "--out", "out", "--results", "r", "--", "sh", "-c", script]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert!(std::fs::read(cluster.path("r/out")).unwrap().strip_suffix(b"\n") == Some(&content));
    ran
}

#[test]
fn store_that_hides_missing_keys_lacks_bulk_deletion_and_drops_a_request_works() {
    let port = free_port();
    let state = State { hides_absence: true, hangs: ("/copies/", 1), ..State::default() };
    let (cluster, store) = prepared(state, &[("GREY_METRICS_LISTEN", port.to_string())]);
    let cluster = cluster.led();
    start_worker(&cluster);
    assert!(!round_trip(&cluster, 1).errors.contains("relayed"));
    // A worker does not wait for the time limit of a part, which is 300 s.
    std::fs::write(cluster.path("small"), "small").unwrap();
    store.state().hangs = ("operator.5.0 signed", 1);
    let begun = std::time::Instant::now();
    assert_eq!(cluster.grey(&["run", "--in", "small", "--", "cat", "small"]).text, "small");
    assert!(store.state().hangs.1 == 0 && begun.elapsed().as_secs() < 120);
    // No bad answer costs the only copy.
    let (client, runtime) = (cluster.client(1).with_retries(None), runtime());
    let read = || runtime.block_on(client.get_bytes("/v1/tasks/t1/outputs/0"));
    for (status, body) in [(403, DENIED), (404, "<Code>NoSuchKey</Code>"), (200, "other bytes")] {
        store.state().refusals.push(("/parts/", status, body));
        assert!(read().is_err() && read().is_err());
        assert_eq!(cluster.grey(&["doctor"]).text.contains("[files_damaged]"), status != 403);
        store.state().refusals.clear();
        assert_eq!(read().unwrap().len(), (1 << 20) + 1);
    }
    assert!(store.has("/task-") && cluster.grey(&["job", "delete", "j1"]).status == 0);
    wait_until("the output and the object of the check are gone", || {
        !store.has("/task-") && !store.has("/checks/")
    });
    assert_eq!(findings(&cluster), "");
    assert!(
        scrape(port).contains("grey_bucket_requests_total{operation=\"delete\",outcome=\"refused\"} 1\n")
    );
}

#[test]
fn server_starts_during_an_outage_fails_fast_and_then_names_what_the_store_lacks() {
    let refusals = vec![("signed", 403, DENIED)];
    let (cluster, store) = prepared(State { hangs: ("", usize::MAX), refusals, ..State::default() }, &[]);
    let cluster = cluster.led();
    wait_for_finding(&cluster, &["bucket_unreachable", "no answer"]);
    let refused =
        runtime().block_on(cluster.client(1).with_retries(None).post_blob("input".into())).unwrap_err();
    assert!(refused.to_string().contains("on server s1: no answer"), "{refused}");
    assert!(store.requests_with("/parts/") == 0 && !findings(&cluster).contains("bucket_unsuitable"));
    store.state().hangs.1 = 0;
    wait_for_finding(
        &cluster,
        &["bucket_unsuitable", "cannot use signed URLs (AccessDenied", "cannot delete"],
    );
    store.state().refusals.clear();
    wait_until("the status is quiet", || findings(&cluster).is_empty());
}

#[test]
fn move_names_the_reason_why_a_store_does_not_suit() {
    let (cluster, store) = prepared(State::default(), &[]);
    let locked =
        "<Code>InvalidRequest</Code><Message>Content-MD5 is required with Object Lock parameters</Message>";
    for (refusal, reason) in [
        (("", 301, "<Code>PermanentRedirect</Code>"), "set AWS_REGION=eu-north-1"),
        (("", 404, "<Code>NoSuchBucket</Code>"), "NoSuchBucket; create it"),
        (("PUT", 400, locked), "cannot write (it has Object Lock"),
        (("GET", 403, DENIED), "cannot read (AccessDenied"),
        (("LIST", 403, DENIED), "cannot list (AccessDenied"),
    ] {
        store.state().refusals = vec![refusal];
        let mut command = cluster.command(&["cluster", "move-content", "--listen", "127.0.0.1:7654"]);
        let ran = Ran::of(
            command.env("GREY_DATA", cluster.path("s1")).envs(variables(&cluster, &store)).output().unwrap(),
        );
        assert!(ran.status != 0 && ran.errors.contains(reason), "{ran:?}");
    }
}

#[test]
fn server_renews_its_keys_from_a_profile_a_program_and_only_a_named_provider() {
    let (cluster, store) = prepared(State::default(), &[]);
    let (cluster, runtime) = (cluster.led(), runtime());
    let blob = BlobRequest { digest: Digest::ZERO.to_string(), size_bytes: 1 };
    let signs_with = |token: &str| {
        let url = runtime
            .block_on(cluster.client(1).call(calls::upload_blob_parts(&blob)))
            .unwrap()
            .parts
            .remove(0)
            .url;
        assert!(url.contains(&format!("Security-Token={token}")), "{url}");
        url.split_once("X-Amz-Expires=").unwrap().1.split('&').next().unwrap().parse::<u64>().unwrap()
    };
    let rotate = |token, profile: &str| {
        std::fs::write(cluster.path("profile"), profile).unwrap();
        store.state().token = Some(token);
    };
    rotate("of-profile", &format!("{KEYS}aws_session_token = of-profile"));
    assert_eq!(signs_with("of-profile"), 900);
    rotate(
        "of-program",
        &format!("[default]\ncredential_process = cat '{}'", cluster.path("keys").display()),
    );
    assert!(runtime.block_on(cluster.client(1).with_retries(None).post_blob("input".into())).is_err());
    wait_for_finding(&cluster, &["bucket_unreachable", "ExpiredToken", "`credential_process` failed"]);
    std::fs::write(cluster.path("keys"), store.state().keys("SessionToken", 600)).unwrap();
    assert!((400..=600).contains(&signs_with("of-program")), "a URL must not outlive its keys");
    wait_until("the status is quiet", || findings(&cluster).is_empty());
    cluster.kill_9("s1");
    rotate("of-role", "");
    let refused = Ran::of(cluster.server_command(1, None).output().unwrap());
    assert!(
        refused.errors.contains("`content.credentials`") && store.requests_with("/role") == 0,
        "{refused:?}"
    );
    let mut server = cluster.server_command(1, None);
    server.args(["--content-credentials", "container"]);
    cluster.spawn("s1", server);
    wait_until("the server is back", || cluster.voters() == 1);
    signs_with("of-role");
    rotate("renewed", "");
    signs_with("renewed");
}

#[test]
fn clients_and_a_worker_without_a_way_to_the_bucket_try_it_once() {
    let (cluster, store) = prepared(State::default(), &[]);
    let cluster = cluster.led();
    start_worker(&cluster);
    // Only workers and clients send these requests.
    store.state().hangs = ("HEAD", usize::MAX);
    store.state().refusals.push((".0 signed", 403, DENIED));
    assert!(round_trip(&cluster, 1).errors.contains("relayed"));
    let tries = store.requests_with(".0 signed");
    assert!(round_trip(&cluster, 2).errors.contains("relayed"));
    if let Some(packages) = python_path() {
        std::fs::write(cluster.path("in"), vec![3; 1 << 20]).unwrap();
        let mut python =
            cluster.command_of("python3".as_ref(), &["-B", "-c", "import grey; grey.Client().upload('in')"]);
        assert!(
            python
                .env("PYTHONPATH", packages)
                .env("GREY_BIN", grey_testkit::grey_binary())
                .status()
                .unwrap()
                .success()
        );
    }
    // The worker's probes in the background name the first input.
    let first = Digest::of(&vec![1; 1 << 20]).to_string();
    assert!(
        store.state().requests.iter().all(|request| !request.starts_with("HEAD") || request.contains(&first))
    );
    assert_eq!(store.requests_with(".0 signed"), tries);
}

#[test]
fn transfers_of_a_worker_continue_after_an_outage() {
    let (cluster, store) = prepared(State::default(), &[]);
    let cluster = cluster.led();
    // A worker begins the fifth part only after it has finished the first.
    std::fs::write(cluster.path("in"), vec![7; 34_000_000]).unwrap();
    let job = r#"version = 1
        task = [{ inputs = ["in"], command = ["sh", "-c", "cat in > out; echo >> out"], outputs = ["out"] }]"#;
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    let ran = cluster.grey(&["submit", "job.toml"]);
    assert_eq!(ran.status, 0, "{ran:?}");
    store.state().requests.clear();
    store.state().fails_at = Some(".34000000.4 signed");
    start_worker(&cluster);
    for next in [Some(".34000001.4 signed"), None] {
        wait_until("the outage has begun", || store.state().fails_at.is_none());
        let before = store.requests_with("/absent");
        wait_until("several probes have failed", || store.requests_with("/absent") > before + 12);
        let mut state = store.state();
        (state.refusals, state.fails_at) = (Vec::new(), next);
    }
    wait_until("the task has completed", || cluster.json(&["task", "status", "t1"])["state"] == "completed");
    assert_eq!([".34000000.0 signed", ".34000001.0 signed"].map(|part| store.requests_with(part)), [1, 1]);
    assert!(!cluster.said("w1").contains("a server relays"));
}
