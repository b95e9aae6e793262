//! Tests of whole task files.

use std::path::Path;

use grey_api::TaskRequest;
use grey_inputs::{Error, Fault, Inputs, Upload};

use super::builder::Prepared;
use super::file::read;
use crate::keys::schema::schema;

fn prepared(directory: &Path, name: &str, text: &str) -> Result<Prepared, Error> {
    let path = directory.join(name);
    std::fs::write(&path, text).unwrap();
    read(&path, Inputs::default())
}

/// A blob that the reader has generated.
fn text_of(inputs: &Inputs, digest: &str) -> String {
    let Some(Upload::Bytes(bytes)) = inputs.open(digest).unwrap() else {
        panic!("{digest} is not generated")
    };
    String::from_utf8(bytes).unwrap()
}

/// The items of the first task, as the task gets them.
fn items_of(name: &str, text: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let prepared = prepared(directory.path(), name, text).unwrap();
    let list = prepared.request.tasks[0].items.as_ref().unwrap();
    text_of(&prepared.inputs, &list.digest).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn task_file_becomes_job_and_each_expands_in_order() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("photos")).unwrap();
    for name in ["b.jpg", "a.jpg", "c.txt"] {
        std::fs::write(directory.path().join("photos").join(name), name).unwrap();
    }
    let text = r#"
        version = 1
        name = "compress"
        labels = { project = "archive" }
        [defaults]
        cpu = "500m"
        timeout = "10m"
        env = { LEVEL = "9" }
        [[task]]
        name = "gzip"
        each = { files = "photos/*.jpg" }
        command = ["gzip"]
        memory = "1GiB"
        [[task]]
        each = { range = "3..5" }
        command = ["seq"]
        env = { LEVEL = "1" }
        [[task]]
        each = { items = ["x", 2, { a = [1] }] }
        command = ["echo"]
        [[task]]
        count = 1000
        command = ["true"]
    "#;
    let prepared = prepared(directory.path(), "job.toml", text).unwrap();
    let list_of = |task: &TaskRequest| text_of(&prepared.inputs, &task.items.as_ref().unwrap().digest);
    let request = &prepared.request;
    assert_eq!((request.name.as_str(), request.tasks.len()), ("compress", 4));
    let files: Vec<grey_api::InputRequest> =
        list_of(&request.tasks[0]).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let paths: Vec<&str> = files.iter().map(|file| file.path.as_str()).collect();
    assert_eq!((paths, request.tasks[0].count), (vec!["photos/a.jpg", "photos/b.jpg"], Some(2)));
    assert_eq!(list_of(&request.tasks[2]), "\"x\"\n\"2\"\n\"{\\\"a\\\":[1]}\"\n");
    assert_eq!(request.tasks[2].count, Some(3));
    let first = &request.tasks[0];
    assert_eq!(
        (first.cpu_millicores, first.memory_bytes, first.timeout_ms),
        (Some(500), Some(1 << 30), Some(600_000))
    );
    let range = &request.tasks[1];
    assert_eq!((range.env["LEVEL"].as_str(), range.first_item, range.count), ("1", Some(3), Some(3)));
    assert_eq!(request.tasks[3].count, Some(1_000));
}

#[test]
fn published_task_file_schema_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/task-file.schema.json");
    if std::env::var("GREY_UPDATE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(path, format!("{:#}\n", schema())).unwrap();
    }
    let published: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    assert_eq!(published, schema(), "{path} is stale; run this test with GREY_UPDATE_DOCS=1");
}

#[test]
fn toml_yaml_and_json_task_files_give_same_job() {
    let directory = tempfile::tempdir().unwrap();
    let files = [
        (
            "job.toml",
            "version = 1\nparallel = 3\n[[task]]\nname = \"a\"\neach = { range = \"1..3\" }\ncommand = [\"x\"]\n[[task]]\nafter = [\"a\"]\ninputs = [{ from = \"a\", to = \"in\" }]\ncommand = [\"y\"]\n",
        ),
        (
            "job.yaml",
            "version: 1\nparallel: 3\ntask:\n  - name: a\n    each: { range: 1..3 }\n    command: [x]\n  - after: a\n    inputs: [{ from: a, to: in }]\n    command: [y]\n",
        ),
        (
            "job.json",
            r#"{"version":1,"parallel":3,"task":[{"name":"a","each":{"range":"1..3"},"command":["x"]},{"after":["a"],"inputs":[{"from":"a","to":"in"}],"command":["y"]}]}"#,
        ),
    ];
    let requests = files.map(|(name, text)| prepared(directory.path(), name, text).unwrap().request);
    assert_eq!(requests[0], requests[1]);
    assert_eq!(requests[0], requests[2]);
    assert_eq!(requests[0].tasks[1].inputs_from[0].path, "in");
}

