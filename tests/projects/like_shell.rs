//! `grey run` in a project with `like_shell`. `tests/isolation/plain_copy.rs` has generated cases.

use std::fs::read_to_string;

use grey_testkit::RunsGrey;
use grey_testkit::author::Author;
use grey_testkit::cluster::TestCluster;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{finish, kill, wait_until};

use super::stopping::{begun, interrupted};

#[test]
fn removal_spares_edited_files_and_those_of_a_failed_run() {
    let user = Author::new();
    let top = user.home.path("app").display().to_string();
    user.exits(0, "grey init; mkdir ../far; touch a b c ../far/d; ln -s ../far far; grey init --send=far");
    user.says(1, "grey run sh -c 'rm a; false'; test -e a", "`a`");
    user.says(124, "grey run -q --timeout 2s sh -c 'rm a; sleep 600'", "stay in your project: `a`");
    let ran = user.exits(125, &format!("grey run -q sh -c 'rm a b; mv c sub/e; echo edit > {top}/b'"));
    assert_has(&ran.errors, &["has removed `a`", "has removed `b`; yours stays"]);
    user.prints("cat b; ls grey-kept/1/removed sub", "edit\ngrey-kept/1/removed:\na\nc\n\nsub:\ne\n");
    user.says(125, "grey run --project . --results . rm far/d", "`far/d`; yours stays");
    user.prints("ls ../far", "d\n");
    // A directory with a file that was not sent stays, and is not the newest one.
    user.exits(0, "mkdir -p runs/1; touch runs/1/model runs/1/log; echo log > .greyignore");
    user.says(0, "grey run -q sh -c 'mkdir runs/2; rm -r runs/1'", "`runs/1`; your files there");
    user.prints("ls -t runs", "2\n1\n");
    user.prints("grey run --out sub sh -c 'rm b sub/e; touch sub/f'; ls b sub", "b\n\nsub:\nf\n");
}

#[test]
fn times_keep_their_order_unless_the_result_is_compared() {
    let user = Author::new();
    let top = user.home.path("app").display().to_string();
    user.exits(
        0,
        "grey init; touch -d 2020-01-01 sub/b; touch -d 2021-01-01 sub/c; touch -d 2022-01-01 sub/a",
    );
    user.prints("grey run ls -t sub", "a\nc\nb\n");
    user.prints("grey run --cache=always ls -t sub; grey run --reproducible ls -t sub", "a\nc\nb\na\nb\nc\n");
    // A source that is edited during the run is newer than all that was made from its old version.
    user.prints(
        &format!("grey run sh -c 'echo 1 > {top}/sub/b; sleep 0.1; echo 1 > sub/d'; ls -t sub"),
        "b\nd\na\nc\n",
    );
}

#[test]
fn symlink_to_a_path_of_the_task_leads_into_the_project() {
    let user = Author::new();
    let script = "mkdir run; echo 1 > run/model; ln -s $PWD/run sub/latest";
    user.exits(0, &format!("grey init; grey run -q sh -c '{script}'"));
    // Only a project has a stable path.
    user.says(0, "grey run -q --no-defaults --out where --results . sh -c 'pwd > where'", "stand in `where`");
    user.prints("readlink sub/latest; cat sub/latest/model", "../run\n1\n");
}

#[test]
fn ctrl_c_lets_a_remote_program_save_until_the_second_one() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    cluster.runs("mkdir p; cd p; touch todo; grey init");
    let run = |handler: &str| {
        let script = format!("trap '{handler}' INT; echo begun; while :; do sleep 0.05; done");
        let mut command = cluster.command(&["run", "--stop-grace", "100ms", "sh", "-c", &script]);
        command.current_dir(cluster.path("p"));
        begun(command)
    };
    let ran = interrupted(run("sleep 1; mv todo done; echo saved > model; exit 0"));
    assert_has(&ran.errors, &["stay in your project: `todo`"]);
    assert_eq!(read_to_string(cluster.path("p/model")).ok().as_deref(), Some("saved\n"), "{ran:?}");
    assert_eq!(cluster.reads("grey task status t1 --json")["state"], "cancelled");
    let seen = cluster.path("seen");
    let child = run(&format!("echo half > model; touch {}", seen.display()));
    kill(child.id().cast_signed(), "INT");
    wait_until("the program has got the signal", || seen.exists());
    kill(child.id().cast_signed(), "INT");
    assert_eq!(finish(child).status, 130);
    assert_eq!(read_to_string(cluster.path("p/model")).unwrap(), "half\n");
    // The worker keeps the downloads of each token apart.
    let count = "grey run sh -c 'echo >> ~/.cache/runs; wc -l < ~/.cache/runs'";
    let other = "GREY_TOKEN=$(grey token create other --role submitter --tenant default -q)";
    assert_eq!(cluster.runs(&format!("cd p; {count}; {count}; export {other}; {count}")), "1\n2\n1\n");
}
