//! Tasks that depend on each other, with the real binary.

use std::process::Stdio;

use grey_api::{ErrorCode, JobCreated, JobStatus, TaskStatus};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran};

/// The commands of the guide's worked examples.
fn examples() -> Vec<String> {
    let blocks = grey_testkit::manual::code("docs/guides/pipelines.md", "sh clone");
    blocks.iter().flat_map(|block| block.lines()).map(str::to_owned).collect()
}

fn copy(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let place = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &place);
        } else {
            std::fs::copy(entry.path(), place).unwrap();
        }
    }
}

#[test]
fn guide_examples_work_as_described() {
    // Given the project's directory as a newcomer has it.
    let home = Home::new();
    let project = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    for name in ["docs", "examples"] {
        copy(&project.join(name), &home.path(name));
    }
    // When each command of the guide is run, then each succeeds.
    let commands = examples();
    assert_eq!(commands.len(), 7, "{commands:?}");
    let mut texts = Vec::new();
    for command in &commands {
        let line = command.replacen("grey ", &format!("'{}' ", env!("CARGO_BIN_EXE_grey")), 1);
        let line = if command.starts_with("grey ") { &line } else { command };
        let ran = Ran::of(home.command_of("sh".as_ref(), &["-c", line]).output().unwrap());
        assert_eq!(ran.status, 0, "{command}\n{}\n{}", ran.text, ran.errors);
        texts.push(ran.text);
    }
    // The manifest names every file of the directory, with the digest of the tasks' output.
    let mut names: Vec<String> = std::fs::read_dir(home.path("try/files"))
        .unwrap()
        .map(|entry| format!("{}.gz", entry.unwrap().file_name().to_str().unwrap()))
        .collect();
    names.sort();
    let manifest: Vec<(&str, &str)> = texts[2].lines().map(|line| line.split_once("  ").unwrap()).collect();
    assert_eq!(manifest.iter().map(|(_, name)| *name).collect::<Vec<_>>(), names);
    for (digest, name) in &manifest {
        let path = home.path(&format!("try/results/gzip/{name}"));
        let bytes = std::fs::read(&path).unwrap();
        assert_eq!(grey_proof::Digest::of(&bytes).to_string(), *digest);
    }
    // The ranking has every point of the sweep, the best first.
    let ranking: Vec<&str> = texts[6].lines().collect();
    assert_eq!(ranking.len(), 6);
    assert!(ranking[0].contains("midpoint\t1000\t3.1415927"), "{}", ranking[0]);
    assert!(ranking[5].contains("left\t10\t"), "{}", ranking[5]);
}