#[cfg(unix)]
#[test]
fn files_whose_names_are_no_text_are_refused_and_not_left_out() {
    use std::os::unix::ffi::OsStrExt;
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("data/old")).unwrap();
    std::fs::write(directory.path().join("data/a.csv"), "").unwrap();
    let latin = std::ffi::OsStr::from_bytes(b"data/old/M\xfcller.csv");
    std::fs::write(directory.path().join(latin), "").unwrap();
    for (pattern, is_refused) in [
        ("data/*", false),
        ("data/*.csv", false),
        ("data/old/*", true),
        ("data/**/*.csv", true),
        ("data/old/*.txt", false),
        ("**/M*", true),
    ] {
        let text = format!(
            "version: 1\ntask:\n- command: [x]\n  each: {{ files: '{pattern}', allow_empty: true }}\n"
        );
        let found = prepared(directory.path(), "job.yaml", &text).map(drop);
        let is_named = found.is_err_and(|error| error.message.contains("is not UTF-8 text; rename"));
        assert_eq!(is_named, is_refused, "{pattern}");
    }
}

#[test]
fn block_text_at_the_end_of_yaml_keeps_its_line_break() {
    let directory = tempfile::tempdir().unwrap();
    for end in ["", "---\n", "---"] {
        let text = format!("version: 1\ntask:\n- command:\n  - echo\n  - |\n    a\n{end}");
        let job =
            prepared(directory.path(), "a.yaml", &text).unwrap_or_else(|error| panic!("{}", error.message));
        assert_eq!(job.request.tasks[0].command, ["echo", "a\n"], "{end:?}");
    }
}

#[test]
fn usual_mistakes_have_a_remedy() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text, expected) in [
        (
            "a.toml",
            "version = 1\n[task]\ncommand = [\"a\"]\n[task]\ncommand = [\"b\"]\n",
            "line 4: `[task]` is a single table; write `[[task]]`",
        ),
        (
            "a.yaml",
            "version: 1\ntask:\n  fetch:\n    command: [a]\n  merge: { command: [b] }\n",
            "the tasks are a list, and each has its name inside",
        ),
        (
            "a.yaml",
            "version: 1\ntasks:\n- name: a\n  command: [a]\n  each: { lines: missing.txt }\n",
            "line 5, task 1 `a`, `each.lines`",
        ),
        ("a.yaml", "version: 1\ntask:\n- name: a\n   command: [a]\n", "compare the indentation"),
        (
            "a.yaml",
            "version: 1\ntask:\n- command: [a]\n  outputs: [*.csv]\n",
            "needs quotes, such as \"*.csv\"",
        ),
        ("a.yaml", "version: 1\ntask:\n- command: [a]\n  each: { files: * }\n", "needs quotes, such as"),
        ("a.yaml", "version: 1\ntask:\n- command: [echo, a: b]\n", "a text with `: ` needs quotes"),
        (
            "a.yaml",
            "version: 1\ntask:\n- command: [a]\n  sandbox: limits\n",
            "write constraints: { sandbox: \"limits\" }",
        ),
        ("a.yaml", "version: 1\ntask:\n\t- command: [a]\n", "indent with spaces"),
        (
            "a.yaml",
            "version: 1\ntask:\n- command: [a]\n  outputs: [r-$GREY_INDEX.txt]\n",
            "write \"r-*.txt\"",
        ),
        ("a.yaml", "version: 1\ntask:\n- command: [a]\n  outputs: ['${GREY_OUT}/r']\n", "write \"r\""),
        ("a.yaml", "# Nothing.\n", "`version` is missing; write version: 2"),
        ("a.toml", "version = 1\ntask = [{ command = [\"C:\\data\"] }]\n", "write the text in single quotes"),
        (
            "a.yaml",
            "version: 1\ntask:\n- command: [a]\n  labels: { project: x }\n",
            "labels of the job belong outside of `task`",
        ),
        ("a.yaml", "version: 1\ntask:\n- command: [a]\n  timeout: 5x\n", "an example is timeout: \"10m\""),
        ("a.yaml", "version: 1\ntask:\n- command: [a]\n  timeout: 1h30\n", "such as 30s, 500ms or 1h30m"),
    ] {
        let message = prepared(directory.path(), name, text).map(drop).unwrap_err().message;
        assert!(message.contains(expected), "{expected}: {message}");
    }
}

