//! The files that a result has.

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};

use super::said;
use crate::isolation::machine::as_each_user;

#[test]
fn copy_with_the_same_size_and_time_and_a_new_executable_bit_are_changes() {
    let home = Home::new();
    home.runs(
        "mkdir p; cd p; echo a > best; echo b > last; echo > run; echo > same; truncate -s 1M large other
               echo x | dd of=other conv=notrunc status=none",
    );
    home.runs(
        "grey run --project p --results r -- sh -c \
               'cp -p last best; cp -p other large; chmod +x run; chmod g+r same; mv same t; mv t same'",
    );
    assert_eq!(
        home.runs("ls r | xargs; cat r/best; head -c1 r/large; test -x r/run"),
        "best large run\nb\nx"
    );
    home.runs("grey run --project p --out best -- cp -p last best");
}

#[test]
fn directory_that_is_named_comes_back_whole() {
    let home = Home::new();
    home.runs("mkdir -p p/db/empty; echo 1 > p/db/a");
    for (options, script, expected) in [
        ("--in p/db --out db", "echo 2 > db/b", "a b empty\n"),
        ("--project p --out db", "true", "a empty\n"),
        ("--in p/db --output-path db", "echo 2 > db/b", "a b empty\n"),
        ("--project p --out db", "mkdir $GREY_OUT/db; echo > $GREY_OUT/db/new", "new\n"),
    ] {
        let run = format!("rm -rf r; grey run -q {options} --results r -- sh -c '{script}'; ls r/db | xargs");
        assert_eq!(home.runs(&run), expected, "{options}");
    }
}

/// Writes 3 kinds of files, saves a checkpoint and fails; then writes more.
const RESUMING: &str = r#"sh -c 'if [ -e $GREY_STATE/last ]; then
        ls $GREY_STATE; echo 2 > $GREY_OUT/part2; echo 2 >> log; exit; fi
    echo 1 > $GREY_OUT/part1; echo 1 >> log; head -c 600000 /dev/zero > large
    echo 1 > $GREY_STATE/n; mv $GREY_STATE/n $GREY_STATE/1.done; exit 1'"#;

#[test]
fn task_that_resumes_returns_the_files_of_its_earlier_attempts() {
    let home = Home::new();
    home.writes("p/log", "0\n");
    let run = format!("grey run -q --resume --retries 1 --buffered --project p --results r -- {RESUMING}");
    assert_eq!(
        home.runs(&format!("{run} 2>&1; ls r | xargs; xargs < r/log")),
        "last\nlarge log part1 part2\n0 1 2\n"
    );
}

#[test]
fn task_whose_checkpoint_had_no_room_for_its_files_says_so() {
    let home = Home::new();
    let options =
        "--resume --retries 1 --buffered --output-limit 600004B --out 'part*' --out 'l*' --results r";
    let warning = home.fails(&format!("grey run -q {options} -- {RESUMING}"));
    assert_has(&warning, &["the output files of earlier attempts are missing", "`output_limit`"]);
}

#[test]
fn ignored_environments_and_caches_stay_behind_unless_they_are_named() {
    let home = Home::new();
    home.writes("p/.gitignore", ".venv/\ncheckpoints/\n");
    let script = "sh -c 'mkdir -p .venv/bin checkpoints src/__pycache__ own product
        touch .venv/pyvenv.cfg .venv/bin/x checkpoints/1 src/__pycache__/a.pyc own/CACHEDIR.TAG product/pyvenv.cfg
        echo \\* > own/.gitignore'";
    let fetched = |options: &str| {
        let notes = said(&home, &format!("rm -rf r; grey run --project p --results r {options} -- {script}"));
        (home.runs("cd r; find . -type f | sort | xargs"), notes)
    };
    let (files, notes) = fetched("");
    assert_eq!(files, "./checkpoints/1 ./product/pyvenv.cfg\n");
    assert_has(&notes, &["stay behind unless you name them: `.venv`, `own`, `src/__pycache__`"]);
    let named =
        "./.venv/bin/x ./.venv/pyvenv.cfg ./checkpoints/1 ./product/pyvenv.cfg ./src/__pycache__/a.pyc\n";
    assert_eq!(fetched("--out '**' --out .venv --out '**/*.pyc'").0, named);
}

