//! Deletion of content on request, and quotas of stored content.

use grey_api::{JobStatus, RetentionTimes, TenantStatus};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, kill, wait_until};

const SECRET: &str = "correct-horse-battery";

/// Whether a file of history has the text.
fn history_has(home: &Home, text: &str) -> bool {
    let files = std::fs::read_dir(home.data()).unwrap().flatten();
    let segments = files.filter(|file| file.file_name().to_string_lossy().ends_with(".seg"));
    segments
        .map(|file| std::fs::read(file.path()).unwrap_or_default())
        .any(|content| content.windows(text.len()).any(|window| window == text.as_bytes()))
}

fn blobs(home: &Home) -> usize {
    let folders = std::fs::read_dir(home.data().join("blobs")).unwrap().flatten();
    let folders = folders.filter(|folder| folder.file_name() != "incoming").map(|folder| folder.path());
    folders.map(|folder| std::fs::read_dir(folder).unwrap().count()).sum()
}

#[test]
fn deleted_content_is_refused_at_once_and_removed_from_disk_and_proofs_stay() {
    let home = Home::new();
    let secret = format!("echo {SECRET} | tr a-z A-Z >&2; seq 3000; seq 4000 > $GREY_OUT/numbers");
    for command in
        [&["run", "--out", "*", "--", "sh", "-c", secret.as_str()][..], &["run", "echo", "harmless"]]
    {
        let ran = home.grey(command);
        assert_eq!(ran.status, 0, "{}", ran.errors);
    }
    let printed = SECRET.to_uppercase();
    assert!(history_has(&home, &printed) && blobs(&home) == 2);
    home.ok(&["task", "proof", "t1", "--out", "before.json"]);
    // When: the content of the first job is deleted.
    let deleted = home.json(&["job", "delete", "j1"]);
    let stored = 13_893 + 18_893;
    assert_eq!((deleted["job"].as_str(), deleted["deleted_bytes"].as_u64()), (Some("j1"), Some(stored)));
    // Then: no request gets it, and other jobs keep theirs.
    for arguments in
        [&["task", "logs", "t1"][..], &["task", "logs", "t1", "--stderr"], &["job", "logs", "j1"]]
    {
        let refused = home.grey(arguments);
        assert!(refused.errors.contains("the data of job j1 is deleted"), "{}", refused.errors);
        assert!(!refused.text.contains(&printed));
    }
    let rest = home.grey(&["job", "result", "j1", "--results", "rest"]);
    assert!(rest.status == 1 && rest.text.contains("completed"), "{rest:?}");
    assert!(home.path("rest/t1/proof.json").exists() && !home.path("rest/t1/stdout").exists());
    assert_eq!(home.grey(&["task", "logs", "t2"]).text, "harmless\n");
    // The servers remove it from their disks, and proofs of its hashes remain.
    wait_until("the content is removed", || !history_has(&home, &printed) && blobs(&home) == 0);
    home.kill_9();
    assert_eq!(home.grey(&["task", "logs", "t2"]).text, "harmless\n");
    assert!(!history_has(&home, &printed), "the log has brought it back");
    home.ok(&["task", "proof", "t1", "--out", "after.json"]);
    for proof in ["before.json", "after.json"] {
        let verified = home.grey(&["verify", proof]);
        assert_eq!(verified.status, 0, "{proof}: {}", verified.errors);
    }
    assert_eq!(home.json(&["job", "delete", "j1"])["deleted_bytes"], 0, "it is deleted already");
    assert_eq!(home.grey(&["job", "delete", "j7"]).status, 1);
    let table = home.grey(&["job", "result", "j1", "--csv"]);
    assert!(table.status == 1 && table.errors.contains("is deleted"), "{}", table.errors);
    kill(home.process_id(), "INT");
}

