//! Constraints of tasks, long lists of items, streams of tasks, and changes of timeouts, with the real binary.

use std::io::{BufRead, Write};
use std::process::Stdio;

use grey_api::{
    BlobCreated, ClientError, ErrorCode, JobCreated, JobStatus, StreamEnd, StreamedJob, TaskExplanation,
    TimeoutChanged,
};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, wait_until};

/// A cluster whose worker is in zone a and has two GPUs.
fn equipped(home: &Home) {
    let mut first = home.command(&["run", "--", "true"]);
    first.env("GREY_WORKER_LABELS", "zone=a,disk=ssd").env("GREY_WORKER_DEVICES", "gpu=2");
    let ran = Ran::of(first.output().unwrap());
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

#[test]
fn task_gets_its_devices_and_runs_on_worker_with_its_label() {
    let home = Home::new();
    equipped(&home);
    let script = "echo $GREY_DEVICE_GPU";
    let ran = home.grey(&["run", "--device", "gpu=2", "--constraint", "zone=a", "--", "sh", "-c", script]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "0,1\n"), "{}", ran.errors);
    let workers = home.json(&["cluster", "status"])["workers"].clone();
    assert_eq!(workers[0]["labels"]["disk"], "ssd");
    assert_eq!(workers[0]["devices"]["gpu"]["count"], 2);
    assert_eq!(workers[0]["tier"], "software");
}