#[test]
fn file_keeps_its_name_in_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("data")).unwrap();
    std::fs::write(directory.path().join("data/a.csv"), "1").unwrap();
    for (path, to, place) in [
        ("data/a.csv", "in/", "in/a.csv"),
        ("data/a.csv", ".", "a.csv"),
        ("data/a.csv", "in", "in"),
        ("data", "in/", "in/a.csv"),
    ] {
        let text = format!("version: 1\ntask:\n- command: [a]\n  inputs: [{{ path: {path}, to: '{to}' }}]\n");
        let request = prepared(directory.path(), "job.yaml", &text).unwrap().request;
        assert_eq!(request.tasks[0].inputs[0].path, place, "{text}");
    }
}

#[test]
fn program_beside_the_task_file_that_is_no_input_gets_a_note() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("report"), "").unwrap();
    let notes = |inputs: &str| {
        let text = format!("version = 1\n[[task]]\ncommand = ['./report']\n{inputs}");
        prepared(directory.path(), "job.toml", &text).unwrap().notes.concat()
    };
    assert!(notes("").contains("add inputs = [\"report\"]"), "{}", notes(""));
    assert_eq!(notes("inputs = ['report']"), "");
    std::fs::write(directory.path().join("other"), "").unwrap();
    assert_eq!(notes("[[task]]\ncommand = ['./other']"), notes(""), "one note stands for all");
}

#[test]
fn habits_of_shells_that_have_no_effect_get_a_note() {
    let directory = tempfile::tempdir().unwrap();
    for (command, range, expected) in [
        ("[gzip, $GREY_ITEM]", "1..3", Some("the text `$GREY_ITEM`")),
        ("[x, '$(GREY_INDEX)']", "1..3", Some("the text `$(GREY_INDEX)`")),
        ("[x]\n  env: { PATH: '${PATH}:/opt' }", "1..3", Some("does not replace `$PATH`")),
        ("[x]\n  env: { PATH: '$PATHS:/opt' }", "1..3", None),
        ("[x]", "001..100", Some("printf %03d")),
        ("[sh, -c, $GREY_ITEM]", "0..10", None),
    ] {
        let text = format!("version: 1\ntask:\n- command: {command}\n  each: {{ range: '{range}' }}\n");
        let notes = prepared(directory.path(), "job.yaml", &text).unwrap().notes.concat();
        assert!(expected.map_or(notes.is_empty(), |part| notes.contains(part)), "{text}: {notes}");
    }
}

#[test]
fn task_that_loses_a_key_of_a_default_table_gets_a_note() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version: 1\ndefaults: { constraints: { sandbox: full } }\ntask:\n- { command: [x] }\n\
                - { command: [x], constraints: { tier: software } }\n\
                - { command: [y], constraints: { tier: software } }\n\
                - { command: [x], constraints: { sandbox: limits } }\n";
    let notes = prepared(directory.path(), "job.yaml", text).unwrap().notes;
    let [note] = notes.as_slice() else { panic!("{notes:?}") };
    assert!(note.starts_with("task 2 ") && note.contains("lacks `constraints.sandbox`"), "{note}");
}

#[test]
fn wrong_schedule_is_found_without_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    for (schedule, expected) in [
        ("{ cron: '0 3 * * *', zone: Europe/Berlin }", None),
        ("{ cron: '99 * * * *' }", Some("`schedule.cron`: `99 * * * *` is not a cron expression")),
        ("{ cron: '0 0 3 * * ?' }", Some("it has 6 fields instead of 5")),
        ("{ cron: '99 * * * *', zone: Europe/Berlim }", Some("is not a cron expression")),
        ("{ zone: Europe/Berlim }", Some("did you mean `Europe/Berlin`")),
    ] {
        let text = format!("version: 1\nschedule: {schedule}\ntask: [{{ command: [x] }}]\n");
        let message =
            prepared(directory.path(), "job.yaml", &text).map(drop).err().map(|error| error.message);
        let message = message.unwrap_or_default();
        assert_eq!(message.is_empty(), expected.is_none(), "{message}");
        assert!(message.contains(expected.unwrap_or_default()), "{message}");
    }
}

