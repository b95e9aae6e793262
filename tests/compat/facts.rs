//! The typed facts of results and refusals, on which clients decide instead of on their words.

use std::io::{Read, Write};

use grey_api::{NoteKind, Problem, Reason, TaskResult};
use grey_testkit::Home;
use grey_testkit::user::User;
use serde_json::{Value, json};

fn result_with(members: &Value) -> TaskResult {
    let content = json!({ "size_bytes": 0, "digest": "" });
    let sent = json!({
        "task": "t1", "job": "j1", "attempt": 1, "outcome": "exited", "exit_code": 0, "sandbox": "", "worker": "",
        "started_at_ms": 0, "duration_us": 0, "cpu_time_us": 0, "peak_memory_bytes": 0, "stdout": content,
        "stderr": content, "files": [],
    });
    serde_json::from_value(merged(sent, members)).unwrap()
}

fn problem_with(members: &Value) -> Problem {
    serde_json::from_value(merged(json!({ "type": "", "title": "", "status": 400 }), members)).unwrap()
}

fn merged(mut object: Value, members: &Value) -> Value {
    object.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    object
}

#[test]
fn client_decides_on_typed_facts_and_reads_those_of_later_servers() {
    for (kind, is_incomplete) in [("remark", false), ("files_left_out", true), ("later", true)] {
        let sent = json!({ "message": "left out: `a`", "notes": [{ "kind": kind, "text": "" }] });
        assert_eq!(result_with(&sent).is_incomplete(), is_incomplete, "{kind}");
    }
    let sent = json!({ "code": "invalid_request", "detail": "it was not sent", "reason": "later" });
    assert_eq!(problem_with(&sent).reason, Some(Reason::Unknown));
}

#[test]
fn result_has_a_note_for_each_loss() {
    let home = Home::new();
    home.writes("project/sent", "");
    home.writes("project/kept", "");
    for (number, (script, kind)) in (1..).zip([
        ("touch a; echo 1 > $GREY_OUT/a", NoteKind::FilesLeftOut),
        ("rm sent", NoteKind::FilesRemoved),
        ("sleep 600 > log &", NoteKind::ProcessesKilled),
        ("mkdir .venv; touch .venv/pyvenv.cfg; echo \"*\" >.venv/.gitignore", NoteKind::CachesSkipped),
    ]) {
        home.tries(&format!("grey run --timeout 2s --project project --results results -- sh -c '{script}'"));
        let result: TaskResult = home.get(&format!("/v1/tasks/t{number}/result")).unwrap();
        assert_eq!(result.notes.iter().map(|note| note.kind).collect::<Vec<_>>(), [kind], "{result:?}");
    }
}

#[test]
fn name_of_a_file_does_not_make_a_result_incomplete() {
    let home = Home::new();
    home.runs("grey run --reproducible -- touch 'left out: b'");
    let result: TaskResult = home.get("/v1/tasks/t1/result").unwrap();
    assert!(result.message.contains("left out: ") && !result.is_incomplete(), "{result:?}");
    assert_eq!(result.notes.iter().map(|note| note.kind).collect::<Vec<_>>(), [NoteKind::NewFilesDropped]);
}

/// The refusal of a request as the server has sent it.
fn refusal(home: &Home, request: &str, body: &str) -> Value {
    let mut stream = std::os::unix::net::UnixStream::connect(home.data().join("grey.sock")).unwrap();
    let media_type = if body.ends_with('\n') { "application/x-ndjson" } else { "application/json" };
    let headers =
        format!("Host: localhost\r\nConnection: close\r\nIdempotency-Key: k\r\nContent-Type: {media_type}");
    write!(stream, "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).expect(&response)
}

#[test]
fn refusal_has_its_facts() {
    let home = Home::new();
    home.runs("grey run -- echo hi && grey job delete j1");
    home.post::<Value>("/v1/tasks", "application/json", r#"{"command": ["true"]}"#, Some("k")).unwrap();
    let digest = "0".repeat(64);
    let unsent = json!({ "command": ["true"], "stdin": { "digest": digest, "size_bytes": 1 } }).to_string();
    let part = format!("POST /v1/blobs?digest={digest}&size_bytes=1&offset=0");
    for (request, body, facts) in [
        ("POST /v1/tasks?name=other", r#"{"command": ["true"]}"#, json!({ "job": "j2" })),
        ("POST /v1/tasks", &unsent, json!({ "reason": "blob_not_sent" })),
        (&part, "a", json!({ "reason": "digest_mismatch" })),
        ("GET /v1/tasks/t1/logs", "", json!({ "reason": "content_deleted" })),
        ("GET /v1/later", "", json!({ "reason": "unknown_endpoint" })),
        ("GET /v1/jobs?later=1", "", json!({ "reason": "unknown_parameter" })),
        (
            "POST /v1/jobs",
            r#"{"tasks": [{"later": 1}]}"#,
            json!({ "reason": "unknown_field", "field": "tasks[0].later" }),
        ),
        ("POST /v1/tasks", "{}\n{\"later\": 1}\n", json!({ "reason": "unknown_field", "line": 2 })),
    ] {
        let sent = refusal(&home, request, body);
        assert_eq!(merged(sent.clone(), &facts), sent, "{request}");
    }
}