#[test]
fn rerun_repeats_failed_and_dependent_tasks_and_reuses_other_outputs() {
    // Given: 5 tasks, one of which fails while a file is missing, and a task that takes their outputs.
    let home = Home::new();
    let gate = home.path("gate");
    let file = format!(
        "version = 1\n[[task]]\nname = \"work\"\neach = {{ range = \"5..9\" }}\noutputs = [\"*\"]\n\
         command = [\"sh\", \"-c\", 'echo $GREY_ITEM >\"$GREY_OUT/$GREY_ITEM\"; [ $GREY_ITEM != 7 ] || [ -e {} ]']\n\
         [[task]]\nname = \"sum\"\ninputs = [{{ from = \"work\", to = \"in\" }}]\n\
         command = [\"sh\", \"-c\", 'cat in/*']\n",
        gate.display()
    );
    std::fs::write(home.path("job.toml"), file).unwrap();
    // When: the job is submitted. Then: one task fails, the last is cancelled, and both have a reason.
    assert_eq!(home.grey(&["submit", "job.toml", "--wait", "--junit", "report.xml"]).status, 1);
    let waited = home.grey(&["job", "wait", "j1"]);
    assert!(waited.errors.contains("1 failed: exited with 1, first t3"), "{}", waited.errors);
    let report = std::fs::read_to_string(home.path("report.xml")).unwrap();
    assert!(report.contains("tests=\"6\" skipped=\"1\" errors=\"0\" failures=\"1\""), "{report}");
    assert!(report.contains("<failure message=\"exit code 1\" type=\"exited\">"), "{report}");
    let events = home.grey(&["job", "events", "j1"]);
    assert!(events.status == 0 && events.text.contains("failed"), "{}", events.text);
    let job: JobStatus = home.get("/v1/jobs/j1").unwrap();
    assert_eq!((job.counts.completed, job.counts.failed, job.counts.cancelled), (4, 1, 1));
    let last: TaskStatus = home.get("/v1/tasks/t6").unwrap();
    assert_eq!(last.state, "cancelled");
    assert!(last.reason.as_deref().unwrap().contains("`work`"), "{last:?}");
    // When: the file exists, and the job runs again, after a kill of the cluster.
    std::fs::write(&gate, "").unwrap();
    home.kill_9();
    assert_eq!(home.grey(&["job", "rerun", "j1", "-q"]).text, "j2\n");
    // Then: two tasks run, and the last has all 5 numbers.
    home.ok(&["job", "wait", "j2"]);
    let job: JobStatus = home.get("/v1/jobs/j2").unwrap();
    assert_eq!(job.tasks, 2);
    assert_eq!(home.grey(&["task", "logs", "t8"]).text, "5\n6\n7\n8\n9\n");
    let ran = home.grey(&["task", "proof", "t8", "--out", "proof.json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    home.ok(&["verify", home.path("proof.json").to_str().unwrap()]);
}

#[test]
fn tasks_of_several_names_fill_one_directory() {
    let home = Home::new();
    // Equal files, different ones, and more than are stored at once.
    let job = r#"version = 1
        [[task]]
        name = "equal"
        command = ["sh", "-c", 'cd "$GREY_OUT"; touch $(seq -f e%g 100)']
        outputs = ["*"]
        [[task]]
        name = "different"
        command = ["sh", "-c", 'for n in $(seq 100); do echo $n >"$GREY_OUT/d$n"; done']
        outputs = ["*"]
        [[task]]
        inputs = [{ from = "equal", to = "in" }, { from = "different", to = "in" }, { from = "equal", to = "in/" }]
        command = ["sh", "-c", 'ls in | wc -l; for n in $(seq 100); do test $(cat in/d$n) = $n || exit 1; done']"#;
    std::fs::write(home.path("job.toml"), job).unwrap();
    let ran = home.grey(&["submit", "job.toml", "--wait"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    assert_eq!(home.grey(&["task", "logs", "t3"]).text, "200\n");
}

#[test]
fn tasks_whose_files_have_one_name_are_gathered_in_a_directory_each() {
    let home = Home::new();
    let body = r#"{"tasks": [
        {"name": "a", "command": ["sh", "-c", "echo $GREY_INDEX >same"], "outputs": ["same"], "count": 2},
        {"command": ["sh", "-c", "grep . in/*/same"], "inputs_from": [{"task": "a", "path": "in"}]},
        {"command": ["true"], "inputs_from": [{"task": "a", "path": "."}]}
    ]}"#;
    home.ok(&["run", "--", "true"]);
    let created: JobCreated = home.post("/v1/jobs", "application/json", body, None).unwrap();
    assert_eq!(home.grey(&["job", "wait", &created.job]).status, 1);
    assert_eq!(home.grey(&["task", "logs", "t4"]).text, "in/0/same:0\nin/1/same:1\n");
    let task: TaskStatus = home.get("/v1/tasks/t5").unwrap();
    let result = task.result.unwrap();
    assert_eq!((result.outcome.as_str(), result.exit_code), ("input_refused", 125));
    assert!(result.message.contains("`same`"), "{}", result.message);
}

#[test]
fn gathered_file_in_place_of_a_directory_is_refused_with_its_task() {
    let home = Home::new();
    let job = r#"version = 1
        [[task]]
        name = "a"
        count = 2
        command = ["sh", "-c", 'cd "$GREY_OUT"; if test $GREY_INDEX = 0; then touch x; else mkdir x; fi']
        outputs = ["x"]
        [[task]]
        inputs = [{ from = "a", to = "." }]
        command = ["true"]"#;
    std::fs::write(home.path("job.toml"), job).unwrap();
    // `x` may be a directory in both tasks, so that the clash is not certain.
    assert_eq!(home.grey(&["submit", "job.toml", "--wait"]).status, 1);
    let message = home.get::<TaskStatus>("/v1/tasks/t3").unwrap().result.unwrap().message;
    assert!(message.contains("`x` is both a file and a directory; one is an output of t2"), "{message}");
}

#[test]
fn inputs_that_overlap_are_merged_or_refused_at_the_first_attempt() {
    let home = Home::new();
    std::fs::create_dir(home.path("rows")).unwrap();
    for name in ["rows/a.csv", "other"] {
        std::fs::write(home.path(name), name).unwrap();
    }
    let run = |tasks: &str| {
        std::fs::write(home.path("job.yaml"), format!("version: 1\ntask:\n{tasks}")).unwrap();
        home.grey(&["submit", "job.yaml", "--wait", "-q"]).status
    };
    // The item is a file of an input directory.
    assert_eq!(run("- {command: [cat, rows/a.csv], each: {files: rows/*}, inputs: [rows]}"), 0);
    // Two tasks leave the same empty directory.
    let empty = "- {name: a, count: 2, command: [sh, -c, 'mkdir -p $GREY_OUT/d/e'], outputs: 'd/**'}\n\
                 - {command: [test, -d, in/d/e], inputs: [{from: a, to: in}]}";
    assert_eq!(run(empty), 0);
    // No worker can place these, so that a further attempt is pointless.
    let long = "x".repeat(300);
    for (to, task) in [("rows/a.csv", "t5"), ("rows", "t6"), ("rows/a.csv/below", "t7"), (&long, "t8")] {
        let clash =
            format!("- {{command: [ls], each: {{files: rows/*}}, inputs: [{{path: other, to: {to}}}]}}");
        assert_eq!(run(&clash), 1, "{to}");
        let result = home.get::<TaskStatus>(&format!("/v1/tasks/{task}")).unwrap().result.unwrap();
        assert_eq!((result.outcome.as_str(), result.attempt), ("input_refused", 1), "{}", result.message);
    }
}

#[test]
fn invalid_task_order_is_refused_with_its_field() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    for (body, field, code) in [
        (
            r#"{"tasks":[{"name":"a","command":["x"],"after":["b"]}]}"#,
            "tasks[0].after",
            ErrorCode::InvalidRequest,
        ),
        (
            r#"{"tasks":[{"name":"a","command":["x"],"after":["b"]},{"name":"b","command":["x"],"after":["a"]}]}"#,
            "tasks[0].after",
            ErrorCode::OutOfBounds,
        ),
        (
            r#"{"tasks":[{"name":"a","command":["x"]},{"command":["x"],"inputs_from":[{"task":"a","path":"/etc"}]}]}"#,
            "inputs_from",
            ErrorCode::OutOfBounds,
        ),
        (r#"{"parallel":0,"tasks":[{"command":["x"]}]}"#, "parallel", ErrorCode::OutOfBounds),
    ] {
        let refused = home.post::<JobCreated>("/v1/jobs", "application/json", body, None).unwrap_err();
        let problem = refused.problem().unwrap();
        assert_eq!((problem.field.as_deref(), problem.code), (Some(field), code), "{body}: {problem:?}");
    }
    assert_eq!(home.json(&["cluster", "status"])["jobs_submitted"], 1);
}

#[test]
fn job_events_are_streamed_until_job_ends() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let gate = home.path("gate");
    let script = format!("while [ ! -e {} ]; do sleep 0.02; done; exit 4", gate.display());
    let body = serde_json::json!({ "tasks": [{ "command": ["sh", "-c", script] }] }).to_string();
    let created: JobCreated = home.post("/v1/jobs", "application/json", body, None).unwrap();
    let mut watching = home.command(&["job", "events", &created.job]);
    let mut watching = watching.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The first line shows that the command receives events.
    let mut first = [0; 3];
    std::io::Read::read_exact(watching.stdout.as_mut().unwrap(), &mut first).unwrap();
    std::fs::write(&gate, "").unwrap();
    let ran = grey_testkit::finish(watching);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let told: Vec<&str> = ran.text.lines().collect();
    assert!(
        told.contains(&"t2 failed: exit code 4") && told.contains(&"job failed: 1 of 1 task(s)"),
        "{told:?}"
    );
}

#[test]
fn explain_shows_queue_position_and_reason_of_waiting_task() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let body = r#"{"parallel": 1, "tasks": [
        {"name": "long", "command": ["sleep", "600"], "count": 50, "priority": 9},
        {"name": "last", "command": ["true"], "after": ["long"]}
    ]}"#;
    let _: JobCreated = home.post("/v1/jobs", "application/json", body, None).unwrap();
    grey_testkit::wait_until("the first runs", || {
        home.get::<TaskStatus>("/v1/tasks/t2").is_ok_and(|task| task.state == "running")
    });
    let middle = home.json(&["task", "explain", "t12"]);
    assert_eq!(middle["ahead"].as_u64(), Some(9), "t3 to t11 are before it: {middle}");
    assert_eq!(middle["feasible"], true, "{middle}");
    assert!(middle["reason"].as_str().unwrap().contains("1 task(s) of its job run"), "{middle}");
    let last = home.json(&["task", "explain", "t52"]);
    assert!(last["reason"].as_str().unwrap().contains("0 of 50"), "{last}");
    assert_eq!(last.get("ahead"), None, "it stands in no line before that");
    let text = home.grey(&["task", "explain", "t12"]).text;
    assert!(text.contains("ahead     9 task(s)") && text.contains("estimate  "), "{text}");
    home.ok(&["job", "cancel", "j2"]);
}