#[test]
fn items_reach_the_task_as_typed() {
    let yaml = "version: 1\ntask:\n- command: [x]\n  each: [3.9, 3.10, 007, 0644, no, yes, 1e3, 0x10, 1_000, 2026-12-17, 12:30, ~, null, \"\", 123456789012345678901234567890, .inf, {b: 1, a: 2.50, c: 007, d: no}, [x, True, 2024_01, 01e2, 00.0]]\n";
    assert_eq!(
        items_of("job.yaml", yaml),
        [
            "3.9",
            "3.10",
            "007",
            "0644",
            "no",
            "yes",
            "1e3",
            "0x10",
            "1_000",
            "2026-12-17",
            "12:30",
            "~",
            "null",
            "",
            "123456789012345678901234567890",
            ".inf",
            r#"{"b":1,"a":2.50,"c":"007","d":"no"}"#,
            r#"["x",true,"2024_01","01e2","00.0"]"#
        ]
    );
    let toml = "version = 1\n[[task]]\ncommand = [\"x\"]\neach = [3.10, 1e3, 0x10, 1_000, 2026-12-17, 2026-12-17T12:30:00Z, 12:30:00, true, { b = 1, a = 2.50, d = 2026-12-17, n = 0x10 }]\n";
    assert_eq!(
        items_of("job.toml", toml),
        [
            "3.10",
            "1e3",
            "0x10",
            "1_000",
            "2026-12-17",
            "2026-12-17T12:30:00Z",
            "12:30:00",
            "true",
            r#"{"b":1,"a":2.50,"d":"2026-12-17","n":16}"#
        ]
    );
    let json = r#"{"version":1,"task":[{"command":["x"],"each":[3.10,1E3,-0,null,123456789012345678901234567890,{"b":1.0,"a":[2.50,"\u00e4"]}]}]}"#;
    assert_eq!(
        items_of("job.json", json),
        ["3.10", "1E3", "-0", "null", "123456789012345678901234567890", r#"{"b":1.0,"a":[2.50,"ä"]}"#]
    );
}

#[test]
fn every_text_keeps_its_spelling_in_every_format() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("a.toml", "version = 1\n[[task]]\ncommand = [\"x\", 1.10]\nenv = { V = 3.10, D = 2026-12-17 }\n"),
        ("a.yaml", "version: 1\ntask:\n  command: [x, 1.10]\n  env: { V: 3.10, D: 2026-12-17 }\n"),
        ("a.json", r#"{"version":1,"task":[{"command":["x",1.10],"env":{"V":3.10,"D":"2026-12-17"}}]}"#),
    ] {
        let task = prepared(directory.path(), name, text).unwrap().request.tasks.remove(0);
        let values: Vec<&str> = task.env.values().map(String::as_str).collect();
        assert_eq!((task.command[1].as_str(), values), ("1.10", vec!["2026-12-17", "3.10"]), "{name}");
    }
}

#[test]
fn yaml_anchors_and_merge_keys_are_followed() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version: 1\nx-base: &base\n  cpu: 2\n  env: &env { A: 1.10, B: b }\ntask:\n- <<: *base\n  command: [x]\n  env: { <<: *env, B: c }\n";
    let task = prepared(directory.path(), "a.yaml", text).unwrap().request.tasks.remove(0);
    assert_eq!((task.cpu_millicores, &*task.env["A"], &*task.env["B"]), (Some(2_000), "1.10", "c"));
}

#[test]
fn task_file_is_read_as_editors_save_it() {
    let directory = tempfile::tempdir().unwrap();
    let text = r#"{"version":1,"task":[{"command":["true"],"cpu":0.5,"each":{"lines":"list.txt"}}]}"#;
    std::fs::write(directory.path().join("list.txt"), "\u{feff}a b\r\n\r\n c\n  \n").unwrap();
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), format!("\u{feff}{text}").into_bytes(), utf16] {
        let path = directory.path().join("JOB.JSON");
        std::fs::write(&path, bytes).unwrap();
        let prepared = read(&path, Inputs::default()).unwrap();
        let task = &prepared.request.tasks[0];
        assert_eq!((task.cpu_millicores, task.count), (Some(500), Some(2)));
        let list = text_of(&prepared.inputs, &task.items.as_ref().unwrap().digest);
        assert_eq!(list, "\"a b\"\n\" c\"\n");
        assert_eq!(prepared.notes, ["list.txt: skipped 2 blank line(s)"]);
    }
    std::fs::write(directory.path().join("list.txt"), "a\nb \nc\t\n").unwrap();
    let notes = read(&directory.path().join("JOB.JSON"), Inputs::default()).unwrap().notes;
    assert_eq!(notes, ["list.txt: 2 item(s) end with white space, which they keep; the first is in line 2"]);
}

