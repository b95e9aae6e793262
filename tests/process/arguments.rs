//! Words of a command reach the program as they are. No shell reads them on the way.

use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, finish};
use serde_json::{Value, json};

/// Each of these would create the file `pwned`, or disappear, in a shell.
const WORDS: [&str; 14] = [
    "$(touch pwned)",
    "`touch pwned`",
    "; touch pwned",
    "&& touch pwned #",
    "| tee pwned",
    "> pwned",
    "\ntouch pwned\n",
    "'\"; touch pwned; \"'",
    "$HOME ${PATH} ~",
    "*",
    "{a,b}",
    "two  words",
    "\\",
    "",
];

/// The words as `printf` prints them with the format below, and no created file anywhere in the user's directory.
fn check(home: &Home, stdout: &[u8], submitted: &str) {
    let said = String::from_utf8_lossy(stdout);
    assert_eq!(said.split_terminator('\0').collect::<Vec<_>>(), WORDS, "{submitted}");
    let mut open = vec![home.path("")];
    while let Some(directory) = open.pop() {
        for entry in std::fs::read_dir(directory).unwrap().flatten() {
            assert_ne!(entry.file_name(), "pwned", "{submitted}");
            // Attempts end while the test looks.
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                open.push(entry.path());
            }
        }
    }
}

fn command() -> Vec<&'static str> {
    ["printf", "%s\\0"].into_iter().chain(WORDS).collect()
}

#[test]
fn words_of_a_command_reach_its_program_unchanged_on_every_way() {
    let home = Home::new();
    let mut arguments = vec!["run", "--quiet", "--"];
    arguments.extend(command());
    let ran = home.grey(&arguments);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    check(&home, &ran.stdout, "grey run");

    let job = json!({"version": 1, "task": [{"name": "print", "command": command()}]});
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    let ran = home.grey(&["submit", "job.json", "--wait"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    check(&home, &home.grey(&["task", "logs", "t2"]).stdout, "a task file");

    let mut stream = home.command(&["submit", "-", "--wait"]);
    let mut stream =
        stream.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let line = json!({"command": command()});
    std::io::Write::write_all(&mut stream.stdin.take().unwrap(), format!("{line}\n").as_bytes()).unwrap();
    let ran = finish(stream);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    check(&home, &home.grey(&["task", "logs", "t3"]).stdout, "a line of a stream");

    let body = json!({"tasks": [{"command": command()}]}).to_string();
    let created: Value = home.post("/v1/jobs", "application/json", body, None).unwrap();
    assert_eq!(home.grey(&["task", "wait", "t4"]).status, 0, "{created}");
    check(&home, &home.grey(&["task", "logs", "t4"]).stdout, "the API");
}

#[test]
fn values_of_variables_items_and_patterns_are_no_commands() {
    let home = Home::new();
    let mut arguments = vec!["run".to_owned(), "--quiet".to_owned()];
    for (number, word) in WORDS.iter().enumerate() {
        arguments.extend(["--env".to_owned(), format!("WORD{number:02}={word}")]);
    }
    arguments.extend(["--name", "$(touch pwned)"].map(str::to_owned));
    // `env -0` prints all variables, and these in the order of the task.
    arguments.extend(["--", "env", "-0"].map(str::to_owned));
    let ran = home.grey(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let mut found: Vec<&str> = ran.text.split('\0').filter(|line| line.starts_with("WORD")).collect();
    found.sort_unstable();
    let values: Vec<&str> = found.iter().map(|line| line.split_once('=').unwrap().1).collect();
    check(&home, format!("{}\0", values.join("\0")).as_bytes(), "variables");

    let script = r#"echo >"$GREY_OUT/\$(touch pwned)x""#;
    let ran = home.grey(&["run", "--out", "$(touch pwned)*", "--results", "kept", "--", "sh", "-c", script]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    assert!(home.path("kept/$(touch pwned)x").exists());

    let job = json!({"version": 1, "task": [{
        "name": "print", "each": {"items": WORDS}, "command": ["printenv", "-0", "GREY_ITEM"],
    }]});
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    let ran = home.grey(&["submit", "job.json", "--wait"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let first = 3;
    let items: Vec<u8> = (first..first + WORDS.len())
        .flat_map(|task| home.grey(&["task", "logs", &format!("t{task}")]).stdout)
        .collect();
    check(&home, &items, "items");
}

#[test]
fn constraints_that_contradict_each_other_are_refused() {
    let ran = Home::new().grey(&["run", "--constraint", "zone=a", "--constraint", "zone=b", "true"]);
    assert!(ran.status != 0 && ran.errors.contains("2 values of `zone`"), "{}", ran.errors);
}
