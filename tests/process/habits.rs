//! Commands as people type them who know other tools, and what they read when one is wrong.

use std::fs::File;
use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, finish, wait_until};

#[test]
fn variable_without_value_has_that_of_the_shell() {
    let home = Home::new();
    let mut command =
        home.command(&["run", "-q", "-e", "KEY", "-e", "OTHER=1", "--", "sh", "-c", "echo $KEY $OTHER"]);
    let ran = Ran::of(command.env("KEY", "a=b").output().unwrap());
    assert_eq!((ran.status, ran.text.as_str()), (0, "a=b 1\n"), "{}", ran.errors);
    let unset = home.grey(&["run", "-e", "GREY_TEST_UNSET", "true"]);
    assert!(unset.status == 2 && unset.errors.contains("`GREY_TEST_UNSET` is not"), "{}", unset.errors);
}

#[test]
fn wrong_command_line_names_the_right_one() {
    let home = Home::new();
    for (arguments, said) in [
        (&["submit", "echo", "hi"][..], "for one command: grey run echo hi"),
        (&["submit", "--", "echo", "hi"], "for one command: grey run echo hi"),
        (&["submit", "echo hi"], "for one command: grey run -- echo hi"),
        (&["submit", "a.toml", "b.toml"], "submit each file by itself"),
        (&["submit", "--array", "1-10", "x.yaml"], "`count`, `each` and `parallel`"),
        (&["run", "--gpus", "1", "--", "true"], "--gpu 1"),
        (&["run", "--rm", "true"], "leave it out"),
        (&["run", "--memory", "4G", "true"], "such as 64MiB or 1GB"),
        (&["run", "--timeout", "02:00:00", "true"], "such as 30s, 500ms or 1h30m"),
        (&["token", "create", "a", "--role", "viewer", "--ttl", "1h"], "--valid 30d"),
        (&["schedule", "create", "a", "--cron", "@daily", "echo", "hi"], "a command follows `--`"),
        (&["tenant", "quota", "default", "--burst", "none"], "`--rate` without `--burst`"),
        (&["tenant", "create", "a", "--weight", "0.5"], "write 500"),
    ] {
        let ran = home.grey(arguments);
        assert_eq!(ran.status, 2, "{arguments:?}: {}", ran.errors);
        assert!(ran.errors.contains(said), "{arguments:?}: {}", ran.errors);
        assert!(!ran.errors.contains("as a value"), "{arguments:?}: {}", ran.errors);
    }
    // An option of the task is no option of Grey.
    assert_eq!(home.grey(&["run", "-q", "echo", "--rm", "--array"]).text, "--rm --array\n");
}

#[test]
fn jobs_are_found_by_name_label_and_state() {
    let home = Home::new();
    for (name, job) in [
        (
            "a.yaml",
            "name: 'sweep 50% & more'\nlabels: { team: a b }\ntask: { executor: noop, command: [x] }\n",
        ),
        ("b.yaml", "name: other\nlabels: { team: c }\ntask: { command: ['false'] }\n"),
    ] {
        std::fs::write(home.path(name), format!("version: 1\n{job}")).unwrap();
        home.grey(&["submit", name, "--wait"]);
    }
    for (arguments, found) in [
        (&["--name", "sweep 50% & more"][..], "j1\n"),
        (&["--label", "team=a b"], "j1\n"),
        (&["--label", "team"], "j2\nj1\n"),
        (&["--label", "team", "--state", "failed"], "j2\n"),
        (&["--tenant", "default", "--before", "j2"], "j1\n"),
        (&["--name", "sweep"], ""),
    ] {
        let ran = home.grey(&[&["job", "list", "-o", "name"], arguments].concat());
        assert_eq!((ran.status, ran.text.as_str()), (0, found), "{arguments:?}: {}", ran.errors);
    }
    let more = home.grey(&["jobs", "--limit", "1"]);
    assert!(more.errors.contains("add --before j2"), "{}", more.errors);
    assert_eq!(home.grey(&["job", "list", "--state", "done"]).status, 3);
}

#[test]
fn waiting_command_names_the_tasks_before_it() {
    let home = Home::new();
    let many = r#"{"version":1,"task":{"count":5000,"command":["sleep","60"]}}"#;
    std::fs::write(home.path("many.json"), many).unwrap();
    home.ok(&["submit", "many.json"]);
    let errors = home.path("errors");
    let mut command = home.command(&["run", "echo", "done"]);
    let child = command.stdout(Stdio::piped()).stderr(File::create(&errors).unwrap()).spawn().unwrap();
    let told = || std::fs::read_to_string(&errors).unwrap();
    wait_until("the queue is named", || told().contains("task(s) of its tenant are ahead of it"));
    assert!(told().contains("t5001 waits"), "{}", told());
    home.ok(&["job", "cancel", "j1"]);
    let ran = finish(child);
    assert_eq!((ran.status, ran.text.as_str()), (0, "done\n"), "{}", told());
}

#[test]
fn local_cluster_does_not_hold_the_lock_of_its_first_command() {
    let home = Home::new();
    let lock = File::create(home.path("lock")).unwrap();
    lock.lock().unwrap();
    let grey = home.command(&[]);
    let mut shell = home.command_of("sh".as_ref(), &["-c", "exec 7<&0 </dev/null; exec \"$0\" run true"]);
    assert!(shell.arg(grey.get_program()).stdin(lock).output().unwrap().status.success());
    drop(shell);
    // A process that another test forks holds the file until its exec.
    wait_until("the lock is free", || File::open(home.path("lock")).unwrap().try_lock().is_ok());
}

#[test]
fn doctor_reports_a_local_cluster_that_hangs() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    grey_testkit::kill(home.process_id(), "STOP");
    let ran = home.grey(&["doctor"]);
    grey_testkit::kill(home.process_id(), "CONT");
    assert!(ran.status == 1 && ran.text.contains("no answer within"), "{ran:?}");
}
