//! Output of the command line without a majority of the servers, and the requests that a server still answers.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use grey_api::{Client, RetryOptions, Trust};
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, code, finish, kill, runtime, wait_until};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use serde_json::{Value, json};

use super::leader;

/// Longer than `grey cluster status` waits for anything, and on a slow machine.
const A_FEW_SECONDS: Duration = Duration::from_secs(30);

/// Connects the stderr of a command to a terminal with so many columns. Returns the person's side of the
/// terminal, and the terminal, which has to stay open.
fn complains_to_a_terminal(command: &mut Command, columns: u16) -> (File, File) {
    let person: OwnedFd = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&person).unwrap();
    unlockpt(&person).unwrap();
    let path = ptsname(&person, Vec::new()).unwrap();
    let terminal = File::options().read(true).write(true).open(path.to_str().unwrap()).unwrap();
    tcsetwinsize(&terminal, Winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    command.stdout(Stdio::piped()).stderr(Stdio::from(terminal.try_clone().unwrap()));
    (File::from(person), terminal)
}

/// Reads the terminal's output up to a text.
fn read_until(person: &mut File, text: &str) -> String {
    let (begun, mut seen, mut piece) = (Instant::now(), String::new(), [0; 4_096]);
    while !seen.contains(text) {
        assert!(begun.elapsed() < Duration::from_secs(60), "no `{text}`: {seen}");
        let read = person.read(&mut piece).unwrap();
        seen.push_str(&String::from_utf8_lossy(&piece[..read]));
    }
    seen
}

/// Runs `grey cluster status`, and fails if it takes longer than a person would wait.
fn status(cluster: &TestCluster, more: &[&str]) -> Ran {
    let begun = Instant::now();
    let ran = cluster.grey(&[&["cluster", "status"], more].concat());
    assert!(begun.elapsed() < A_FEW_SECONDS, "{:?}: {}", begun.elapsed(), ran.errors);
    ran
}

fn parsed(ran: &Ran) -> Value {
    serde_json::from_slice(&ran.stdout).unwrap_or_else(|error| panic!("{error}: {}", ran.errors))
}

#[test]
fn status_without_majority_is_local_and_waiting_command_shows_reason() {
    // Given: three servers that vote, of which two are killed.
    let cluster = TestCluster::of_three();
    let agreed = parsed(&status(&cluster, &["--json"]));
    assert_eq!((&agreed["agreed"], &agreed["voters"]), (&json!(true), &json!([1, 2, 3])));
    assert!(agreed["leader"].as_u64() > Some(0) && agreed.get("asked").is_none(), "{agreed}");
    cluster.kill_9("s2");
    cluster.kill_9("s3");

    // Then: the status comes from the remaining server, and says so.
    let ran = status(&cluster, &["--json"]);
    assert_eq!(ran.status, 4, "{}", ran.errors);
    let known = parsed(&ran);
    assert_eq!((&known["agreed"], &known["asked"]), (&json!(false), &json!(cluster.address(1))), "{known}");
    assert_eq!((&known["server"], &known["voters"]), (&json!(1), &json!([1, 2, 3])), "{known}");
    assert!(known["leader"].is_null() && known["trouble"].is_string(), "{known}");
    let ran = status(&cluster, &[]);
    assert_eq!(ran.status, 4, "{}", ran.errors);
    let marked = format!(
        "agreed    no: this server is blocked or cut off, or no leader can reach a majority; this is the \
         state that {} knows\n",
        cluster.address(1)
    );
    assert!(ran.text.starts_with(&marked), "{}", ran.text);
    for said in ["leader none", "voters    1, 2, 3\n"] {
        assert!(ran.text.contains(said), "`{said}` is missing in {}", ran.text);
    }
    let here = status(&cluster, &["--here", "--json"]);
    assert_eq!((here.status, &parsed(&here)["agreed"]), (0, &json!(false)), "{}", here.errors);

    // Other views report why they have nothing to show.
    for look in [&["top"][..], &["doctor"]] {
        let begun = Instant::now();
        let ran = cluster.grey(look);
        assert!(ran.status != 0 && begun.elapsed() < A_FEW_SECONDS, "{look:?}: {}", ran.errors);
        let said = [ran.text, ran.errors].concat();
        assert!(said.contains("this server knows no leader at the moment"), "{look:?}: {said}");
    }

    // A waiting command shows the reason in one line of a terminal, and clears it when the answer arrives.
    let file = cluster.task_file("waits", "true");
    let mut command = cluster.command(&["submit", file.to_str().unwrap()]);
    let (mut person, terminal) = complains_to_a_terminal(&mut command, 300);
    let submits = command.spawn().unwrap();
    let seen = read_until(&mut person, "until 60 s)");
    let told = seen.rsplit("\r\u{1b}[K").next().unwrap();
    assert!(told.starts_with("still waiting for https://127.0.0.1:"), "{seen:?}");
    assert!(told.contains("trying again ("), "{seen:?}");
    // Without a terminal, the reason is one line of its own.
    let mut command = cluster.command(&["job", "list"]);
    let mut lists = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut remarks = BufReader::new(lists.stderr.as_mut().unwrap()).lines();
    let remark =
        remarks.find(|line| !line.as_ref().unwrap().starts_with("grey: cluster at ")).unwrap().unwrap();
    assert!(remark.starts_with("grey: still waiting for https://127.0.0.1:"), "{remark}");
    cluster.start_server("s2");
    let listed = finish(lists);
    assert_eq!((listed.status, listed.errors.as_str()), (0, ""));
    let ran = finish(submits);
    assert_eq!((ran.status, ran.text.as_str()), (0, "j1\n"), "{}", ran.errors);
    let seen = read_until(&mut person, "next: grey job wait j1");
    assert!(seen.contains("\r\u{1b}[Kgrey: j1: 1 task(s)"), "{seen:?}");
    drop(terminal);
    assert_eq!(parsed(&status(&cluster, &["--json"]))["agreed"], true);
}

