//! Flags, variables and the file of a node: their precedence, and errors that name the source of a wrong value.

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran};

/// The lines with the problems of a node that must not start.
fn problems(home: &Home, variables: &[(&str, &str)], arguments: &[&str]) -> Vec<String> {
    let ran = Ran::of(home.command(arguments).envs(variables.iter().copied()).output().unwrap());
    assert_eq!(ran.status, 2, "{}", ran.errors);
    let (problems, _hint) = ran.errors.split_once("  docs/grey.toml describes").unwrap();
    problems.lines().filter_map(|line| line.strip_prefix("  ")).map(str::to_owned).collect()
}

#[test]
fn error_names_the_flag_variable_or_line_of_every_wrong_value() {
    let home = Home::new();
    std::fs::write(home.path("w.toml"), "[worker]\nisolation = 'some'\nlabels.rack = 1\n").unwrap();
    let variables = [("GREY_CONFINE", "perhaps"), ("GREY_WORKER_CPUS", "0"), ("GREY_WORKER_LABELS", "a=b,c")];
    let arguments = ["worker", "--config", "w.toml", "--idle-exit", "1ms", "--network-allow", "10.0.0.0/8,x"];
    let found = problems(&home, &variables, &arguments);
    let sources: Vec<&str> = found.iter().map(|line| line.split_once(": ").unwrap().0).collect();
    let expected = [
        "GREY_CONFINE",
        "GREY_WORKER_LABELS",
        "line 3, `worker.labels.rack`",
        "GREY_WORKER_CPUS, `worker.cpus`",
        "--network-allow, `worker.network.allow[1]`",
        "--idle-exit, `worker.idle_exit`",
        "line 2, `worker.isolation`",
    ];
    assert_eq!(sources, expected, "{found:#?}");
}

#[test]
fn flag_overrides_variable_which_overrides_file_unless_it_is_empty() {
    let home = Home::new();
    std::fs::write(home.path("w.toml"), "[worker]\nisolation = 'file'\n").unwrap();
    for (variable, flags, expected) in [
        ("", &[][..], "line 2, `worker.isolation`: it is `file`"),
        ("variable", &[], "GREY_WORKER_ISOLATION, `worker.isolation`: it is `variable`"),
        ("variable", &["--isolation", "flag"], "--isolation, `worker.isolation`: it is `flag`"),
    ] {
        let arguments = [&["worker", "--config", "w.toml"], flags].concat();
        let found = problems(&home, &[("GREY_WORKER_ISOLATION", variable)], &arguments);
        assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
    }
}

#[test]
fn flag_for_a_join_token_overrides_the_variable_for_its_other_source() {
    let home = Home::new();
    let token = ("GREY_JOIN_TOKEN", "two words");
    let file = ("GREY_JOIN_TOKEN_FILE", "/absent");
    // The wrong name keeps the worker from starting.
    let others = |variables: &[(&str, &str)], flags: &[&str]| {
        let mut found = problems(&home, variables, &[&["worker", "--name", "a b"], flags].concat());
        found.retain(|line| !line.starts_with("--name, "));
        found.join("\n")
    };
    assert_eq!(others(&[token], &["--join-token-file", "/absent"]), "");
    assert_eq!(others(&[file], &["--join-token", "t"]), "");
    assert!(others(&[file], &["--join-token", "two words"]).starts_with("--join-token, `worker.token`: "));
    assert!(
        others(&[token, file], &[])
            .starts_with("GREY_JOIN_TOKEN_FILE and GREY_JOIN_TOKEN exclude one another")
    );
    let both = ["--join-token", "t", "--join-token-file", "/absent"];
    assert_eq!(others(&[], &both), "--join-token-file and --join-token exclude one another; set only one");
}

#[test]
fn local_cluster_names_all_wrong_variables_at_once() {
    let home = Home::new();
    let variables = [("GREY_SUBMIT_RATE", "many"), ("GREY_MAX_IN_FLIGHT", "0"), ("GREY_WEBHOOK_ALLOW", "*")];
    let ran = Ran::of(home.command(&["run", "true"]).envs(variables).output().unwrap());
    assert_eq!(ran.status, 125, "{}", ran.errors);
    for (variable, _) in variables {
        assert!(ran.errors.contains(variable), "{}", ran.errors);
    }
}
