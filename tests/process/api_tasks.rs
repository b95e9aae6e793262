//! Many tasks in one request, jobs by their labels, results as inputs, and streams of tasks from slow senders.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use grey_api::{EndedTasks, ErrorCode, JobCreated, JobList, JobStatus, StreamedJob, TaskResult};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, NDJSON, code};
use serde_json::{Value, json};

use super::tenants::Site;

const JSON: &str = "application/json";

fn submit(home: &Home, job: &Value) -> JobCreated {
    home.post("/v1/jobs", JSON, job.to_string(), None).unwrap()
}

fn wait(home: &Home, job: &str) -> JobStatus {
    home.get(&format!("/v1/jobs/{job}?wait_ms=60000")).unwrap()
}

#[test]
fn small_content_leaves_out_files_whose_paths_have_the_same_text() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let script =
        r#"cd "$GREY_OUT"; for name in 'm\344' 'm\366' 'n\344'; do echo x > "$(printf $name)"; done"#;
    let created = submit(&home, &json!({ "tasks": [{ "command": ["sh", "-c", script], "outputs": ["*"] }] }));
    let request = json!({ "tasks": [created.first_task], "with_content": true }).to_string();
    let found: EndedTasks = home.post("/v1/tasks/ended?wait_ms=60000", JSON, request, None).unwrap();
    let files = &found.ended[0].content.as_ref().unwrap().files;
    assert_eq!(files.keys().collect::<Vec<_>>(), ["n\u{fffd}"]);
}

#[test]
fn one_request_waits_for_many_tasks_and_has_small_output() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let many = submit(&home, &json!({ "tasks": [{ "executor": "noop", "count": 2_500 }] }));
    assert!(wait(&home, &many.job).ended);
    let script = "echo out; echo err >&2; echo kept > \"$GREY_OUT/f\"; exit 3";
    let late = json!({ "command": ["sh", "-c", script], "outputs": ["f"] });
    let held = json!({ "command": ["sleep", "600"] });
    let last = submit(&home, &json!({ "tasks": [late, held] }));
    assert_eq!((many.first_task.as_str(), last.first_task.as_str()), ("t2", "t2502"));

    // Each request leaves out the tasks that have ended, as a client does that waits for all.
    let (mut waiting, mut ended) = (vec!["t1..t2503".to_owned()], Vec::new());
    while ended.len() < 2_502 {
        let request = json!({ "tasks": waiting, "with_content": true }).to_string();
        let found: EndedTasks = home.post("/v1/tasks/ended?wait_ms=60000", JSON, request, None).unwrap();
        assert!((1..=1_000).contains(&found.ended.len()), "{} came", found.ended.len());
        let total = ended.len() + found.ended.len();
        assert_eq!(total as u64 + found.others, 2_503);
        ended.extend(found.ended);
        waiting = vec![format!("t{}..t2503", ended.len() + 1)];
    }
    let last = ended.last().unwrap();
    assert_eq!((last.id.as_str(), last.state.as_str()), ("t2502", "failed"));
    assert_eq!(last.result.as_ref().unwrap().exit_code, 3);
    let content = last.content.as_ref().unwrap();
    assert_eq!((content.stdout.as_deref(), content.stderr.as_deref()), (Some("b3V0Cg=="), Some("ZXJyCg==")));
    assert_eq!(content.files["f"], "a2VwdAo=");

    // The end of the last one is a cancel, which wakes the request.
    let waits = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            let request = json!({ "tasks": ["t2503"] }).to_string();
            home.post::<EndedTasks>("/v1/tasks/ended?wait_ms=60000", JSON, request, None).unwrap()
        });
        home.ok(&["task", "cancel", "t2503"]);
        waiting.join().unwrap()
    });
    assert_eq!((waits.ended[0].state.as_str(), waits.others), ("cancelled", 0));
    for (tasks, expected) in [
        (json!(["t1..t10001"]), ErrorCode::OutOfBounds),
        (json!([]), ErrorCode::OutOfBounds),
        (json!(["t9999"]), ErrorCode::NotFound),
        (json!(["j1"]), ErrorCode::InvalidRequest),
    ] {
        let request = json!({ "tasks": tasks }).to_string();
        let refused = home.post::<EndedTasks>("/v1/tasks/ended", JSON, request, None).unwrap_err();
        assert_eq!(code(&refused), expected, "{tasks}");
    }
}

