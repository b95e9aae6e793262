//! Streams of tasks at their limits: rates, arrays, sizes, pauses and clients that leave.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;

use grey_api::{StreamEnd, TenantStatus};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, wait_until};

const NOOP: &str = "{\"executor\":\"noop\"}\n";

fn started(environment: &[(&str, &str)]) -> Home {
    let home = Home::new();
    assert!(
        home.command(&["tenant", "create", "red"])
            .envs(environment.iter().copied())
            .output()
            .unwrap()
            .status
            .success()
    );
    home
}

/// Sends a whole stream, and returns its last line.
fn end_of(home: &Home, query: &str, text: &str) -> StreamEnd {
    let lines =
        home.lines(&format!("/v1/tasks/stream{query}"), "application/x-ndjson", text, Some("k")).unwrap();
    let end: StreamEnd = serde_json::from_str(lines.last().unwrap()).unwrap();
    assert_eq!(end.problem, None);
    end
}

#[test]
fn stream_and_quota_obey_the_burst_of_the_configuration() {
    let home = started(&[("GREY_SUBMIT_RATE", "1000"), ("GREY_SUBMIT_BURST", "100")]);
    assert_eq!(end_of(&home, "", &NOOP.repeat(300)).jobs, 3);
    let limits = home.get::<TenantStatus>("/v1/tenants/red").unwrap().quota.limits;
    assert_eq!((limits.max_tasks_per_second, limits.max_burst_tasks), (Some(1_000), Some(100)));
}

#[test]
fn stream_of_arrays_is_cut_by_their_tasks() {
    let home = started(&[]);
    home.ok(&["tenant", "quota", "red", "--queued", "100"]);
    let end = end_of(&home, "?tenant=red", &"{\"executor\":\"noop\",\"count\":10}\n".repeat(20));
    assert_eq!((end.jobs, end.tasks), (4, 200));
}

#[test]
fn continuation_without_further_lines_ends_the_stream() {
    let home = started(&[]);
    assert_eq!(end_of(&home, "", NOOP).jobs, 1);
    assert_eq!(end_of(&home, "?lines_before=1&jobs_before=1", "").jobs, 1);
}

#[test]
fn stream_with_a_length_may_be_larger_than_a_request() {
    let home = started(&[]);
    let line = format!("{{\"executor\":\"noop\"{}}}\n", " ".repeat(900_000));
    let body = line.repeat(19);
    let mut stream = UnixStream::connect(home.data().join("grey.sock")).unwrap();
    let head = "POST /v1/tasks/stream HTTP/1.1\r\nHost: localhost\r\nConnection: close";
    write!(stream, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("\"lines\":19,"), "{answer}");
}

#[test]
fn idle_stream_ends_with_its_token() {
    let home = started(&[]);
    let token = home.grey(&["token", "create", "r", "--role", "submitter", "-t", "red"]).text;
    let page = home.json(&["ui"]);
    let host = page["address"].as_str().unwrap().strip_prefix("http://").unwrap();
    let mut stream = std::net::TcpStream::connect(host).unwrap();
    stream.set_read_timeout(Some(grey_testkit::patience())).unwrap();
    let head =
        format!("POST /v1/tasks/stream HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {}", token.trim());
    write!(stream, "{head}\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{NOOP}\r\n", NOOP.len()).unwrap();
    wait_until("the first job is there", || home.grey(&["job", "status", "j1"]).status == 0);
    let id = home.grey(&["token", "list", "-o", "json"]).text;
    let tokens: Vec<serde_json::Value> = serde_json::from_str(&id).unwrap();
    let id = tokens.iter().find(|token| token["name"] == "r").unwrap()["id"].as_str().unwrap();
    home.ok(&["token", "revoke", id]);
    assert!(BufReader::new(stream).lines().any(|line| line.unwrap().contains("the token was revoked")));
}
