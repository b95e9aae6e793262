//! `grey top`: a single view without a terminal, and a terminal that gets its earlier state back.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::{Home, finish, kill, wait_until};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use serde_json::Value;

use super::tenants::Site;

#[test]
fn top_prints_one_view_without_terminal_and_counted_json_documents() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let ran = home.grey(&["top"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    for said in [
        "server 1 leads",
        "0 task(s) running, 0 waiting",
        "new jobs  are accepted",
        "default",
        "server and worker",
    ] {
        assert!(ran.text.contains(said), "`{said}` is missing in {}", ran.text);
    }
    assert!(!ran.text.contains('\u{1b}'), "{}", ran.text);

    let ran = home.grey(&["top", "--json", "-n", "3", "--every", "100ms"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let documents: Vec<Value> = ran.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(documents.len(), 3, "{}", ran.text);
    for document in &documents {
        assert_eq!(document["leader"], 1);
        assert_eq!(document["attempts_ended_in_last_minute"], 1);
        assert_eq!(document["nodes"][0]["load"]["held"], 0);
        let names: Vec<&str> = document["tenants"]
            .as_array()
            .unwrap()
            .iter()
            .map(|tenant| tenant["name"].as_str().unwrap())
            .collect();
        assert_eq!(names, ["default", "system"]);
    }
    for wrong in [&["top", "-n", "0"][..], &["top", "--every", "1"], &["top", "--every", "99ms"]] {
        assert_eq!(home.grey(wrong).status, 2, "{wrong:?}");
    }
}

#[test]
fn top_shows_running_and_waiting_tasks_with_tenant_share() {
    let home = Home::new();
    home.ok(&["tenant", "create", "red"]);
    // Each takes all CPUs, so that one runs and the others wait.
    let cpu = home.json(&["cluster", "status"])["workers"][0]["cpu_millicores"].as_u64().unwrap();
    let task = serde_json::json!({ "command": ["sleep", "600"], "cpu_millicores": cpu, "count": 3 });
    let job: Value = home.post("/v1/tasks?tenant=red", "application/json", task.to_string(), None).unwrap();
    let look = || home.json(&["top", "-q"]);
    // The worker prefetches a second one, which does not count as running.
    wait_until("one runs", || look()["tenants"][0]["share_permille"].as_u64() > Some(0));
    let document = look();
    let red = &document["tenants"][0];
    assert_eq!(red["name"], "red", "the busiest comes first: {document}");
    assert_eq!(red["pending_tasks"].as_u64().unwrap() + red["held_tasks"].as_u64().unwrap(), 3);
    assert_eq!(red["share_permille"], 1_000, "{document}");
    assert_eq!(document["nodes"][0]["load"]["cpu_permille"], 1_000, "{document}");
    home.grey(&["job", "cancel", job["job"].as_str().unwrap()]);
}

#[test]
fn submitter_gets_top_and_doctor_without_other_tenants() {
    let site = Site::new();
    for tenant in ["red", "blue"] {
        let task = serde_json::json!({ "command": ["paint", tenant], "constraints": { "labels": { "zone": "moon" } } });
        let path = format!("/v1/tasks?tenant={tenant}");
        site.home.post::<Value>(&path, "application/json", task.to_string(), None).unwrap();
    }
    let token = site.token("ann", "submitter", Some("red"));
    let grey = |arguments: &[&str]| site.as_bearer(&token, arguments);
    let mut ran = vec![grey(&["top"]), grey(&["top", "--json"]), grey(&["doctor"])];
    let refused = grey(&["cluster", "status"]);
    site.home.grey(&["tenant", "suspend", "red"]);
    ran.push(grey(&["doctor"]));
    site.end();
    let expected = [
        (0, &["1 active job(s), 0 task(s) running, 1 waiting", "paint red", "zone=moon", "ready"][..]),
        (0, &["paint red", "cpu_millicores"]),
        (0, &["`ann` has the role submitter", "1 of 1 take your tasks"]),
        (1, &["BAD  tenant    `red` is suspended"]),
    ];
    for (ran, (status, texts)) in ran.iter().zip(expected) {
        assert_eq!(ran.status, status, "{}{}", ran.text, ran.errors);
        assert!(
            texts.iter().all(|text| ran.text.contains(text)) && !ran.text.contains("blue"),
            "{}",
            ran.text
        );
    }
    assert!(refused.errors.contains("`grey top` shows"), "{}", refused.errors);
}

#[test]
fn waiting_at_a_terminal_draws_a_bar_for_each_stage_and_clears_them() {
    let home = Home::new();
    let job = serde_json::json!({ "version": 1, "task": [
        { "name": "fetch", "count": 2, "command": ["true"] },
        { "name": "train", "after": ["fetch"], "command": ["sleep", "600"] },
    ]});
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    home.json(&["submit", "job.json"]);
    let script = r#"TERM=xterm exec "$0" job wait j1 2>&1"#;
    let mut seat = Seat::at(home.command_of("sh".as_ref(), &["-c", script, grey_testkit::grey_binary()]));
    let seen = seat.read_until("j1: 2 of 3, 1 running");
    assert!(seen.contains("fetch [####") && seen.contains("....] 0/1"), "{seen:?}");
    home.grey(&["job", "cancel", "j1"]);
    let seen = seat.read_until("JOB");
    assert!(!seen.rsplit_once("\u{1b}[J").unwrap().1.contains("fetch"), "{seen:?}");
    assert_eq!(finish(seat.view).status, 1);
}

/// `grey top` at a terminal of 80 columns and 24 lines.
struct Seat {
    /// The person's side: the keyboard and the screen.
    person: File,
    /// The side of the programs.
    terminal: File,
    view: Child,
}

impl Seat {
    fn at(mut command: Command) -> Seat {
        let person: OwnedFd = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&person).unwrap();
        unlockpt(&person).unwrap();
        let path = ptsname(&person, Vec::new()).unwrap();
        let open = std::fs::OpenOptions::new().read(true).write(true).open(path.to_str().unwrap());
        let terminal = open.unwrap();
        tcsetwinsize(&terminal, Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
        let view = command
            .stdin(Stdio::from(terminal.try_clone().unwrap()))
            .stdout(Stdio::from(terminal.try_clone().unwrap()))
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Seat { person: File::from(person), terminal, view }
    }

    /// The output on the screen up to a text.
    fn read_until(&mut self, text: &str) -> String {
        let (begun, mut seen, mut piece) = (Instant::now(), Vec::new(), [0; 4_096]);
        while !String::from_utf8_lossy(&seen).contains(text) {
            assert!(
                begun.elapsed() < Duration::from_secs(60),
                "no `{text}`: {}",
                String::from_utf8_lossy(&seen)
            );
            let read = self.person.read(&mut piece).unwrap();
            seen.extend_from_slice(&piece[..read]);
        }
        String::from_utf8_lossy(&seen).into_owned()
    }

    /// Whether the terminal buffers lines, echoes them, and turns keys into signals.
    fn is_as_usual(&self) -> bool {
        let usual = LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        tcgetattr(&self.terminal).unwrap().local_modes.contains(usual)
    }
}

#[test]
fn top_exits_on_key_or_signal_and_restores_terminal() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let (leave, enter) = ("\u{1b}[?25h\u{1b}[?1049l", "\u{1b}[?1049h");
    let ways: [(&str, fn(&mut Seat)); 4] = [
        ("q", |seat| seat.person.write_all(b"xq").unwrap()),
        ("Ctrl-C", |seat| seat.person.write_all(b"\x03").unwrap()),
        ("SIGTERM", |seat| kill(i32::try_from(seat.view.id()).unwrap(), "TERM")),
        ("SIGINT", |seat| kill(i32::try_from(seat.view.id()).unwrap(), "INT")),
    ];
    for (way, end) in ways {
        let mut seat = Seat::at(home.command(&["top", "--every", "100ms"]));
        let seen = seat.read_until("MEMORY");
        assert!(seen.contains(enter), "{way}: {seen:?}");
        assert!(!seat.is_as_usual(), "{way}: keys are taken one by one");
        // The view refreshes by itself.
        seat.read_until("MEMORY");
        end(&mut seat);
        seat.read_until(leave);
        let usual = || seat.is_as_usual();
        wait_until("the terminal is as it was", usual);
        let ran = finish(seat.view);
        assert_eq!(ran.status, 0, "{way}: {}", ran.errors);
    }
}

#[test]
fn top_ends_when_its_reader_has_gone() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let mut top = home.command(&["top", "--json", "-n", "100000", "--every", "100ms"]);
    let mut top = top.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    top.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    let ran = finish(top);
    assert_eq!((ran.status, ran.errors.as_str()), (0, ""));
}

#[test]
fn top_marks_last_view_as_stale_when_cluster_stops_answering() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let mut seat = Seat::at(home.command(&["top", "--every", "100ms"]));
    seat.read_until("MEMORY");
    home.ok(&["down"]);
    seat.read_until("STALE");
    seat.read_until("default");
    seat.person.write_all(b"q").unwrap();
    seat.read_until("\u{1b}[?1049l");
    assert_eq!(finish(seat.view).status, 0);
}