#[test]
fn all_problems_are_reported_with_line_field_and_replacement() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version: 3\ntask:\n- name: build\n  command: { make: all }\n  memory: 512M\n  retires: 3\n- command: [x]\n  after: biuld\n  env:\n  - MODE=fast\n  timeout: 10\n  each: {items: [a, {b: 1, b: 2}]}\n";
    let message = prepared(directory.path(), "job.yaml", text).err().unwrap().message;
    let lines: Vec<&str> = message.lines().skip(1).map(str::trim).collect();
    for (line, said) in lines.iter().zip([
        "line 1, `version`: it is 3; a whole number from 1 to 2 is expected; write version: 2",
        "line 4, task 1 `build`, `command`: a list of the program and its arguments is expected",
        "line 5, task 1 `build`, `memory`: it is `512M`; ",
        "line 6, task 1 `build`, `retires`: the key is unknown; did you mean `retries`?",
        "line 8, task 2, `after[0]`: it names `biuld`, and no task has that name; did you mean `build`?",
        "line 9, task 2, `env`: a table of keys and values is expected, not a list; write env: { MODE: \"fast\" }",
        "line 11, task 2, `timeout`: it is `10`; ",
        "line 12, task 2, `each.items[1]`: duplicate key `b`",
    ]) {
        assert!(line.starts_with(said), "{line}\n{said}");
    }
    assert_eq!(lines.len(), 8, "{message}");
    assert!(lines[2].ends_with("an example is memory: \"256MiB\""), "{message}");
    let text = "version = 1\n[[task]]\nname = \"a\"\ncommand = [\"x\"]\nstdin = \"none\"\neach = { files = \"*.none\" }\n[[task]]\ncommand = [\"y\"]\nafter = [\"b\", \"a\"]\ninputs = [\"gone.csv\", \"*.csv\"]\n";
    let message = prepared(directory.path(), "job.toml", text).err().unwrap().message;
    for said in [
        "line 5, task 1 `a`, `stdin`: ",
        "line 6, task 1 `a`, `each.files`: it has no items",
        "line 9, task 2, `after[0]`: it names `b`, and no task has that name",
        "line 10, task 2, `inputs[0]`: ",
        "no file matches `*.csv`",
    ] {
        assert!(message.contains(said), "{message}");
    }
}

#[test]
fn names_and_files_are_checked_beside_wrong_values() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version: 1\ntask:\n- nmae: a\n  command: [x]\n  memory: 5\n- command: [y]\n  after: [a, b]\n  stdin: gone\n  each: {items: [~, ]}\n  priority: x\n";
    let message = prepared(directory.path(), "job.yaml", text).err().unwrap().message;
    let lines: Vec<&str> = message.lines().skip(1).map(str::trim).collect();
    assert_eq!(lines.len(), 5, "{message}");
    for (line, said) in lines.iter().zip([
        "line 3, task 1, `nmae`: the key is unknown; did you mean `name`?",
        "line 5, task 1 `a`, `memory`",
        "line 7, task 2, `after[1]`: it names `b`",
        "line 8, task 2, `stdin`",
        "line 10, task 2, `priority`",
    ]) {
        assert!(line.starts_with(said), "{line}\n{said}");
    }
}

#[test]
fn all_syntax_errors_of_a_toml_file_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version = 1\nversion = 1\n[[task]]\ncommand = [\"x\"]\ncpu = 500m\n";
    let message = prepared(directory.path(), "job.toml", text).err().unwrap().message;
    assert!(
        message.contains("line 2: duplicate key") && message.contains("line 5: string values must be quoted"),
        "{message}"
    );
}

