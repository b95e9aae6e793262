//! The real binary as users run it, also when something is killed, full, in use or damaged.

mod admission;
mod api_address;
mod api_document;
mod api_events;
mod api_start;
mod api_tasks;
mod arguments;
mod audit;
mod batch_options;
mod bench;
mod bills;
mod client_only;
mod contexts;
mod deletion;
mod directories;
mod fairness;
mod faults;
mod flows;
mod follow;
mod formats;
mod gpu_use;
mod habits;
mod http;
mod limits;
mod metrics;
mod nfs;
mod node_settings;
mod old_kernel;
mod open_requests;
mod proxy;
mod retention;
mod routes;
mod run_files;
mod run_output;
mod schedules;
mod secrets;
mod short_forms;
mod task_files;
mod task_options;
mod task_size;
mod task_streams;
mod tenants;
mod top;
mod traces;
mod usage;
mod watching;
mod web_page;
mod webhooks;

use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use grey_api::{ErrorCode, JobCreated, JobStatus};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, code, finish, free_port, is_alive, kill, processes_with, wait_until};
use serde_json::Value;

#[test]
fn run_forwards_task_streams_and_status_and_reports_on_stderr() {
    let home = Home::new();
    let ran =
        home.grey(&["run", "--proof", "proof.json", "--", "sh", "-c", "printf out; printf err >&2; exit 3"]);
    assert_eq!(ran.status, 3);
    assert_eq!(ran.stdout, b"out");
    for said in [
        "err",
        "data",
        "task t1 (job j1)",
        "exited with 3",
        "attempt 1",
        "peak memory",
        "sandbox",
        "proof proof.json",
        "local root",
        "grey verify proof.json",
    ] {
        assert!(ran.errors.contains(said), "`{said}` is missing in {}", ran.errors);
    }
    assert!(ran.errors.contains(&*home.data().to_string_lossy()));

    let quiet = home.grey(&["run", "--quiet", "--", "sh", "-c", "printf out; printf err >&2"]);
    assert_eq!((quiet.status, quiet.text.as_str(), quiet.errors.as_str()), (0, "out", "err"));
}

#[test]
fn exit_status_distinguishes_causes_of_failure() {
    let home = Home::new();
    for (status, arguments) in [
        (0, &["run", "--", "true"][..]),
        (42, &["run", "--", "sh", "-c", "exit 42"]),
        (124, &["run", "--timeout", "200ms", "--", "sleep", "60"]),
        (125, &["run", "--tenant", "nobody", "--", "true"]),
        (125, &["run", "--output-limit", "10B", "--", "echo", "more than ten bytes"]),
        (125, &["run", "--cpu", "100000", "--", "true"]),
        (126, &["run", "--", "/etc/passwd"]),
        (127, &["run", "--", "no-such-program-anywhere"]),
        (137, &["run", "--", "sh", "-c", "kill -9 $$"]),
        (2, &["run", "--no-such-flag", "--", "true"]),
        (2, &["run", "--memory", "64", "--", "true"]),
        (2, &["run"]),
        (2, &["run", "--proof", "no/such/directory/p.json", "--", "true"]),
        (1, &["task", "status", "t999"]),
        (1, &["task", "logs", "t999"]),
        (3, &["task", "status", "j1"]),
        (2, &["task", "status", "../x"]),
        (2, &["task", "status", "t1 OR 1=1"]),
        (2, &["verify", "--root", "absent.json", "absent.json"]),
    ] {
        let ran = home.grey(arguments);
        assert_eq!(ran.status, status, "{arguments:?}: {}", ran.errors);
        assert!(!ran.errors.contains("panicked"), "{arguments:?}: {}", ran.errors);
        if status != 0 && status != 42 {
            assert!(!ran.errors.trim().is_empty(), "{arguments:?} says nothing");
        }
    }
    assert!(!home.log().contains("panicked"), "{}", home.log());
}

