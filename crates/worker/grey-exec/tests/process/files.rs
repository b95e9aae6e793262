//! Input and output files of attempts.

use grey_agent::{Captured, Executor};
use grey_core::Outcome;

use crate::Test;
use crate::rig::{LEVELS, Rig, bytes, execution, fresh_attempt, input, script, spec, text};

pub(crate) const TESTS: &[Test] = &[
    ("inputs_and_stdin_reach_the_task", inputs_and_stdin_reach_the_task),
    ("failed_input_copy_names_input", failed_input_copy_names_input),
    ("output_files_match_patterns_in_sorted_order", output_files_match_patterns_in_sorted_order),
    ("hidden_and_unmatched_files_are_named", hidden_and_unmatched_files_are_named),
    ("output_must_be_regular_file", output_must_be_regular_file),
    ("missing_output_is_refused_only_after_success", missing_output_is_refused_only_after_success),
    ("output_files_count_against_the_limit", output_files_count_against_the_limit),
    ("output_files_have_maximum_number", output_files_have_maximum_number),
    ("large_directory_beside_the_outputs_costs_no_file", large_directory_beside_the_outputs_costs_no_file),
    ("capture_ignores_links_out_of_work_directory", capture_ignores_links_out_of_work_directory),
    ("release_removes_the_directory", release_removes_the_directory),
];

fn inputs_and_stdin_reach_the_task() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let large = vec![b'x'; 3_000_000];
        let mut wanted =
            script("cat; bin/run; wc -c <data; stat -c '%a %n' . bin data bin/run; echo changed >>data");
        let run = rig.file("blob-run", b"#!/bin/sh\necho ran\n");
        let data = rig.file("blob-data", &large);
        wanted.inputs = vec![input("bin/run", &run, true), input("data", &data, false)];
        let mut execution = execution(fresh_attempt(), wanted);
        execution.inputs = vec![run, data.clone()];
        execution.stdin = Some(rig.file("blob-stdin", b"from stdin\n"));
        let executed = rig.run_execution(execution);
        assert_eq!(executed.outcome, Outcome::Exited(0), "{}", executed.message);
        assert_eq!(
            text(&executed.stdout),
            "from stdin\nran\n3000000\n700 .\n755 bin\n644 data\n755 bin/run\n"
        );
        assert_eq!(
            std::fs::read(data).unwrap(),
            large,
            "a task changed the content that its input came from"
        );
    }
}

fn failed_input_copy_names_input() {
    let rig = Rig::new();
    let blob = rig.file("blob", b"x");
    rig.file("damaged", b"y");
    for (path, source) in
        [("../escape", "blob"), ("/absolute", "blob"), ("", "blob"), ("here", "missing"), ("here", "damaged")]
    {
        let mut wanted = spec(&["true"]);
        wanted.inputs = vec![input(path, &blob, false)];
        let mut execution = execution(fresh_attempt(), wanted);
        execution.inputs = vec![rig.root.path().join(source)];
        let executed = rig.run_execution(execution);
        assert_eq!(executed.outcome, Outcome::Infrastructure);
        assert!(executed.message.contains(&format!("`{path}`")), "{}", executed.message);
    }
    assert!(!rig.root.path().join("work/escape").exists());
}

fn output_files_match_patterns_in_sorted_order() {
    let rig = Rig::new();
    let mut wanted = script(
        r#"cd "$GREY_OUT"; mkdir -p d/e; echo z >z.txt; echo a >a.txt; echo n >none.log; head -c 5000 /dev/zero >d/e/large.bin
        printf x >"$(printf 'd/\377.bin')"; echo '#!' >run; chmod 700 run; ln -s /etc/passwd unwanted"#,
    );
    wanted.outputs = ["*.txt", "d/**/*.bin", "run", "z*"].map(str::to_owned).to_vec();
    let attempt = fresh_attempt();
    let executed = rig.run_execution(execution(attempt, wanted));
    assert_eq!(executed.outcome, Outcome::Exited(0), "{}", executed.message);
    let found: Vec<(&[u8], bool, usize)> = executed
        .files
        .iter()
        .map(|file| (file.path.as_slice(), file.executable, bytes(&file.content).len()))
        .collect();
    assert_eq!(
        found,
        [
            (&b"a.txt"[..], false, 2),
            (b"d/e/large.bin", false, 5_000),
            (b"d/\xff.bin", false, 1),
            (b"run", true, 3),
            (b"z.txt", false, 2),
        ]
    );
    let large = &executed.files[1].content;
    let Captured::File { path, .. } = large else { panic!("{large:?} is not a file") };
    assert_eq!(*path, rig.directory(attempt).join("out/d/e/large.bin"));
}

fn hidden_and_unmatched_files_are_named() {
    let rig = Rig::new();
    let message = |line: &str| {
        let mut wanted = script(line);
        wanted.outputs = vec!["log".to_owned()];
        rig.run_execution(execution(fresh_attempt(), wanted)).message
    };
    for (line, expected) in [
        ("echo 1 >log; echo 22 >$GREY_OUT/log", "left out: one `log`"),
        ("seq 50000 | tee log >$GREY_OUT/log; echo 1 >>log; echo 2 >>$GREY_OUT/log", "left out: one `log`"),
        ("echo 1 >logs", "new files were dropped: `logs`"),
    ] {
        let said = message(line);
        assert!(said.contains(expected), "{line}: {said}");
    }
    assert_eq!(message("seq 50000 >log; cp log $GREY_OUT"), "");
    assert_eq!(message("echo 1 >log"), "");
}

