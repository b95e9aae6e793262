//! A check finds the problems of a job that would otherwise show at its submission, or on a worker.

use grey_inputs::Inputs;

use super::file::read;

/// The problems of a task file, or else its warnings, beside some files. A check and a submission find the same.
fn problems(text: &str) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("d")).unwrap();
    for (name, content) in [("d/a", "a"), ("d/b", "b"), ("copy-of-a", "a"), ("job.yaml", text)] {
        std::fs::write(directory.path().join(name), content).unwrap();
    }
    let path = directory.path().join("job.yaml");
    let [checked, submitted] =
        [Inputs::default().without_content(), Inputs::default()].map(|inputs| match read(&path, inputs) {
            Ok(prepared) => prepared.notes.into_iter().find(|note| note.contains("will fail")),
            Err(error) => Some(error.message),
        });
    assert_eq!(checked, submitted);
    checked
}

#[test]
fn directory_is_no_standard_input() {
    let message = problems("version: 1\ntask: { command: [x], stdin: d }").unwrap();
    assert!(message.contains("is a directory; standard input is a single file"), "{message}");
}

#[test]
fn files_of_items_must_fit_beside_the_inputs() {
    let with = |input: &str| {
        problems(&format!("version: 1\ntask: {{ command: [x], each: {{ files: d/* }}, inputs: [{input}] }}"))
    };
    for to in ["d/b", "d", "d/a/x"] {
        let message = with(&format!("{{ path: copy-of-a, to: {to} }}")).unwrap();
        assert!(message.contains(&format!("collides with the input `{to}`")), "{message}");
    }
    for input in ["d", "{ path: copy-of-a, to: d/a }", "{ path: copy-of-a, to: d/a.x }"] {
        assert_eq!(with(input), None, "{input}");
    }
}

#[test]
fn gathered_files_need_their_directory() {
    let with = |outputs: &str, input: &str| {
        problems(&format!(
            "version: 1\ntask:\n- {{ name: a, command: [x], outputs: [{outputs}] }}\n\
             - {{ command: [x], inputs: [{input}, {{ from: a, to: x/y }}] }}"
        ))
    };
    for to in ["x", "x/y"] {
        let message = with("r", &format!("{{ path: d/a, to: {to} }}")).unwrap();
        assert!(message.contains(&format!("the input `{to}` is a file")), "{message}");
    }
    assert_eq!(with("r", "{ path: d, to: x/y }"), None, "directories merge");
    assert_eq!(with("", "{ path: d/a, to: x }"), None, "nothing is gathered");
}

#[test]
fn defaults_count_for_the_size_of_each_task() {
    let of = |tasks: u32| {
        let tasks: String = (0..tasks).map(|number| format!("- command: [x, {number}]\n")).collect();
        problems(&format!(
            "version: 1\ndefaults: {{ env: {{ A: {} }} }}\ntask:\n{tasks}",
            "a".repeat(100_000)
        ))
    };
    assert_eq!(of(41), None);
    for (tasks, limit) in
        [(42, "more than the limit of 4 MiB in the cluster's log"), (5_000, "task 168: the job exceeds 16")]
    {
        let message = of(tasks).unwrap();
        assert!(message.contains(limit) && message.contains("own copy of `defaults`"), "{message}");
    }
}

#[test]
fn pattern_without_files_names_skipped_directories() {
    for (pattern, said) in
        [("?", "skipped 1 directory(ies) that `?` matches, first d"), ("d/{x,y}", "no items")]
    {
        let message =
            problems(&format!("version: 1\ntask: {{ command: [x], each: {{ files: '{pattern}' }} }}"))
                .unwrap();
        assert!(message.contains(said), "{message}");
    }
}
