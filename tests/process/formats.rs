//! How results are printed, and jobs that are run again, through the real binary.

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::user::User;
use serde_json::Value;

/// A home in which j1 has three tasks, the second of which failed, and j2 one that succeeded.
fn with_two_jobs() -> Home {
    let home = Home::new();
    let text = "version = 1\nname = \"three\"\nlabels = { kind = \"try\" }\n[[task]]\nname = \"one\"\ncount = 3\n\
                command = [\"sh\", \"-c\", \"echo $GREY_INDEX; test $GREY_INDEX != 1\"]\n";
    std::fs::write(home.path("three.toml"), text).unwrap();
    assert_eq!(home.grey(&["submit", "three.toml", "--wait"]).status, 1);
    home.ok(&["run", "--", "true"]);
    home
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap()
}

#[test]
fn a_listing_is_the_same_in_every_format() {
    let home = with_two_jobs();
    let text = |format: &str| {
        let ran = home.grey(&["job", "list", "-o", format]);
        assert_eq!(ran.status, 0, "{format}: {}", ran.errors);
        ran.text
    };
    assert_eq!(text("name"), "j2\nj1\n");
    let json: Value = serde_json::from_str(&text("json")).unwrap();
    assert_eq!(json["jobs"][1]["labels"]["kind"], "try");
    assert_eq!(yaml(&text("yaml")), json);
    let lines: Vec<Value> = text("jsonl").lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(Value::from(lines), json["jobs"]);
    let (table, wide) = (text("table"), text("wide"));
    assert!(table.starts_with("JOB") && !table.contains("kind=try"), "{table}");
    assert!(wide.starts_with("JOB") && wide.contains("kind=try"), "{wide}");
    assert_eq!(home.grey(&["job", "list"]).text, table);
    assert_eq!(home.grey(&["job", "list", "--json"]).text, text("json"));
}

#[test]
fn listing_fetches_pages_up_to_limit() {
    let home = Home::new();
    let many = "{\"executor\":\"noop\",\"count\":2500}";
    std::fs::write(home.path("many.ndjson"), many).unwrap();
    home.ok(&["submit", "many.ndjson", "--wait", "--quiet"]);
    let names = |limit: &str| {
        let ran = home.grey(&["task", "list", "--job", "j1", "-o", "name", "--limit", limit]);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        ran.text.lines().map(str::to_owned).collect::<Vec<String>>()
    };
    let all = names("0");
    let expected: Vec<String> = (1..=2_500).map(|number| format!("t{number}")).collect();
    assert_eq!(all, expected);
    assert_eq!(names("1700"), expected[..1_700]);
    assert_eq!(names("3"), expected[..3]);
    let whole = home.json(&["task", "list", "--job", "j1", "--limit", "0"]);
    assert_eq!(whole["tasks"].as_array().unwrap().len(), 2_500);
    assert!(whole.get("next").is_none());
    let table = home.grey(&["task", "list", "--job", "j1", "--limit", "0"]).text;
    assert_eq!(table.lines().filter(|line| line.starts_with("TASK")).count(), 1, "one header for all pages");
    assert_eq!(table.lines().count(), 2_501);
    assert!(home.grey(&["task", "list", "--job", "j1"]).errors.contains("there are more"));
}