#[test]
fn new_symlink_to_a_directory_is_a_change_of_a_project() {
    let home = Home::new();
    home.runs("mkdir p; grey run --project p --results r -- sh -c 'mkdir -p runs/3; ln -s runs/3 latest'");
    assert_eq!(home.runs("readlink r/latest"), "runs/3\n");
}

#[test]
fn file_that_is_hidden_by_another_one_in_grey_out_fails_its_task() {
    let home = Home::new();
    home.writes("p/a", "0");
    let run = |script| format!("rm -rf r; grey run -q --project p --results r -- sh -c '{script}'");
    assert_has(&home.fails(&run("echo 1 > log; echo 2 > $GREY_OUT/log")), &["left out: one `log`"]);
    assert_eq!(said(&home, &run("echo 1 > log; cp log $GREY_OUT")), "");
}

#[test]
fn killed_background_writer_fails_its_task_at_every_level() {
    as_each_user(|machine| {
        for sandbox in ["none", "full"] {
            let run = |script| {
                machine.grey(&["run", "-q", "--timeout", "2s", "--sandbox", sandbox, "sh", "-c", script])
            };
            let ran = run("echo early; sleep 600 > $GREY_OUT/late &");
            assert!(
                ran.status == 125 && ran.text == "early\n" && ran.errors.contains("writing `late`"),
                "{ran:?}"
            );
            let ran = run("echo early; sleep 600 &");
            assert_eq!((ran.status, ran.text.as_str(), ran.errors.as_str()), (0, "early\n", ""));
        }
    });
}

#[test]
fn files_that_are_written_beside_the_working_directory_are_named() {
    let home = Home::new();
    home.runs("mkdir p; echo a > p/a");
    let script = "cat a; cat a >&2; mkdir ../plots; cp a ../plots; cp a ../b; cp a ../.lock; cp a c";
    let ran = home.grey(&["run", "-q", "--cache", "--project", "p", "--results", "r", "sh", "-c", script]);
    assert_has(&ran.errors, &["`grey-kept/outside/b`, `grey-kept/outside/plots/a`"]);
    assert_eq!((ran.status, home.runs("ls r").as_str()), (0, "c\ngrey-kept\n"));
}

#[test]
fn wait_for_a_job_warns_of_results_that_may_be_incomplete() {
    let home = Home::new();
    let job = r#"
        version = 2
        [[task]]
        name = "whole"
        count = 3
        command = ["true"]
        [[task]]
        name = "lacking"
        outputs = ["*"]
        count = 2
        command = "touch a; mkfifo b"
        [[task]]
        name = "failed"
        outputs = ["*"]
        command = "touch a; mkfifo b; false"
    "#;
    home.writes("job.toml", job);
    let warning = "t4: left out";
    for command in ["grey submit job.toml --wait -q", "grey job wait j1 -q"] {
        let said = home.tries(command).errors;
        assert_has(&said, &[warning, "2 results may be incomplete"]);
        assert_eq!(said.matches("left out").count(), 1, "{said}");
    }
    assert_has(&home.tries("grey job rerun j1 --all --wait -q").errors, &["t10: left out"]);
    // A command that fetches the results has its own warnings.
    let said = home.tries("grey submit job.toml --wait -q --results r").errors;
    assert_eq!(said.matches("left out").count(), 2, "{said}");
    let stream = r#"echo '{"command": "touch a; mkfifo b", "outputs": ["*"]}' | grey submit - --wait -q"#;
    assert_has(&home.tries(stream).errors, &["left out"]);
    assert_eq!(home.tries(r#"echo '{"command": ["true"]}' | grey submit - --wait -q"#).errors, "");
}
