//! Short forms of frequent commands on the real binary.

use grey_testkit::Home;
use grey_testkit::RunsGrey;

#[test]
fn short_form_acts_like_its_long_form() {
    let home = Home::new();
    home.ok(&["run", "-q", "--", "echo", "hi"]);
    for (short, long) in [
        (&["logs", "t1"][..], &["task", "logs", "t1"][..]),
        (&["logs", "j1"], &["job", "logs", "j1"]),
        (&["--json", "status", "j1"], &["--json", "job", "status", "j1"]),
        (&["wait", "t1"], &["task", "wait", "t1"]),
        (&["stop", "j1"], &["job", "cancel", "j1"]),
        (&["jobs"], &["job", "list"]),
        (&["ps"], &["task", "list"]),
    ] {
        let [short, long] = [short, long].map(|arguments| home.grey(arguments));
        assert_eq!((short.status, &short.text, &short.errors), (long.status, &long.text, &long.errors));
    }
    assert_eq!(home.grey(&["logs", "t1"]).text, "hi\n");
    // The value of an option is no subcommand.
    let socket = format!("unix:{}", home.data().join("grey.sock").display());
    home.ok(&["context", "add", "logs", &socket]);
    assert_eq!(home.grey(&["--context", "logs", "logs", "t1"]).text, "hi\n");
    for (word, said) in [("cancel", "grey cancel t1"), ("stop", "grey down"), ("list", "grey job list")] {
        let unknown = home.grey(&[word]);
        assert!(unknown.status == 2 && unknown.errors.contains(said), "{word}: {}", unknown.errors);
        assert!(!unknown.errors.contains("similar"), "{word}: {}", unknown.errors);
    }
    let other = home.grey(&["task", "status", "j1"]);
    assert!(other.status == 3 && other.errors.contains("`j1` is a job"), "{}", other.errors);
    let unknown = home.grey(&["cancel"]);
    assert!(unknown.status == 2 && unknown.errors.contains("unrecognized subcommand"), "{}", unknown.errors);
}

#[test]
fn states_in_other_spellings_select_the_same_jobs_and_tasks() {
    let home = Home::new();
    home.ok(&["run", "-q", "--", "true"]);
    for (list, state, found) in [
        (&["jobs"][..], "COMPLETED", "j1\n"),
        (&["ps", "--job", "j1"], "Succeeded", "t1\n"),
        (&["ps", "--job", "j1"], "canceled", ""),
    ] {
        let listed = home.grey(&[list, &["--state", state, "-o", "name"]].concat());
        assert_eq!((listed.status, listed.text.as_str()), (0, found), "{state}: {}", listed.errors);
    }
}

#[test]
fn refused_commands_say_what_to_write_instead() {
    let home = Home::new();
    home.ok(&["run", "-q", "--", "true"]);
    let _socket = std::os::unix::net::UnixListener::bind(home.path("socket")).unwrap();
    for (arguments, status, said) in [
        (&["rerun", "j1"][..], 1, "grey job rerun j1 --all"),
        (&["tenant", "remove", "a"], 2, "grey tenant suspend"),
        (&["cluster", "retention", "--history", "1s"], 3, "--history, --logs and --results together"),
        (&["cluster", "retention", "--logs", "1ms"], 3, "the option --logs"),
        (&["cluster", "snapshot", "."], 1, "not a regular file"),
        (&["cluster", "snapshot", "socket"], 1, "not a regular file"),
        (&["verify", "."], 2, "-name proof.json"),
        (&["tenant", "usage", "--from", "2200-01-01"], 3, "must begin before its end"),
    ] {
        let refused = home.grey(arguments);
        assert!(refused.status == status && refused.errors.contains(said), "{}", refused.errors);
    }
}

#[test]
fn empty_token_variable_is_named() {
    let home = Home::new();
    let mut list = home.command(&["--addr", "unix:absent.sock", "job", "list"]);
    let ran = grey_testkit::Ran::of(list.env("GREY_TOKEN", "").output().unwrap());
    assert!(ran.status == 2 && ran.errors.contains("GREY_TOKEN is empty"), "{}", ran.errors);
}
