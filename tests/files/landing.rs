//! The local files that a fetch replaces, and those that it keeps.

use std::process::Stdio;

use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, kill, wait_until};

use super::{said, with_repository};

#[test]
fn file_that_both_sides_have_changed_is_kept_twice_with_status_125() {
    let home = Home::new();
    // The task stands in for its user, and edits the originals while it runs.
    let edit =
        format!("cd {}; echo mine >> notes; echo mine > new; echo mine >> db/a", home.path("p").display());
    for (count, later) in [(1, false), (2_000, false), (1, true)] {
        home.runs("rm -rf p; mkdir -p p/db; echo sent | tee p/notes p/other p/db/a; chmod 600 p/other");
        let task = format!("echo task | tee -a notes new other; seq {count} | split -l 1 -a 4 - db/; {edit}");
        let run = "cd p; grey run --project . --out db --out '*' --json";
        let ran = home.tries(&match later {
            true => format!(
                "{run} -- sh -c '{task}' > ../result; grey task result --results . \
                 $(sed -n 's/.*\"task\": \"\\(.*\\)\".*/\\1/p' ../result)"
            ),
            false => format!("{run} --results . -- sh -c '{task}'"),
        });
        assert_eq!(ran.status, 125, "{ran:?}");
        assert_has(
            &ran.errors,
            &["`new`, `notes` changed both here and in the task", "grey-kept/1/from-task"],
        );
        let files =
            home.runs("cd p; for f in notes new other db/a grey-kept/1/from-task/n*; do xargs < $f; done");
        assert_eq!(files, "sent mine\nmine\nsent task\nsent mine\ntask\nsent task\n");
        assert_eq!(home.runs("stat -c %a p/other"), "600\n");
        assert!(
            !home.runs("cd p; grey run --project . --dry-run -o jsonl | grep -v left_out").contains("/notes")
        );
    }
}

#[test]
fn older_file_that_was_never_sent_is_kept_and_so_is_an_earlier_result_in_the_project() {
    let home = Home::new();
    home.runs("mkdir p; echo train.log > p/.gitignore; echo mine > p/train.log; grey run -- true");
    let run = |text: &str| {
        said(
            &home,
            &format!(
                "grey run -q --ignored leave --project p --results p -- sh -c 'echo {text} >> train.log'"
            ),
        )
    };
    assert_has(&run("1"), &["the results replace `train.log`", "p/grey-kept/1/replaced"]);
    assert_has(&run("2"), &["p/grey-kept/2/replaced"]);
    assert_eq!(home.runs("cat p/train.log p/grey-kept/*/replaced/train.log"), "2\nmine\n1\n");
}

#[test]
fn own_environment_stays_also_if_only_a_private_rule_ignores_it() {
    let Some(home) = with_repository("echo env > .git/info/exclude; mkdir env; echo mine > env/pyvenv.cfg")
    else {
        return;
    };
    let notes =
        said(&home, "grey run --project p --results p -- sh -c 'mkdir env; touch env/a env/pyvenv.cfg'");
    assert_has(&notes, &["stay as they are unless you name them: `env`"]);
    assert_eq!(home.runs("ls p/env; cat p/env/*"), "pyvenv.cfg\nmine\n");
}

#[test]
fn second_map_replaces_its_results_whatever_their_content() {
    let home = Home::new();
    let go = "ls *.txt | grey map -q --results out -- sh -c 'grep ERR $GREY_ITEM > $GREY_ITEM.err; true'";
    home.runs(&format!("echo ok > a.txt; : > b.txt; {go}; echo ERR > a.txt; {go}"));
    assert_eq!(home.runs("ls out | xargs; cat out/a.txt.err"), "a.txt.err b.txt.err\nERR\n");
}

