//! Webhooks as users meet them: delivery, retries, refusals, and a receiver that does not answer.

use std::net::TcpListener;

use grey_testkit::RunsGrey;
use grey_testkit::receiver::{Receiver, SECRET};
use grey_testkit::{Home, Ran, wait_until};
use serde_json::Value;

/// Sets a secret to a value.
fn set(home: &Home, name: &str, value: &str) {
    std::fs::write(home.path("value"), value).unwrap();
    let ran = home.grey(&["secret", "set", name, "--from-file", "value"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
}

/// Starts the local cluster, which allows webhooks to these hosts.
fn allowing(hosts: &str) -> Home {
    let home = Home::new();
    let ran = home.command(&["run", "-q", "--", "true"]).env("GREY_WEBHOOK_ALLOW", hosts).output();
    assert_eq!(Ran::of(ran.unwrap()).status, 0, "{}", home.log());
    set(&home, "WEBHOOK_SECRET", SECRET);
    home
}

fn webhook(home: &Home, job: &str) -> Value {
    home.json(&["job", "status", job])["webhook"].clone()
}

fn wait_for(home: &Home, job: &str, state: &str) -> Value {
    wait_until("the webhook has its outcome", || webhook(home, job)["state"] == state);
    webhook(home, job)
}

#[test]
fn signed_webhook_comes_at_the_end_of_a_job_and_again_after_errors() {
    let receiver = Receiver::new(0, &[500, 302, 200]);
    let home = allowing(&format!("http://127.0.0.1:{}", receiver.port()));
    let url = format!("http://127.0.0.1:{}/hook?a=b", receiver.port());
    let ran = home.grey(&["run", "--name", "release", "--notify", &url, "--", "sh", "-c", "exit 3"]);
    assert_eq!(ran.status, 3, "{}", ran.errors);
    let state = wait_for(&home, "j2", "delivered");
    assert_eq!((&state["host"], &state["failures"]), (&"127.0.0.1".into(), &2.into()));
    assert!(state["error"].as_str().unwrap().contains("redirects are not followed"), "{state}");
    let received = receiver.received();
    assert_eq!(received.len(), 3);
    for request in &received {
        assert_eq!((&request.path, &request.id), (&"/hook?a=b".to_owned(), &received[0].id));
        assert_eq!(request.body, received[0].body);
    }
    let event = &received[0].body;
    assert_eq!((&event["type"], &event["data"]["id"]), (&"job.ended".into(), &"j2".into()));
    assert_eq!((&event["data"]["state"], &event["data"]["name"]), (&"failed".into(), &"release".into()));
    let shown = home.grey(&["job", "status", "j2"]).text;
    assert!(shown.contains("webhook to 127.0.0.1: delivered; 2 request(s) failed"), "{shown}");

    // A task file names its webhook too, and running the job again sends another one.
    let file = format!(
        "version = 1\nnotify = \"{url}\"\n[[task]]\ncommand = [\"true\"]\n[[task]]\ncommand = [\"false\"]\n"
    );
    std::fs::write(home.path("job.toml"), file).unwrap();
    assert_eq!(home.grey(&["submit", "job.toml", "--wait"]).status, 1);
    wait_for(&home, "j3", "delivered");
    home.ok(&["job", "rerun", "j3"]);
    wait_for(&home, "j4", "delivered");
    let received = receiver.received();
    assert_eq!(received.len(), 5);
    assert_eq!(received[4].body["data"]["tasks"], 1);
    assert_ne!(received[3].id, received[4].id);
}

#[test]
fn chat_gets_a_sentence_without_a_signing_secret() {
    let receiver = Receiver::new(0, &[]);
    let home = allowing(&format!("http://127.0.0.1:{}", receiver.port()));
    home.ok(&["secret", "remove", "WEBHOOK_SECRET"]);
    let url = format!("http://127.0.0.1:{}/chat", receiver.port());
    let ran = home.grey(&["run", "--name", "<!channel>", "--notify", &url, "--", "true"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    wait_for(&home, "j2", "delivered");
    let [request] = &receiver.received()[..] else { panic!("one request") };
    let text = "Job j2 `&lt;!channel&gt;` of default ended as completed: 1 of 1 task(s) completed.";
    assert_eq!((request.body["text"].as_str(), request.is_signed), (Some(text), false));
}

#[test]
fn webhooks_that_cannot_be_sent_are_refused_with_the_reason() {
    let home = allowing("http://127.0.0.1:9,ci.example");
    set(&home, "PLAIN", "hunter2");
    let notify = |url: &str, more: &[&str]| {
        let ran = home.grey(&[&["run", "--notify", url][..], more, &["--", "true"]].concat());
        assert_eq!(ran.status, 125, "{url}: {}", ran.errors);
        assert!(!ran.errors.contains("hunter2"));
        ran.errors
    };
    for (url, told) in [
        ("https://other.example/hook", "the operator allows no webhooks to other.example at port 443"),
        ("http://ci.example/hook", "at port 80 without TLS"),
        ("https://ci.example:8443/hook", "at port 8443"),
        ("https://ci.example@127.0.0.1/", "user name"),
        ("ci.example/hook", "https://"),
        ("", "https://"),
    ] {
        let errors = notify(url, &[]);
        assert!(errors.contains(told), "{url}: {errors}");
    }
    let url = "https://ci.example/hook";
    assert!(notify(url, &["--notify-secret", "MISSING"]).contains("no secret `MISSING`"));
    assert!(notify(url, &["--notify-secret", "PLAIN"]).contains("openssl rand -base64 32"));
    assert!(notify(&format!("{url}{}", "x".repeat(3_000)), &[]).contains("2048"));
    let job = "version = 1\nnotify = 'https://other.example/hook'\n[[task]]\ncommand = ['true']\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    let scheduled = home.grey(&["schedule", "create", "nightly", "job.toml", "--cron", "@daily"]);
    assert!(scheduled.errors.contains("allows no webhooks to other.example"), "{}", scheduled.errors);
    // Without a list, no host is allowed.
    let other = Home::new();
    let ran = other.grey(&["run", "--notify", url, "--", "true"]);
    assert!(ran.errors.contains("allows no webhooks"), "{}", ran.errors);
}

#[test]
fn name_that_leads_to_this_machine_needs_the_address_in_the_list() {
    let receiver = Receiver::new(0, &[]);
    let port = receiver.port();
    let url = format!("http://localhost:{port}/");
    let home = allowing(&format!("http://localhost:{port}"));
    home.ok(&["run", "--notify", &url, "--", "true"]);
    wait_until("the address is refused", || {
        webhook(&home, "j2")["error"]
            .as_str()
            .is_some_and(|error| error.contains("only an operator can allow"))
    });
    assert!(receiver.received().is_empty());
}

#[test]
fn silent_receiver_delays_no_other_and_a_killed_cluster_sends_the_rest() {
    let receiver = Receiver::new(0, &[]);
    // It accepts connections, and never answers.
    let silent = TcpListener::bind("127.0.0.2:0").unwrap();
    let (live, dead) = (receiver.port(), silent.local_addr().unwrap().port());
    // Both have the same address, and hosts are told apart by their name.
    let hosts = format!("http://127.0.0.1:{live},http://127.0.0.2:{dead}");
    let home = allowing(&hosts);
    for _ in 0..20 {
        let dead = format!("http://127.0.0.2:{dead}/");
        home.ok(&["run", "-q", "--notify", &dead, "--", "true"]);
    }
    let url = format!("http://127.0.0.1:{live}/");
    home.ok(&["run", "-q", "--notify", &url, "--", "true"]);
    wait_until("the other receiver gets its request", || receiver.received().len() == 1);
    assert_eq!(webhook(&home, "j21")["state"], "pending");
    home.kill_9();
    drop(silent);
    // A process that another test is starting has a copy of the socket until its `exec`.
    wait_until("the port is closed", || std::net::TcpStream::connect(("127.0.0.2", dead)).is_err());
    let revived = Receiver::new_at("127.0.0.2", dead, &[]);
    let started = home.command(&["job", "list"]).env("GREY_WEBHOOK_ALLOW", &hosts).output().unwrap();
    assert!(started.status.success());
    wait_until("all are delivered", || {
        let jobs: std::collections::BTreeSet<String> =
            revived.received().iter().map(|request| request.body["data"]["id"].to_string()).collect();
        jobs.len() == 20
    });
}

#[test]
fn idle_local_cluster_ends_only_after_the_retries_of_its_webhook() {
    let receiver = Receiver::new(0, &[500, 500, 200]);
    let address = format!("http://127.0.0.1:{}", receiver.port());
    let home = allowing(&address);
    home.ok(&["run", "--notify", &address, "--", "true"]);
    home.ok(&["down"]);
    let mut local = home.command(&["__local", "--idle-exit-ms", "1"]);
    let ended = Ran::of(local.env("GREY_WEBHOOK_ALLOW", &address).output().unwrap());
    assert_eq!((ended.status, receiver.received().len()), (0, 3), "{}", ended.errors);
}