#[test]
fn repeated_keys_are_refused_in_every_format() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("a.json", "{\"version\":1,\"task\":[{\"command\":[\"x\"],\n\"env\":{\"A\":\"1\",\"A\":\"2\"}}]}"),
        ("a.yaml", "version: 1\ntask: {command: [x],\n  env: {A: 1, A: 2}}\n"),
        ("a.toml", "version = 1\ntask = [{ command = [\"x\"],\nenv = { A = 1, A = 2 } }]\n"),
    ] {
        let message = prepared(directory.path(), name, text).err().unwrap().message;
        assert!(message.contains("duplicate key"), "{name}: {message}");
        assert!(message.contains(if name == "a.yaml" { "line 3" } else { "line " }), "{name}: {message}");
    }
}

#[test]
fn files_and_ranges_that_cannot_be_used_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    for (text, said) in [
        (" \n", "job.toml is empty"),
        ("version = 1\n[[task]]\ncommand = [\"x\"]\neach = { range = \"5..1\" }\n", "write 1..5"),
        (
            "version = 1\n[[task]]\ncommand = [\"x\"]\neach = { range = \"1..99999999999\" }\n",
            "the limit is 1000000",
        ),
        ("version = 1\n[[task]]\ncommand = [\"x\"]\neach = { files = \"../*\" }\n", "must stay below"),
        ("version = 1\n[[task]]\ncommand = [\"x\"]\ninputs = [{ path = \"absent\" }]\n", "absent"),
        ("version = 1\n[[task]]\nname = \"a\"\nafter = [\"a\"]\ncommand = [\"x\"]\n", "circle"),
        ("version = ", "line 1"),
    ] {
        let error =
            prepared(directory.path(), "job.toml", text).err().unwrap_or_else(|| panic!("{text} was taken"));
        assert!(error.message.contains(said), "{text}: {}", error.message);
        assert_eq!(error.fault, Fault::Usage);
    }
}

#[test]
fn script_is_refused_with_the_command_that_runs_it() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text, line) in [
        ("a.py", "print(1)\n", "python3 a.py"),
        ("a.sh", "#!/bin/bash\nls\n", "bash a.sh"),
        ("a.sh", "ls\n", "sh a.sh"),
    ] {
        let error = prepared(directory.path(), name, text).err().unwrap();
        assert!(
            error.hint.is_some_and(|hint| hint.ends_with(&format!("a.{} -- {line}", &name[2..]))),
            "{name}"
        );
    }
    assert_eq!(prepared(directory.path(), "a.txt", "ls\n").err().unwrap().hint, None);
}

#[test]
fn text_from_a_word_processor_is_refused_with_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text, said) in [
        ("a.yaml", "version:\u{a0}1\ntask:\n- command: [x]\n", "line 2: "),
        (
            "a.yaml",
            "version: 1\ntask:\n- command: [x]\n  nam\u{a0}e: a\n",
            "the key is unknown; it has a no-break space",
        ),
        ("a.yaml", "version: 1\ntask:\n- command: [\u{201c}x\u{201d}]\n", "begins with a curly quote"),
        ("a.toml", "version = 1\n[[task]]\ncommand = [\u{201c}x\u{201d}]\n", "line 3: "),
        ("a.json", "{\u{201c}version\u{201d}: 1}", "line 1: "),
    ] {
        let message = prepared(directory.path(), name, text).err().unwrap().message;
        assert!(message.contains(said) && message.contains("as web pages and word processors"), "{message}");
    }
    let text = "version: 1\ntask:\n- command: [echo, \u{201c}x\u{201d}]\n";
    assert!(prepared(directory.path(), "a.yaml", text).is_ok());
}

#[test]
fn broken_link_is_refused_as_an_input_and_stays_a_link_below_one() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("data")).unwrap();
    std::os::unix::fs::symlink("gone.csv", directory.path().join("data/link.csv")).unwrap();
    let text = "version: 1\ntask: { command: [x], inputs: data }\n";
    assert_eq!(
        prepared(directory.path(), "job.yaml", text).unwrap().request.tasks[0].directories[0].files,
        1
    );
    let message =
        prepared(directory.path(), "job.yaml", &text.replace("data", "data/link.csv")).err().unwrap().message;
    assert!(message.contains("link.csv is a symlink to gone.csv, which does not exist"), "{message}");
}