#[test]
fn result_commands_support_every_output_format() {
    let home = with_two_jobs();
    let commands: [&[&str]; 10] = [
        &["job", "status", "j1"],
        &["job", "result", "j1"],
        &["job", "wait", "j2"],
        &["task", "status", "t1"],
        &["task", "explain", "t1"],
        &["task", "result", "t1"],
        &["task", "wait", "t1"],
        &["cluster", "status"],
        &["top"],
        &["job", "events", "j2"],
    ];
    for command in commands {
        for format in ["table", "wide", "json", "jsonl", "yaml", "name"] {
            let ran = home.grey(&[command, &["-o", format]].concat());
            assert_eq!(ran.status, 0, "{command:?} -o {format}: {}", ran.errors);
            assert!(!ran.text.trim().is_empty(), "{command:?} -o {format} printed nothing");
            match format {
                "json" | "jsonl" => {
                    let each = serde_json::Deserializer::from_str(&ran.text).into_iter::<Value>();
                    assert!(each.map(Result::unwrap).count() > 0);
                }
                "yaml" => drop(yaml(ran.text.trim_start_matches("---\n"))),
                "name" => assert!(ran.text.lines().all(|line| !line.contains(' ')), "{}", ran.text),
                _ => {}
            }
        }
    }
    // With `-o name`, changes print the changed item. Commands whose result has no name refuse it before they
    // do anything.
    let cancelled = home.grey(&["job", "cancel", "j1", "-o", "name"]);
    assert_eq!((cancelled.status, cancelled.text.as_str()), (1, "j1\n"));
    let refused = home.grey(&["doctor", "-o", "name"]);
    assert_eq!(refused.status, 2);
    assert!(refused.errors.contains("-o json"), "{}", refused.errors);
    assert_eq!(home.grey(&["job", "list", "-o", "xml"]).status, 2);
}

#[test]
fn run_prints_result_in_machine_formats_and_task_output_as_table() {
    let home = Home::new();
    let run = |format: &str| home.grey(&["run", "-o", format, "--", "sh", "-c", "echo hello"]).text;
    assert_eq!(run("table"), "hello\n");
    assert_eq!(serde_json::from_str::<Value>(&run("json")).unwrap()["exit_code"], 0);
    assert_eq!(yaml(&run("yaml"))["outcome"], "exited");
    assert_eq!(run("name"), "t4\n");
}

#[test]
fn idempotency_key_makes_command_repeatable() {
    let home = with_two_jobs();
    let run = || home.grey(&["run", "--key", "nightly-1", "--", "sh", "-c", "echo once"]);
    let first = run();
    assert_eq!((first.status, first.text.as_str()), (0, "once\n"));
    let again = run();
    assert_eq!((again.status, again.text.as_str()), (0, "once\n"));
    assert!(again.errors.contains("already submitted with this key"), "{}", again.errors);
    assert_eq!(home.grey(&["job", "list", "-o", "name"]).text, "j3\nj2\nj1\n", "it ran once");
    let other = home.grey(&["run", "--key", "nightly-1", "--", "true"]);
    assert_eq!(other.status, 125);
    assert!(other.errors.contains("[idempotency_conflict]"), "{}", other.errors);
    for wrong in ["", "a b", &"k".repeat(101)] {
        assert_eq!(home.grey(&["run", "--key", wrong, "--", "true"]).status, 2, "{wrong}");
    }
    let rerun = || home.grey(&["job", "rerun", "j1", "--key", "again", "-o", "name"]).text;
    assert_eq!((rerun(), rerun()), ("j4\n".to_owned(), "j4\n".to_owned()));
    let submit = || home.grey(&["submit", "three.toml", "--key", "file", "-o", "name"]).text;
    assert_eq!((submit(), submit()), ("j5\n".to_owned(), "j5\n".to_owned()));
}

#[test]
fn rerun_selects_failed_all_or_named_tasks() {
    let home = with_two_jobs();
    let again = |arguments: &[&str]| {
        let created = home.json(&[&["job", "rerun", "j1"], arguments].concat());
        let job = created["job"].as_str().unwrap().to_owned();
        home.grey(&["job", "wait", &job]);
        assert_eq!(home.grey(&["job", "logs", &job]).text, "0\n1\n2\n");
        let own =
            home.runs(&format!("for t in $(grey task list --job {job} -o name); do grey logs $t; done"));
        (created["tasks"].as_u64().unwrap(), own)
    };
    assert_eq!(again(&[]), (1, "1\n".to_owned()));
    assert_eq!(again(&["--failed"]), (1, "1\n".to_owned()));
    assert_eq!(again(&["--all"]), (3, "0\n1\n2\n".to_owned()));
    assert_eq!(again(&["--task", "t1,t3"]), (2, "0\n2\n".to_owned()));
    assert_eq!(again(&["--task", "t2..t3"]), (2, "1\n2\n".to_owned()));
    for (wrong, status) in [
        (&["--task", "t4"][..], 3),
        (&["--task", "t3..t1"], 3),
        (&["--task", "x"], 3),
        (&["--task", "t1/../.."], 2),
        (&["--all", "--failed"], 2),
        (&["--all", "--task", "t1"], 2),
    ] {
        let ran = home.grey(&[&["job", "rerun", "j1"], wrong].concat());
        assert_eq!(ran.status, status, "{wrong:?}: {}", ran.errors);
    }
}

