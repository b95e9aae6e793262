//! Task files and streams of tasks as people write and save them, through the real binary.

use std::io::{Read, Write};
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, finish, kill};

/// The outputs of a job's tasks, in their order.
fn outputs(home: &Home, job: &str) -> Vec<String> {
    let ran = home.grey(&["job", "logs", job, "-q"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    ran.text.lines().map(str::to_owned).collect()
}

#[test]
fn task_gets_items_and_texts_as_typed() {
    let home = Home::new();
    let print = "[\"sh\", \"-c\", \"echo $GREY_ITEM $V\"]";
    for (number, (name, text, expected)) in [
        (
            "a.yaml",
            format!("version: 1\ntask:\n- each: [3.10, 007, no, 1e3, 2026-12-17]\n  env: {{ V: 1.10 }}\n  command: {print}\n"),
            &["3.10 1.10", "007 1.10", "no 1.10", "1e3 1.10", "2026-12-17 1.10"][..],
        ),
        (
            "a.toml",
            format!("version = 1\n[[task]]\neach = [3.10, 0x10, 2026-12-17]\nenv = {{ V = 1.10 }}\ncommand = {print}\n"),
            &["3.10 1.10", "0x10 1.10", "2026-12-17 1.10"],
        ),
        (
            "a.json",
            format!("{{\"version\":1,\"task\":{{\"each\":[3.10,1E3],\"env\":{{\"V\":1.10}},\"command\":{print}}}}}"),
            &["3.10 1.10", "1E3 1.10"],
        ),
    ]
    .into_iter()
    .enumerate()
    {
        std::fs::write(home.path(name), text).unwrap();
        let ran = home.grey(&["submit", name, "--wait"]);
        assert_eq!(ran.status, 0, "{name}: {}", ran.errors);
        assert_eq!(outputs(&home, &format!("j{}", number + 1)), expected, "{name}");
    }
}

#[test]
fn check_prints_all_problems_and_submits_nothing() {
    let home = Home::new();
    let text = "version: 1\ntask:\n- run: make all\n  memory: 512M\n  retries: 3\n- command: { echo: hi }\n";
    std::fs::write(home.path("job.yaml"), text).unwrap();
    let ran = home.grey(&["submit", "--check", "job.yaml"]);
    assert_eq!(ran.status, 1);
    for said in [
        "line 3, task 1, `run`: the key is unknown; `command` has the program and its arguments",
        "write command: [\"make\", \"all\"]",
        "line 4, task 1, `memory`: it is `512M`",
        "an example is memory: \"256MiB\"",
        "line 6, task 2, `command`: a list of the program and its arguments is expected",
    ] {
        assert!(ran.errors.contains(said), "`{said}` is missing in {}", ran.errors);
    }
    std::fs::write(home.path("good.yaml"), "version: 1\ntask: { command: [x], count: 7 }\n").unwrap();
    let checked = home.json(&["submit", "--check", "good.yaml"]);
    assert_eq!((checked["tasks"].as_u64(), checked["file"].as_str()), (Some(7), Some("good.yaml")));
    std::fs::write(home.path("lines.ndjson"), "{\"command\":[\"x\"]}\n{\"comand\":1}\n{}\n").unwrap();
    let ran = home.grey(&["submit", "--check", "lines.ndjson"]);
    assert_eq!(ran.status, 1);
    assert!(ran.errors.contains("line 2: ") && ran.errors.contains("line 3: "), "{}", ran.errors);
    assert!(!home.data().join("grey.sock").exists(), "no cluster is needed");
}

#[test]
fn job_without_items_succeeds_where_its_file_allows_it() {
    let home = Home::new();
    let text = |allow: &str| {
        format!("version = 1\n[[task]]\neach = {{ files = \"inbox/*\"{allow} }}\ncommand = [\"cat\"]\n")
    };
    std::fs::write(home.path("job.toml"), text("")).unwrap();
    let ran = home.grey(&["submit", "job.toml", "--wait"]);
    assert!(ran.status == 2 && ran.errors.contains("allow_empty"), "{}", ran.errors);
    std::fs::write(home.path("job.toml"), text(", allow_empty = true")).unwrap();
    let ran = home.grey(&["submit", "job.toml", "--wait", "--junit", "report.xml"]);
    assert!(ran.status == 0 && ran.errors.contains("no tasks"), "{}", ran.errors);
    assert!(std::fs::read_to_string(home.path("report.xml")).unwrap().contains("tests=\"0\""));
    assert_eq!(home.json(&["submit", "job.toml"])["tasks"], 0);
    // A script that passes the name on must not get the results of the latest job.
    home.ok(&["run", "--out", "other", "touch", "other"]);
    let job = home.grey(&["submit", "job.toml", "-o", "name"]).text;
    assert_eq!(job, "j2\n");
    home.ok(&["job", "wait", "j2"]);
    home.ok(&["job", "result", "j2", "--results", "saved"]);
    assert!(!home.path("saved/t1").exists());
    let ran = home.grey(&["schedule", "create", "empty", "--cron", "@daily", "job.toml"]);
    assert!(ran.status == 2 && ran.errors.contains("reads its items only once"), "{}", ran.errors);
}

#[test]
fn task_after_one_without_items_waits_for_earlier_tasks_and_gets_an_empty_directory() {
    let home = Home::new();
    for (build, expected) in [("true", "completed"), ("false", "cancelled")] {
        let job = serde_json::json!({ "version": 1, "task": [
            { "name": "build", "command": [build] },
            { "name": "test", "after": "build", "each": { "items": [], "allow_empty": true }, "command": ["true"] },
            { "inputs": [{ "from": "test", "to": "in" }], "command": ["rmdir", "in"] },
        ]});
        std::fs::write(home.path("job.json"), job.to_string()).unwrap();
        let id = home.json(&["submit", "job.json"])["job"].as_str().unwrap().to_owned();
        home.grey(&["job", "wait", &id]);
        let tasks: grey_api::TaskList = home.get(&format!("/v1/jobs/{id}/tasks")).unwrap();
        assert_eq!(tasks.tasks[1].state, expected, "{:?}", tasks.tasks[1]);
    }
}

#[test]
fn result_of_an_unknown_job_creates_no_directory() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    assert_ne!(
        home.grey(&["job", "result", "j9", "--junit", "out/report.xml", "--results", "out"]).status,
        0
    );
    assert!(!home.path("out").exists());
}

#[test]
fn junit_report_of_a_rerun_keeps_the_indexes_of_an_array() {
    let home = Home::new();
    let text = "version: 1\ntask: { name: shard, count: 3, command: [sh, -c, 'test $GREY_INDEX != 2'] }\n";
    std::fs::write(home.path("job.yaml"), text).unwrap();
    assert_eq!(home.grey(&["submit", "job.yaml", "--wait"]).status, 1);
    home.json(&["job", "rerun", "j1"]);
    home.grey(&["job", "wait", "j2"]);
    for job in ["j1", "j2"] {
        home.grey(&["job", "result", job, "--junit", "report.xml"]);
        let report = std::fs::read_to_string(home.path("report.xml")).unwrap();
        let failed = report.split("<testcase").find(|case| case.contains("<failure")).unwrap();
        assert!(failed.contains("name=\"shard [2]\""), "{report}");
    }
}

#[test]
fn files_of_one_name_for_one_directory_are_refused_before_any_task_runs() {
    let home = Home::new();
    let text = "version = 1\n[[task]]\nname = \"part\"\ncount = 3\noutputs = [\"result.txt\"]\ncommand = [\"true\"]\n\
                [[task]]\ninputs = [{ from = \"part\", to = \".\" }]\ncommand = [\"true\"]\n";
    std::fs::write(home.path("job.toml"), text).unwrap();
    let ran = home.grey(&["submit", "job.toml"]);
    assert_eq!(ran.status, 2);
    let said = "line 8, task 2, `inputs`: 3 tasks `part` leave a file `result.txt` each";
    assert!(ran.errors.contains(said) && ran.errors.contains("to = \"part\""), "{}", ran.errors);
}

#[test]
fn stream_lines_may_have_keys_of_task_files_and_any_encoding() {
    let home = Home::new();
    let lines = "{\"command\":[\"sh\",\"-c\",\"echo $GREY_ITEM ä\"],\"each\":{\"range\":\"5..6\"},\"timeout\":\"10s\",\
                 \"memory\":\"64MiB\",\"retries\":1}\n{\"command\":[\"echo\",7],\"timeout_ms\":10000}\n";
    let utf16: Vec<u8> = format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (number, bytes) in
        [lines.into(), format!("\u{feff}{lines}").into_bytes(), utf16].into_iter().enumerate()
    {
        let mut submit = home.command(&["submit", "-", "--wait"]);
        let mut submit =
            submit.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        submit.stdin.take().unwrap().write_all(&bytes).unwrap();
        let ran = finish(submit);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        assert_eq!(outputs(&home, &format!("j{}", number + 1)), ["5 ä", "6 ä", "7"]);
    }
    std::fs::write(home.path("twice.ndjson"), "{\"command\":[\"x\"],\"env\":{\"A\":\"1\",\"A\":\"2\"}}\n")
        .unwrap();
    let ran = home.grey(&["submit", "twice.ndjson"]);
    assert!(ran.status == 3 && ran.errors.contains("line 1: duplicate key `A`"), "{}", ran.errors);
    let unmarked: Vec<u8> = lines.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(home.path("unmarked.ndjson"), unmarked).unwrap();
    let ran = home.grey(&["submit", "unmarked.ndjson"]);
    assert!(ran.status != 0 && ran.errors.contains("like UTF-16"), "{}", ran.errors);
}

#[test]
fn interrupt_ends_a_stream_and_says_how_to_continue() {
    let home = Home::new();
    let mut submit = home.command(&["submit", "-", "--key", "mine", "--json"]);
    let mut submit =
        submit.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = submit.stdin.take().unwrap();
    lines.write_all(b"{\"command\":[\"true\"]}\n").unwrap();
    submit.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    kill(i32::try_from(submit.id()).unwrap(), "INT");
    let ran = finish(submit);
    assert!(ran.status == 130 && ran.errors.contains("again with `--key mine`"), "{}", ran.errors);
    home.ok(&["job", "wait", "j1"]);
}

#[test]
fn standard_input_may_have_a_task_file() {
    let home = Home::new();
    std::fs::write(home.path("data.txt"), "7\n").unwrap();
    let submit = |text: &str| {
        let mut submit = home.command(&["submit", "-", "--wait"]);
        let mut submit =
            submit.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        submit.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        finish(submit)
    };
    let ran = submit("# a job\nversion: 1\ntask:\n- command: [cat, data.txt]\n  inputs: [data.txt]\n");
    assert_eq!(ran.status, 0, "{}", ran.errors);
    assert_eq!(outputs(&home, "j1"), ["7"]);
    let wrong = submit("{\"version\": 1,\n \"task\": [{\"comand\": [\"x\"]}]}\n");
    assert_eq!(wrong.status, 2);
    assert!(wrong.errors.contains("-: line 2, task 1, `comand`"), "{}", wrong.errors);
}

#[test]
fn stream_is_cut_into_jobs_that_the_quota_admits() {
    let home = Home::new();
    std::fs::write(home.path("many.ndjson"), "{\"executor\": \"noop\"}\n".repeat(120)).unwrap();
    let file = home.path("many.ndjson").display().to_string();
    for (tenant, quota) in
        [("burst", &["--rate", "500", "--burst", "50"][..]), ("queue", &["--queued", "100"])]
    {
        home.ok(&["tenant", "create", tenant]);
        home.ok(&[&["tenant", "quota", tenant], quota].concat());
        let submitted = home.grey(&["submit", "--tenant", tenant, &file]);
        assert_eq!((submitted.status, submitted.text.lines().count()), (0, 3), "{}", submitted.errors);
    }
}

#[test]
fn wrong_line_ends_stream_after_jobs_before_it() {
    let home = Home::new();
    let text = "{\"executor\":\"noop\"}\n".repeat(10_001) + "{\"comand\":[\"x\"]}\n";
    std::fs::write(home.path("many.ndjson"), text).unwrap();
    let ran = home.grey(&["submit", "many.ndjson", "-o", "name"]);
    assert_eq!((ran.status, ran.text.as_str()), (3, "j1\n"), "{}", ran.errors);
    assert!(
        ran.errors.contains("line 10002: ") && ran.errors.contains("did you mean `command`?"),
        "{}",
        ran.errors
    );
    assert!(ran.errors.contains("the first 10000 line(s)") && ran.errors.contains("--key"), "{}", ran.errors);
}