#[test]
fn input_from_outside_gets_its_own_name() {
    let directory = tempfile::tempdir().unwrap();
    let inner = directory.path().join("inner");
    std::fs::create_dir(&inner).unwrap();
    std::fs::write(directory.path().join("data.csv"), "1").unwrap();
    std::fs::write(inner.join("own.csv"), "2").unwrap();
    let text = "version: 1\ntask: { command: [x], inputs: [../data.csv, ./own.csv] }\n";
    let task = prepared(&inner, "job.yaml", text).unwrap().request.tasks.remove(0);
    let places: Vec<&str> = task.inputs.iter().map(|input| input.path.as_str()).collect();
    assert_eq!(places, ["data.csv", "own.csv"]);
}

#[test]
fn task_without_items_is_left_out_where_the_file_allows_it() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version: 1\ntask:\n- name: part\n  command: [x]\n  each: { files: \"*.csv\", allow_empty: true }\n- command: [y]\n  after: part\n  inputs: [{ from: part, to: in }]\n";
    let found = prepared(directory.path(), "job.yaml", text).unwrap();
    let [task] = found.request.tasks.as_slice() else { panic!("{:?}", found.request.tasks) };
    assert!(task.after.is_empty() && task.inputs_from.is_empty());
    assert!(found.notes[0].contains("`part` has no items"), "{:?}", found.notes);
}

#[test]
fn task_inherits_the_dependencies_of_tasks_without_items() {
    let directory = tempfile::tempdir().unwrap();
    let empty = "command: [x], each: { items: [], allow_empty: true }";
    let text = format!(
        "version: 1\ntask:\n- {{ name: build, command: [x] }}\n- {{ name: fetch, command: [x] }}\n\
         - {{ name: lint, command: [x] }}\n- {{ name: lint, after: fetch, {empty} }}\n\
         - {{ name: unit, inputs: [{{ from: build }}], {empty} }}\n- {{ name: test, after: [unit, test], {empty} }}\n\
         - {{ after: lint, inputs: [{{ from: test, to: in }}, {{ from: unit, to: in }}], command: [x] }}\n"
    );
    let mut task = prepared(directory.path(), "job.yaml", &text).unwrap().request.tasks.pop().unwrap();
    task.after.sort();
    assert_eq!(task.after, ["build", "fetch", "lint"]);
    assert_eq!(
        task.inputs.iter().map(|input| input.path.as_str()).collect::<Vec<_>>(),
        ["in/.grey-directory"]
    );
}

#[test]
fn lines_that_end_with_a_carriage_return_are_items() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("names.csv"), "a\rb\rc\r").unwrap();
    let text = "version: 1\ntask:\n- { command: [x], each: { lines: names.csv } }\n";
    assert_eq!(prepared(directory.path(), "job.yaml", text).unwrap().request.tasks[0].count, Some(3));
}

#[test]
fn items_that_no_variable_can_hold_are_refused_with_their_line() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version: 1\ntask:\n- { command: [x], each: { lines: names.txt } }\n";
    for (names, problem) in [
        ("one\n\ntwo\0three\n".to_owned(), "line 3 of names.txt contains a NUL byte"),
        (format!("one\n{}\n", "x".repeat(200_000)), "line 2 of names.txt is longer than 131072 bytes"),
        ("a\0\n\0b\0\n\0".to_owned(), "names.txt: it has NUL bytes, like UTF-16"),
    ] {
        std::fs::write(directory.path().join("names.txt"), names).unwrap();
        let refused = prepared(directory.path(), "job.yaml", text).err().unwrap().message;
        assert!(refused.contains(problem), "{refused}");
    }
}

#[test]
fn all_tasks_of_a_file_can_use_one_anchor() {
    let text =
        format!("version: 1\nx-base: &base {{ command: [x] }}\ntask:\n{}", "- <<: *base\n".repeat(10_000));
    assert_eq!(
        prepared(tempfile::tempdir().unwrap().path(), "job.yaml", &text).unwrap().request.tasks.len(),
        10_000
    );
}

#[test]
fn empty_devices_mounts_and_trees_replace_the_defaults() {
    let text = "version: 1\ndefaults: { devices: { gpu: 1 }, mounts: [data], trees: { /opt/a: absent.tar } }\n\
                task:\n- { command: [x], devices: {}, mounts: [], trees: {} }\n";
    let task =
        prepared(tempfile::tempdir().unwrap().path(), "job.yaml", text).unwrap().request.tasks.remove(0);
    assert!(task.devices.is_empty() && task.mounts.is_empty() && task.trees.is_empty(), "{task:?}");
}

