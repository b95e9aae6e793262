//! Tenants and tokens on a real node: visibility and permissions.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::Duration;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, kill};
use serde_json::Value;

/// A node on the loopback interface, with tenants `red` and `blue`, a job of each, and tokens.
pub(crate) struct Site {
    pub(crate) home: Home,
    node: Child,
    url: String,
}

impl Site {
    pub(crate) fn new() -> Site {
        let site = Site::started(Home::queueing());
        for name in ["red", "blue"] {
            assert_eq!(site.home.json(&["tenant", "create", name])["name"], *name);
            let ran = site.home.grey(&["run", "-t", name, "--", "echo", name]);
            assert_eq!(ran.status, 0, "{}", ran.errors);
        }
        site
    }

    fn started(home: Home) -> Site {
        let mut node = home
            .command(&["dev", "--listen", "127.0.0.1:0", "-o", "jsonl"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(node.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let said: Value = serde_json::from_str(&line).unwrap();
        let url = said["address"].as_str().unwrap().to_owned();
        Site { home, node, url }
    }

    pub(crate) fn token(&self, name: &str, role: &str, tenant: Option<&str>) -> String {
        let mut arguments = vec!["token", "create", name, "--role", role];
        arguments.extend(tenant.into_iter().flat_map(|tenant| ["-t", tenant]));
        let ran = self.home.grey(&arguments);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        ran.text.trim().to_owned()
    }

    /// Sends the beginning of a request as the bearer of a token, and leaves the connection open.
    pub(crate) fn begun(&self, token: &str, request: &str, rest: &str) -> TcpStream {
        let address = self.url.strip_prefix("http://").unwrap();
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let head = format!("{request} HTTP/1.1\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n");
        stream.write_all(format!("{head}{rest}").as_bytes()).unwrap();
        stream
    }

    /// Runs a command as the bearer of a token.
    pub(crate) fn as_bearer(&self, token: &str, arguments: &[&str]) -> Ran {
        let mut command = self.home.command(arguments);
        command.env("GREY_ADDR", &self.url).env("GREY_TOKEN", token).env_remove("GREY_DATA");
        Ran::of(command.output().unwrap())
    }

    /// Stops the node, and returns its files.
    pub(crate) fn end(mut self) -> Home {
        kill(i32::try_from(self.node.id()).unwrap(), "INT");
        assert!(self.node.wait().unwrap().success());
        self.home
    }
}

#[test]
fn tenant_token_accesses_only_its_tenant() {
    let site = Site::new();
    let red = site.token("red-ci", "submitter", Some("red"));
    // Red's job is j1 with t1, blue's j2 with t2.
    assert_eq!(site.as_bearer(&red, &["job", "list", "-o", "name"]).text, "j1\n");
    assert_eq!(site.as_bearer(&red, &["task", "logs", "t1"]).text, "red\n");
    for arguments in [
        &["job", "status"][..],
        &["job", "result"],
        &["job", "events"],
        &["job", "cancel"],
        &["job", "rerun", "--all"],
        &["job", "rerun", "--all", "--memory", "1GiB"],
        &["job", "compare"],
    ] {
        // Items of blue look like missing ones.
        let told = |id: &str| {
            let ran = site.as_bearer(&red, &[arguments, &[id]].concat());
            (ran.status, ran.errors.replace(id, "JOB"))
        };
        assert_eq!(told("j2"), told("j77"), "{arguments:?}");
        assert_eq!(told("j2").0, 1, "{arguments:?}: {}", told("j2").1);
    }
    // The command line asks for the job first, so this goes around it.
    for (body, expected) in [(r#"{"jobs":["j1"]}"#, "200"), (r#"{"jobs":["j1","j2"]}"#, "404")] {
        let rest = format!("Connection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let answer = std::io::read_to_string(site.begun(&red, "POST /v1/runs", &rest)).unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {expected}")) && !answer.contains("blue"), "{answer}");
    }
    for arguments in [&["task", "status"][..], &["task", "logs"], &["task", "result"], &["task", "cancel"]] {
        let told = |id: &str| {
            let ran = site.as_bearer(&red, &[arguments, &[id]].concat());
            (ran.status, ran.errors.replace(id, "TASK"))
        };
        assert_eq!(told("t2"), told("t77"), "{arguments:?}");
        assert_eq!(told("t2").0, 1, "{arguments:?}");
    }
    // Red submits without naming its tenant, and can name no other.
    let ran = site.as_bearer(&red, &["run", "--", "echo", "mine"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "mine\n"), "{}", ran.errors);
    let job = site.home.json(&["job", "status", "j3"]);
    assert_eq!((job["tenant"].as_str(), job["submitter"].as_str()), (Some("red"), Some("red-ci")));
    let told = |tenant: &str| {
        let ran = site.as_bearer(&red, &["run", "-t", tenant, "--", "true"]);
        (ran.status, ran.errors.replace(tenant, "TENANT"))
    };
    assert_eq!(told("blue"), told("nobody"));
    assert_eq!(told("blue").0, 125);
    assert_eq!(site.as_bearer(&red, &["tenant", "list", "-o", "name"]).text, "red\n");
    assert_eq!(site.as_bearer(&red, &["tenant", "show", "blue"]).status, 3);
    site.end();
}

#[test]
fn only_submitters_of_the_tenant_can_show_the_secrets_behind_a_proof() {
    let site = Site::new();
    let red = site.token("r", "submitter", Some("red"));
    let ran = site.as_bearer(
        &red,
        &["run", "-q", "--cache", "--env", "PIN=4711", "--proof", "p.json", "--out", "a", "touch", "a"],
    );
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let ran = site.as_bearer(&red, &["task", "exec-key", "t3", "--json"]);
    let shown: Value = serde_json::from_str(&ran.text).unwrap();
    let salt = shown["exec_salt"].as_str().unwrap();
    let verified = |pin: &str, salt: &[&str]| {
        let key = grey_proof::exec_key(&grey_proof::ExecInputs {
            executor: "process",
            command: &["touch".to_owned(), "a".to_owned()],
            environment: &[("PIN".to_owned(), pin.to_owned())],
            stdin: None,
            inputs: &[],
            outputs: &["a".to_owned()],
        });
        let key = key.to_string();
        site.home.grey(&[&["verify", "p.json", "--exec-key", &key], salt].concat()).status
    };
    assert_eq!(verified("4711", &["--exec-salt", salt]), 0, "with the salt, the owner proves the PIN");
    assert_eq!(verified("4712", &["--exec-salt", salt]), 1);
    assert_eq!(verified("4711", &[]), 1, "without it, a correct guess looks like any other");
    // Others of the tenant may read the proof, and other tenants nothing.
    let viewer = site.token("v", "viewer", Some("red"));
    let auditor = site.token("a", "auditor", None);
    for reader in [&viewer, &auditor] {
        assert_eq!(site.as_bearer(reader, &["task", "proof", "t3", "-q"]).status, 0);
        let refused = site.as_bearer(reader, &["task", "exec-key", "t3"]);
        assert_eq!((refused.status, refused.text.as_str()), (3, ""), "{}", refused.errors);
        assert!(refused.errors.contains("does not allow"), "{}", refused.errors);
    }
    let blue = site.token("b", "submitter", Some("blue"));
    assert!(site.as_bearer(&blue, &["task", "exec-key", "t3"]).errors.contains("has no task t3"));
    site.end();
}

#[test]
fn tenant_can_reference_only_content_it_uploaded() {
    let site = Site::new();
    let (red, blue) = (site.token("r", "submitter", Some("red")), site.token("b", "submitter", Some("blue")));
    std::fs::write(site.home.path("secret.txt"), "of blue\n").unwrap();
    let ran = site.as_bearer(&blue, &["run", "-q", "--in", "secret.txt", "--", "cat", "secret.txt"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "of blue\n"), "{}", ran.errors);
    // Red knows the digest, and has not uploaded the content.
    let digest = grey_proof::Digest::of(b"of blue\n").to_string();
    let named = format!(
        "{{\"command\": [\"cat\", \"x\"], \"inputs\": [{{\"path\": \"x\", \"digest\": \"{digest}\", \"size_bytes\": 8}}]}}\n"
    );
    std::fs::write(site.home.path("tasks.jsonl"), named).unwrap();
    let ran = site.as_bearer(&red, &["submit", "tasks.jsonl"]);
    assert!(ran.status == 3 && ran.errors.contains("was not sent"), "{}", ran.errors);
    assert_eq!(site.as_bearer(&blue, &["submit", "tasks.jsonl", "--wait"]).status, 0);
    // After an upload, red can use it.
    let ran = site.as_bearer(&red, &["run", "-q", "--in", "secret.txt", "--", "cat", "secret.txt"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "of blue\n"), "{}", ran.errors);
    assert_eq!(site.as_bearer(&red, &["submit", "tasks.jsonl", "--wait"]).status, 0);
    site.end();
}

#[test]
fn upload_is_known_after_a_restart_and_an_accepted_submission_can_be_repeated_without_it() {
    let site = Site::new();
    let red = site.token("r", "submitter", Some("red"));
    std::fs::write(site.home.path("x"), "of red\n").unwrap();
    assert_eq!(site.as_bearer(&red, &["run", "--in", "x", "--", "true"]).status, 0);
    let digest = grey_proof::Digest::of(b"of red\n");
    let body = format!(r#"{{"command": ["cat"], "stdin": {{"digest": "{digest}", "size_bytes": 7}}}}"#);
    let submit = |site: &Site, key: &str| {
        let rest = format!(
            "Idempotency-Key: {key}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        std::io::read_to_string(site.begun(&red, "POST /v1/tasks", &rest)).unwrap()
    };
    let first = submit(&site, "first");
    assert!(first.contains(r#""job":"j4""#), "{first}");
    let site = Site::started(site.end());
    assert!(submit(&site, "second").contains(r#""job":"j5""#));
    site.home.ok(&["job", "wait", "j5"]);
    std::fs::remove_file(site.home.data().join(format!("blobs/{}/{digest}", &digest.to_string()[..2])))
        .unwrap();
    let (again, other) = (submit(&site, "first"), submit(&site, "other"));
    assert!(again.contains(r#""job":"j4""#) && again.contains(r#""duplicate":true"#), "{again}");
    assert!(other.contains("was not sent"), "{other}");
    site.end();
}

#[test]
fn tenant_token_with_a_malformed_id_is_told_the_right_form() {
    let site = Site::new();
    let red = site.token("r", "submitter", Some("red"));
    for (arguments, expected) in
        [(["task", "status", "1"], "such as t42"), (["job", "status", "t1"], "is a task")]
    {
        let refused = site.as_bearer(&red, &arguments);
        assert!(refused.errors.contains(expected), "{}", refused.errors);
    }
    site.end();
}

#[test]
fn roles_limit_commands_and_revoked_token_is_refused() {
    let site = Site::new();
    let viewer = site.token("v", "viewer", Some("red"));
    let admin = site.token("a", "tenant-admin", Some("red"));
    let operator = site.token("o", "operator", None);
    let auditor = site.token("i", "auditor", None);
    let status = |token: &str, arguments: &[&str]| site.as_bearer(token, arguments).status;
    for (arguments, expected) in [
        // viewer, tenant-admin, operator, auditor
        (&["job", "list"][..], [0, 0, 0, 0]),
        (&["cluster", "status"], [3, 3, 0, 0]),
        (&["node", "list"], [3, 3, 0, 0]),
        (&["run", "-q", "--", "true"], [125, 0, 0, 125]),
        (&["token", "list"], [3, 0, 0, 3]),
        (&["tenant", "suspend", "blue"], [3, 3, 0, 3]),
        (&["tenant", "resume", "blue"], [3, 3, 0, 3]),
        (&["token", "create", "x", "--role", "operator"], [3, 3, 0, 3]),
    ] {
        let found = [&viewer, &admin, &operator, &auditor].map(|token| status(token, arguments));
        assert_eq!(found, expected, "{arguments:?}");
    }
    let refused = site.as_bearer(&viewer, &["run", "--", "true"]);
    assert!(refused.errors.contains("submitter, tenant-admin, operator"), "{}", refused.errors);
    // The audit log uses these names for others.
    for (name, by) in
        [("owner", &operator), ("cluster", &operator), ("root key", &operator), ("founder", &admin)]
    {
        let role = if by == &admin { "viewer" } else { "audit-reader" };
        let refused = site.as_bearer(by, &["token", "create", name, "--role", role]);
        assert!(refused.errors.contains("choose another name"), "{name}: {}", refused.errors);
    }
    // A tenant's admin creates and revokes tokens of the tenant.
    let made = site.as_bearer(&admin, &["token", "create", "made", "--role", "viewer", "--json"]);
    let made: Value = serde_json::from_slice(&made.stdout).unwrap();
    assert_eq!((made["tenant"].as_str(), made["created_by"].as_str()), (Some("red"), Some("a")));
    let token = made["token"].as_str().unwrap();
    assert_eq!(status(token, &["job", "list"]), 0);
    let listed = site.as_bearer(&admin, &["token", "list"]).text;
    assert!(listed.contains("made") && !listed.contains("operator") && !listed.contains(token), "{listed}");
    assert_eq!(status(&admin, &["token", "revoke", &made["id"].as_str().unwrap()[..12]]), 0);
    let ran = site.as_bearer(token, &["job", "list"]);
    assert!(ran.status == 3 && ran.errors.contains("revoked"), "{}", ran.errors);
    site.end();
}

#[test]
fn a_suspended_tenant_submits_nothing_until_it_is_resumed() {
    let site = Site::new();
    let red = site.token("r", "submitter", Some("red"));
    assert_eq!(site.home.json(&["tenant", "suspend", "red"])["suspended"], true);
    let ran = site.as_bearer(&red, &["run", "--", "true"]);
    assert!(ran.status == 125 && ran.errors.contains("tenant_suspended"), "{}", ran.errors);
    assert_eq!(site.as_bearer(&red, &["job", "list", "-o", "name"]).text, "j1\n", "it sees what it has");
    assert_eq!(site.home.json(&["tenant", "resume", "red"])["suspended"], false);
    assert_eq!(site.as_bearer(&red, &["run", "-q", "--", "true"]).status, 0);
    assert_eq!(site.home.grey(&["tenant", "create", "red"]).status, 3, "the name is taken");
    assert_eq!(site.home.grey(&["tenant", "create", "Red"]).status, 3, "the name is none");
    site.end();
}

#[test]
fn revocation_by_a_name_names_the_identity() {
    let home = Home::new();
    let created = home.json(&["token", "create", "ada", "--role", "auditor"]);
    let id = &created["status"]["id"].as_str().or(created["id"].as_str()).unwrap()[..12];
    let refused = home.grey(&["token", "revoke", "ada"]);
    assert!(
        refused.status == 1 && refused.errors.contains(&format!("takes the identity: {id}")),
        "{refused:?}"
    );
}