#[test]
fn server_with_silent_leader_reports_missing_leader_within_seconds() {
    let cluster = TestCluster::of_three();
    let (leads, follows) = (leader(&cluster).unwrap(), |leads: &str| {
        ["s1", "s2", "s3"].into_iter().filter(|name| *name != leads).collect::<Vec<_>>()
    });
    // Given: a follower, while the leader and the other follower are paused.
    let (left, other) = (follows(&leads)[0], follows(&leads)[1]);
    let address = cluster.address(left[1..].parse().unwrap());
    let stopped = [cluster.process_id(&leads), cluster.process_id(other)];
    stopped.iter().for_each(|process_id| kill(*process_id, "STOP"));
    let ask = |arguments: &[&str]| {
        let begun = Instant::now();
        let ran = Ran::of(cluster.command(arguments).env("GREY_ADDR", &address).output().unwrap());
        (begun.elapsed(), ran)
    };
    // Then: it answers with its local status, also if the client tries the others first.
    let (took, ran) = ask(&["cluster", "status", "--json"]);
    assert!(ran.status == 4 && took < A_FEW_SECONDS, "{took:?}: {}", ran.errors);
    assert_eq!(parsed(&ran)["asked"], address.as_str());
    assert_eq!(status(&cluster, &[]).status, 4);
    // Its answer to a request that needs the leader is that the cluster is unavailable.
    let trust = Trust::from_pem(&std::fs::read(cluster.path("ca.pem")).unwrap()).unwrap();
    let token = std::fs::read_to_string(cluster.path("operator.token")).unwrap();
    let client = |token: &str, retries: Option<RetryOptions>| {
        Client::new(address.parse().unwrap(), Some(token.to_owned()))
            .with_trust(trust.clone())
            .with_retries(retries)
    };
    let refusal = runtime().block_on(client(token.trim(), None).get_bytes("/v1/nodes")).unwrap_err();
    assert_eq!(code(&refusal), grey_api::ErrorCode::Unavailable);
    // Its liveness check answers every client, even with an unknown token.
    let unknown = client("grey_api_nonsense", None);
    assert_eq!(&runtime().block_on(unknown.get_bytes("/health/live")).unwrap()[..], b"live\n");
    let refusal = runtime().block_on(unknown.get_bytes("/health/ready")).unwrap_err();
    assert_eq!(code(&refusal), grey_api::ErrorCode::Unavailable);
    stopped.iter().for_each(|process_id| kill(*process_id, "CONT"));
    wait_until("somebody leads", || leader(&cluster).is_some());
}