#[test]
fn unplaceable_task_waits_and_explain_names_missing_capability() {
    let home = Home::queueing();
    equipped(&home);
    for (number, (task, reason)) in [
        (r#"{"command":["true"],"constraints":{"labels":{"zone":"b"}}}"#, "no worker has the label zone=b"),
        (r#"{"command":["true"],"devices":{"gpu":3}}"#, "no worker has 3 device(s) `gpu`"),
        (r#"{"command":["true"],"constraints":{"tier":"hardware"}}"#, "no worker has the tier hardware"),
    ]
    .into_iter()
    .enumerate()
    {
        home.post::<JobCreated>("/v1/tasks", "application/json", task, None).unwrap();
        let path = format!("/v1/tasks/t{}/explain", number + 2);
        let explained: TaskExplanation = home.get(&path).unwrap();
        assert_eq!((explained.state.as_str(), explained.reason.as_deref()), ("pending", Some(reason)));
        assert_eq!((explained.feasible, explained.estimated_wait_ms), (Some(false), None));
    }
    for (task, field) in [
        (r#"{"command":["true"],"constraints":{"tier":"blocked"}}"#, "constraints.tier"),
        (r#"{"command":["true"],"constraints":{"sandbox":"vm"}}"#, "constraints.sandbox"),
        (r#"{"command":["true"],"devices":{"GPU":1}}"#, "tasks[0].devices"),
    ] {
        let refused = home.post::<JobCreated>("/v1/tasks", "application/json", task, None);
        let Err(ClientError::Refused(problem)) = refused else { panic!("{task} was taken") };
        assert_eq!(problem.field.as_deref(), Some(field), "{}", problem.detail);
    }
}

#[test]
fn array_longer_than_submission_limit_stays_one_job() {
    let home = Home::new();
    let lines: String = (0..12_345).map(|number| format!("line {number}\n")).collect();
    std::fs::write(home.path("lines"), lines).unwrap();
    let text = "version = 1\n[[task]]\nexecutor = \"noop\"\neach = { lines = \"lines\" }\n";
    std::fs::write(home.path("many.toml"), text).unwrap();
    let ran = home.grey(&["submit", "many.toml", "--wait"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let job: JobStatus = home.get("/v1/jobs/j1").unwrap();
    assert_eq!((job.tasks, job.counts.completed), (12_345, 12_345));
    // The table is printed in parts, and has 1 header.
    assert_eq!(home.grey(&["job", "result", "j1"]).text.lines().count(), 1 + 12_345);
}

#[test]
fn array_task_gets_its_item_and_file_also_on_rerun() {
    let home = Home::new();
    std::fs::create_dir(home.path("data")).unwrap();
    for name in ["a", "b", "c"] {
        std::fs::write(home.path(&format!("data/{name}")), format!("content of {name}")).unwrap();
    }
    let text = r#"
        version = 1
        [[task]]
        name = "read"
        each = { files = "data/*" }
        command = ["sh", "-c", 'echo "$GREY_INDEX $GREY_ITEM $(cat "$GREY_ITEM") $(ls data | wc -l)"; test $GREY_INDEX != 1']
        [[task]]
        name = "say"
        each = { items = ["x y", "", 7, "tab\tnewline\n."] }
        command = ["sh", "-c", 'printf %s "$GREY_ITEM"']
    "#;
    std::fs::write(home.path("job.toml"), text).unwrap();
    let ran = home.grey(&["submit", "job.toml", "--wait"]);
    assert_eq!(ran.status, 1, "{}", ran.errors);
    let said = |task: u32| home.grey(&["task", "logs", &format!("t{task}")]).text;
    assert_eq!(said(1), "0 data/a content of a 1\n");
    assert_eq!(said(3), "2 data/c content of c 1\n");
    assert_eq!([4, 5, 6, 7].map(said), ["x y", "", "7", "tab\tnewline\n."]);
    // The execution keys differ by the item alone.
    let key = |task: u32| {
        let shown = home.json(&["task", "exec-key", &format!("t{task}")]);
        shown["exec_key"].as_str().unwrap().to_owned()
    };
    let keys: std::collections::BTreeSet<String> = [1, 2, 3].map(key).into_iter().collect();
    assert_eq!(keys.len(), 3);
    // A rerun of the failed task has the same item.
    let again = home.json(&["job", "rerun", "j1"]);
    assert_eq!(again["tasks"], 1);
    let task = again["first_task"].as_str().unwrap();
    home.grey(&["task", "wait", task]);
    assert_eq!(home.grey(&["task", "logs", task]).text, "1 data/b content of b 1\n");
}

#[test]
fn item_list_with_wrong_line_or_count_is_refused() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let submit = |list: &str, count: u32| {
        let kept: BlobCreated = home.post("/v1/blobs", "application/octet-stream", list, None).unwrap();
        let task = serde_json::json!({
            "command": ["true"], "count": count, "items": { "digest": kept.digest, "size_bytes": kept.size_bytes },
        });
        match home.post::<JobCreated>("/v1/tasks", "application/json", task.to_string(), None) {
            Err(ClientError::Refused(problem)) => *problem,
            other => panic!("{other:?}"),
        }
    };
    let wrong_line = submit("\"a\"\n{}\n", 2);
    assert_eq!(wrong_line.field.as_deref(), Some("tasks[0].items"));
    assert!(wrong_line.detail.starts_with("line 2 of the list"), "{}", wrong_line.detail);
    let wrong_count = submit("\"a\"\n\"b\"\n", 3);
    assert_eq!((wrong_count.code, wrong_count.limit), (ErrorCode::InvalidRequest, Some(2)));
    let no_jobs: grey_api::JobList = home.get("/v1/jobs").unwrap();
    assert_eq!(no_jobs.jobs.len(), 1, "nothing of it was accepted");
}

#[test]
fn timeout_can_be_changed_while_task_runs() {
    let home = Home::new();
    // Given: a task that runs until its timeout.
    let mut running = home.command(&["run", "--", "sh", "-c", "echo begun; sleep 1000"]);
    let mut running = running.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("it runs", || {
        home.get::<grey_api::TaskStatus>("/v1/tasks/t1").is_ok_and(|task| task.state == "running")
    });
    // When: its timeout becomes shorter than it has run.
    let changed = home.json(&["task", "timeout", "t1", "1ms"]);
    assert_eq!(changed["tasks"], 1);
    // Then: it times out, and further changes of its timeout are refused.
    assert_eq!(running.wait().unwrap().code(), Some(124));
    let message = home.json(&["task", "status", "t1"])["result"]["message"].clone();
    assert_eq!(message, "the task ran longer than its timeout of 1 ms");
    let ended = home.grey(&["task", "timeout", "t1", "1h"]);
    assert_eq!(ended.status, 3);
    assert!(ended.errors.contains("[has_ended]"), "{}", ended.errors);
    let body = r#"{"timeout_ms":1000}"#;
    let ended = home.post::<TimeoutChanged>("/v1/jobs/j1/timeout", "application/json", body, None);
    assert!(matches!(ended, Err(ClientError::Refused(problem)) if problem.code == ErrorCode::HasEnded));
}

#[test]
fn data_directory_of_other_format_is_refused_and_left_unchanged() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    home.ok(&["down"]);
    let mark = home.data().join("format");
    let written = std::fs::read(&mark).unwrap();
    for found in [Some("1"), Some("2"), Some("99"), None] {
        match found {
            Some(found) => std::fs::write(&mark, found).unwrap(),
            None => std::fs::remove_file(&mark).unwrap(),
        }
        let ran = home.grey(&["run", "--", "true"]);
        assert_eq!(ran.status, 125);
        let expected = format!("was written in format {}", found.unwrap_or("1"));
        assert!(ran.errors.contains(&expected) && ran.errors.contains("--data-dir"), "{}", ran.errors);
    }
    std::fs::write(&mark, written).unwrap();
    assert_eq!(home.grey(&["task", "status", "t1"]).status, 0, "nothing was lost");
}

#[test]
fn task_stream_creates_jobs_before_it_ends() {
    let home = Home::new();
    let mut stream = home.command(&["submit", "-", "--json"]);
    let mut stream =
        stream.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = stream.stdin.take().unwrap();
    let mut answers = std::io::BufReader::new(stream.stdout.take().unwrap()).lines();
    // Given: as many lines as fit into a job, and one more, and no end yet.
    let line = r#"{"executor":"noop"}"#;
    for _ in 0..10_001 {
        writeln!(input, "{line}").unwrap();
    }
    // Then: the first job is durable before the stream ends.
    let first: StreamedJob = serde_json::from_str(&answers.next().unwrap().unwrap()).unwrap();
    assert_eq!((first.tasks, first.first_line, first.last_line), (10_000, 1, 10_000));
    // When: it ends. Then: the rest is a job, too.
    write!(input, "{line}").unwrap();
    drop(input);
    let second: StreamedJob = serde_json::from_str(&answers.next().unwrap().unwrap()).unwrap();
    assert_eq!((second.tasks, second.first_line, second.last_line), (2, 10_001, 10_002));
    assert!(answers.next().is_none());
    assert_eq!(stream.wait().unwrap().code(), Some(0));
}

#[test]
fn invalid_line_ends_task_stream_and_earlier_jobs_stay() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let good = "{\"executor\":\"noop\"}\n".repeat(10_000);
    let send =
        |text: &str, key: &str| home.lines("/v1/tasks/stream", "application/x-ndjson", text, Some(key));
    // Given: a wrong line in the second job.
    let lines = send(&format!("{good}\n{{\"executor\":\"noop\"}}\n{{\"comand\":1}}\n"), "k").unwrap();
    assert_eq!(lines.len(), 2, "{lines:?}");
    let end: StreamEnd = serde_json::from_str(&lines[1]).unwrap();
    assert_eq!((end.lines, end.jobs, end.tasks), (10_001, 1, 10_000));
    assert!(end.problem.unwrap().detail.starts_with("line 10003 cannot be read"));
    // When: the corrected stream is sent under the same key. Then: existing jobs are not created again.
    let lines = send(&format!("{good}\n{{\"executor\":\"noop\"}}\n"), "k").unwrap();
    let jobs: Vec<StreamedJob> = lines[..2].iter().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((jobs[0].duplicate, jobs[1].duplicate), (true, false));
    assert_eq!((jobs[1].first_line, jobs[1].last_line, jobs[1].tasks), (10_002, 10_002, 1));
    // Then: a first line that is wrong, a stream without tasks, and tasks that wait for others are refused whole.
    for (text, said) in [
        ("{}\n", "command"),
        ("{\"command\":[\"a\"],\"after\":[\"b\"]}\n", "line 1 waits for other tasks"),
        ("\n\n{\"command\":[\"a\"],\"inputs_from\":[{\"task\":\"b\",\"path\":\"c\"}]}\n", "line 3 waits"),
        ("\n \n", "no tasks"),
        ("", "no tasks"),
    ] {
        let Err(ClientError::Refused(problem)) = send(text, "other") else { panic!("{text} was taken") };
        assert!(problem.detail.contains(said), "{text}: {}", problem.detail);
        assert_eq!(said.contains("waits"), problem.hint.is_some_and(|hint| hint.contains("as one job")));
    }
    let refused = send("{\"executor\":\"noop\"}\n", "schlüssel").unwrap_err();
    assert!(refused.to_string().contains("printable ASCII characters"), "{refused}");
}

#[test]
fn task_above_the_quota_is_named_by_its_line_or_position() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red"]);
    home.ok(&["tenant", "quota", "red", "--max-memory", "512MiB"]);
    // Equal tasks are one group of the job.
    let small = r#"{"executor":"noop"}"#;
    let large = r#"{"executor":"noop","memory_bytes":1073741824}"#;
    let refusal = |path: &str, media_type: &str, body: String| match home.lines(path, media_type, &body, None)
    {
        Err(ClientError::Refused(problem)) => problem,
        other => panic!("{other:?}"),
    };
    let lines = format!("{small}\n{small}\n\n{small}\n{large}\n");
    let problem = refusal("/v1/tasks/stream?tenant=red", "application/x-ndjson", lines);
    assert!(problem.detail.starts_with("line 5: `memory"), "{}", problem.detail);
    let job = format!(r#"{{"tenant":"red","tasks":[{small},{small},{small},{large}]}}"#);
    let problem = refusal("/v1/jobs", "application/json", job);
    assert!(problem.detail.starts_with("`tasks[3].memory_bytes`"), "{}", problem.detail);
}

#[test]
fn invalid_worker_labels_or_devices_are_refused_at_start() {
    let home = Home::new();
    for (variable, value, said) in [
        ("GREY_WORKER_DEVICES", "gpu=99999", "the limit is 1024"),
        ("GREY_WORKER_DEVICES", "GPU=1", "a-z, 0-9"),
        ("GREY_WORKER_LABELS", "nothing", "KEY=VALUE"),
        ("GREY_WORKER_LABELS", &format!("zone={}", "z".repeat(129)), "the limit is 128"),
    ] {
        let mut command = home.command(&["run", "--", "true"]);
        let ran = Ran::of(command.env(variable, value).output().unwrap());
        assert_eq!(ran.status, 125, "{variable}={value}");
        // Errors of the background process before it accepts requests are in its log, which the message names.
        assert!(ran.errors.contains(said) || ran.errors.contains("grey.log") && home.log().contains(said));
    }
    home.ok(&["run", "--", "true"]);
}

#[test]
fn task_stream_takes_keys_of_128_bytes() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    for (last, jobs) in [('a', 2), ('a', 2), ('b', 3)] {
        let key = format!("{}{last}", "k".repeat(127));
        home.lines("/v1/tasks/stream", "application/x-ndjson", r#"{"executor":"noop"}"#, Some(&key)).unwrap();
        assert_eq!(home.grey(&["job", "list", "--output", "name"]).text.lines().count(), jobs);
    }
}

#[test]
fn run_sets_disk_processes_open_files_and_the_other_options_of_task_files() {
    let home = Home::queueing();
    // No worker has this label, so the task waits, whatever this machine can enforce.
    let flags = "run --constraint zone=none --disk 1MiB --processes 20 --open-files 64 --infrastructure-retries 1 \
                 --name capped";
    let flags: Vec<&str> = flags.split(' ').collect();
    let mut waiting = home.command(&[&flags[..], &["--key", "k", "--", "true"]].concat());
    let mut waiting = waiting.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut notes = std::io::BufReader::new(waiting.stderr.take().unwrap()).lines();
    assert!(notes.any(|note| note.unwrap().contains("task t1 (job j1)")));
    // The cluster takes a key again only for an equal job.
    let submit = |limits: &str| {
        let file = format!(
            "version: 2\nname: capped\ntask: {{ name: capped, kind: command, command: ['true'], {limits},\n  \
             retries: {{ infrastructure: 1 }}, constraints: {{ labels: {{ zone: none }} }} }}\n"
        );
        std::fs::write(home.path("job.yaml"), file).unwrap();
        home.grey(&["submit", "job.yaml", "--key", "k"])
    };
    let same = submit("disk: 1MiB, processes: 20, open_files: 64");
    assert_eq!((same.status, same.text.as_str()), (0, "j1\n"), "{}", same.errors);
    for other in ["processes: 20, open_files: 64", "disk: 1MiB, open_files: 64", "disk: 1MiB, processes: 20"]
    {
        assert_eq!(submit(other).status, 3, "{other}");
    }
    home.ok(&["cancel", "t1"]);
    assert_eq!(waiting.wait().unwrap().code(), Some(130));
    home.ok(&["run", "--executor", "noop"]);
    let refused = home.grey(&["run", "--verify", "always", "--", "true"]);
    assert!(refused.errors.contains("a re-execution needs another one"), "{}", refused.errors);
    let refused = home.grey(&["run", "--disk", "300TiB", "--", "true"]);
    assert!(refused.status == 125 && refused.errors.contains("`--disk`"), "{}", refused.errors);
}

#[test]
fn run_prints_a_task_file_that_does_the_same() {
    let home = Home::new();
    std::fs::create_dir(home.path("in")).unwrap();
    std::fs::write(home.path("in/a.txt"), "content\n").unwrap();
    let flags = ["--in", "in/a.txt", "-e", "N=7", "--timeout", "90s", "--", "sh", "-c", "cat a.txt; echo $N"];
    let printed = home.grey(&[&["run", "--print-task-file"], &flags[..]].concat());
    assert_eq!(printed.status, 0, "{}", printed.errors);
    assert!(!home.data().exists(), "nothing runs");
    std::fs::write(home.path("job.toml"), printed.text).unwrap();
    home.ok(&["submit", "job.toml", "--wait"]);
    assert_eq!(home.grey(&["logs", "t1"]).text, "content\n7\n");
    assert_eq!(home.grey(&[&["run"], &flags[..]].concat()).text, "content\n7\n");
    assert_eq!(home.grey(&["run", "--print-task-file", "--stdin", "-", "cat"]).status, 2);
}