#[test]
fn tenant_waits_for_storage_until_content_is_deleted() {
    let home = Home::new();
    let create = ["tenant", "create", "red", "--max-storage", "300KiB", "--output-limit", "200KiB"];
    home.ok(&create);
    let file = |name: &str, input: &str| {
        let task = format!("version = 1\n[[task]]\ncommand = ['head', '-c', '150000', '/dev/zero']\n{input}");
        std::fs::write(home.path(name), task).unwrap();
    };
    file("large.toml", "");
    let large = ["submit", "-t", "red", "large.toml"];
    home.ok(&large);
    wait_until("j1 has ended", || home.get::<JobStatus>("/v1/jobs/j1").unwrap().ended);
    let stored = || home.get::<TenantStatus>("/v1/tenants/red").unwrap().stored.unwrap();
    assert_eq!(stored().logs_bytes, 150_000);
    // The next task may write 200 KiB, and only 153.5 KiB are left.
    home.ok(&large);
    let explained = home.json(&["task", "explain", "t2"]);
    let used = "tenant red uses 150 kB of at most 300 KiB of storage, and the task reserves its output \
                limit of 200 KiB; ";
    let remedy = "retention makes room later, and `grey job delete` of finished jobs makes room now";
    assert_eq!(explained["reason"], format!("{used}{remedy}"));
    assert!(explained["estimated_wait_ms"].is_null(), "{explained}");
    // An input is stored from the submission on, so it cannot wait.
    std::fs::write(home.path("input"), vec![7; 200_000]).unwrap();
    file("input.toml", "inputs = ['input']\n");
    let refused = home.grey(&["submit", "-t", "red", "input.toml"]);
    assert!(refused.status == 3 && refused.errors.contains("max_storage_bytes"), "{}", refused.errors);
    home.ok(&["job", "delete", "j1"]);
    wait_until("j2 has ended", || home.get::<JobStatus>("/v1/jobs/j2").unwrap().ended);
    assert_eq!(stored().logs_bytes, 150_000, "the content of j2");
    // A job whose own output leaves no room for its last task waits for an operator.
    home.ok(&["job", "delete", "j2"]);
    let last = "[[task]]\ncommand = ['true']\nafter = ['first']\n";
    file("stages.toml", &format!("name = 'first'\n{last}"));
    home.ok(&["submit", "-t", "red", "stages.toml"]);
    wait_until("the last task names the remedy", || {
        let explained = home.json(&["task", "explain", "t4"]);
        explained["reason"]
            .as_str()
            .unwrap()
            .contains("raise the limit with `grey tenant quota red --max-storage")
    });
    home.ok(&["tenant", "quota", "red", "--max-storage", "1MiB"]);
    wait_until("j3 has ended", || home.get::<JobStatus>("/v1/jobs/j3").unwrap().ended);
    kill(home.process_id(), "INT");
}

#[test]
fn retention_times_are_cluster_state() {
    let home = Home::new();
    home.ok(&["cluster", "status"]);
    let times = || home.get::<RetentionTimes>("/v1/cluster/retention").unwrap();
    let day_ms = 86_400_000;
    assert_eq!((times().logs_ms, times().audit_ms), (Some(30 * day_ms), Some(400 * day_ms)));
    wait_until("the cluster has retention times", || {
        home.grey(&["cluster", "retention", "--logs", "5d", "--now"]).status == 0
    });
    assert_eq!((times().logs_ms, times().results_ms), (Some(5 * day_ms), Some(30 * day_ms)));
    let refused = home.grey(&["cluster", "retention", "--results", "91d"]);
    assert!(refused.errors.contains("longer than the retention time of history"), "{}", refused.errors);
    let shown = home.grey(&["cluster", "retention"]).text;
    assert!(shown.starts_with("logs      5 d\n"), "{shown}");
    kill(home.process_id(), "INT");
}

