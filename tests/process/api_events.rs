//! Streams of events that clients resume.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use grey_api::JobCreated;
use grey_testkit::Home;
use grey_testkit::RunsGrey;
use serde_json::Value;

/// A server-sent event.
#[derive(Debug, Clone, PartialEq)]
struct Event {
    id: String,
    kind: String,
    data: Value,
}

impl Event {
    fn of_job(&self, job: &str) -> bool {
        self.data["job"] == job
    }
}

/// Reads events until one satisfies a condition, or until the stream ends. Returns the status line and the events.
fn events(
    home: &Home,
    path: &str,
    after: Option<&str>,
    is_last: impl Fn(&Event) -> bool,
) -> (String, Vec<Event>) {
    let mut stream = UnixStream::connect(home.data().join("grey.sock")).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let after = after.map_or_else(String::new, |id| format!("Last-Event-ID: {id}\r\n"));
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{after}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let (status, mut found) = (lines.next().unwrap(), Vec::new());
    let (mut id, mut kind) = (String::new(), String::new());
    for line in lines {
        match line.split_once(": ") {
            Some(("id", text)) => id = text.to_owned(),
            Some(("event", text)) => kind = text.to_owned(),
            Some(("data", text)) => {
                let data = serde_json::from_str(text).unwrap();
                found.push(Event { id: id.clone(), kind: kind.clone(), data });
                if is_last(found.last().unwrap()) {
                    break;
                }
            }
            _ => {}
        }
    }
    (status, found)
}

fn ends(job: &str) -> impl Fn(&Event) -> bool {
    move |event| event.kind == "job_ended" && event.of_job(job)
}

/// Submits a task and returns its job.
fn submit(home: &Home, command: &str) -> String {
    let task = format!("{{\"command\":[\"sh\",\"-c\",\"{command}\"]}}");
    home.post::<JobCreated>("/v1/tasks", "application/json", task, None).unwrap().job
}

#[test]
fn event_stream_resumes_after_any_event_also_after_restart() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    // Given: a listener that has seen the first event of a job.
    let first = std::thread::scope(|scope| {
        let listening =
            scope.spawn(|| events(&home, "/v1/events", None, |event| event.kind == "submitted").1);
        while !listening.is_finished() {
            home.ok(&["run", "--", "true"]);
        }
        // The stream can begin in the middle of an earlier job.
        listening.join().unwrap().pop().unwrap()
    });
    let job = first.data["job"].as_str().unwrap().to_owned();
    // When: it reconnects later.
    let last = submit(&home, "true");
    let (_, resumed) = events(&home, "/v1/events", Some(&first.id), ends(&last));
    // Then: it gets the rest of that job, with the start of its task, and every event has its own id.
    let kinds: Vec<&str> =
        resumed.iter().filter(|event| event.of_job(&job)).map(|event| event.kind.as_str()).collect();
    assert_eq!(kinds, ["attempt_started", "attempt_ended", "job_ended"]);
    let mut ids: Vec<&str> = resumed.iter().map(|event| event.id.as_str()).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), resumed.len(), "{resumed:?}");
    // A restarted server derives the same events from its log.
    home.kill_9();
    home.ok(&["run", "--", "true"]);
    let count = resumed.len();
    let seen = std::cell::Cell::new(0);
    let (_, again) = events(&home, "/v1/events", Some(&first.id), |_| {
        seen.set(seen.get() + 1);
        seen.get() == count
    });
    assert_eq!(again, resumed);
}

#[test]
fn job_stream_resumes_and_reconnecting_client_learns_its_end() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    assert_eq!(submit(&home, "sleep 0.5"), "j2");
    let path = "/v1/jobs/j2/events";
    let (_, all) = events(&home, path, None, |_| false);
    assert_eq!((all[0].kind.as_str(), all.last().unwrap().kind.as_str()), ("job", "job_ended"), "{all:?}");
    // The first event has an id, too: nothing is lost between the status and the next event.
    let (_, rest) = events(&home, path, Some(&all[0].id), |_| false);
    assert_eq!(rest, all[1..]);
    // Clients reconnect until a response says that there is nothing more.
    let (status, none) = events(&home, path, Some(&all.last().unwrap().id), |_| false);
    assert!(status.contains(" 204 ") && none.is_empty(), "{status} {none:?}");
    let (status, ended) = events(&home, path, None, |_| false);
    assert!(
        status.contains(" 200 ") && ended.len() == 1 && ended[0].data["state"] == "completed",
        "{ended:?}"
    );
}

#[test]
fn unknown_event_id_is_reported_and_never_ignored() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    // Events before the first entry cannot have been seen, so some may be missing.
    let (_, found) = events(&home, "/v1/events", Some("0.1"), |_| true);
    assert_eq!((found[0].kind.as_str(), &found[0].data["missed"]), ("lagged", &Value::Null));
    for wrong in ["yesterday", "999999.1"] {
        let (status, _) = events(&home, "/v1/events", Some(wrong), |_| true);
        assert!(status.contains(" 400 "), "{wrong}: {status}");
    }
    let (_, next) = events(&home, "/v1/jobs/j1/events", Some("0.1"), ends("j1"));
    assert_eq!(next[0].kind, "job", "the status makes up for the missing events");
}

#[test]
fn job_stream_ends_although_its_slow_reader_has_missed_the_end() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let post = |job: Value| {
        home.post::<JobCreated>("/v1/jobs", "application/json", job.to_string(), None).unwrap().job
    };
    let gate = format!("until test -e '{}'; do sleep 0.02; done", home.path("go").display());
    let job = post(serde_json::json!({ "tasks": [
        { "name": "gate", "command": ["sh", "-c", gate] },
        { "name": "many", "executor": "noop", "count": 70_000, "after": ["gate"] },
    ]}));
    let array = serde_json::json!([{ "executor": "noop", "count": 70_000 }]);
    let (_, found) = events(&home, &format!("/v1/jobs/{job}/events"), None, |event| {
        // The reader stalls at the first status, until the events of a later job have displaced those of its own.
        if event.kind == "job" && event.data["ended"] == false {
            std::fs::write(home.path("go"), "").unwrap();
            home.ok(&["job", "wait", &job]);
            home.ok(&["job", "wait", &post(serde_json::json!({ "tasks": array }))]);
        }
        false
    });
    let last = found.last().unwrap();
    assert!(last.kind == "job" && last.data["ended"] == true, "{last:?}");
}