#[test]
fn wait_estimate_comes_from_run_times_of_tasks_of_same_job() {
    let home = Home::new();
    let gate = home.path("gate");
    let script = format!(
        "[ $GREY_INDEX = 0 ] || exec sleep 600; until [ -e {} ]; do sleep 0.05; done",
        gate.display()
    );
    let body = format!(
        r#"{{"parallel": 1, "tasks": [{{"name": "long", "command": ["sh", "-c", "{script}"], "count": 50}}]}}"#
    );
    home.ok(&["job", "list"]);
    let _: JobCreated = home.post("/v1/jobs", "application/json", body, None).unwrap();
    let runs = |task: &str| {
        let status = || home.get::<TaskStatus>(&format!("/v1/tasks/{task}"));
        grey_testkit::wait_until("it runs", || status().is_ok_and(|found| found.state == "running"));
    };
    runs("t1");
    // Given: the first task of a job runs, and none has ended. The next one has no estimate yet, and later ones
    // a minimum.
    let next = home.json(&["task", "explain", "t2"]);
    assert_eq!(next.get("estimated_wait_ms"), None, "{next}");
    assert!(home.grey(&["task", "explain", "t2"]).text.contains("estimate  unknown"));
    grey_testkit::wait_until("it has run for a while", || {
        home.json(&["task", "explain", "t12"])["estimated_from"] == "running_times"
    });
    assert!(home.grey(&["task", "explain", "t12"]).text.contains("estimate  at least "));
    // When: it has ended. Then: the estimate for the others uses its duration.
    std::fs::write(&gate, "").unwrap();
    runs("t2");
    let took_ms = home.json(&["task", "result", "t1"])["duration_us"].as_u64().unwrap() / 1_000;
    let later = home.json(&["task", "explain", "t12"]);
    assert_eq!(later["estimated_from"], "durations", "{later}");
    let wait_ms = later["estimated_wait_ms"].as_u64().unwrap();
    assert!((9 * took_ms..=10 * took_ms).contains(&wait_ms), "nine others of {took_ms} ms each: {wait_ms}");
    home.ok(&["job", "cancel", "j1"]);
}