#[test]
fn deleted_output_file_is_no_input_of_a_later_job() {
    let site = super::tenants::Site::new();
    let red = site.token("red-ci", "submitter", Some("red"));
    let made = site.as_bearer(&red, &["run", "--out", "*", "--", "sh", "-c", "seq 4000 > $GREY_OUT/numbers"]);
    assert_eq!(made.status, 0, "{}", made.errors);
    let result: serde_json::Value =
        serde_json::from_str(&site.as_bearer(&red, &["task", "result", "t3", "--json"]).text).unwrap();
    let file = &result["files"][0];
    let input =
        serde_json::json!({ "path": "x", "digest": file["digest"], "size_bytes": file["size_bytes"] });
    let line = serde_json::json!({ "command": ["cat", "x"], "inputs": [input] });
    std::fs::write(site.home.path("tasks.ndjson"), format!("{line}\n")).unwrap();
    assert_eq!(site.as_bearer(&red, &["job", "delete", "j3"]).status, 0);
    let refused = site.as_bearer(&red, &["submit", "tasks.ndjson"]);
    assert!(refused.status != 0 && refused.errors.contains("j3 is deleted"), "{}", refused.errors);
    site.end();
}

#[test]
fn results_and_reports_have_the_rest_after_large_logs_and_files_have_expired() {
    let home = Home::new();
    let script = "seq 5000 | tee $GREY_OUT/big >&2; echo kept > $GREY_OUT/file; exit 1";
    assert_eq!(home.grey(&["run", "--out", "*", "--", "sh", "-c", script]).status, 1);
    wait_until("the log has expired", || {
        let set = home.grey(&["cluster", "retention", "--now", "--logs", "1s", "--results", "1s"]);
        assert!(!set.errors.contains("undoes that"), "{}", set.errors);
        home.grey(&["task", "logs", "t1", "--stderr"]).errors.contains("kept for 1s")
    });
    let read = |name| std::fs::read_to_string(home.path(name)).unwrap();
    home.ok(&["job", "result", "j1", "--junit", "report.xml"]);
    assert!(read("report.xml").contains("kept for 1s"), "{}", read("report.xml"));
    let fetched = home.grey(&["job", "result", "j1", "--results", "saved"]);
    assert!(fetched.status == 1 && fetched.errors.contains("kept for 1s"), "{fetched:?}");
    assert_eq!(read("saved/t1/out/file"), "kept\n");
    home.ok(&["verify", "saved/t1/proof.json"]);
}

#[test]
fn small_logs_and_files_stay_usable_after_large_ones_have_expired() {
    let home = Home::new();
    let job = r#"version = 1
        [[task]]
        name = "large"
        command = ["sh", "-c", "seq 5000 | tee $GREY_OUT/n; echo warning >&2"]
        outputs = ["n"]
        [[task]]
        name = "small"
        command = ["sh", "-c", "echo 42 | tee $GREY_OUT/n"]
        outputs = ["n"]
        [[task]]
        command = ["cat", "in/n"]
        inputs = [{ from = "small", to = "in" }]
        [[task]]
        command = ["true"]
        inputs = [{ from = "large", to = "in" }]"#;
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "--wait", "job.toml"]);
    wait_until("the large output has expired", || {
        home.grey(&["cluster", "retention", "--now", "--logs", "1s", "--results", "1s"]);
        home.grey(&["task", "logs", "t1"]).status == 1
    });
    let scanned = || home.json(&["cluster", "status"])["retention"]["looked_at_ms"].as_u64();
    for _ in 0..3 {
        let before = scanned();
        wait_until("the collector has scanned", || scanned() != before);
    }
    for (command, text) in [
        (&["task", "logs", "t1"][..], ""),
        (&["job", "logs", "j1"], "42\n42\n"),
        (&["job", "logs", "j1", "--follow"], "42\n42\n"),
    ] {
        let ran = home.grey(command);
        assert_eq!((ran.status, ran.text.as_str()), (1, text), "{command:?}");
        assert!(ran.errors.contains("warning") && ran.errors.contains("kept for 1s"), "{}", ran.errors);
    }
    let rerun = |task| home.grey(&["job", "rerun", "j1", "--task", task]);
    assert!(rerun("t4").errors.contains("the output of task t1 is no longer kept"));
    assert_eq!(rerun("t3").text, "j2\n");
    assert_eq!(home.grey(&["task", "logs", "t5", "--follow"]).text, "42\n");
}

