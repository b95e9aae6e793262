//! Programs, inputs and outputs of `grey run` as people have them on their disks.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::terminal::Terminal;
use grey_testkit::{Home, Ran, kill};

fn script(home: &Home, name: &str, text: &str, mode: u32) {
    std::fs::write(home.path(name), text).unwrap();
    std::fs::set_permissions(home.path(name), std::fs::Permissions::from_mode(mode)).unwrap();
}

/// Asserts the exit status and a text on stderr.
fn check(ran: &Ran, status: i32, said: &str) {
    assert_eq!(ran.status, status, "{}", ran.errors);
    assert!(ran.errors.contains(said), "`{said}` is missing in {}", ran.errors);
}

#[test]
fn script_that_cannot_start_names_cause_and_remedy() {
    let home = Home::new();
    script(&home, "windows.sh", "#!/bin/sh\r\necho hi\r\n", 0o755);
    script(&home, "plain", "echo \"plain $1\"\n", 0o755);
    script(&home, "unmarked.sh", "#!/bin/sh\necho hi\n", 0o644);
    check(&home.grey(&["run", "--in", "windows.sh", "./windows.sh"]), 126, "Windows line ends");
    check(&home.grey(&["run", "--in", "unmarked.sh", "./unmarked.sh"]), 126, "chmod +x");
    let ran = home.grey(&["run", "--in", "plain", "./plain", "text"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "plain text\n"), "{}", ran.errors);
    check(&home.grey(&["run", "./plain"]), 127, "grey run --in plain -- ./plain");
    check(&home.grey(&["run", "sh", "plain"]), 2, "--in plain");
}

#[test]
fn command_needs_no_dashes_and_words_are_separate() {
    let home = Home::new();
    let ran = home.grey(&["run", "-q", "echo", "hi", "-n"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "hi -n\n"), "{}", ran.errors);
    check(&home.grey(&["run", "--", "echo hi"]), 127, "separate words: grey run -- echo hi");
    check(&home.grey(&["run", "--", "ls | wc"]), 127, "grey run -- sh -c 'ls | wc'");
}

#[test]
fn named_output_directory_is_kept_with_its_empty_directories() {
    let home = Home::new();
    let make = "cd $GREY_OUT; mkdir -p dist/sub dist/empty; echo a >dist/a; echo b >dist/sub/b; echo c >c; echo d >'d[1]'";
    let kept = ["--out", "./dist/", "--out", "d[1]", "--results", "r", "--proof", "p.json"];
    let ran = home.grey(&[&["run"], &kept[..], &["sh", "-c", make]].concat());
    assert_eq!(ran.status, 0, "{}", ran.errors);
    for (path, text) in [("r/dist/a", "a\n"), ("r/dist/sub/b", "b\n"), ("r/d[1]", "d\n")] {
        assert_eq!(std::fs::read_to_string(home.path(path)).unwrap(), text);
    }
    assert_eq!(std::fs::read_dir(home.path("r/dist/empty")).unwrap().count(), 0);
    assert!(!home.path("r/c").exists());
    let verified = home.grey(&["verify", "--results", "r", "p.json"]);
    assert_eq!(verified.status, 0, "{}{}", verified.text, verified.errors);
    // The proof may lie among the results, and any other added file is refused.
    std::fs::copy(home.path("p.json"), home.path("r/p.json")).unwrap();
    let verified = home.grey(&["verify", "--results", "r", "r/p.json"]);
    assert_eq!(verified.status, 0, "{}{}", verified.text, verified.errors);
    assert_eq!(home.grey(&["verify", "--results", "r", "p.json"]).status, 1);
    std::os::unix::fs::symlink("dist/a", home.path("r/link")).unwrap();
    let verified = home.grey(&["verify", "--results", "r", "r/p.json"]);
    assert!(verified.status == 1 && verified.text.contains("`link` is not part"), "{}", verified.text);
}

