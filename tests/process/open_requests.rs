//! Requests that stay open for long.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, wait_until};

use super::tenants::Site;

/// The head of an upload, and the first bytes of it.
const BEGUN: &str = "Content-Length: 1000000\r\n\r\nabc";
/// Maximum number of open streams of a tenant.
const STREAMS_OF_A_TENANT: usize = 256;
/// Maximum number of a tenant's uploads in flight.
const UPLOADS_OF_A_TENANT: usize = 16;

#[test]
fn stalled_uploads_of_tenant_leave_room_for_other_tenants() {
    let site = Site::new();
    let (red, blue) = (site.token("r", "submitter", Some("red")), site.token("b", "submitter", Some("blue")));
    // Given: one upload of red more than its limit, all of which stall.
    let mut stalled: Vec<_> =
        (0..=UPLOADS_OF_A_TENANT).map(|_| site.begun(&red, "POST /v1/blobs", BEGUN)).collect();
    // Then: one of them is refused, and blue's are not.
    let mut told = vec![0; 16_384];
    let mut answers = Vec::new();
    for stream in &mut stalled {
        stream.set_nonblocking(true).unwrap();
    }
    wait_until("one of them is refused", || {
        answers.extend(stalled.iter_mut().filter_map(|stream| {
            let length = stream.read(&mut told).ok()?;
            Some(String::from_utf8_lossy(&told[..length]).into_owned())
        }));
        !answers.is_empty()
    });
    let answer = answers.concat();
    assert!(answer.starts_with("HTTP/1.1 429") && answer.contains("queue_full"), "{answer}");
    assert!(answer.contains("16 uploads of the tenant are in flight"), "{answer}");
    std::fs::write(site.home.path("in.txt"), "of blue\n").unwrap();
    let ran = site.as_bearer(&blue, &["run", "-q", "--in", "in.txt", "--", "cat", "in.txt"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "of blue\n"), "{}", ran.errors);
    // After their end, the server accepts red's uploads again.
    drop(stalled);
    let ran = site.as_bearer(&red, &["run", "-q", "--in", "in.txt", "--", "cat", "in.txt"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "of blue\n"), "{}", ran.errors);
    site.end();
}

#[test]
fn log_records_cluster_changes_of_disconnected_clients() {
    let home = Home::new();
    home.ok(&["run", "-q", "--", "true"]);
    let made = || {
        let listed = home.grey(&["tenant", "list", "-o", "name"]).text;
        listed.lines().filter(|name| name.starts_with("gone-")).count()
    };
    assert_eq!(made(), 0);
    // When: a client creates tenants, and never reads an answer. The server may drop a request whose client has left at
    // once, so each stays a little longer.
    let mut number = 0;
    wait_until("some of them are made", || {
        for _ in 0..20 {
            let body = format!("{{\"name\": \"gone-{number}\"}}");
            let length = body.len();
            let head = "Host: localhost\r\nContent-Type: application/json";
            let request =
                format!("POST /v1/tenants HTTP/1.1\r\n{head}\r\nContent-Length: {length}\r\n\r\n{body}");
            let mut stream = UnixStream::connect(home.data().join("grey.sock")).unwrap();
            stream.write_all(request.as_bytes()).unwrap();
            std::thread::sleep(std::time::Duration::from_micros(100 * number));
            number += 1;
        }
        made() > 0
    });
    // Then: the log has a line for each created tenant.
    wait_until("each is told of", || home.log().matches("cluster change requested").count() >= made());
}

/// All data of a connection until it ends.
fn rest(mut stream: impl Read) -> String {
    let mut told = Vec::new();
    stream.read_to_end(&mut told).unwrap();
    String::from_utf8_lossy(&told).into_owned()
}

/// The data of a connection up to a text.
fn until(stream: &mut impl Read, what: &str) -> String {
    let (mut told, mut byte) = (Vec::new(), [0]);
    while !told.ends_with(what.as_bytes()) {
        assert_eq!(stream.read(&mut byte).unwrap(), 1, "{}", String::from_utf8_lossy(&told));
        told.push(byte[0]);
    }
    String::from_utf8_lossy(&told).into_owned()
}

#[test]
fn revoked_token_ends_its_open_requests() {
    let site = Site::new();
    let red = site.token("r", "submitter", Some("red"));
    let runs = serde_json::json!({ "command": ["sh", "-c", "echo begun; sleep 600"] });
    let waits = serde_json::json!({ "command": ["true"], "constraints": { "labels": { "is": "nowhere" } } });
    std::fs::write(site.home.path("tasks.jsonl"), format!("{runs}\n{waits}\n")).unwrap();
    let ran = site.as_bearer(&red, &["submit", "tasks.jsonl"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    // Given: open streams of red's token.
    let mut events = site.begun(&red, "GET /v1/events", "Connection: close\r\n\r\n");
    until(&mut events, "\r\n\r\n");
    let mut log = site.begun(&red, "GET /v1/tasks/t3/logs?follow=true", "Connection: close\r\n\r\n");
    until(&mut log, "begun\n");
    let pending = site.begun(&red, "GET /v1/tasks/t4/logs?follow=true", "Connection: close\r\n\r\n");
    let mut tasks = site.begun(
        &red,
        "POST /v1/tasks/stream",
        "Content-Type: application/x-ndjson\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n",
    );
    let waiting = site.begun(&red, "GET /v1/tasks/t4?wait_ms=60000", "Connection: close\r\n\r\n");
    // When: the token is revoked.
    let listed = site.home.grey(&["token", "list", "-o", "jsonl"]).text;
    let listed: serde_json::Value = serde_json::from_str(listed.trim()).unwrap();
    site.home.ok(&["token", "revoke", listed["id"].as_str().unwrap()]);
    // Then: they end. The event stream closes, the log breaks off, and requests without a response are refused.
    rest(events);
    let log = rest(log);
    assert!(!log.ends_with("0\r\n\r\n"), "{log}");
    let told = rest(pending);
    assert!(told.starts_with("HTTP/1.1 401") && told.contains("the token was revoked"), "{told}");
    let told = rest(waiting);
    assert!(told.starts_with("HTTP/1.1 401") && told.contains("the token was revoked"), "{told}");
    tasks.write_all(b"15\r\n{\"command\": [\"true\"]}\r\n0\r\n\r\n").unwrap();
    let told = rest(tasks);
    assert!(told.starts_with("HTTP/1.1 401") && told.contains("the token was revoked"), "{told}");
    site.end();
}

#[test]
fn stream_limit_applies_per_tenant() {
    let site = Site::new();
    let (red, blue) = (site.token("r", "viewer", Some("red")), site.token("b", "viewer", Some("blue")));
    let events = |token: &str| {
        let mut stream = site.begun(token, "GET /v1/events", "\r\n");
        let head = until(&mut stream, "\r\n\r\n");
        (stream, head)
    };
    let mut open: Vec<_> = (0..STREAMS_OF_A_TENANT).map(|_| events(&red)).collect();
    assert!(open.iter().all(|(_, head)| head.starts_with("HTTP/1.1 200")));
    let (_, head) = events(&red);
    assert!(head.starts_with("HTTP/1.1 429") && head.to_lowercase().contains("retry-after: 1\r\n"), "{head}");
    assert!(events(&blue).1.starts_with("HTTP/1.1 200"));
    open.pop();
    wait_until("a place is free again", || events(&red).1.starts_with("HTTP/1.1 200"));
    drop(open);
    site.end();
}