#[test]
fn map_into_its_project_updates_its_results_and_names_every_collision() {
    let home = Home::new();
    let go = "ls *.txt | grey map -q --project . --results . sort -o {.}.out {}; cat a.out";
    assert_eq!(home.runs(&format!("mkdir p; cd p; for i in 1 2; do echo $i > a.txt; {go}; done")), "1\n2\n");
    let map =
        |text: &str| said(&home, &format!("seq 2 | grey map -q --results r -- sh -c 'echo {text} >> log'"));
    assert_has(&map("same"), &["identical files, such as `log`"]);
    let conflict = home.fails("seq 2 | grey map -q --results r 'echo {} >> log'");
    assert_has(&conflict, &["several tasks wrote different data to `log`", "r/grey-kept/1/from-task"]);
    assert_has(
        &said(&home, "echo $PWD/p/a.txt | grey map -q --results r true :::"),
        &["absolute path", "`:::`"],
    );
}

#[test]
fn run_without_like_shell_asks_about_an_ignored_directory_and_gives_inputs_their_times() {
    let home = Home::new();
    home.runs("mkdir -p p/data; cd p; touch Makefile i data/a; echo data > .gitignore; grey init");
    home.runs("sed -i '2a like_shell = false' p/grey-project.toml");
    assert_has(&home.fails("cd p; grey run true"), &["grey init --send=data/"]);
    home.runs("touch -d 2020-01-01 p/i");
    assert_eq!(home.runs("cd p; grey run -q --in data ls -t i Makefile"), "Makefile\ni\n");
}

#[test]
fn result_in_the_place_of_a_local_symlink_is_a_conflict() {
    let home = Home::new();
    let relink = format!("cd {}; rm a; ln -s d a", home.path("p").display());
    for (options, task, link) in [
        ("", format!("rm a; mkdir a; touch a/x; {relink}"), "a"),
        ("--in d", "echo more >> d/l".to_owned(), "d/l"),
    ] {
        home.runs("rm -rf p; mkdir -p p/d; cd p; echo sent | tee a b; ln -s ../b d/l");
        let ran = home.tries(&format!("cd p; grey run --project . {options} --results . -- sh -c '{task}'"));
        assert_eq!(ran.status, 125, "{ran:?}");
        assert_has(&ran.errors, &[&format!("`{link}` is a symlink here")]);
        assert!(home.path("p").join(link).is_symlink());
    }
}

#[test]
fn all_commands_that_submit_ask_alike() {
    let home = Home::new();
    home.runs("mkdir -p p/data p/sub; cd p; touch Makefile data/a sub/b; echo data > .gitignore; grey init");
    home.runs("sed -i '2a like_shell = false' p/grey-project.toml");
    let script = "cat data/a; true";
    home.writes("p/job.toml", format!("version = 2\n[[task]]\ncommand = ['sh', '-c', '{script}']"));
    for command in [
        format!("grey run -q sh -c '{script}'"),
        format!("echo one | grey map -q sh -c '{script}'"),
        "grey submit -q job.toml".to_owned(),
        "cd sub; grey submit -q ../job.toml --wait".to_owned(),
        "grey schedule create -q nightly --cron @daily job.toml".to_owned(),
    ] {
        assert_has(&home.fails(&format!("cd p; {command}")), &["--send=data/"]);
        home.runs(&format!("export GREY_IGNORED=leave; cd p; {command}"));
    }
}

#[test]
fn quiet_submit_warns_of_a_stage_without_files() {
    let home = Home::new();
    home.runs("mkdir -p p/dist; cd p; echo dist | tee .gitignore .greyignore; grey init");
    let submit = |outputs: &str| {
        let first = format!("name = 'a'\ncommand = ['sh', '-c', 'mkdir -p dist; touch dist/x']\n{outputs}");
        let second = "command = ['true']\ninputs = [{ from = 'a', to = 'in' }]";
        home.writes("p/job.toml", format!("version = 2\n[[task]]\n{first}\n[[task]]\n{second}"));
        said(&home, "cd p; grey submit -q job.toml")
    };
    assert_has(&submit("reproducible = true"), &["`a` names no outputs"]);
    assert_eq!(submit(""), "");
    assert_eq!(submit("outputs = ['dist/x']"), "");
}