#[test]
fn results_of_a_job_can_be_saved_after_its_end() {
    let home = Home::new();
    let task = "command = [\"sh\", \"-c\", \"echo said; echo kept >$GREY_OUT/f; exit $GREY_INDEX\"]";
    let file = format!("version = 1\n[[task]]\n{task}\ncount = 2\noutputs = [\"*\"]\n");
    std::fs::write(home.path("job.toml"), file).unwrap();
    assert_eq!(home.grey(&["submit", "--wait", "job.toml"]).status, 1);
    let saved = home.grey(&["job", "result", "j1", "--results", "r"]);
    assert!(saved.errors.contains("results of 2 task(s) in"), "{}", saved.errors);
    for task in ["t1", "t2"] {
        let file = |name: &str| home.path("r").join(task).join(name);
        assert_eq!(std::fs::read_to_string(file("stdout")).unwrap(), "said\n");
        assert_eq!(std::fs::read_to_string(file("out/f")).unwrap(), "kept\n");
        assert!(file("result.json").exists());
        let proof = file("proof.json").display().to_string();
        home.ok(&["verify", &proof]);
    }
}

#[test]
fn link_to_input_reaches_task_under_its_own_name() {
    let home = Home::new();
    std::fs::write(home.path("set-v2"), "x").unwrap();
    std::os::unix::fs::symlink("set-v2", home.path("set")).unwrap();
    let ran = home.grey(&["run", "-q", "--in", "set", "--", "ls"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "set\n"), "{}", ran.errors);
}

#[test]
fn empty_input_directory_reaches_task() {
    let home = Home::new();
    std::fs::create_dir_all(home.path("set/empty")).unwrap();
    std::fs::write(home.path("set/file"), "x").unwrap();
    let ran = home.grey(&["run", "-q", "--in", "set", "--", "sh", "-c", "ls -A set; ls -A set/empty"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "empty\nfile\n"), "{}", ran.errors);
}

#[test]
fn output_beside_output_directory_is_kept() {
    let home = Home::new();
    let ran = home.grey(&["run", "--out", "f.txt", "--results", "r", "--", "sh", "-c", "echo a >f.txt"]);
    check(&ran, 0, "1 output file(s) in r");
}

#[test]
fn task_that_changes_its_stored_output_fails_without_blame_for_the_worker() {
    let home = Home::new();
    let stored = "seq 5000; until [ \"$(tail -n 1 ../stdout)\" = 5000 ]; do sleep 0.01; done";
    let scripts = [
        format!("{stored}; rm -rf ../*"),
        format!("{stored}; seq 2 5001 >../stdout"),
        format!("{stored}; rm ../stdout; mkdir ../stdout"),
        "mkdir ../stderr; seq 5000 >&2".to_owned(),
    ];
    for (script, task) in scripts.iter().zip(["t1", "t2", "t3", "t4"]) {
        assert_eq!(home.grey(&["run", "--buffered", "--", "sh", "-c", script]).status, 125, "{script}");
        let result = home.json(&["task", "result", task]);
        assert_eq!(
            (result["outcome"].as_str(), result["attempt"].as_u64()),
            (Some("output_refused"), Some(1)),
            "{result}"
        );
    }
}

#[test]
fn missing_output_names_an_entry_that_was_not_searched() {
    let home = Home::new();
    let make =
        "cd $GREY_OUT; for n in $(seq 30); do d=$(printf %0200d $n); mkdir $d; cd -P $d; done; echo >a.csv";
    check(
        &home.grey(&["run", "--out", "**/*.csv", "--", "sh", "-c", make]),
        125,
        "has a path above 4095 bytes",
    );
}

#[test]
fn large_output_whose_absolute_path_is_too_long_is_left_out() {
    let home = Home::new();
    let make = "cd $GREY_OUT; echo >a; for n in $(seq 20); do d=$(printf %0200d $n); mkdir $d; cd -P $d; done; \
                seq 50000 >$(printf %070d 0)";
    check(&home.grey(&["run", "--out", "**", "--", "sh", "-c", make]), 125, "has a path above 40");
}

#[test]
fn odd_output_is_left_out_and_others_are_kept() {
    let home = Home::new();
    let make = "cd $GREY_OUT; echo a >a; ln -s a latest; ln a same; mkfifo pipe; ln -s /etc/passwd outside";
    let ran = home.grey(&["run", "--out", "*", "--results", "r", "--", "sh", "-c", make]);
    check(&ran, 125, "left out: the output `outside` is a symbolic link");
    assert!(ran.errors.contains("`pipe` is a named pipe"), "{}", ran.errors);
    for name in ["a", "latest", "same"] {
        assert_eq!(std::fs::read_to_string(home.path("r").join(name)).unwrap(), "a\n", "{name}");
    }
    assert_eq!(std::fs::read_dir(home.path("r")).unwrap().count(), 3);
}

