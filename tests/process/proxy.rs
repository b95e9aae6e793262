//! Requests that pass a reverse proxy.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, wait_until};

/// A local cluster whose task `t1` prints a line, and another one when the file `go` exists.
fn with_waiting_task() -> Home {
    let home = Home::new();
    let script =
        format!("echo one; until [ -e {} ]; do sleep 0.05; done; echo two", home.path("go").display());
    let job = serde_json::json!({ "version": 1, "task": [{ "command": ["sh", "-c", script] }] });
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    home.ok(&["submit", "job.json"]);
    wait_until("the task writes", || home.grey(&["task", "logs", "t1"]).text == "one\n");
    home
}

fn connect(home: &Home) -> UnixStream {
    UnixStream::connect(home.data().join("grey.sock")).unwrap()
}

#[test]
fn followed_output_states_its_length_to_a_client_without_frames() {
    let home = with_waiting_task();
    let [mut old, new] = ["1.0", "1.1"].map(|version| {
        let mut stream = connect(&home);
        write!(stream, "GET /v1/tasks/t1/logs?follow=true HTTP/{version}\r\nHost: localhost\r\n\r\n")
            .unwrap();
        stream
    });
    let head = BufReader::new(new).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
    assert!(head.collect::<Vec<_>>().contains(&"x-accel-buffering: no".to_owned()));
    std::fs::write(home.path("go"), "").unwrap();
    let mut answer = String::new();
    old.read_to_string(&mut answer).unwrap();
    assert!(answer.contains("content-length: 8\r\n") && answer.ends_with("one\ntwo\n"), "{answer}");
}

#[test]
fn wait_outlasts_a_proxy_without_a_server() {
    after_refusals(3, &["job", "wait", "j1"]);
}

#[test]
fn followed_log_outlasts_the_10_s_for_which_nginx_avoids_a_failed_server() {
    assert_eq!(after_refusals(24, &["task", "logs", "--follow", "t1"]).text, "one\ntwo\n");
}

#[test]
fn change_without_an_answer_is_repeated_or_named_as_uncertain() {
    let home = Home::new();
    for tenant in ["a", "b"] {
        home.ok(&["tenant", "create", tenant]);
    }
    home.ok(&["schedule", "create", "s", "--cron", "@yearly", "--", "true"]);
    for (command, status, said) in [
        (["tenant", "suspend", "a"], 0, ""),
        (["tenant", "resume", "b"], 0, ""),
        (["schedule", "pause", "s"], 0, ""),
        (["tenant", "create", "c"], 4, "the change may have taken effect"),
        (["schedule", "remove", "s"], 1, "may have removed it"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, socket) = (listener.local_addr().unwrap().to_string(), home.data().join("grey.sock"));
        // The proxy loses the first answer.
        std::thread::spawn(move || {
            for (number, client) in listener.incoming().map(Result::unwrap).enumerate() {
                let mut server = UnixStream::connect(&socket).unwrap();
                let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                std::thread::spawn(move || std::io::copy(&mut from, &mut to));
                if number == 0 {
                    server.read_exact(&mut [0]).unwrap();
                    client.shutdown(Shutdown::Both).unwrap();
                } else {
                    std::thread::spawn(move || std::io::copy(&mut server, &mut &client));
                }
            }
        });
        let ran = home.grey(&[&["--addr", &address][..], &command].concat());
        assert!(ran.status == status && ran.errors.contains(said), "{command:?}: {ran:?}");
    }
}

#[test]
fn long_poll_that_continues_on_a_new_connection_is_not_reported_as_slow() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    // The first connection answers a request, holds the poll and breaks. The second one holds it for all of its time.
    std::thread::spawn(move || {
        let polls: [&[(u64, bool)]; 2] = [&[(0, true), (2_500, false)], &[(4_000, true)]];
        for (requests, mut client) in polls.into_iter().zip(listener.incoming().map(Result::unwrap)) {
            for (held_ms, is_answered) in requests {
                BufReader::new(&client).lines().map(Result::unwrap).find(String::is_empty);
                std::thread::sleep(std::time::Duration::from_millis(*held_ms));
                if *is_answered {
                    write!(client, "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
                }
            }
        }
    });
    let (sender, reports) = std::sync::mpsc::channel();
    let observer = grey_api::Observer::new(move |report| drop(sender.send(report.cloned())));
    let client = grey_api::Client::new(address.parse().unwrap(), None).with_observer(Some(observer));
    grey_testkit::runtime().block_on(async {
        client.get_bytes("/v1/jobs/j1?wait_ms=60000").await.unwrap();
        client.get_bytes("/v1/jobs/j1?wait_ms=4000").await.unwrap();
    });
    assert_eq!(reports.try_iter().collect::<Vec<_>>(), []);
}

#[test]
fn size_limit_of_a_proxy_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map(Result::unwrap) {
            BufReader::new(&client).lines().map(Result::unwrap).find(String::is_empty);
            write!(client, "HTTP/1.1 413 Content Too Large\r\ncontent-length: 0\r\n\r\n").unwrap();
        }
    });
    let errors = Home::new().grey(&["--addr", &address, "job", "list"]).errors;
    assert!(
        errors.contains("client_max_body_size") && errors.contains("a proxy limits the size"),
        "{errors}"
    );
}

/// Runs a command that succeeds, through a proxy that refuses its first requests.
fn after_refusals(refusals: usize, arguments: &[&str]) -> Ran {
    let home = with_waiting_task();
    std::fs::write(home.path("go"), "").unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let socket = home.data().join("grey.sock");
    std::thread::spawn(move || {
        let mut clients = listener.incoming().map(Result::unwrap);
        for (status, mut client) in [502, 503, 504].into_iter().cycle().take(refusals).zip(&mut clients) {
            BufReader::new(&client).lines().find(|line| line.as_ref().unwrap().is_empty());
            write!(client, "HTTP/1.1 {status} No\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").unwrap();
        }
        clients.for_each(|client| pass_on(client, UnixStream::connect(&socket).unwrap()));
    });
    let mut command = home.command(arguments);
    let ran = Ran::of(command.env("GREY_ADDR", address).env_remove("GREY_DATA").output().unwrap());
    assert_eq!(ran.status, 0, "{}", ran.errors);
    ran
}

fn pass_on(mut client: TcpStream, mut server: UnixStream) {
    let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
    std::thread::spawn(move || std::io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Both)));
    std::thread::spawn(move || std::io::copy(&mut server, &mut client));
}

#[test]
fn server_without_a_parameter_is_named_as_earlier() {
    let home = with_waiting_task();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, socket) = (listener.local_addr().unwrap().to_string(), home.data().join("grey.sock"));
    // The proxy renames the parameter `state`, so that the server does not know it.
    std::thread::spawn(move || {
        for mut client in listener.incoming().map(Result::unwrap) {
            let mut server = UnixStream::connect(&socket).unwrap();
            let (from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            let mut lines = BufReader::new(from).lines().map_while(Result::ok);
            std::thread::spawn(move || {
                lines.try_for_each(|line| write!(to, "{}\r\n", line.replace("state=active", "later=active")))
            });
            std::thread::spawn(move || std::io::copy(&mut server, &mut client));
        }
    });
    let mut list = home.command(&["job", "list", "--state", "active"]);
    let refused = Ran::of(list.env("GREY_ADDR", &address).output().unwrap());
    assert!(refused.errors.contains("runs an earlier version"), "{}", refused.errors);
    std::fs::write(home.path("go"), "").unwrap();
}