#[test]
fn declared_work_has_fixed_variables_and_none_of_shell() {
    let home = Home::new();
    let output = home
        .command(&["run", "-q", "--cache", "--env", "LEVEL=9", "--", "env"])
        .env("SECRET_OF_THE_SHELL", "1")
        .output()
        .unwrap();
    let text = Ran::of(output).text;
    let mut names: Vec<&str> = text.lines().filter_map(|line| line.split('=').next()).collect();
    names.sort_unstable();
    let mut promised = [
        "GIT_CEILING_DIRECTORIES",
        "GREY_ATTEMPT",
        "GREY_CPUS",
        "GREY_INDEX",
        "GREY_JOB",
        "GREY_MEMORY_BYTES",
        "GREY_OUT",
        "GREY_TASK",
        "GREY_WORKER",
        "HOME",
        "LANG",
        "LEVEL",
        "PATH",
        "PYTHONUNBUFFERED",
        "TMPDIR",
    ]
    .to_vec();
    promised.sort_unstable();
    assert_eq!(names, promised, "{text}");
    assert!(text.contains("GREY_TASK=t1") && text.contains("LEVEL=9"));
}

#[test]
fn resource_limits_of_starting_shell_do_not_apply_to_later_tasks() {
    let home = Home::new();
    let shown = "ulimit -S -t; ulimit -S -f; ulimit -S -n";
    let limited = "ulimit -S -t 5; ulimit -S -f 100000; ulimit -S -n 64; exec \"$0\" run -q -- true";
    let mut shell = home.command_of("sh".as_ref(), &["-c", limited, grey_testkit::grey_binary()]);
    let ran = Ran::of(shell.output().unwrap());
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let hard = Ran::of(
        std::process::Command::new("sh").args(["-c", "ulimit -H -t; ulimit -H -f"]).output().unwrap(),
    );
    let text = home.grey(&["run", "-q", "--", "sh", "-c", shown]).text;
    let (beside, descriptors) = text.trim_end().rsplit_once('\n').unwrap();
    assert_eq!(beside, hard.text.trim_end());
    assert!(descriptors == "unlimited" || descriptors.parse::<u64>().unwrap() > 64, "{descriptors}");
}

#[test]
fn inputs_reach_task_and_stdin_changes_execution_key() {
    let home = Home::new();
    std::fs::create_dir_all(home.path("set/deep")).unwrap();
    std::fs::write(home.path("a.txt"), "alpha\n").unwrap();
    std::fs::write(home.path("set/deep/b.txt"), "beta\n").unwrap();
    std::fs::write(home.path("set/tool"), "#!/bin/sh\necho tool\n").unwrap();
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(home.path("set/tool"), executable).unwrap();
    std::fs::write(home.path("large"), vec![b'z'; 20 << 20]).unwrap();
    let script = "cat a.txt set/deep/b.txt; ./set/tool; wc -c < large; cat";
    let arguments =
        ["run", "--in", "a.txt", "--in", "set", "--in", "large", "--stdin", "-", "--", "sh", "-c", script];
    let run = |stdin: &str| {
        let mut command = home.command(&arguments);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(stdin.as_bytes()).unwrap();
        finish(child)
    };
    let first = run("from the shell\n");
    assert_eq!(first.text, "alpha\nbeta\ntool\n20971520\nfrom the shell\n", "{}", first.errors);
    assert!(first.errors.contains("sent 5 file(s)"), "{}", first.errors);
    let second = run("something else\n");
    assert!(second.errors.contains("sent 1 file(s)"), "what is there is not sent again: {}", second.errors);
    let key = |task: &str| home.json(&["task", "exec-key", task])["exec_key"].clone();
    assert_ne!(key("t1"), key("t2"), "another standard input is another execution");

    for (arguments, status) in [
        (&["run", "--in", "absent", "--", "true"][..], 2),
        (&["run", "--in", "/dev/null", "--", "true"], 2),
        (&["run", "--stdin", "absent", "--", "true"], 2),
        (&["run", "--in", "a.txt", "--in", "./a.txt", "--", "true"], 125),
    ] {
        let ran = home.grey(arguments);
        assert_eq!(ran.status, status, "{arguments:?}: {}", ran.errors);
    }
    let body = format!(
        "{{\"command\":[\"true\"],\"inputs\":[{{\"path\":\"x\",\"digest\":\"{}\",\"size_bytes\":1}}]}}",
        "0".repeat(64)
    );
    let refused = home.post::<JobCreated>("/v1/tasks", "application/json", body, None).unwrap_err();
    assert_eq!(code(&refused), ErrorCode::InvalidRequest);
    assert!(refused.to_string().contains("was not sent"), "{refused}");
}