#[test]
fn growing_output_file_stops_task_soon_after_limit() {
    let home = Home::new();
    let make = "head -c 2000000 /dev/zero >$GREY_OUT/f; sleep 600";
    let ran = home.grey(&["run", "--output-limit", "1MiB", "--out", "f", "--", "sh", "-c", make]);
    check(&ran, 125, "larger than its limit of 1 MiB");
}

#[test]
fn devices_beyond_running_cluster_are_refused_and_cuda_sees_its_own() {
    let home = Home::new();
    let run = |devices: &str, arguments: &[&str]| {
        let mut command = home.command(&[&["run"], arguments].concat());
        Ran::of(
            command.env("GREY_WORKER_DEVICES", devices).env_remove("CUDA_VISIBLE_DEVICES").output().unwrap(),
        )
    };
    let shown = ["--device", "gpu=1", "--", "sh", "-c", "echo $CUDA_VISIBLE_DEVICES $GREY_DEVICE_GPU"];
    let ran = run("gpu=2", &shown);
    assert_eq!((ran.status, ran.text.as_str()), (0, "0 0\n"), "{}", ran.errors);
    let ran = run("gpu=4", &["--device", "gpu=4", "--", "true"]);
    check(&ran, 125, "cannot run on the local cluster: no worker has 4 device(s) `gpu`");
    assert!(ran.errors.contains("grey down"), "{}", ran.errors);
}

#[test]
fn failed_start_of_local_cluster_names_the_wrong_variable() {
    let home = Home::new();
    let mut command = home.command(&["run", "--", "true"]);
    let ran = Ran::of(command.env("GREY_WORKER_DEVICES", "gpu").output().unwrap());
    check(&ran, 125, "GREY_WORKER_DEVICES: devices are written KIND=COUNT");
}

#[test]
fn completions_offer_ids_of_running_cluster_and_start_none() {
    let home = Home::new();
    assert_eq!(home.grey(&["__complete", "ids"]).text, "");
    assert!(!home.data().exists());
    home.ok(&["run", "-q", "--", "true"]);
    assert_eq!(home.grey(&["__complete", "ids"]).text, "j1\nt1\n");
    std::fs::write(home.path("complete.bash"), home.grey(&["completions", "bash"]).stdout).unwrap();
    let script = "source complete.bash; COMP_WORDS=(\"$0\" logs ''); COMP_CWORD=2; _grey_live \"$0\" '' logs; \
                  echo ${COMPREPLY[*]}; COMP_WORDS=(\"$0\" task list --state c); COMP_CWORD=4; \
                  _grey_live \"$0\" c --state; echo ${COMPREPLY[*]}";
    let mut bash = home.command_of("bash".as_ref(), &["-c", script, grey_testkit::grey_binary()]);
    let ran = Ran::of(bash.output().unwrap());
    assert_eq!(ran.text, "j1 t1\ncompleted cancelled\n", "{}", ran.errors);
}

#[test]
fn reading_slow_inputs_shows_progress_at_terminal() {
    let home = Home::new();
    // A sparse file of 1 TiB takes no room, and minutes to read.
    std::fs::File::create(home.path("slow")).unwrap().set_len(1 << 40).unwrap();
    let task = "version = 1\n[[task]]\ncommand = [\"cat\"]\nstdin = \"slow\"\n";
    std::fs::write(home.path("job.toml"), task).unwrap();
    for arguments in [&["run", "--stdin", "slow", "cat"][..], &["submit", "job.toml"]] {
        let mut terminal = Terminal::with(home.command(arguments));
        terminal.read_until("reading the inputs, 2 s");
        kill(terminal.process_id(), "KILL");
        terminal.finish();
    }
}

#[test]
fn file_beyond_the_limit_is_refused_before_it_is_read() {
    let home = Home::new();
    std::fs::create_dir(home.path("data")).unwrap();
    std::fs::File::create(home.path("data/huge")).unwrap().set_len((1 << 40) + 1).unwrap();
    for flags in [
        ["--in", "data/huge"],
        ["--in", "data"],
        ["--project", "data"],
        ["--stdin", "data/huge"],
        ["--image", "data"],
    ] {
        let refused = home.grey(&[&["run"], &flags[..], &["--", "true"]].concat());
        let said = "huge has 1099511627777 bytes, and a file can have at most 1 TiB";
        assert!(refused.status == 2 && refused.errors.contains(said), "{flags:?}: {refused:?}");
    }
    let mut command = home.command(&["run", "--stdin", "-", "--", "true"]);
    let refused =
        Ran::of(command.stdin(std::fs::File::open(home.path("data/huge")).unwrap()).output().unwrap());
    assert!(refused.status == 2 && refused.errors.contains("standard input has"), "{refused:?}");
}