#[test]
fn clash_of_an_empty_directory_names_it_and_not_its_mark() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("empty")).unwrap();
    let input = "{ path: empty, to: x }";
    let text = format!("version: 1\ntask:\n- {{ command: [x], inputs: [{input}, {input}] }}\n");
    let Err(refused) = prepared(directory.path(), "job.yaml", &text) else { panic!("it was accepted") };
    assert!(refused.message.contains("name `x/` twice"), "{}", refused.message);
}

#[test]
fn input_from_a_task_without_outputs_gets_a_remark() {
    let directory = tempfile::tempdir().unwrap();
    let notes = |outputs: &str| {
        let text = format!(
            "version: 1\ntask:\n- {{ name: a, command: [x]{outputs} }}\n- {{ inputs: [{{ from: a }}], command: [y] }}\n"
        );
        prepared(directory.path(), "job.yaml", &text).unwrap().notes
    };
    assert!(notes(", reproducible: true")[0].starts_with("`a` names no outputs"));
    assert_eq!(notes(""), [] as [String; 0]);
    for key in ["outputs", "optional_outputs", "output_paths"] {
        assert_eq!(notes(&format!(", {key}: f")), [] as [String; 0], "{key}");
    }
}

#[test]
fn placeholder_that_some_items_lack_is_refused_in_every_kind_of_output() {
    let directory = tempfile::tempdir().unwrap();
    for key in ["outputs", "optional_outputs", "output_paths"] {
        let text =
            format!("version: 2\ntask:\n- command: [x]\n  each: [{{a: 1}}, {{b: 2}}]\n  {key}: ['{{a}}']\n");
        let message = prepared(directory.path(), "job.yaml", &text).err().unwrap().message;
        assert!(message.contains("only some items have a value for `{a}`"), "{key}: {message}");
    }
}

#[test]
fn name_in_another_unicode_form_is_pointed_out() {
    let directory = tempfile::tempdir().unwrap();
    let text = "version: 1\ntask:\n- { name: z\u{e4}hlen, command: [x] }\n- { after: za\u{308}hlen, command: [y] }\n";
    let message = prepared(directory.path(), "job.yaml", text).err().unwrap().message;
    assert!(message.contains("another Unicode form"), "{message}");
}

#[test]
fn very_long_task_names_get_no_suggestion() {
    let directory = tempfile::tempdir().unwrap();
    let (name, other) = ("a".repeat(1 << 20), "b".repeat(1 << 20));
    let text = format!(
        "version = 1\n[[task]]\nname = \"{name}\"\ncommand = [\"a\"]\n[[task]]\nafter = [\"{other}\"]\ncommand = [\"b\"]\n"
    );
    // A letter-by-letter comparison would take 10^12 steps.
    let message = prepared(directory.path(), "job.toml", &text).err().unwrap().message;
    assert!(message.contains("128 bytes") && message.len() < 1_000, "{message}");
}

#[test]
fn similar_names_are_searched_only_for_shown_problems() {
    let directory = tempfile::tempdir().unwrap();
    let task =
        |number| format!("- {{ name: part-{number}, after: pert-{number}-of-another-job, command: [x] }}\n");
    let text = format!("version: 1\ntask:\n{}", (0..1_000).map(task).collect::<String>());
    // A search for a similar name for each of them would compare 10^6 names.
    let message = prepared(directory.path(), "job.yaml", &text).err().unwrap().message;
    assert!(message.ends_with("and 950 more problem(s)"), "{message}");
}

#[test]
fn long_lists_of_problems_are_cut() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!("version: 1\ntask:\n- command: [{}x]\n", "[a], ".repeat(1_000));
    let message = prepared(directory.path(), "job.yaml", &text).err().unwrap().message;
    assert!(message.ends_with("and 950 more problem(s)"), "{message}");
    assert_eq!(message.lines().count(), 52);
}

#[test]
fn null_in_a_command_is_named_with_its_quotes() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("job.yaml");
    std::fs::write(&path, "version: 1\ntask:\n- command: [ls, ~]\n").unwrap();
    let message = read(&path, Inputs::default()).map(drop).unwrap_err().message;
    assert!(message.contains("or \"~\""), "{message}");
}
