//! A task that names no outputs keeps all that it wrote, and status 0 means complete.

use grey_testkit::author::Author;

fn in_project() -> Author {
    let user = Author::new();
    user.exits(0, "git init -q");
    user
}

#[test]
fn files_come_back_without_a_project_and_a_changed_input_keeps_its_original() {
    let user = Author::new();
    user.write("t.sh", "echo fitted > model.pt; echo more >> data; touch ~/.netrc .hidden\n");
    user.write("data", "mine\n");
    user.prints(
        "grey run --cache --in t.sh --in data sh t.sh; cat model.pt data grey-kept/1/replaced/data; test ! -e .netrc -a -e .hidden",
        "fitted\nmine\nmore\nmine\n",
    );
    user.prints(
        "rm model.pt; grey run --no-defaults --in t.sh sh t.sh; test ! -e model.pt; \
         grey job result --results ../later >&2; cat ../later/*/out/model.pt",
        "fitted\n",
    );
}

#[test]
fn scheduled_command_keeps_its_files() {
    let user = Author::new();
    user.exits(0, "grey schedule create s --cron @yearly -- sh -c 'echo r > report'");
    user.prints("grey job wait $(grey schedule run s) --results r >&2; cat r/*/out/report", "r\n");
}

#[test]
fn map_returns_nothing_unasked_for_a_file_outside_of_its_directory() {
    let user = Author::new();
    user.write("x", "up\n");
    user.says(0, "cd sub; echo mine > x; echo ../x | grey map 'sed -i s/^/z/ {}'", "--results DIR");
    user.prints("cat x sub/x", "up\nmine\n");
}

#[test]
fn files_in_the_home_and_beside_the_project_land_in_grey_kept() {
    let user = in_project();
    user.write("t.sh", "mkdir ~/models ~/.runs ../results; echo a > ~/models/best; echo b > ../results/b\n");
    user.says(0, "grey run --cache sh t.sh", "`grey-kept/home/models/best`, `grey-kept/outside/results/b`");
    user.prints(
        "cat grey-kept/home/models/best grey-kept/outside/results/b; git status --short; ls -A grey-kept/home",
        "a\nb\n?? t.sh\nmodels\n",
    );
}

#[test]
fn file_that_cannot_be_kept_fails_its_task_and_stays_on_the_worker() {
    let user = in_project();
    let ran = user.exits(125, "grey run --output-limit 1KiB sh -c 'echo 1 > small; seq 9999 > large'");
    assert!(ran.errors.contains("`large` does not fit"), "{}", ran.errors);
    let (_, held) = ran.errors.split_once("holds its files for 24 hours in ").unwrap();
    let held = std::path::Path::new(held.lines().next().unwrap());
    grey_testkit::wait_until("the directory is held", || held.join("work/large").exists());
    user.prints("cat small", "1\n");
}

#[test]
fn pipes_and_symlinks_to_other_places_fail_no_task() {
    let user = in_project();
    let script = "sh -c 'mkfifo pipe; ln -s /etc/hostname log; echo 1 > a'";
    user.prints(&format!("grey run {script}; readlink log; cat a; rm a log"), "/etc/hostname\n1\n");
    user.prints(&format!("echo x | grey map {script}; cat a"), "1\n");
}

#[test]
fn background_writer_is_awaited_and_fails_its_task_if_it_never_ends() {
    let user = in_project();
    user.prints(
        "grey run bash -c 'seq 5 | tee >(exec > out; sleep 1.5; cat) >/dev/null'; wc -l < out",
        "5\n",
    );
    user.prints("grey run bash -c 'exec > >(sleep 1.5; sort -r); seq 2'", "2\n1\n");
    user.prints("grey run sh -c '(sleep 1.5; echo b) > ../late &'; cat grey-kept/outside/late", "b\n");
    user.says(125, "grey run --timeout 2s sh -c 'sleep 600 > log &'", "still writing `log`");
    for daemon in ["sh -c 'sleep 600 &'", "--out a sh -c 'touch a; sleep 600 > log &'"] {
        user.prints(&format!("grey -q run {daemon} 2>&1"), "");
    }
}

#[test]
fn successful_run_prints_one_line_and_a_failed_one_its_steps() {
    let user = in_project();
    user.write("old", "");
    let ran = user.exits(0, "unset GREY_VERBOSE; grey run sh -c 'rm old; touch new ../beside'");
    assert_eq!(ran.errors.lines().count(), 1, "{}", ran.errors);
    for part in ["task t1 (job j1)", "removed `old`", "grey-kept/outside/beside", "exited with 0"] {
        assert!(ran.errors.contains(part), "{}", ran.errors);
    }
    user.says(3, "unset GREY_VERBOSE; grey run sh -c 'exit 3'", "grey: task t2 (job j2)\n");
}

#[test]
fn returned_directory_has_no_files_of_an_earlier_run() {
    let user = Author::new();
    let run = |lines| {
        format!("grey run --out parts --results o sh -c 'mkdir parts; seq 12 | split -l {lines} - parts/'")
    };
    user.prints(&format!("{}; echo > o/parts/mine; {}; ls o/parts", run(3), run(6)), "aa\nab\nmine\n");
    user.prints("ls o/grey-kept/1/outdated/parts", "ac\nad\n");
}

#[test]
fn no_command_exits_with_0_after_a_notice_of_incomplete_results() {
    let user = in_project();
    user.write(
        "part.toml",
        "version = 2\n[[task]]\neach = { range = '1..2' }\ncommand = 'test {} = 1; touch f{}; test {} = 1'\n",
    );
    user.write("slow.toml", "version = 2\n[[task]]\ncommand = 'sleep 600'\n");
    user.exits(1, "grey submit part.toml --wait");
    for (script, notice) in [
        ("grey -q job result j1 --results ../a", "1 failed or cancelled task(s)"),
        ("grey -q job result $(grey submit slow.toml) --results ../b", "no task has a result"),
        ("grey cancel j2; seq 2 | grey -q map 'echo {} > same'", "different data to `same`"),
        ("grey -q run --out 'p*' sh -c 'touch p1; mkfifo p2'", "`p2` is a named pipe"),
        ("grey -q job wait", "`p2` is a named pipe"),
        ("touch gone; grey -q run sh -c \"rm gone; echo edit > $PWD/gone\"", "yours stays"),
    ] {
        user.says(if script.contains("-q run") { 125 } else { 1 }, script, notice);
    }
    user.prints("ls ../a/task; cat grey-kept/1/from-task/*/same; test ! -e same", "f1\n1\n2\n");
}

#[test]
fn only_tables_have_a_default_limit() {
    let user = Author::new();
    user.write("job.toml", "version = 2\n[[task]]\ncount = 120\nexecutor = 'noop'\n");
    user.exits(0, "grey submit job.toml --wait");
    user.prints("grey task list --job j1 -o name | wc -l; grey task list --job j1 | wc -l", "120\n101\n");
}

#[test]
fn task_of_a_run_that_gave_up_does_not_start_again() {
    let user = Author::new();
    let script = r#"
        grey run sh -c "echo booked >> $PWD/ledger; sleep 600" &
        until test -s ledger; do sleep 0.1; done
        grey down >&2
        wait $! || echo $?
        grey run true
        grey task status t1 --json | grep -c '"state": "cancelled"'
        cat ledger"#;
    user.prints(script, "125\n1\nbooked\n");
}
