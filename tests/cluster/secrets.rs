//! Secrets: the disks have only ciphertext, and tasks wait while no server has the key.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{finish, wait_until};

/// Distinctive texts, so that a search finds nothing else.
const VALUE: &str = "c7d1f0a2-value-of-the-secret";
const PLAIN: &str = "91be77d0-value-of-a-variable";
const KEY: &str = "5b0c3a1f5b0c3a1f5b0c3a1f5b0c3a1f5b0c3a1f5b0c3a1f5b0c3a1f5b0c3a1f";

/// Compares the secret in both forms with its digest, so that the output does not have it.
const USE: &str = "test \"$DB_PASSWORD\" = \"$(cat \"$GREY_SECRETS/DB_PASSWORD\")\" && \
                   printf %s \"$DB_PASSWORD\" | sha256sum | cut -c 1-64";

fn set(cluster: &TestCluster, name: &str, value: &str) {
    let mut command = cluster.command(&["secret", "set", name]);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.unwrap();
    child.stdin.take().unwrap().write_all(value.as_bytes()).unwrap();
    let ran = finish(child);
    assert_eq!((ran.status, ran.text.trim()), (0, name), "{}", ran.errors);
}

/// The files below a directory that have a text. Nodes remove files meanwhile, so errors are ignored.
fn files_with(directory: &Path, text: &str) -> Vec<PathBuf> {
    let found =
        Command::new("grep").args(["-rlsF", "-D", "skip", "--", text]).arg(directory).output().unwrap();
    String::from_utf8(found.stdout)
        .unwrap()
        .lines()
        .map(|path| Path::new(path).components().collect())
        .collect()
}

/// Starts a server with the operator's key file.
fn start_with_key(cluster: &TestCluster, number: usize) {
    let mut command = cluster.server_command(number, None);
    command.env("GREY_SECRETS_KEY_FILE", cluster.path("secrets-key"));
    cluster.spawn(&format!("s{number}"), command);
}

fn leads(cluster: &TestCluster) -> bool {
    cluster.rows(&["node", "list"]).iter().any(|node| node["leads"] == true)
}

#[test]
fn disks_snapshots_logs_and_listings_have_no_value_and_tasks_wait_for_the_key() {
    // Given: a server with a key file, a server without one, and a worker.
    let cluster = TestCluster::founded(2);
    std::fs::write(cluster.path("secrets-key"), format!("{KEY}\n")).unwrap();
    cluster.terminate("s1");
    start_with_key(&cluster, 1);
    wait_until("the first server leads", || leads(&cluster));
    let token = cluster.token("server");
    cluster.start_new_server(2, &token);
    wait_until("two servers vote", || cluster.voters() == 2);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    set(&cluster, "DB_PASSWORD", &format!("{VALUE}\n"));

    // When: tasks use the secret at each level that this machine enforces.
    let digest = grey_proof::Digest::of(VALUE.as_bytes()).to_string();
    let status = cluster.json(&["cluster", "status"]);
    let is_full = status["workers"][0]["sandbox"] == "full";
    for level in ["process-group", "full"].into_iter().take(1 + usize::from(is_full)) {
        let given = ["run", "--sandbox", level, "--secret", "DB_PASSWORD", "--secret-file", "DB_PASSWORD"];
        let plain = format!("PLAIN={PLAIN}");
        let ran = cluster.grey(&[&given[..], &["--env", &plain, "--", "sh", "-c", USE]].concat());
        assert_eq!((ran.status, ran.text.trim()), (0, digest.as_str()), "{level}: {}", ran.errors);
    }
    // A task that still runs has it in memory only, too.
    let long = cluster.path("long.toml");
    let task = "version = 1\n[[task]]\ncommand = [\"sh\", \"-c\", \"touch $GREY_OUT/a; sleep 600\"]\n\
                secrets = [\"DB_PASSWORD\"]\nsecret_files = [\"DB_PASSWORD\"]\n";
    std::fs::write(&long, task).unwrap();
    let job = cluster.json(&["submit", long.to_str().unwrap()])["job"].as_str().unwrap().to_owned();
    wait_until("the long task runs", || {
        cluster.rows(&["task", "list", "--job", &job]).first().is_some_and(|task| task["state"] == "running")
    });
    let snapshot = cluster.path("cluster.snapshot");
    cluster.ok(&["cluster", "snapshot", snapshot.to_str().unwrap()]);

    // Then: no file has the value, and the key is only in the operator's file.
    assert_eq!(files_with(&cluster.path(""), VALUE), [] as [PathBuf; 0]);
    assert_eq!(files_with(&cluster.path(""), KEY), [cluster.path("secrets-key")]);
    assert!(!files_with(&cluster.path("s1"), PLAIN).is_empty(), "the search finds what is stored");
    for listing in [
        &["secret", "list"][..],
        &["audit", "list"],
        &["task", "list"],
        &["task", "status", "t1"],
        &["job", "status", "j1"],
        &["cluster", "status"],
    ] {
        let ran = cluster.grey(&[listing, &["--json"]].concat());
        assert!(!ran.text.contains(VALUE) && !ran.errors.contains(VALUE), "{listing:?}");
    }
    let listed = cluster.rows(&["secret", "list"]);
    assert_eq!((&listed[0]["name"], &listed[0]["version"]), (&"DB_PASSWORD".into(), &1.into()));
    let audited = cluster.grey(&["audit", "list", "--json"]).text;
    assert!(audited.contains("secret.set") && audited.contains("secret DB_PASSWORD"), "{audited}");
    cluster.ok(&["job", "cancel", &job]);

    // When: all servers start without the key file.
    cluster.terminate("s2");
    cluster.terminate("s1");
    cluster.start_server("s1");
    cluster.start_server("s2");
    wait_until("a server leads", || leads(&cluster));
    let short = cluster.path("short.toml");
    std::fs::write(&short, "version = 1\n[[task]]\ncommand = [\"true\"]\nsecrets = [\"DB_PASSWORD\"]\n")
        .unwrap();
    let submitted = cluster.json(&["submit", short.to_str().unwrap()]);
    let task = submitted["first_task"].as_str().unwrap().to_owned();

    // Then: the task waits, and everything says why. Other tasks run.
    wait_until("the task says why it waits", || {
        cluster.grey(&["task", "explain", &task]).text.contains("no server has the key")
    });
    wait_until("the status says it", || {
        cluster.grey(&["cluster", "status"]).text.contains("no server has their key")
    });
    let doctor = cluster.grey(&["doctor"]);
    assert!(doctor.status == 1 && doctor.text.contains("no server has their key"), "{}", doctor.text);
    cluster.ok(&["run", "--", "true"]);
    let refused = cluster.grey(&["secret", "set", "OTHER", "--from-file", "short.toml"]);
    assert!(refused.status == 3 && refused.errors.contains("key"), "{}", refused.errors);

    // When: one server has the file again. Then: the task runs, whoever leads.
    cluster.terminate("s2");
    start_with_key(&cluster, 2);
    wait_until("the task has run", || {
        cluster.try_json(&["task", "status", &task]).is_some_and(|task| task["state"] == "completed")
    });
}