#[test]
fn non_utf8_output_and_file_names_pass_unchanged() {
    let home = Home::new();
    let ran = home.grey(&["run", "-q", "--", "printf", "\\377\\000\\200a\\n\\376"]);
    assert_eq!(ran.stdout, b"\xff\x00\x80a\n\xfe");
    let ran = home.grey(&[
        "run",
        "-q",
        "--out",
        "*",
        "--results",
        "r",
        "--",
        "sh",
        "-c",
        "printf x > \"$GREY_OUT/$(printf 'a\\377b')\"",
    ]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let name = <std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(b"a\xffb");
    assert_eq!(std::fs::read(home.path("r").join(name)).unwrap(), b"x");
}

#[test]
fn concurrent_runs_share_cluster_and_interrupt_cancels_only_its_own() {
    let home = Home::new();
    let spawn = |script: &str| {
        let mut command = home.command(&["run", "--", "sh", "-c", script]);
        command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let marker = format!("601.{}", std::process::id());
    let interrupted = spawn(&format!("sleep {marker}"));
    let others: Vec<_> = (0..3).map(|n| spawn(&format!("sleep 0.3; echo {n}"))).collect();
    wait_until("the task runs", || !processes_with(&format!("sleep\0{marker}")).is_empty());
    // Interrupt the whole process group, as a terminal does. The background process must not be in it.
    kill(-i32::try_from(interrupted.id()).unwrap(), "INT");
    let ran = finish(interrupted);
    assert_eq!(ran.status, 130, "{}", ran.errors);
    assert!(ran.errors.contains("cancel"), "{}", ran.errors);
    for (number, other) in others.into_iter().enumerate() {
        let ran = finish(other);
        assert_eq!((ran.status, ran.text), (0, format!("{number}\n")), "{}", ran.errors);
    }
    wait_until("the cancelled task is gone", || processes_with(&format!("sleep\0{marker}")).is_empty());
    assert_eq!(home.json(&["cluster", "status"])["tasks_submitted"], 4);
}

#[test]
fn interrupted_run_prints_output_until_the_task_has_stopped() {
    let home = Home::new();
    let printed = home.path("printed");
    let script = "trap 'sleep 3; echo cleaned; exit 0' INT; echo begins; while true; do sleep 0.1; done";
    let mut command = home.command(&["run", "--stop-grace", "20s", "--", "sh", "-c", script]);
    let child =
        command.stdout(std::fs::File::create(&printed).unwrap()).stderr(Stdio::piped()).spawn().unwrap();
    let text = || std::fs::read_to_string(&printed).unwrap();
    wait_until("the task's output is followed", || text() == "begins\n");
    kill(i32::try_from(child.id()).unwrap(), "INT");
    let ran = finish(child);
    assert_eq!((ran.status, text().as_str()), (130, "begins\ncleaned\n"), "{}", ran.errors);
}

#[test]
fn repeated_interrupt_ends_run_and_cancels_task() {
    let home = Home::new();
    // The task ignores SIGTERM, so that there is time for a second interrupt.
    let marker = format!("602.{}", std::process::id());
    let script = format!("trap '' TERM; sleep {marker} & while true; do wait; done");
    let child = home
        .command(&["run", "--", "sh", "-c", &script])
        .process_group(0)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_until("the task runs", || !processes_with(&format!("sleep\0{marker}")).is_empty());
    // The process may receive two interrupts as one, so repeat them until it ends.
    for _ in 0..100 {
        kill(i32::try_from(child.id()).unwrap(), "INT");
        std::thread::sleep(std::time::Duration::from_millis(2));
        if !is_alive(i32::try_from(child.id()).unwrap()) {
            break;
        }
    }
    let ran = finish(child);
    assert_eq!(ran.status, 130);
    assert!(ran.errors.contains("detached; `grey task wait t1`"), "{}", ran.errors);
    wait_until("the task is gone", || processes_with(&format!("sleep\0{marker}")).is_empty());
    assert_eq!(home.json(&["task", "status", "t1"])["state"], "cancelled");
}

#[test]
fn closed_or_full_stdout_causes_no_panic_and_no_hang() {
    let home = Home::new();
    let mut child = home
        .command(&["run", "--", "seq", "1", "200000"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = [0; 2];
    let mut stdout = child.stdout.take().unwrap();
    stdout.read_exact(&mut first).unwrap();
    drop(stdout);
    let ran = finish(child);
    assert_eq!((ran.status, &first), (0, b"1\n"), "{}", ran.errors);

    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let ran = Ran::of(home.command(&["run", "--", "echo", "x"]).stdout(full).output().unwrap());
    assert_eq!(ran.status, 125);
    assert!(ran.errors.contains("standard output"), "{}", ran.errors);

    let binary = env!("CARGO_BIN_EXE_grey");
    let mut closed = home.command_of("sh".as_ref(), &["-c", &format!("'{binary}' run -- echo x >&-")]);
    let ran = Ran::of(closed.output().unwrap());
    assert!(!ran.errors.contains("panicked"), "{}", ran.errors);
}

#[test]
fn grey_without_home_requires_explicit_data_dir() {
    let home = Home::new();
    let without = |arguments: &[&str]| {
        let mut command = home.command(arguments);
        command.env_remove("HOME").env_remove("GREY_DATA");
        Ran::of(command.output().unwrap())
    };
    let ran = without(&["run", "--", "true"]);
    assert_eq!(ran.status, 2);
    assert!(ran.errors.contains("GREY_DATA"), "{}", ran.errors);
    let place = home.data().to_str().unwrap().to_owned();
    assert_eq!(without(&["--data-dir", &place, "run", "--", "true"]).status, 0);
    assert_eq!(without(&["--data-dir", &place, "task", "proof", "t1", "--out", "p.json"]).status, 0);
    std::fs::copy(home.data().join("root.json"), home.path("root.json")).unwrap();
    assert_eq!(without(&["verify", "--root", "root.json", "p.json"]).status, 0);
}

#[test]
fn long_paths_and_paths_with_spaces_work() {
    for name in ["a b'c\"d", &format!("{}/{}", "x".repeat(100), "y".repeat(100))] {
        let home = Home::with_data(name);
        let ran = home.grey(&["run", "--", "echo", "here"]);
        assert_eq!((ran.status, ran.text.as_str()), (0, "here\n"), "{}", ran.errors);
    }
}

#[test]
fn unreachable_address_is_never_replaced_by_local_cluster() {
    let home = Home::new();
    let free = format!("127.0.0.1:{}", free_port());
    for (arguments, status) in [(&["run", "--", "true"][..], 125), (&["job", "list"], 4)] {
        let output = home.command(arguments).env("GREY_ADDR", &free).output().unwrap();
        let ran = Ran::of(output);
        assert_eq!(ran.status, status, "{}", ran.errors);
        assert!(ran.errors.contains(&free), "{}", ran.errors);
    }
    assert!(!home.data().exists(), "nothing local was begun");
}

#[test]
fn proof_verifies_elsewhere_with_exported_root_and_changes_are_refused() {
    let home = Home::new();
    let ran = home.grey(&[
        "run",
        "--proof",
        "p.json",
        "--out",
        "*.txt",
        "--results",
        "out",
        "--",
        "sh",
        "-c",
        "echo hello; echo a > $GREY_OUT/a.txt",
    ]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    std::fs::write(home.path("stdout"), &ran.stdout).unwrap();
    let root = home.grey(&["cluster", "root", "-q"]);
    std::fs::write(home.path("root.json"), &root.stdout).unwrap();

    let elsewhere = Home::new();
    for file in ["p.json", "root.json", "stdout"] {
        std::fs::copy(home.path(file), elsewhere.path(file)).unwrap();
    }
    std::fs::create_dir(elsewhere.path("out")).unwrap();
    std::fs::copy(home.path("out/a.txt"), elsewhere.path("out/a.txt")).unwrap();
    let whole = ["verify", "--root", "root.json", "--stdout", "stdout", "--results", "out", "p.json"];
    let ran = elsewhere.grey(&whole);
    assert_eq!(ran.status, 0, "{}{}", ran.text, ran.errors);
    assert!(ran.text.contains("The proof holds, under a local root."));
    assert!(!elsewhere.data().exists(), "checking starts nothing");
    let mut piped = Command::new("sh");
    piped.args(["-c", "cat p.json | \"$0\" verify --root root.json /dev/stdin", grey_testkit::grey_binary()]);
    let ran = Ran::of(piped.current_dir(elsewhere.path("")).output().unwrap());
    assert!(ran.text.contains("The proof holds"), "{}{}", ran.text, ran.errors);
    // A pipe takes these bytes only if the command copies them. A kill leaves no copy.
    std::fs::create_dir(elsewhere.path("tmp")).unwrap();
    let mut reading = elsewhere.command(&["verify", "--root", "root.json", "/dev/stdin"]);
    let mut reading = reading.env("TMPDIR", elsewhere.path("tmp")).stdin(Stdio::piped()).spawn().unwrap();
    std::io::Write::write_all(reading.stdin.as_mut().unwrap(), &vec![b' '; 1 << 20]).unwrap();
    reading.kill().unwrap();
    reading.wait().unwrap();
    assert_eq!(std::fs::read_dir(elsewhere.path("tmp")).unwrap().count(), 0);

    let proof: Value = serde_json::from_slice(&std::fs::read(home.path("p.json")).unwrap()).unwrap();
    let refused = |what: &str, arguments: &[&str], check: &str| {
        let mut arguments = arguments.to_vec();
        arguments.push("--json");
        let ran = elsewhere.grey(&arguments);
        assert_eq!(ran.status, 1, "{what}: {}{}", ran.text, ran.errors);
        let report: Value = serde_json::from_slice(&ran.stdout).unwrap();
        let failed: Vec<&str> = report["checks"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|check| !check["refusal"].is_null())
            .map(|check| check["name"].as_str().unwrap())
            .collect();
        assert!(failed.contains(&check), "{what}: {failed:?}");
    };
    let changed = |change: &dyn Fn(&mut Value)| {
        let mut proof = proof.clone();
        change(&mut proof);
        std::fs::write(elsewhere.path("changed.json"), serde_json::to_vec(&proof).unwrap()).unwrap();
    };
    changed(&|proof| proof["statement"]["predicate"]["attempt"]["duration_us"] = 1.into());
    refused("duration", &["verify", "--root", "root.json", "changed.json"], "statement");
    changed(&|proof| proof["result"]["stdout_digest"] = "0".repeat(64).into());
    refused("stdout digest", &["verify", "--root", "root.json", "changed.json"], "result");
    changed(&|proof| {
        let text = proof["signature"].as_str().unwrap().to_owned();
        let other = if text.starts_with('A') { "B" } else { "A" };
        proof["signature"] = format!("{other}{}", &text[1..]).into();
    });
    refused("signature", &["verify", "--root", "root.json", "changed.json"], "signature");

    std::fs::write(elsewhere.path("other"), "hullo\n").unwrap();
    refused("stdout", &["verify", "--root", "root.json", "--stdout", "other", "p.json"], "stdout");
    std::fs::write(elsewhere.path("out/a.txt"), "b\n").unwrap();
    refused("files", &["verify", "--root", "root.json", "--results", "out", "p.json"], "files");

    let another = Home::new();
    assert_eq!(another.grey(&["run", "--", "true"]).status, 0);
    std::fs::write(elsewhere.path("other-root.json"), another.grey(&["cluster", "root"]).stdout).unwrap();
    refused("root", &["verify", "--root", "other-root.json", "p.json"], "certificate");
    std::fs::write(elsewhere.path("none.json"), "{}").unwrap();
    assert_eq!(elsewhere.grey(&["verify", "--root", "root.json", "none.json"]).status, 1);
}

#[test]
fn task_file_job_returns_results_and_failed_task_can_rerun() {
    let home = Home::new();
    std::fs::create_dir(home.path("photos")).unwrap();
    for name in ["a", "b", "c"] {
        std::fs::write(home.path("photos").join(name), name.repeat(1_000)).unwrap();
    }
    let file = r#"
        version = 1
        name = "compress"
        [defaults]
        cpu = "250m"
        [[task]]
        each = { files = "photos/*" }
        command = ["sh", "-c", 'gzip -c "$GREY_ITEM" >"$GREY_OUT/$GREY_INDEX.gz"; echo "$GREY_ITEM"']
        outputs = ["*.gz"]
        [[task]]
        name = "fails"
        count = 3
        command = ["sh", "-c", 'echo "index $GREY_INDEX"; test "$GREY_INDEX" != 1']
    "#;
    std::fs::write(home.path("job.toml"), file).unwrap();
    let ran = home.grey(&["submit", "job.toml", "--wait", "--results", "results", "--json"]);
    assert_eq!(ran.status, 1, "one of its tasks fails: {}", ran.errors);
    let status: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert_eq!(
        (status["counts"]["completed"].as_u64(), status["counts"]["failed"].as_u64()),
        (Some(5), Some(1))
    );
    for (task, item) in [("t1", "photos/a"), ("t2", "photos/b"), ("t3", "photos/c")] {
        let place = home.path("results").join(task);
        assert_eq!(std::fs::read_to_string(place.join("stdout")).unwrap(), format!("{item}\n"));
        assert_eq!(std::fs::read_dir(place.join("out")).unwrap().count(), 1);
        let proof = place.join("proof.json");
        let stdout = place.join("stdout");
        let (proof, stdout) = (proof.to_str().unwrap(), stdout.to_str().unwrap());
        let results = place.join("out");
        let verified =
            home.grey(&["verify", proof, "--stdout", stdout, "--results", results.to_str().unwrap()]);
        assert_eq!(verified.status, 0, "{}", verified.text);
    }
    // The failed task runs again in a job of its own, with its index in the array.
    let again = home.grey(&["job", "rerun", "j1", "-q"]);
    assert_eq!((again.status, again.text.as_str()), (0, "j2\n"), "{}", again.errors);
    assert_eq!(home.grey(&["job", "wait", "j2"]).status, 1);
    assert_eq!(
        home.grey(&["job", "logs", "j2", "-q"]).text,
        "photos/a\nphotos/b\nphotos/c\nindex 0\nindex 1\nindex 2\n"
    );
    let status: JobStatus = home.get("/v1/jobs/j2").unwrap();
    assert_eq!((status.tasks, status.counts.failed, status.name.as_str()), (1, 1, "compress"));
    assert_eq!(home.grey(&["job", "rerun", "j99"]).status, 1);

    for (name, text, said) in [
        ("wrong.toml", "version = 1\n[[task]]\ncomand = [\"x\"]\n", "did you mean `command`?"),
        ("wrong.json", "{\"version\": 1}", "`task` is missing"),
        ("wrong.yaml", "version: 1\ntask:\n  - comand: [x]\n", "did you mean `command`?"),
        ("wrong.txt", "version: 1", ".toml, .yaml or .json"),
        (
            "wrong.toml",
            "version = 1\n[[task]]\nname = \"a\"\n[[task]]\nafter = [\"b\"]\n",
            "did you mean `a`?",
        ),
    ] {
        std::fs::write(home.path(name), text).unwrap();
        let ran = home.grey(&["submit", name]);
        assert_eq!(ran.status, 2, "{}", ran.errors);
        assert!(ran.errors.contains(said) && ran.errors.contains(name), "{}", ran.errors);
    }
    assert_eq!(home.json(&["cluster", "status"])["jobs_submitted"], 2);
}

#[test]
fn common_commands_have_help_and_shells_have_completions() {
    let home = Home::new();
    for shell in ["bash", "zsh", "fish"] {
        let ran = home.grey(&["completions", shell]);
        assert!(ran.status == 0 && ran.stdout.len() > 1_000, "{shell}");
    }
    for command in [
        "run",
        "submit",
        "dev",
        "down",
        "task",
        "job",
        "verify",
        "cluster",
        "top",
        "doctor",
        "bench",
        "completions",
    ] {
        let ran = home.grey(&[command, "--help"]);
        assert_eq!(ran.status, 0, "{command}");
        assert!(ran.text.contains("Usage: grey"), "{}", ran.text);
    }
    assert!(home.grey(&["environment", "build", "--help"]).text.contains("--build-env"));
    for command in ["run", "submit", "dev", "verify", "top", "bench"] {
        assert!(home.grey(&[command, "--help"]).text.contains("Examples:"), "{command}");
    }
    let findings = home.grey(&["doctor", "--json"]);
    assert_eq!(findings.status, 0, "{}", findings.text);
    assert!(findings.text.contains("\"sandbox\""));
    assert!(!home.data().exists(), "the doctor begins nothing");
}