#[test]
fn rerun_of_a_running_job_with_dependencies_names_what_it_needs() {
    let home = Home::new();
    let job =
        "version: 1\ntask:\n- { name: a, command: [sleep, '600'] }\n- { after: a, command: ['true'] }\n";
    std::fs::write(home.path("job.yaml"), job).unwrap();
    home.ok(&["submit", "job.yaml"]);
    let refused = home.grey(&["job", "rerun", "j1"]);
    assert!(refused.errors.contains("j1 has not finished, and a job with"), "{}", refused.errors);
}

#[test]
fn explain_takes_no_rate_from_tasks_that_ended_before_the_queue_began() {
    let home = Home::new();
    std::fs::write(home.path("short.yaml"), "version: 1\ntask:\n- { executor: noop, count: 300 }").unwrap();
    home.ok(&["submit", "short.yaml", "--wait"]);
    let long = "version: 1\ntask:\n- { command: [sleep, '600'], cpu: 1, count: 1000 }";
    std::fs::write(home.path("long.yaml"), long).unwrap();
    home.ok(&["submit", "long.yaml"]);
    let explained = home.json(&["task", "explain", "t1300"]);
    assert!(explained["ahead"].is_u64() && explained["estimated_from"] != "rate", "{explained}");
}

#[test]
fn rerun_takes_the_failed_items_of_a_running_sweep() {
    let home = Home::new();
    let job = "version = 1\nparallel = 1\n[[task]]\neach = { items = ['bad', '600'] }\ncpu = '100m'\n\
               command = ['sh', '-c', 'echo $GREY_ITEM; sleep $GREY_ITEM']\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.json(&["submit", "job.toml"]);
    assert_eq!(home.grey(&["task", "wait", "t1"]).status, 1);
    assert_eq!(home.json(&["job", "rerun", "j1"])["tasks"], 1);
    assert_eq!(home.grey(&["task", "logs", "t3", "--follow"]).text, "bad\n");
}