#[test]
fn results_of_a_cancelled_task_whose_output_is_gone_end_with_an_error() {
    let home = Home::new();
    let job = "version = 1\n[[task]]\ncommand = ['sh', '-c', 'echo begun; sleep 600']\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml"]);
    wait_until("the task has written", || home.grey(&["task", "logs", "t1"]).text == "begun\n");
    home.ok(&["job", "cancel", "j1"]);
    home.grey(&["job", "wait", "j1"]);
    home.ok(&["job", "delete", "j1"]);
    let fetched = home.grey(&["job", "result", "j1", "--results", "results"]);
    assert!(fetched.status == 1 && fetched.errors.contains("is deleted"), "{fetched:?}");
}

#[test]
fn deletion_removes_a_small_file_that_a_later_task_took() {
    let home = Home::new();
    let job = serde_json::json!({ "version": 1, "task": [
        { "name": "a", "command": ["sh", "-c", "echo small > $GREY_OUT/x"], "outputs": ["x"] },
        { "name": "b", "command": ["true"], "inputs": [{ "from": "a", "to": "in" }] },
    ]});
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    home.ok(&["submit", "job.json", "--wait"]);
    assert_eq!(blobs(&home), 1);
    home.ok(&["job", "delete", "j1"]);
    wait_until("the file is removed", || blobs(&home) == 0);
}

#[test]
fn deletion_keeps_an_upload_with_the_content_of_a_small_output() {
    let home = Home::new();
    let script = "echo no | tee $GREY_OUT/x; seq 3000 >&2";
    home.ok(&["run", "--out", "x", "--", "sh", "-c", script]);
    let _: grey_api::BlobCreated = home.post("/v1/blobs", "application/octet-stream", "no\n", None).unwrap();
    home.ok(&["job", "delete", "j1"]);
    let kept_bytes = || home.json(&["cluster", "status"])["retention"]["blob_bytes"].as_u64();
    wait_until("a scan has removed only the large log", || kept_bytes() == Some(3));
}

#[test]
fn files_of_items_are_charged_once_until_their_last_job_is_deleted() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red", "--max-storage", "3MiB"]);
    std::fs::create_dir(home.path("photos")).unwrap();
    for (name, byte) in [("a", 1), ("b", 2), ("equal", 2)] {
        std::fs::write(home.path("photos").join(name), vec![byte; 1 << 20]).unwrap();
    }
    let task =
        serde_json::json!({ "command": ["true"], "each": { "files": "photos/*" }, "output_limit": "1KiB" });
    std::fs::write(home.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    let submit = || home.grey(&["submit", "job.json", "--tenant", "red", "--wait"]);
    let ran = submit();
    assert_eq!(ran.status, 0, "{}", ran.errors);
    home.ok(&["job", "rerun", "j1", "--all"]);
    home.ok(&["job", "wait", "j2"]);
    assert!(
        home.grey(&["tenant", "list"])
            .text
            .lines()
            .any(|line| line.starts_with("red") && line.contains("  2 MiB  "))
    );
    for (name, byte) in [("a", 3), ("b", 4)] {
        std::fs::write(home.path("photos").join(name), vec![byte; 1 << 19]).unwrap();
    }
    let deleted_bytes = home.json(&["job", "delete", "j1"])["deleted_bytes"].as_u64().unwrap();
    assert!((2 << 20..(2 << 20) + 1_000).contains(&deleted_bytes), "{deleted_bytes}");
    let refused = submit();
    assert!(refused.status != 0 && refused.errors.contains("storage"), "{}", refused.errors);
    home.ok(&["job", "delete", "j2"]);
    assert_eq!(submit().status, 0);
}
