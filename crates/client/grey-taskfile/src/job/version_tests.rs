//! Tests of the defaults of version 2, and of the notes about braces.

use grey_inputs::Inputs;

use super::builder::Prepared;
use super::file::read;
use crate::project::EnvironmentChoice;

/// Reads a task file beside a project `p` whose script names the index.
fn prepared(text: &str) -> Prepared {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("p")).unwrap();
    for (name, text) in
        [("job.yaml", text), ("p/lib.sh", "echo $GREY_INDEX"), ("notes.md", "GREY_INDEX"), ("._notes.md", "")]
    {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    read(&directory.path().join("job.yaml"), Inputs::default()).unwrap()
}

#[test]
fn version_2_is_version_1_with_keys() {
    let job = |top: &str, each: &str| {
        let found = prepared(&format!(
            "{top}\ntask:\n- {{name: a, command: [x]}}\n- {{command: [x], each: {{from: a{each}}}}}"
        ));
        (found.request, found.results_by_stage)
    };
    let keys = ", placeholders: everywhere, index: false, allow_empty: true, keep_going: true";
    assert_eq!(
        job("version: 2\ncache: true", ""),
        job("version: 1\ncache: true\nresults_by_stage: true\ndefaults: {keep_on_cancel: true}", keys)
    );
    let (request, results_by_stage) = job("version: 1", "");
    let task = &request.tasks[1];
    assert!(
        !(results_by_stage
            || task.no_index
            || task.allow_empty
            || task.keep_going
            || task.placeholders_everywhere)
    );
}

#[test]
fn cached_task_of_version_2_gets_its_index_only_if_it_asks() {
    for (task, asks) in [
        ("each: [a], command: [x], inputs: [notes.md]", false),
        ("each: {items: [a], index: false}, command: [x], project: p", false),
        ("each: {items: [a], index: true}, command: [x]", true),
        ("each: [a], command: [printenv, GREY_INDEX]", true),
        ("each: [a], command: [x], env: {SEED: GREY_INDEX}", true),
        ("each: [a], command: [x, notes.md], inputs: [notes.md]", true),
        ("each: [a], command: [x], project: p", true),
        ("each: {files: 'p/*'}, command: [sh, '{}']", true),
        ("each: [a, a], command: [x]", true),
        ("count: 2, command: [x]", true),
    ] {
        assert_eq!(
            prepared(&format!("version: 2\ncache: true\ntask: [{{{task}}}]")).request.tasks[0].no_index,
            !asks,
            "{task}"
        );
    }
}

#[test]
fn braces_that_may_surprise_get_a_note() {
    for (version, task, said) in [
        (1, "each: {files: 'p/*'}, command: [cat, '{}']", "placeholders: true"),
        (1, "each: [{lr: 1}], command: [x, '{lr}']", "everywhere"),
        (1, "each: {grid: {id: 1}}, command: [jq, -c, '{id}']", "write `{{id}}`"),
        (2, "each: [a], command: [x, 'out-{#}']", "$GREY_INDEX"),
        (2, "each: [a], command: [x, '{1}']", "whole item"),
        (2, "each: [a], command: [x], workdir: '{}'", "in `workdir`"),
        (2, "each: [a], command: [find, -exec, cat, '{}', +]", "write `{{}}`"),
        (1, "each: [a], command: [find, -exec, cat, '{}', +]", ""),
        (1, "each: {items: [a], placeholders: false}, command: [x, '{}']", ""),
        (1, "each: {grid: {id: 1}}, command: [jq, --arg, id, '{id}', '{{id}}']", ""),
        (2, "each: [{s: 1}], command: [grep, '[0-9]{3}', '${1}', '{}'], outputs: ['{s}']", ""),
    ] {
        let notes = prepared(&format!("version: {version}\ntask: [{{{task}}}]")).notes.concat();
        assert!(notes.contains(said) && notes.is_empty() == said.is_empty(), "{task}: {notes}");
    }
}

#[test]
fn column_that_version_1_would_not_replace_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("job.yaml");
    for (keys, said) in [
        ("env: {N: 'run-{s}'}", "`{s}` is not replaced in `env`"),
        ("optional_outputs: ['{s}.txt']", "placeholders: \"everywhere\""),
    ] {
        std::fs::write(
            &path,
            format!("version: 1\ntask: [{{each: {{grid: {{s: 1}}}}, command: [x], {keys}}}]"),
        )
        .unwrap();
        let message = read(&path, Inputs::default()).map(drop).unwrap_err().message;
        assert!(message.contains(said), "{message}");
    }
}

#[test]
fn wildcards_match_hidden_files_only_in_version_1_or_with_the_key() {
    for (version, key, count) in [(1, "", 2), (1, ", hidden: false", 1), (2, "", 1), (2, ", hidden: true", 2)]
    {
        let text = format!("version: {version}\ntask: [{{command: [x], each: {{files: '*.md'{key}}}}}]");
        assert_eq!(prepared(&text).request.tasks[0].count, Some(count), "{text}");
    }
}

#[test]
fn stage_that_follows_replicates_gets_its_index() {
    let text = "version: 2\ntask: [{name: a, each: [x, x], command: [x]}, {each: {after: a}, command: [x]}]";
    assert!(!prepared(text).request.tasks[1].no_index);
}

#[test]
fn project_of_version_2_asks_for_the_environment_of_its_lock_file() {
    for (version, keys, choice) in [
        (2, "project: p", Some(EnvironmentChoice::IfLocked)),
        (2, "project: p, environment: none", None),
        (2, "project: p, image: notes.md", None),
        (2, "cpu: 1", None),
        (1, "project: p", None),
        (1, "environment: auto", Some(EnvironmentChoice::Auto)),
        (1, "extras: [test]", Some(EnvironmentChoice::Auto)),
    ] {
        let mut found =
            prepared(&format!("version: {version}\ntask: [{{command: [x], {keys}}}]")).environments;
        assert_eq!(found.pop().map(|(_, wanted)| wanted.choice), choice, "{version}: {keys}");
    }
}