#[test]
fn rerun_of_whole_job_keeps_task_order_and_arrays() {
    let home = Home::new();
    let text = "version = 1\n[[task]]\nname = \"part\"\neach = { items = [\"a\", \"b\"] }\n\
                command = [\"sh\", \"-c\", \"echo $GREY_ITEM > $GREY_OUT/$GREY_ITEM\"]\noutputs = [\"*\"]\n\
                [[task]]\nname = \"whole\"\ninputs = [{ from = \"part\", to = \"in\" }]\ncommand = [\"sh\", \"-c\", \"cat in/*\"]\n";
    std::fs::write(home.path("order.toml"), text).unwrap();
    home.ok(&["submit", "order.toml", "--wait"]);
    let created = home.json(&["job", "rerun", "j1", "--all"]);
    assert_eq!(created["tasks"], 3);
    home.ok(&["job", "wait", "j2"]);
    assert_eq!(home.grey(&["task", "logs", "t6"]).text, "a\nb\n");
}

#[test]
fn whole_listing_into_a_closed_pipe_gives_no_hint() {
    let home = Home::new();
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\nexecutor = 'noop'\ncount = 3000\n")
        .unwrap();
    home.ok(&["submit", "job.toml", "--wait"]);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = home.command(&["task", "list", "--job", "j1", "--limit", "0"]);
    let listed = command.stdout(writer).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&listed.stderr), "");
}

#[test]
fn row_of_a_task_has_no_exit_code_of_an_earlier_attempt() {
    let home = Home::new();
    let task =
        "command = ['sh', '-c', 'test $GREY_ATTEMPT = 1 && exit 77; sleep 600']\nretries = { failure = 1 }";
    std::fs::write(home.path("job.toml"), format!("version = 1\n[[task]]\n{task}\n")).unwrap();
    home.ok(&["submit", "job.toml"]);
    let row = || -> Vec<String> {
        let table = home.grey(&["task", "list", "--job", "j1"]).text;
        table.lines().last().unwrap().split_whitespace().skip(2).take(3).map(str::to_owned).collect()
    };
    grey_testkit::wait_until("the second attempt runs", || row()[..2] == ["running", "2"]);
    assert_eq!(row()[2], "sh");
}

#[test]
fn wait_says_how_many_failures_its_causes_leave_out() {
    let home = Home::new();
    let job = "version = 1\n[[task]]\ncount = 12\ncommand = ['sh', '-c', 'exit $((GREY_INDEX + 1))']\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    let waited = home.grey(&["submit", "job.toml", "--wait"]);
    assert!(waited.errors.contains("4 more failed"), "{}", waited.errors);
    let again = home.json(&["job", "rerun", "j1", "--task", "t2..t4,t3"]);
    assert_eq!(again["tasks"], 3, "ranges may overlap");
}

#[test]
fn stream_that_waits_prints_one_document_per_line() {
    let home = Home::new();
    std::fs::write(home.path("tasks.jsonl"), "{\"executor\":\"noop\"}\n").unwrap();
    let mut command = home.command(&["submit", "-", "--wait", "--json"]);
    let printed =
        command.stdin(std::fs::File::open(home.path("tasks.jsonl")).unwrap()).output().unwrap().stdout;
    let lines = std::str::from_utf8(&printed).unwrap().lines();
    let documents: Vec<Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(documents.last().unwrap()["state"], "completed");
}