#[test]
fn jobs_are_found_by_name_label_and_state() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    for (name, team, program) in [("a", "red", "true"), ("b", "red", "false"), ("a", "blue", "true")] {
        let task = json!({ "command": [program] });
        let job = json!({ "name": name, "labels": { "team": team, "x": "1=2" }, "tasks": [task] });
        assert!(wait(&home, &submit(&home, &job).job).ended);
    }
    submit(&home, &json!({ "name": "a", "tasks": [{ "command": ["sleep", "600"] }] }));
    for (query, expected) in [
        ("name=a", &["j5", "j4", "j2"][..]),
        ("label=team=red", &["j3", "j2"]),
        ("label=team&label=x=1=2&name=a", &["j4", "j2"]),
        ("state=active", &["j5"]),
        ("state=failed", &["j3"]),
        ("state=completed&label=team=red", &["j2"]),
        ("name=c", &[]),
    ] {
        let list: JobList = home.get(&format!("/v1/jobs?{query}")).unwrap();
        let found: Vec<&str> = list.jobs.iter().map(|job| job.id.as_str()).collect();
        assert_eq!((found.as_slice(), list.next), (expected, None), "{query}");
    }
    let page: JobList = home.get("/v1/jobs?name=a&limit=2").unwrap();
    let rest: JobList = home.get(&format!("/v1/jobs?name=a&limit=2&before={}", page.next.unwrap())).unwrap();
    assert_eq!((rest.jobs.len(), rest.jobs[0].id.as_str(), rest.next), (1, "j2", None));
    for query in ["state=ended", "label==x"] {
        let refused = home.get::<JobList>(&format!("/v1/jobs?{query}")).unwrap_err();
        assert_eq!(code(&refused), ErrorCode::InvalidRequest, "{query}");
    }
}

#[test]
fn output_file_of_any_size_is_input_of_later_job() {
    let home = Home::new();
    // Up to 4,096 bytes, a file lies in the report of its attempt and is no blob.
    for (number, size) in [(1, 0), (3, 1), (5, 4_096), (7, 4_097)] {
        let script = format!("head -c {size} /dev/zero > \"$GREY_OUT/f\"");
        home.ok(&["run", "--out", "f", "--", "sh", "-c", &script]);
        let result: TaskResult = home.get(&format!("/v1/tasks/t{number}/result")).unwrap();
        let file = &result.files[0];
        let input = json!({ "path": "in", "digest": file.digest, "size_bytes": file.size_bytes });
        let job = json!({ "tasks": [{ "command": ["sh", "-c", "wc -c < in"], "inputs": [input] }] });
        let created = submit(&home, &job);
        assert_eq!(wait(&home, &created.job).counts.completed, 1, "{size}");
        assert_eq!(home.grey(&["task", "logs", "-q", &created.first_task]).text.trim(), size.to_string());
    }
}

#[test]
fn output_files_of_completed_earlier_tasks_are_inputs() {
    let home = Home::new();
    for number in 1..=3 {
        let script = format!("echo {number} > \"$GREY_OUT/{number}\"; [ {number} != 3 ]");
        home.grey(&["run", "-q", "--out", "*", "--", "sh", "-c", &script]);
    }
    let with = |tasks: &str| {
        let input = json!({ "task": tasks, "path": "in" });
        json!({ "tasks": [{ "command": ["sh", "-c", "cat in/*"], "inputs_from": [input] }] })
    };
    let created = submit(&home, &with("t1..t2"));
    assert_eq!(wait(&home, &created.job).counts.completed, 1);
    assert_eq!(home.grey(&["task", "logs", "-q", &created.first_task]).text, "1\n2\n");
    submit(&home, &json!({ "tasks": [{ "command": ["sleep", "600"] }] }));
    for (task, expected) in [
        ("t3", ErrorCode::Conflict),
        ("t5", ErrorCode::NotEnded),
        ("t99", ErrorCode::NotFound),
        ("t1..t5000", ErrorCode::OutOfBounds),
        ("nobody", ErrorCode::InvalidRequest),
    ] {
        let refused = home.post::<JobCreated>("/v1/jobs", JSON, with(task).to_string(), None).unwrap_err();
        assert_eq!(code(&refused), expected, "{task}");
    }
}