#[test]
fn run_reads_stdin_from_a_pipe_and_other_inputs_refuse_one() {
    let home = Home::new();
    let pipe = home.path("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = ['cat']\nstdin = 'pipe'\n")
        .unwrap();
    for arguments in [&["submit", "job.toml"][..], &["run", "--in", "pipe", "--", "true"]] {
        let ran = home.grey(arguments);
        assert!(ran.status == 2 && ran.errors.contains("is a pipe"), "{arguments:?}: {}", ran.errors);
    }
    let writer = std::thread::spawn(move || std::fs::write(pipe, "only once"));
    let ran = home.grey(&["run", "--stdin", "pipe", "--", "cat"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "only once"), "{}", ran.errors);
    writer.join().unwrap().unwrap();
}

#[test]
fn run_names_both_inputs_with_the_same_place() {
    let home = Home::new();
    for directory in ["a", "b"] {
        std::fs::create_dir(home.path(directory)).unwrap();
        std::fs::write(home.path(directory).join("f"), directory).unwrap();
    }
    let ran = home.grey(&["run", "--in", "a/f", "--in", "b/f", "--", "cat", "f"]);
    assert!(
        ran.status == 125 && ran.errors.contains("--in a/f and --in b/f both become `f`"),
        "{}",
        ran.errors
    );
}

#[test]
fn second_fetch_removes_the_output_files_of_the_failed_attempt() {
    let home = Home::new();
    let go = home.path("go");
    let script = format!(
        "cd $GREY_OUT; if test $GREY_ATTEMPT = 1; then mkdir sum; echo 1 | tee sum/a part edited; exit 1; fi; \
         until test -e {}; do sleep 0.05; done; echo 2 > sum",
        go.display()
    );
    let job =
        format!("version = 1\n[[task]]\ncommand = ['sh', '-c', '{script}']\nretries = 1\noutputs = ['**']\n");
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml"]);
    let fetch = || home.grey(&["job", "result", "j1", "--results", "saved"]);
    let out = home.path("saved/t1/out");
    grey_testkit::wait_until("the failed attempt is saved", || {
        fetch();
        out.join("part").exists()
    });
    std::fs::write(out.join("edited"), "mine").unwrap();
    std::fs::write(out.join("added"), "mine").unwrap();
    std::fs::write(go, "").unwrap();
    home.ok(&["job", "wait", "j1"]);
    let fetched = fetch();
    assert_eq!(fetched.status, 0, "{}", fetched.errors);
    let mut names: Vec<_> =
        std::fs::read_dir(&out).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["added", "edited", "sum"]);
    assert_eq!(std::fs::read_to_string(out.join("sum")).unwrap(), "2\n");
}

#[test]
fn table_of_results_has_the_attempts_that_were_saved() {
    let home = Home::new();
    let task =
        "command = ['sh', '-c', 'test $GREY_ATTEMPT = 2 && sleep 1']\ncount = 15\nretries = 1\ncpu = 0.01";
    std::fs::write(home.path("job.toml"), format!("version = 1\n[[task]]\n{task}\n")).unwrap();
    home.ok(&["submit", "job.toml"]);
    let fetch = || home.grey(&["job", "result", "j1", "--results", "saved"]).text;
    grey_testkit::wait_until("all have completed", || {
        let table = fetch();
        let completed = table.lines().filter(|row| row.contains("completed"));
        let saved = completed.map(|row| home.path("saved").join(row.split(' ').next().unwrap()));
        let results: Vec<_> = saved.map(|task| std::fs::read_to_string(task.join("result.json"))).collect();
        assert!(results.iter().all(|text| text.as_ref().is_ok_and(|text| text.contains("\"attempt\": 2"))));
        results.len() == 15
    });
}