#[test]
fn status_names_the_item_also_after_a_rerun_but_not_after_a_deletion() {
    let home = Home::new();
    let job = "version: 1\ntask:\n- { command: ['false'], each: [a, b] }\n\
               - { command: ['true'], each: { range: '5..6' } }\n- { command: ['true'], each: [c] }";
    std::fs::write(home.path("job.yaml"), job).unwrap();
    assert_eq!(home.grey(&["submit", "job.yaml", "--wait"]).status, 1);
    assert_eq!(home.grey(&["job", "rerun", "j1", "--wait"]).status, 1);
    let item = |task: &str| home.json(&["task", "status", task])["item"].clone();
    assert_eq!(["t2", "t4", "t5", "t7"].map(item), ["b", "6", "c", "b"]);
    assert!(home.grey(&["task", "status", "t1"]).text.contains("item      a\n"));
    assert!(home.grey(&["job", "result", "j1", "--state", "failed"]).text.contains("GREY_ITEM=b false"));
    home.ok(&["job", "delete", "j1"]);
    assert!(item("t2").is_null());
    assert!(home.grey(&["job", "show", "j1"]).text.contains("are deleted"));
    assert!(home.json(&["job", "status", "j2"])["content_deleted"].is_null());
}

#[test]
fn files_of_an_array_are_found_beside_a_task_file_with_a_leading_dot() {
    let home = Home::new();
    std::fs::create_dir_all(home.path("jobs/in/deep")).unwrap();
    std::fs::write(home.path("jobs/in/deep/a"), "").unwrap();
    std::os::unix::fs::symlink("absent", home.path("jobs/in/link")).unwrap();
    let job = "version = 1\n[[task]]\neach = { files = 'in/**' }\ncommand = ['sh', '-c', 'ls $GREY_ITEM']\n";
    std::fs::write(home.path("jobs/job.toml"), job).unwrap();
    let ran = home.grey(&["submit", "./jobs/job.toml", "--wait"]);
    assert!(
        ran.status == 0 && ran.errors.contains("1 symlink(s) without a target, first in/link"),
        "{ran:?}"
    );
    assert_eq!(home.grey(&["job", "logs", "j1"]).text, "in/deep/a\n");
}

#[test]
fn rerun_keeps_an_item_that_inputs_and_variables_have_too() {
    let home = Home::new();
    std::fs::create_dir(home.path("in")).unwrap();
    std::fs::write(home.path("in/a"), "").unwrap();
    let job = "version = 1\n[[task]]\neach = { files = 'in/*' }\ninputs = ['in']\nenv = { GREY_ITEM = 'x' }\n\
               command = ['sh', '-c', 'ls $GREY_ITEM; false']\n";
    std::fs::write(home.path("job.toml"), job).unwrap();
    assert_eq!(home.grey(&["submit", "job.toml", "--wait"]).status, 1);
    let again = home.grey(&["job", "rerun", "j1"]);
    assert_eq!(again.status, 0, "{}", again.errors);
    assert_eq!(home.grey(&["job", "logs", "j2", "--follow"]).text, "in/a\n");
}

#[test]
fn equal_tasks_with_a_first_item_each_get_that_item() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let line = "{\"command\":[\"sh\",\"-c\",\"echo $GREY_ITEM\"],\"first_item\":5}\n";
    home.post::<serde_json::Value>("/v1/tasks", "application/x-ndjson", line.repeat(2), None).unwrap();
    assert_eq!(home.grey(&["job", "logs", "j2", "--follow"]).text, "5\n5\n");
}