#[test]
fn tenant_can_use_its_own_output_and_no_other() {
    let site = Site::new();
    let (red, blue) = (site.token("r", "submitter", Some("red")), site.token("b", "submitter", Some("blue")));
    let ran =
        site.as_bearer(&red, &["run", "-q", "--out", "f", "--", "sh", "-c", "echo red > \"$GREY_OUT/f\""]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    // The site has a task of each tenant.
    let task = "t3";
    let ask = |token: &str, request: &str, body: &Value| {
        let body = body.to_string();
        let head = format!("Connection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let mut answer = String::new();
        site.begun(token, request, &head).read_to_string(&mut answer).unwrap();
        answer
    };
    // Red's own request for the result makes the file known to red, and to nobody else.
    let result = ask(&red, &format!("GET /v1/tasks/{task}/result"), &Value::Null);
    let result: TaskResult = serde_json::from_str(result.split_once("\r\n\r\n").unwrap().1).unwrap();
    let file = &result.files[0];
    let input = json!({ "path": "in", "digest": file.digest, "size_bytes": file.size_bytes });
    let by_digest = json!({ "command": ["cat", "in"], "inputs": [input] });
    let by_task = json!({ "command": ["true"], "inputs_from": [{ "task": task, "path": "in" }] });
    let ends = json!({ "tasks": [task] });
    for (request, body, refusal) in [
        ("POST /v1/tasks", &by_digest, "was not sent"),
        ("POST /v1/tasks", &by_task, "not_found"),
        ("POST /v1/tasks/ended", &ends, "not_found"),
    ] {
        let (own, other) = (ask(&red, request, body), ask(&blue, request, body));
        assert!(own.starts_with("HTTP/1.1 200"), "{request} {body}: {own}");
        assert!(other.starts_with("HTTP/1.1 4") && other.contains(refusal), "{request} {body}: {other}");
    }
    site.end();
}

#[test]
fn array_in_place_of_object_is_refused() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    for (path, body) in [
        ("/v1/tasks", r#"[["n","process",["true"]]]"#),
        ("/v1/tasks", r#"{"command":["true"],"retries":[3,4]}"#),
        ("/v1/jobs", r#"["name"]"#),
        ("/v1/tokens", r#"["x","viewer","default",1000]"#),
        ("/v1/tenants/default/quota", "[null,null]"),
    ] {
        let refused = home.post::<Value>(path, JSON, body, None).unwrap_err();
        let problem = refused.problem().unwrap();
        assert_eq!(problem.code, ErrorCode::InvalidRequest, "{body}");
        assert!(problem.detail.contains("expected an object"), "{problem:?}");
    }
}

/// Sends lines one at a time, and takes the answer to each before the next.
fn dripped(home: &Home, key: &str, lines: &[&str]) -> Vec<StreamedJob> {
    let mut stream = UnixStream::connect(home.data().join("grey.sock")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let head = format!(
        "POST /v1/tasks/stream HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: {key}\r\nTransfer-Encoding: chunked\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut answers = BufReader::new(stream.try_clone().unwrap()).lines();
    let send = |line: &&str| {
        stream.write_all(format!("{:x}\r\n{line}\n\r\n", line.len() + 1).as_bytes()).unwrap();
        let answer = answers.find_map(|answer| serde_json::from_str(&answer.unwrap()).ok());
        answer.expect("the stream ended")
    };
    let jobs = lines.iter().map(send).collect();
    stream.write_all(b"0\r\n\r\n").unwrap();
    jobs
}

#[test]
fn slow_line_of_stream_becomes_job_at_once_and_repetition_creates_none() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let lines = [r#"{"executor":"noop"}"#, r#"{"executor":"noop","count":3}"#, r#"{"executor":"noop"}"#];
    let begun = Instant::now();
    let jobs = dripped(&home, "drip", &lines);
    // Each answer precedes the next line. Without that, the first one would wait for the end.
    assert!(begun.elapsed() < Duration::from_secs(30), "{:?}", begun.elapsed());
    let names: Vec<&str> = jobs.iter().map(|job| job.job.as_str()).collect();
    assert_eq!(names, ["j2", "j3", "j4"]);
    assert_eq!((jobs[2].first_line, jobs[2].last_line), (3, 3));
    // The same lines at once, and one more, have the jobs of the first time.
    let whole = format!("{}\n\n{}\n", lines.join("\n"), lines[0]);
    let again = home.lines("/v1/tasks/stream", NDJSON, &whole, Some("drip")).unwrap();
    let again: Vec<StreamedJob> = again.iter().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let found: Vec<(&str, bool)> = again.iter().map(|job| (job.job.as_str(), job.duplicate)).collect();
    assert_eq!(found, [("j2", true), ("j3", true), ("j4", true), ("j5", false)]);
}

#[test]
fn suspended_tenant_gets_the_answer_to_an_accepted_submission_again() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red"]);
    let job = json!({ "tenant": "red", "tasks": [{ "command": ["true"] }] }).to_string();
    let post = |key| home.post::<JobCreated>("/v1/jobs", JSON, job.clone(), key);
    let accepted = post(Some("a")).unwrap();
    std::fs::write(home.path("lines"), "{\"command\":[\"true\"]}\n").unwrap();
    let stream = |key| {
        let mut submit = home.command(&["submit", "-", "--tenant", "red", "--key", key]);
        submit.stdin(std::fs::File::open(home.path("lines")).unwrap()).output().unwrap().status.success()
    };
    assert!(stream("c"));
    home.ok(&["tenant", "suspend", "red"]);
    assert!(stream("c") && !stream("d"));
    let repeated = post(Some("a")).unwrap();
    assert!(repeated.duplicate && repeated.job == accepted.job);
    for key in [Some("b"), None] {
        assert_eq!(code(&post(key).unwrap_err()), ErrorCode::TenantSuspended);
    }
}

#[test]
fn rerun_takes_each_named_task_once() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let task = json!({ "executor": "noop", "count": 2_500, "env": { "A": "a".repeat(2_000) } });
    let job = submit(&home, &json!({ "tasks": [task] })).job;
    assert_eq!(wait(&home, &job).counts.completed, 2_500);
    let rerun = |query: &str| {
        home.post::<JobCreated>(&format!("/v1/jobs/{job}/rerun{query}"), JSON, String::new(), None)
    };
    assert_eq!(rerun("?tasks=t2501,t2..t1101,t900..t1201").unwrap().tasks, 1_201);
    assert_eq!(rerun("?tasks=t2..t2501").unwrap().tasks, 2_500);
    for (query, expected) in [
        ("?tasks=t1..t2", ErrorCode::InvalidRequest),
        ("?tasks=t2501..t2502", ErrorCode::InvalidRequest),
        ("", ErrorCode::NotFound),
    ] {
        assert_eq!(code(&rerun(query).unwrap_err()), expected, "{query}");
    }
}

#[test]
fn cancel_of_several_jobs_goes_on_after_an_unknown_one() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    submit(&home, &json!({ "tasks": [{ "command": ["sleep", "600"], "count": 3 }] }));
    let cancelled = home.grey(&["job", "cancel", "j1", "j9", "j2"]);
    assert_eq!(cancelled.text, "j1: 0 cancelled, 1 had ended before\nj2: 3 cancelled, 0 had ended before\n");
    assert!(cancelled.status == 1 && cancelled.errors.contains("no job j9"), "{cancelled:?}");
}