#[test]
fn exec_passes_on_keys_that_were_typed_ahead() {
    let home = Home::new();
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = ['sleep', '600']\n").unwrap();
    home.ok(&["submit", "job.toml"]);
    grey_testkit::wait_until("it runs", || home.grey(&["task", "exec", "t1", "--", "true"]).status == 0);
    let mut terminal = Terminal::with(home.command(&["task", "exec", "-it", "t1", "--", "sh"]));
    terminal.type_keys(b"exit 7\n");
    assert_eq!(terminal.finish().status, 7);
}

#[test]
fn exec_behind_a_stalled_reader_restores_the_terminal_after_a_signal() {
    let home = Home::new();
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = ['sleep', '600']\n").unwrap();
    home.ok(&["submit", "job.toml"]);
    grey_testkit::wait_until("it runs", || home.grey(&["task", "exec", "t1", "--", "true"]).status == 0);
    let (_unread, mut output) = std::io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&output, true).unwrap();
    while std::io::Write::write(&mut output, b"x").is_ok() {}
    rustix::io::ioctl_fionbio(&output, false).unwrap();
    let script = "echo blocks; touch printed; sleep 600";
    let exec = home.command(&["task", "exec", "-it", "t1", "--", "sh", "-c", script]);
    let terminal = Terminal::with_output(exec, Some(output.into()));
    grey_testkit::wait_until("it has printed", || {
        home.grey(&["task", "exec", "t1", "--", "test", "-e", "printed"]).status == 0
    });
    kill(terminal.process_id(), "TERM");
    assert!(terminal.echoes_after_end(143));
}

#[test]
fn fetch_keeps_the_output_files_of_another_cluster_with_the_same_task_id() {
    let (first, second) = (Home::new(), Home::new());
    let saved = first.path("saved");
    for (home, name) in [(&first, "one"), (&second, "two")] {
        home.ok(&["run", "--out", "*", "--", "sh", "-c", &format!("date > $GREY_OUT/{name}")]);
        home.ok(&["job", "result", "j1", "--results", saved.to_str().unwrap()]);
    }
    assert!(saved.join("t1/out/one").exists() && saved.join("t1/out/two").exists());
}

#[test]
fn exec_takes_non_blocking_pipes_and_names_unreadable_input() {
    let home = Home::new();
    std::fs::write(home.path("job.toml"), "version = 1\n[[task]]\ncommand = ['sleep', '600']\n").unwrap();
    home.ok(&["submit", "job.toml"]);
    grey_testkit::wait_until("it runs", || home.grey(&["task", "exec", "t1", "--", "true"]).status == 0);
    let exec = |script| home.command(&["task", "exec", "-i", "t1", "--", "sh", "-c", script]);
    let ((input, mut typed), (mut printed, output)) = (std::io::pipe().unwrap(), std::io::pipe().unwrap());
    rustix::io::ioctl_fionbio(&input, true).unwrap();
    rustix::io::ioctl_fionbio(&output, true).unwrap();
    let mut child = exec("seq 200000; cat").stdin(input).stdout(output).spawn().unwrap();
    grey_testkit::wait_until("output arrives", || rustix::io::ioctl_fionread(&printed).unwrap() > 16_384);
    std::io::Write::write_all(&mut typed, b"late").unwrap();
    drop(typed);
    assert!(std::io::read_to_string(&mut printed).unwrap().ends_with("200000\nlate"));
    assert!(child.wait().unwrap().success());
    let directory = std::fs::File::open(home.data()).unwrap();
    assert_eq!(exec("cat").stdin(directory).output().unwrap().status.code(), Some(125));
    assert!(home.grey(&["task", "exec", "t99", "--", "true"]).errors.contains("not_found"));
}

#[test]
fn worker_hands_out_the_cards_of_its_own_cuda_variable() {
    let home = Home::new();
    for devices in ["gpu=2", "gpu=3", "gpu=3"] {
        let mut command = home.command(&["run", "--device", devices, "printenv", "CUDA_VISIBLE_DEVICES"]);
        command.env("GREY_WORKER_DEVICES", "gpu=3").env("CUDA_VISIBLE_DEVICES", "4, GPU-a1");
        assert_eq!(Ran::of(command.output().unwrap()).text, "4,GPU-a1\n", "{devices}");
    }
    assert_eq!(home.log().matches("offers more GPUs").count(), 1, "{}", home.log());
}
