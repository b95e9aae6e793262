//! A local cluster at sizes that take about a minute of CPU time each. `cargo xtask nightly large` runs these tests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::Read;
use std::process::Stdio;

use grey_proof::StreamDigest;
use grey_testkit::RunsGrey;
use grey_testkit::{Home, finish};

#[test]
fn gigabyte_output_needs_bounded_memory_and_default_limit_stops_it() {
    let home = Home::new();
    let arguments = ["run", "-q", "--output-limit", "2GiB", "--", "head", "-c", "1073741824", "/dev/zero"];
    let mut child = home.command(&arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let (mut digest, mut piece) = (StreamDigest::new(), vec![0; 1 << 20]);
    let mut stdout = child.stdout.take().unwrap();
    loop {
        let read = stdout.read(&mut piece).unwrap();
        if read == 0 {
            break;
        }
        digest.update(&piece[..read]);
    }
    let ran = finish(child);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let (length, digest) = digest.finish();
    assert_eq!(length, 1 << 30);
    let result = home.json(&["task", "result", "t1", "-q"]);
    assert_eq!(result["stdout"]["digest"], digest.to_string());
    let status = std::fs::read_to_string(format!("/proc/{}/status", home.process_id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak_kib: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    assert!(peak_kib < 400 * 1024, "the node took {peak_kib} KiB");

    let refused = home.grey(&["run", "--", "head", "-c", "1073741824", "/dev/zero"]);
    assert_eq!(refused.status, 125);
    assert!(refused.errors.contains("64 MiB (67108864 bytes)"), "the limit is not named: {}", refused.errors);
}

#[test]
fn rerun_takes_more_scattered_tasks_than_a_submission_can_list() {
    let home = Home::new();
    // Every other task fails until the file `go` exists. Copies of their commands would take 5 MB.
    let go = home.path("go");
    let script = format!(
        "[ $((GREY_INDEX % 2)) = 0 ] || [ -e {} ] && echo $((GREY_ITEM - GREY_INDEX)) >$GREY_OUT/$GREY_ITEM",
        go.display()
    );
    let map = serde_json::json!({
        "name": "map", "each": { "range": "1..2100" }, "outputs": ["*"],
        "command": ["sh", "-c", script, "x".repeat(5_000)],
    });
    let reduce = serde_json::json!({
        "inputs": [{ "from": "map", "to": "in" }], "command": ["sh", "-c", "cat in/* | grep -cx 1"],
    });
    let job = serde_json::json!({ "version": 1, "task": [map, reduce] });
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    assert_eq!(home.grey(&["submit", "job.json", "--wait"]).status, 1);
    std::fs::write(go, "").unwrap();
    let again = home.grey(&["job", "rerun", "j1", "--wait"]);
    assert!(again.status == 0 && again.errors.contains("1051 task(s)"), "{}", again.errors);
    assert_eq!(home.grey(&["task", "logs", "t3152"]).text, "2100\n");
    let item = |task: &str| home.json(&["task", "status", task])["item"].clone();
    assert_eq!(["t2102", "t3125", "t3126", "t3151"].map(item), ["2", "2048", "2050", "2100"]);
}

#[test]
fn chain_holds_for_more_files_than_a_result_or_a_manifest_lists() {
    let home = Home::new();
    let job = r#"version = 1
        cache = true
        [[task]]
        name = "make"
        count = 2
        outputs = ["**"]
        command = ["sh", "-c", 'cd $GREY_OUT; mkdir $GREY_INDEX; seq 4200 | split -l 1 -a 4 - $GREY_INDEX/']
        [[task]]
        name = "some"
        count = 10
        outputs = ["**"]
        command = ["sh", "-c", 'cd $GREY_OUT; seq 900 | split -l 1 -a 4 - $GREY_INDEX']
        [[task]]
        inputs = [{ from = "make", to = "a" }, { from = "some", to = "b" }]
        command = ["sh", "-c", 'find a/ b/ -type f | wc -l']"#;
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.json(&["submit", "job.toml", "--wait"]);
    assert_eq!(home.json(&["submit", "job.toml", "--wait", "--results", "results"])["cached"], 13);
    assert_eq!(home.grey(&["job", "logs", "j2"]).text, "17400\n");
    std::fs::write(home.path("root.json"), home.grey(&["cluster", "root"]).stdout).unwrap();
    home.ok(&["job", "proof", "j2", "--bundle", "job.bundle", "--commands"]);
    let verify = || {
        home.grey(&["verify", "--root=root.json", "job.bundle", "--task-file=job.toml", "--results=results"])
    };
    let intact = verify();
    assert_eq!(intact.status, 0, "{}{}", intact.text, intact.errors);
    std::fs::write(home.path("results/t14/out/0/aaab"), "2\n\n").unwrap();
    let changed = verify();
    assert!(
        changed.status != 0 && changed.text.contains("`results/t14/out/0/aaab` differs"),
        "{}",
        changed.text
    );
}
