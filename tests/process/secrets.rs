//! `grey secret` as people use it, with right and wrong input.

use std::io::Write;
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::terminal::Terminal;
use grey_testkit::{Home, Ran, finish, kill, wait_until};

use super::tenants::Site;

/// Sets a secret to a value from standard input.
fn set(home: &Home, name: &str, value: &[u8]) -> Ran {
    let mut command = home.command(&["secret", "set", name]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.unwrap();
    // A refused command reads nothing.
    drop(child.stdin.take().unwrap().write_all(value));
    finish(child)
}

#[test]
fn secret_is_set_replaced_used_and_removed() {
    let home = Home::new();
    assert_eq!(set(&home, "PASSWORD", b"first\n").status, 0);
    assert_eq!(set(&home, "PASSWORD", b"second\n").status, 0);
    std::fs::write(home.path("key"), [0xff, 0, b'\n']).unwrap();
    home.ok(&["secret", "set", "tls.key", "--from-file", "key"]);
    let listed = home.json(&["secret", "list"]);
    let versions: Vec<_> =
        listed.as_array().unwrap().iter().map(|secret| secret["version"].as_u64()).collect();
    assert_eq!(versions, [Some(2), Some(1)], "{listed}");
    let script = "echo $PASSWORD; od -An -tx1 $GREY_SECRETS/tls.key";
    let used = ["run", "--secret", "PASSWORD", "--secret-file", "tls.key", "--", "sh", "-c", script];
    let ran = home.grey(&used);
    assert_eq!((ran.status, ran.text.as_str()), (0, "second\n ff 00 0a\n"), "{}", ran.errors);
    // The cluster finds its key again after a crash.
    home.kill_9();
    assert_eq!(home.grey(&used).text, "second\n ff 00 0a\n");
    home.ok(&["secret", "remove", "PASSWORD"]);
    for refused in [&used[..], &["job", "rerun", "j1", "--all"]] {
        let ran = home.grey(refused);
        assert!(ran.errors.contains("no secret `PASSWORD`"), "{refused:?}: {}", ran.errors);
    }
    let again = home.grey(&["secret", "remove", "PASSWORD"]);
    assert!(again.status == 3 && again.errors.contains("grey secret list"), "{}", again.errors);
    // A binary value cannot be a variable.
    assert_eq!(set(&home, "BINARY", b"a\0b").status, 0);
    let ran = home.grey(&["run", "--secret", "BINARY", "--", "true"]);
    assert!(ran.status == 125 && ran.errors.contains("NUL"), "{}", ran.errors);
}

/// The status of the key that encrypts all secrets.
fn key(home: &Home) -> serde_json::Value {
    home.json(&["cluster", "status"])["secrets"].clone()
}

#[test]
fn key_of_all_secrets_is_replaced_while_tasks_run_and_after_crashes() {
    let home = Home::new();
    let refused = home.grey(&["secret", "rekey"]);
    assert!(refused.status != 0 && refused.errors.contains("no secrets"), "{}", refused.errors);
    for number in 0..20 {
        assert_eq!(set(&home, &format!("S{number}"), format!("value {number}\n").as_bytes()).status, 0);
    }
    let (before, file) = (key(&home)["key"].clone(), home.data().join("secrets.key"));
    let stored = std::fs::read(&file).unwrap();
    let script = "i=0; while [ $i -lt 20 ]; do i=$((i+1)); sleep 0.1; done; echo $S7";
    let running = home.command(&["run", "--secret", "S7", "--", "sh", "-c", script]);
    let mut running = running_with_output(running);
    // When: an operator replaces the key.
    let ran = home.grey(&["secret", "rekey"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    // Then: the key and its file are others, and the secrets have their values and versions.
    let after = key(&home);
    assert_eq!(after["key"], ran.text.trim());
    assert_ne!(after["key"], before);
    assert_ne!(std::fs::read(&file).unwrap(), stored);
    let earlier = home.data().join(format!("secrets.key.{}", before.as_str().unwrap()));
    assert_eq!(std::fs::read(earlier).unwrap(), stored, "earlier backups need it");
    let used = ["run", "--secret", "S19", "--", "sh", "-c", "echo $S19"];
    assert_eq!(home.grey(&used).text, "value 19\n");
    assert_eq!(home.json(&["secret", "list"])[0]["version"], 1);
    assert_eq!(finish(running.take().unwrap()).text, "value 7\n");
    let audited = home.grey(&["audit", "list", "--json"]).text;
    assert!(audited.contains("secret.rekey\"") && audited.contains("secret.rekey-end"), "{audited}");
    // When: the process is killed at any moment of a replacement. Then: the next one completes it.
    for _ in 0..3 {
        let before = key(&home)["key"].clone();
        home.ok(&["secret", "rekey", "--no-wait"]);
        home.kill_9();
        assert_eq!(home.grey(&used).text, "value 19\n");
        wait_until("the next key has replaced the earlier one", || {
            let now = key(&home);
            now["key"] != before && now["remaining"].is_null()
        });
        assert_eq!(home.grey(&used).text, "value 19\n");
    }
    wait_until("the data directory has one key", || !home.data().join("secrets.key.next").exists());
}

fn running_with_output(mut command: std::process::Command) -> Option<std::process::Child> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().ok()
}

#[test]
fn wrong_names_and_values_are_refused_with_the_reason() {
    let home = Home::new();
    for (name, value, told) in [
        ("a/b", &b"x"[..], "letters"),
        ("1a", b"x", "begins with"),
        ("A", b"\n", "empty"),
        ("A", &[b'x'; 65_538], "65536 bytes"),
    ] {
        let ran = set(&home, name, value);
        assert!(ran.status != 0 && ran.errors.contains(told), "{name}: {}", ran.errors);
        assert!(!ran.errors.contains("xxxx"));
    }
    assert_eq!(set(&home, "LARGEST", &[b'x'; 65_536]).status, 0);
    let ran = home.grey(&["run", "--secret", "LARGEST", "--", "sh", "-c", "echo ${#LARGEST}"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "65536\n"), "{}", ran.errors);
    let ran = home.grey(&["run", "--secret", "LARGEST", "--env", "LARGEST=1", "--", "true"]);
    assert!(ran.errors.contains("`env` sets as well"), "{}", ran.errors);
}

#[test]
fn tenants_set_and_see_only_their_own_secrets() {
    let site = Site::new();
    std::fs::write(site.home.path("value"), "hunter2").unwrap();
    let set = |token: &str, tenant: &str| {
        site.as_bearer(token, &["secret", "set", "A", "--from-file", "value", "-t", tenant])
    };
    let (admin, submitter) =
        (site.token("a", "tenant-admin", Some("red")), site.token("s", "submitter", Some("red")));
    assert_eq!(set(&admin, "red").status, 0);
    let (foreign, missing) = (set(&admin, "blue"), set(&admin, "nobody"));
    assert_eq!(foreign.errors.replace("blue", "nobody"), missing.errors);
    assert_eq!(set(&submitter, "red").status, 3);
    // Without `--tenant`, the token's own tenant is meant.
    assert!(site.as_bearer(&submitter, &["secret", "list"]).text.contains('A'));
    assert_eq!(
        site.as_bearer(&submitter, &["run", "--secret", "A", "--", "sh", "-c", "test $A = hunter2"]).status,
        0
    );
    let viewer = site.token("v", "viewer", Some("red"));
    assert_eq!(site.as_bearer(&viewer, &["secret", "list"]).status, 3);
    let other = site.token("b", "submitter", Some("blue"));
    assert!(site.as_bearer(&other, &["run", "--secret", "A", "--", "true"]).errors.contains("no secret `A`"));
    site.end();
}

#[test]
fn typed_value_is_not_shown_and_the_terminal_shows_keys_again_afterwards() {
    let home = Home::new();
    for (keys, status) in [(&b"hunter2\n"[..], 0), (b"", 130)] {
        let mut terminal = Terminal::with(home.command(&["secret", "set", "TYPED"]));
        terminal.read_until("it is not shown");
        if keys.is_empty() {
            // The command is no session leader, so the terminal does not send the signal itself.
            kill(terminal.process_id(), "INT");
        } else {
            terminal.type_keys(keys);
            assert!(!terminal.read_until("version 1").contains("hunter2"));
        }
        assert!(terminal.echoes_after_end(status));
    }
    for pasted in ["first\nsecond".to_owned(), "x".repeat(5_000) + "\n", "x".repeat(5_000) + "\x04\x04"] {
        let mut terminal = Terminal::with(home.command(&["secret", "set", "TYPED"]));
        terminal.read_until("it is not shown");
        terminal.type_keys(pasted.as_bytes());
        terminal.read_until("nothing was stored");
        assert!(terminal.echoes_after_end(2));
    }
    let ran = home.grey(&["run", "--secret", "TYPED", "--", "sh", "-c", "echo $TYPED"]);
    assert_eq!(ran.text, "hunter2\n", "{}", ran.errors);
}
