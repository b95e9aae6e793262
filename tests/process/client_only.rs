//! The client-only build.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, kill, missing, target_directory};
use serde_json::Value;

#[test]
fn client_only_build_uses_a_named_cluster_and_starts_none() {
    let client = target_directory().join("client/grey");
    if !client.exists() {
        return missing("client-build", &format!("{} does not exist", client.display()));
    }
    let home = Home::new();
    let mut node = home.command(&["dev", "--listen", "127.0.0.1:0", "-o", "jsonl"]);
    let mut node = node.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut ready = String::new();
    BufReader::new(node.stdout.take().unwrap()).read_line(&mut ready).unwrap();
    let ready: Value = serde_json::from_str(&ready).unwrap();
    let elsewhere = Home::new();
    let grey = |arguments: &[&str]| {
        let mut command = elsewhere.command_of(&client, arguments);
        command.env("GREY_ADDR", ready["address"].as_str().unwrap());
        Ran::of(command.env("GREY_TOKEN", ready["token"].as_str().unwrap()).output().unwrap())
    };
    let ran = grey(&["run", "--proof", "hello.json", "--", "echo", "hello"]);
    let status = grey(&["cluster", "status"]);
    let server = grey(&["server", "--advertise", "grey1:7654"]);
    kill(i32::try_from(node.id()).unwrap(), "INT");
    node.wait().unwrap();
    assert_eq!((ran.status, ran.text.as_str()), (0, "hello\n"), "{}", ran.errors);
    assert_eq!(status.status, 0, "{}", status.errors);
    assert_eq!(server.status, 2, "{}", server.errors);
    assert!(
        server.errors.contains("`grey server` is not part of this client-only build"),
        "{}",
        server.errors
    );

    let alone = Ran::of(elsewhere.command_of(&client, &["run", "--", "true"]).output().unwrap());
    assert_eq!(alone.status, 125, "{}", alone.errors);
    assert!(alone.errors.contains("cannot start one") && alone.errors.contains("--addr"), "{}", alone.errors);
}
