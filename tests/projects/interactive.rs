//! `grey shell` and `grey run -it`, at a pseudo-terminal.

use std::fs::{create_dir, read_to_string, write};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::terminal::Terminal;
use grey_testkit::{Home, wait_until};

use crate::isolation::machine::as_each_user;

/// Types keys, and waits for an answer that their echo does not contain.
fn ask(terminal: &mut Terminal, keys: &str, answer: &str) -> String {
    assert!(!keys.contains(answer));
    terminal.type_keys(keys.as_bytes());
    terminal.read_until(answer)
}

fn shell(home: &Home, options: &[&str]) -> Terminal {
    create_dir(home.path("project")).unwrap();
    write(home.path("project/notes"), "sent\n").unwrap();
    let mut terminal = Terminal::with(home.command(&[&["shell", "--project", "project"], options].concat()));
    terminal.read_until("t1 work");
    terminal
}

#[test]
fn shell_has_a_size_and_job_control_and_brings_back_files_and_status() {
    let home = Home::new();
    let mut terminal = shell(&home, &["--cache", "--retries", "1"]);
    ask(&mut terminal, "stty size\r", "24 80");
    terminal.resize(132, 50);
    ask(&mut terminal, "stty size\r", "50 132");
    ask(&mut terminal, "sh -c 'echo up$((1)); exec tr a-z A-Z'\r", "up1");
    ask(&mut terminal, "\x1a", "Stopped");
    ask(&mut terminal, "fg\r", "exec tr");
    ask(&mut terminal, "again\n", "AGAIN");
    ask(&mut terminal, "\x03", "t1 work");
    let screen = ask(&mut terminal, "echo $? >>notes; seq 20000; exit 7\r", "exited with 7");
    assert!(screen.contains("\n20000\r"));
    assert!(terminal.echoes_after_end(7));
    assert_eq!(read_to_string(home.path("project/notes")).unwrap(), "sent\n130\n");
    let status = home.json(&["task", "status", "t1"]);
    assert_eq!((&status["attempt"], &status["result"]["entered"]), (&1.into(), &true.into()));
    assert_eq!(status["resources"]["timeout_ms"], 8 * 3_600_000);
}

#[test]
fn shell_outlives_its_terminal_and_a_cancel_keeps_its_files() {
    let home = Home::new();
    let mut first = shell(&home, &[]);
    ask(&mut first, "kept=41; echo is$kept\r", "is41");
    assert_eq!(first.close().status, 130);
    let mut second = Terminal::with(home.command(&["attach"]));
    second.read_until("t1 work");
    let mut third = Terminal::with(home.command(&["attach", "t1"]));
    second.read_until("another terminal has taken over");
    assert!(second.echoes_after_end(130));
    third.read_until("t1 work");
    ask(&mut third, "echo $kept >notes; echo is$kept\r", "is41");
    home.ok(&["cancel", "t1"]);
    assert!(third.echoes_after_end(130));
    assert_eq!(read_to_string(home.path("project/notes")).unwrap(), "41\n");
}

#[test]
fn abandoned_shell_exits_and_keeps_its_files() {
    let home = Home::new();
    let mut terminal = shell(&home, &["--linger", "100ms"]);
    ask(&mut terminal, "echo left >notes; echo is$?; sleep 300\r", "is0");
    terminal.close();
    assert_eq!(home.grey(&["wait", "t1"]).status, 129);
    let ran = home.grey(&["attach"]);
    assert!(ran.status == 129 && ran.errors.contains("nobody was attached"), "{ran:?}");
    assert_eq!(read_to_string(home.path("project/notes")).unwrap(), "left\n");
}

#[test]
fn shell_goes_on_after_a_restart_of_the_server() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let mut terminal = Terminal::with(cluster.command(&["shell", "--disconnect", "5m"]));
    terminal.read_until("t1 work");
    ask(&mut terminal, "kept=41; echo is$kept\r", "is41");
    cluster.kill_9("s1");
    terminal.read_until("disconnected");
    cluster.start_server("s1");
    terminal.read_until("t1 work");
    terminal.type_keys(b"exit $kept\r");
    assert!(terminal.echoes_after_end(41));
}

#[test]
fn program_has_a_terminal_in_a_sandbox_and_t_still_names_the_tenant() {
    as_each_user(|machine| {
        let words = ["run", "-t", "default", "-it", "--sandbox", "full", "sh", "-c", "echo $0 $(tty)", "-it"];
        let mut terminal = Terminal::with(machine.command(&words));
        terminal.read_until("-it /dev/pts/");
        assert!(terminal.echoes_after_end(0));
    });
}

#[test]
fn terminal_that_cannot_work_leaves_no_task_running() {
    let home = Home::new();
    let ran = home.grey(&["shell"]);
    assert!(ran.status == 2 && ran.errors.contains("needs a terminal"), "{ran:?}");
    for option in ["--detach", "--enter=false"] {
        assert_eq!(Terminal::with(home.command(&["shell", option])).finish().status, 2, "{option}");
    }
    assert_eq!(Terminal::with(home.command(&["run", "-it", "no-such-program"])).finish().status, 127);
    home.ok(&["cluster", "entering", "forbid"]);
    let mut terminal = Terminal::with(home.command(&["shell"]));
    terminal.read_until("cannot be entered");
    assert_eq!(terminal.finish().status, 125);
    assert_eq!(home.json(&["task", "status", "t2"])["state"], "cancelled");
}
