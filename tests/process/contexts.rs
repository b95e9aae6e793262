//! Contexts: named clusters of a user.

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, free_port};

/// An address of this machine without a listener.
fn nobody() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

/// Runs the binary so that only contexts and these variables select the cluster.
fn grey(home: &Home, arguments: &[&str], variables: &[(&str, &str)]) -> Ran {
    let mut command = home.command(arguments);
    command.env_remove("GREY_DATA").env("XDG_DATA_HOME", home.path("share"));
    command.envs(variables.iter().copied());
    Ran::of(command.output().unwrap())
}

#[test]
fn context_is_stored_listed_without_token_and_removed() {
    let home = Home::new();
    let (first, second) = (nobody(), nobody());
    let add = ["context", "add", "lab", &first, &second, "--token", "s3cret", "--tenant", "acme"];
    assert_eq!(grey(&home, &add, &[]).status, 0);
    assert_eq!(grey(&home, &add, &[]).status, 2, "a name that is taken needs --replace");
    assert_eq!(grey(&home, &[&add[..], &["--replace", "--use"]].concat(), &[]).status, 0);
    for arguments in [&["context", "list"][..], &["context", "show"], &["context", "show", "lab", "--json"]] {
        let ran = grey(&home, arguments, &[]);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        assert!(ran.text.contains(&first) && ran.text.contains(&second) && ran.text.contains("acme"));
        assert!(!ran.text.contains("s3cret"), "{}", ran.text);
    }
    assert_eq!(grey(&home, &["context", "list", "-o", "name"], &[]).text, "lab\n");
    let ran = grey(&home, &["context", "remove", "lbb"], &[]);
    assert!(ran.status == 2 && ran.errors.contains("did you mean `lab`?"), "{}", ran.errors);
    assert_eq!(grey(&home, &["context", "remove", "lab"], &[]).status, 0);
    assert_eq!(grey(&home, &["context", "list"], &[]).text, "NAME  CURRENT  TENANT  TOKEN  ADDRESSES\n");
    assert_eq!(grey(&home, &["context", "show"], &[]).status, 1);
}

#[test]
fn unreachable_context_is_never_replaced_by_local_cluster() {
    let home = Home::new();
    let address = nobody();
    assert_eq!(grey(&home, &["context", "add", "away", &address, "--use"], &[]).status, 0);
    let flag = ["--context", "away", "job", "list"];
    let list = ["job", "list"];
    for (arguments, variables) in [(&flag[..], &[][..]), (&list, &[("GREY_CONTEXT", "away")]), (&list, &[])] {
        let ran = grey(&home, arguments, variables);
        assert_eq!(ran.status, 4, "{}", ran.errors);
        assert!(ran.errors.contains(&address) && ran.errors.contains("away"), "{}", ran.errors);
    }
    let ran = grey(&home, &["--context", "awaz", "job", "list"], &[]);
    assert!(ran.status == 2 && ran.errors.contains("did you mean `away`?"), "{}", ran.errors);
    for (arguments, variables) in [
        (&["--context", "away", "--addr", &address, "job", "list"][..], &[][..]),
        (&list, &[("GREY_CONTEXT", "away"), ("GREY_ADDR", &address)]),
        (&["--context", "away", "down"], &[]),
    ] {
        assert_eq!(grey(&home, arguments, variables).status, 2, "{arguments:?}");
    }
    assert!(!home.path("share").exists(), "nothing local was begun");
}

#[test]
fn explicit_local_cluster_overrides_current_context() {
    let home = Home::new();
    assert_eq!(grey(&home, &["context", "add", "away", &nobody(), "--use"], &[]).status, 0);
    let data = home.data().to_str().unwrap().to_owned();
    for (arguments, variables) in [
        (&["--data-dir", &data, "run", "--", "echo", "here"][..], &[("GREY_ADDR", nobody())][..]),
        (&["run", "--", "echo", "here"], &[("GREY_DATA", data.clone())]),
        (&["--context", "local", "run", "--", "echo", "here"], &[("GREY_DATA", data.clone())]),
    ] {
        let variables: Vec<(&str, &str)> =
            variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let ran = grey(&home, arguments, &variables);
        assert_eq!((ran.status, ran.text.as_str()), (0, "here\n"), "{}", ran.errors);
    }
    let used = grey(&home, &["context", "use", "away"], &[("GREY_DATA", &data)]);
    assert!(used.errors.contains("GREY_DATA is set and takes precedence"), "{}", used.errors);
    assert_eq!(grey(&home, &["context", "use", "local"], &[]).status, 0);
    assert_eq!(grey(&home, &["context", "show"], &[]).status, 1);
}

#[test]
fn https_needs_the_root_of_the_cluster() {
    let home = Home::new();
    for (arguments, variables) in [
        (&["context", "add", "a", "https://127.0.0.1:1"][..], &[][..]),
        (&["--addr", "https://127.0.0.1:1", "job", "list"], &[]),
        (&["--addr", "https://127.0.0.1:1", "job", "list"], &[("GREY_CA", "/dev/null")]),
        (&["--addr", "http://192.0.2.1", "job", "list"], &[]),
    ] {
        let ran = grey(&home, arguments, variables);
        assert_eq!(ran.status, 2, "{arguments:?}: {}", ran.errors);
        assert!(ran.errors.contains("certificate") || ran.errors.contains("https://"), "{}", ran.errors);
    }
}

#[test]
fn tenant_comes_from_flag_then_file_then_environment() {
    let home = Home::new();
    std::fs::write(
        home.path("job.toml"),
        "version = 1\ntenant = \"of-file\"\n[[task]]\nname = \"a\"\ncommand = [\"true\"]\n",
    )
    .unwrap();
    std::fs::write(home.path("tasks.jsonl"), "{\"command\": [\"true\"]}\n").unwrap();
    let data = home.data().to_str().unwrap().to_owned();
    let file = home.path("job.toml").to_str().unwrap().to_owned();
    let lines = home.path("tasks.jsonl").to_str().unwrap().to_owned();
    for (arguments, variable, tenant) in [
        (&["run", "-t", "of-flag", "--", "true"][..], "of-variable", "of-flag"),
        (&["run", "--", "true"], "of-variable", "of-variable"),
        (&["submit", &file, "-t", "of-flag"], "of-variable", "of-flag"),
        (&["submit", &file], "of-variable", "of-file"),
        (&["submit", &lines], "of-variable", "of-variable"),
    ] {
        let ran = grey(&home, arguments, &[("GREY_DATA", &data), ("GREY_TENANT", variable)]);
        assert!(ran.errors.contains(&format!("tenant `{tenant}` is unknown")), "{}", ran.errors);
    }
}

#[test]
fn contexts_that_are_added_at_the_same_time_are_all_kept() {
    let home = Home::new();
    let add =
        |number: usize| home.command(&["context", "add", &format!("c{number}"), &nobody()]).spawn().unwrap();
    for mut adding in (0..12).map(add).collect::<Vec<_>>() {
        assert!(adding.wait().unwrap().success());
    }
    assert_eq!(grey(&home, &["context", "list", "-o", "name"], &[]).text.lines().count(), 12);
}

#[test]
fn bench_leaves_the_cluster_of_the_default_context_alone() {
    let home = Home::new();
    assert_eq!(grey(&home, &["context", "add", "production", &nobody(), "--use"], &[]).status, 0);
    let ran = grey(&home, &["bench", "--only", "commit", "--samples", "1", "--dir", "."], &[]);
    assert!(ran.status == 0 && !ran.errors.contains("production"), "{}", ran.errors);
}