#[test]
fn operators_next_key_replaces_the_present_one_whoever_leads() {
    // Given: a server with the operator's key file, one without, and a secret.
    let cluster = TestCluster::founded(2);
    std::fs::write(cluster.path("secrets-key"), format!("{KEY}\n")).unwrap();
    cluster.terminate("s1");
    start_with_key(&cluster, 1);
    wait_until("the first server leads", || leads(&cluster));
    let token = cluster.token("server");
    cluster.start_new_server(2, &token);
    wait_until("two servers vote", || cluster.voters() == 2);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    set(&cluster, "DB_PASSWORD", &format!("{VALUE}\n"));
    let digest = grey_proof::Digest::of(VALUE.as_bytes()).to_string();
    let uses = || {
        let given = ["run", "--secret", "DB_PASSWORD", "--secret-file", "DB_PASSWORD", "--", "sh", "-c", USE];
        let ran = cluster.grey(&given);
        assert_eq!((ran.status, ran.text.trim()), (0, digest.as_str()), "{}", ran.errors);
    };
    uses();
    // When: there is no next key. Then: the command says where it belongs.
    let refused = cluster.grey(&["secret", "rekey"]);
    assert!(refused.status != 0 && refused.errors.contains("secrets-key.next"), "{}", refused.errors);
    // When: the operator has written one.
    let next = KEY.replace('5', "6");
    std::fs::write(cluster.path("secrets-key.next"), &next).unwrap();
    let ran = cluster.grey(&["secret", "rekey"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    uses();
    // Then: the other server has it in memory only, and can lead.
    assert_eq!(files_with(&cluster.path("s2"), &next), [] as [PathBuf; 0]);
    wait_until("the second server leads", || {
        cluster.grey(&["cluster", "transfer", "s2"]);
        cluster.node("s2").is_some_and(|node| node["leads"] == true)
    });
    uses();
    // Then: this leader makes no key of its own.
    let refused = cluster.grey(&["secret", "rekey"]);
    assert!(refused.status != 0 && refused.errors.contains("grey cluster transfer"), "{}", refused.errors);
    assert!(!cluster.path("s2").join("secrets.key.next").exists());
    // When: the next key is in the place of the earlier one. Then: a restart finds it.
    std::fs::rename(cluster.path("secrets-key.next"), cluster.path("secrets-key")).unwrap();
    cluster.terminate("s1");
    start_with_key(&cluster, 1);
    cluster.terminate("s2");
    cluster.start_server("s2");
    wait_until("a server leads", || leads(&cluster));
    uses();
}

#[test]
fn rekey_needs_the_present_key() {
    let cluster = TestCluster::founded(1);
    let restart_with = |key: &str| {
        std::fs::write(cluster.path("secrets-key"), key).unwrap();
        cluster.terminate("s1");
        start_with_key(&cluster, 1);
        wait_until("the server leads", || leads(&cluster));
    };
    restart_with(KEY);
    set(&cluster, "DB_PASSWORD", VALUE);
    restart_with(&KEY.replace('5', "6"));
    let refused = cluster.grey(&["secret", "rekey"]);
    assert!(refused.errors.contains("no server has the key of the stored secrets"), "{refused:?}");
}