#[test]
fn rerun_takes_many_large_tasks_and_refuses_too_many_names() {
    let home = Home::new();
    let task =
        serde_json::json!({ "count": 1_200, "command": ["sh", "-c", "sleep 600", "x".repeat(10_000)] });
    std::fs::write(home.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    home.ok(&["submit", "job.json"]);
    home.ok(&["job", "cancel", "j1"]);
    let rerun = |step: usize, last: u32| {
        let named: Vec<String> = (1..=last).step_by(step).map(|task| format!("t{task}")).collect();
        home.grey(&["job", "rerun", "j1", "--task", &named.join(",")])
    };
    assert!(
        rerun(2, 1_200).errors.contains("600 task(s)") && rerun(1, 1_200).errors.contains("1200 task(s)")
    );
    let refused = rerun(2, 30_000);
    assert!(
        refused.status == 3 && refused.errors.contains("more than 1000 tasks and ranges"),
        "{}",
        refused.errors
    );
    let refused = home.grey(&["job", "list", "--search", &"x".repeat(70_000)]);
    assert!(refused.status == 3 && refused.errors.contains("too_large"), "{}", refused.errors);
}

#[test]
fn scattered_tasks_with_equal_results_keep_their_execution_keys_in_a_rerun() {
    let home = Home::new();
    // Copies of 500 commands would take 5 MB, so the tasks run again as a part of their array.
    let task = serde_json::json!({ "each": { "range": "1..1000" }, "command": ["true", "x".repeat(10_000)] });
    std::fs::write(home.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    home.ok(&["submit", "job.json", "--wait"]);
    let even: Vec<String> = (1..=500).map(|half| format!("t{}", 2 * half)).collect();
    home.ok(&["job", "rerun", "j1", "--task", &even.join(","), "--wait"]);
    let key = |task: u32| home.json(&["task", "exec-key", &format!("t{task}")])["exec_key"].clone();
    for half in 400..410 {
        assert_eq!(key(1_000 + half), key(2 * half), "t{}", 2 * half);
    }
}

#[test]
fn rerun_resumes_an_array_with_more_tasks_than_a_submission_can_list() {
    let home = Home::new();
    let items: Vec<String> = (0..20_000).map(|index| format!("item{index}")).collect();
    // Each run stops at a failure: the first at item 2, and the second, which has the file `go`, at item 4.
    let go = home.path("go");
    let script = format!(
        "echo $GREY_INDEX $GREY_ITEM; [ $GREY_INDEX -lt 2 ] || {{ [ -e {} ] && [ $GREY_INDEX -lt 4 ]; }}",
        go.display()
    );
    let task = serde_json::json!({ "each": items, "command": ["sh", "-c", script] });
    let job = serde_json::json!({ "version": 1, "parallel": 1, "max_failures": 0, "task": [task] });
    std::fs::write(home.path("job.json"), job.to_string()).unwrap();
    assert_eq!(home.grey(&["submit", "job.json", "--wait"]).status, 1);
    std::fs::write(go, "").unwrap();
    assert_eq!(home.json(&["job", "rerun", "j1"])["tasks"], 19_998);
    assert_eq!(home.grey(&["job", "wait", "j2"]).status, 1);
    assert_eq!(home.grey(&["task", "logs", "t20002"]).text, "3 item3\n");
    let status = home.json(&["task", "status", "t39998"]);
    assert_eq!((status["index"].as_u64(), status["item"].as_str()), (Some(19_999), Some("item19999")));
    let key = |task: &str| home.json(&["task", "exec-key", task])["exec_key"].clone();
    assert!(key("t3").is_string() && key("t3") == key("t20001") && key("t3") != key("t20002"));
    // Reruns of the rerun: 2 parts, a task alone, and the whole job.
    for (selection, task, expected) in [
        (&["--task", "t20001,t20003..t39998"][..], "t40000", "4 item4\n"),
        (&["--task", "t20002"], "t59996", "3 item3\n"),
        (&["--all"], "t59997", "2 item2\n"),
    ] {
        home.grey(&[&["job", "rerun", "j2", "--wait"], selection].concat());
        assert_eq!(home.grey(&["task", "logs", task]).text, expected, "{selection:?}");
    }
}