fn output_must_be_regular_file() {
    let rig = Rig::new();
    for (text, why) in [
        (r#"ln -s /etc/passwd "$GREY_OUT/o""#, "`o` is a symbolic link"),
        (r#"mkfifo "$GREY_OUT/o""#, "`o` is a named pipe"),
        (r#"echo x >x; ln x "$GREY_OUT/o""#, "`o` is a hard link"),
        (r#"rmdir "$GREY_OUT"; ln -s /etc "$GREY_OUT""#, "the output directory cannot be opened"),
        (r#"ln -s /etc "$GREY_OUT/d"; echo"#, "no file matches the pattern `o`"),
        ("mkfifo o", "`o` is a named pipe"),
    ] {
        let mut wanted = script(text);
        wanted.outputs = vec!["o".to_owned()];
        let executed = rig.run(wanted);
        assert_eq!(executed.outcome, Outcome::OutputRefused, "{text}");
        assert!(executed.message.contains(why), "{text}: {}", executed.message);
        assert!(executed.files.is_empty());
    }
    let mut through = script(r#"ln -s /etc "$GREY_OUT/d""#);
    through.outputs = vec!["d/passwd".to_owned()];
    assert_eq!(rig.run(through).outcome, Outcome::OutputRefused);
}

fn missing_output_is_refused_only_after_success() {
    let rig = Rig::new();
    for (text, outcome) in [("exit 0", Outcome::OutputRefused), ("exit 5", Outcome::Exited(5))] {
        let mut wanted = script(text);
        wanted.outputs = vec!["result".to_owned()];
        assert_eq!(rig.run(wanted).outcome, outcome);
    }
    let mut partial = script(r#"echo x >"$GREY_OUT/result"; exit 5"#);
    partial.outputs = vec!["result".to_owned()];
    let executed = rig.run(partial);
    assert_eq!((executed.outcome, executed.files.len()), (Outcome::Exited(5), 1));
}

fn output_files_count_against_the_limit() {
    let rig = Rig::new();
    for (limit, outcome) in [(1_100, Outcome::Exited(0)), (1_099, Outcome::OutputLimit)] {
        let mut wanted = script(r#"head -c 100 /dev/zero; head -c 1000 /dev/zero >"$GREY_OUT/o""#);
        wanted.outputs = vec!["o".to_owned()];
        wanted.output_limit_bytes = limit;
        assert_eq!(rig.run(wanted).outcome, outcome);
    }
    let mut sparse = script(r#"cd "$GREY_OUT"; truncate -s 1T o; echo >a; echo >z"#);
    sparse.outputs = vec!["*".to_owned()];
    let executed = rig.run(sparse);
    assert_eq!((executed.outcome, executed.files.len()), (Outcome::OutputLimit, 2));
    assert!(executed.message.ends_with("left out: the output `o` does not fit"), "{}", executed.message);
}

fn output_files_have_maximum_number() {
    let rig = Rig::new();
    for (count, status, outcome) in
        [(1_023, 0, Outcome::Exited(0)), (1_024, 0, Outcome::OutputRefused), (1_024, 5, Outcome::Exited(5))]
    {
        let mut wanted =
            script(&format!(r#"cd "$GREY_OUT"; mkdir z; seq {count} | xargs touch z/z; exit {status}"#));
        wanted.outputs = vec!["z".to_owned(), "*".to_owned()];
        let executed = rig.run(wanted);
        assert_eq!((executed.outcome, executed.files.len()), (outcome, 1_024), "{}", executed.message);
        assert_eq!(executed.files[1_023].path, b"z/z");
        assert_eq!(executed.message.contains("only 1024 are kept"), count == 1_024, "{}", executed.message);
    }
}

fn large_directory_beside_the_outputs_costs_no_file() {
    let rig = Rig::new();
    for (pattern, outcome) in [("b/*.txt", Outcome::Exited(0)), ("**/*.txt", Outcome::OutputRefused)] {
        // Hard links are the cheapest entries.
        let mut wanted = script(
            r#"cd "$GREY_OUT"; mkdir -p b a/a/0; touch b/r.txt; cd a/a; (cd 0; seq 1000 | xargs touch)
            for n in $(seq 66); do cp -rl 0 $n; done"#,
        );
        wanted.outputs = vec![pattern.to_owned()];
        let executed = rig.run(wanted);
        assert_eq!((executed.outcome, executed.files.len()), (outcome, 1), "{}", executed.message);
    }
}

fn capture_ignores_links_out_of_work_directory() {
    let rig = Rig::new();
    let victim = rig.file("victim", b"precious");
    let wanted = script(&format!("ln -s {} ../stdout; head -c 5000 /dev/zero", victim.display()));
    let executed = rig.run(wanted);
    assert_eq!(bytes(&executed.stdout).len(), 5_000);
    assert_eq!(std::fs::read(victim).unwrap(), b"precious");
}

fn release_removes_the_directory() {
    let rig = Rig::new();
    let outside = rig.file("outside", b"kept");
    let attempt = fresh_attempt();
    let text = format!("mkdir -p a/b; echo x >a/b/c; ln -s {} link; chmod 0 a/b a .", outside.display());
    rig.run_execution(execution(attempt, script(&text)));
    assert!(rig.directory(attempt).exists());
    rig.executor.release(attempt);
    rig.executor.release(attempt);
    assert_eq!(std::fs::read_dir(rig.root.path().join("work")).unwrap().count(), 0);
    assert!(outside.exists());
}