#[test]
fn run_explains_an_assignment_and_unfetched_files() {
    let home = Home::new();
    assert_has(&said(&home, "grey run --out o touch o"), &["`grey task result t1 --results DIR`"]);
    assert_has(&home.fails("grey run N=1 true"), &["`-e N=1`"]);
}

#[test]
fn other_files_among_the_results_stay_without_a_word() {
    let home = Home::new();
    let run = |parts| said(&home, &format!("grey run -q --out 'part*' --results r -- touch {parts}"));
    assert_eq!([run("part1 part2 part3"), run("part1 part2")], ["", ""]);
    assert_eq!(home.runs("ls r | xargs"), "part1 part2 part3\n");
}

#[test]
fn fetch_that_is_killed_leaves_no_part_of_a_file() {
    let home = Home::new();
    home.runs("grey run --output-limit 1GiB --out large -- truncate -s 200M large; mkdir r");
    let mut fetch =
        home.command(&["task", "result", "t1", "--results", "r"]).stdout(Stdio::null()).spawn().unwrap();
    let (descriptors, results) = (format!("/proc/{}/fd", fetch.id()), home.path("r").canonicalize().unwrap());
    let is_writing = || {
        let mut open = std::fs::read_dir(&descriptors).into_iter().flatten().flatten();
        open.any(|one| one.path().read_link().is_ok_and(|file| file.parent() == Some(&results)))
    };
    // Given: the cluster stands still while the file is written, unless the fetch is over by then.
    wait_until("the fetch has begun", || is_writing() || fetch.try_wait().unwrap().is_some());
    kill(home.process_id(), "STOP");
    fetch.kill().unwrap();
    fetch.wait().unwrap();
    kill(home.process_id(), "CONT");
    let sizes = home.runs("find r -type f -printf '%s '");
    assert!(["", "209715200 "].contains(&sizes.as_str()), "{sizes}");
}

#[test]
fn file_that_the_task_has_not_seen_or_that_grey_has_not_written_is_kept() {
    let home = Home::new();
    home.runs("mkdir p d; echo mine > p/a; echo other > a; echo mine > d/notes");
    home.runs("grey run --project p --results p --in a -- touch a");
    assert_eq!(home.runs("cat p/a p/grey-kept/1/replaced/a"), "other\nmine\n");
    home.runs("grey run --in d --out d --results . -- true");
    home.runs("grey run --out d --results . -- sh -c 'mkdir d; echo other > d/notes'");
    assert_eq!(home.runs("cat d/notes grey-kept/1/replaced/d/notes"), "other\nmine\n");
}

#[test]
fn repository_and_symlink_to_a_file_elsewhere_are_never_replaced() {
    let Some(home) = with_repository("echo mine > ../shared; ln -s ../shared link; cp .git/config ..") else {
        return;
    };
    let ran = home
        .tries("grey run --project p --results p -- sh -c 'echo 2 >> link; mkdir .git; touch .git/config'");
    assert_eq!(ran.status, 125, "{ran:?}");
    assert_has(&ran.errors, &["`.git` is your repository", "`link` is a symlink here"]);
    assert_eq!(home.runs("cmp config p/.git/config; readlink p/link; cat shared"), "../shared\nmine\n");
}

#[test]
fn result_is_older_than_an_edit_during_the_run_and_removals_are_named() {
    let home = Home::new();
    home.runs("mkdir p; touch -d 2020-01-01 p/source p/other p/journal");
    let task = format!("touch built {}; rm journal", home.path("p/source").display());
    let warning = said(&home, &format!("grey run -q --project p --results p -- sh -c '{task}'"));
    assert_has(&warning, &["has removed `journal`"]);
    home.runs("[ p/source -nt p/built ]; [ p/built -nt p/other ]");
}
