//! The commit of a job: its labels, the warning at the export, and the check against a clone.

use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, require};

const JOB: &str = r#"version = 1
[[task]]
name = "project"
project = "code"
command = ["true"]
[[task]]
name = "files"
inputs = ["settings"]
each = { files = "data/**/*.txt" }
command = ["true"]
[[task]]
name = "lines"
each = { lines = "names" }
command = ["true"]
"#;
const VERIFY: &str =
    "grey verify --strict --root ../root.json ../job.bundle --task-file job.toml --results ../results";

/// A home with the repository `own`.
fn committed(options: &str) -> Home {
    let home = Home::new();
    home.writes(
        "config/git/config",
        "[user]\nname = A\nemail = a@example.com\n[protocol.file]\nallow = always\n",
    );
    for file in [
        "code/a",
        "code/deep/b",
        "code/big",
        "settings/a",
        "settings/b",
        "data/a.txt",
        "data/x/b.txt",
        "data/x/.c.txt",
        "names",
        "notes",
    ] {
        home.writes(&format!("own/{file}"), file);
    }
    home.writes("own/job.toml", JOB);
    home.runs(&format!(
        "git init -q {options} library; (cd library; echo 1 > f; git add .; git commit -qm 1)
         cd own; git init -q {options}; git submodule -q add \"$PWD/../library\" code/library
         echo '*.log' > .gitignore; echo big > .greyignore; ln -s a code/inner; ln -s ../names code/outer
         git add .; git commit -qm 1; grey cluster root > ../root.json"
    ));
    home
}

/// Runs the job of a directory, and returns the messages of its export.
fn export(home: &Home, directory: &str) -> String {
    let status = home.reads(&format!(
        "rm -rf results; grey submit {directory}/job.toml --ignored leave --wait --json --results results"
    ));
    home.runs(&format!("grey job proof {} --bundle job.bundle --commands 2>&1", status["id"]))
}

fn edit_bundle(home: &Home, script: &str) {
    home.runs(&format!("zcat -f job.bundle | sed '{script}' > edited; mv edited job.bundle"));
}

#[test]
fn each_difference_from_the_commit_is_named_to_both_sides_and_refused_under_that_commit() {
    if !require("git") {
        return;
    }
    let home = committed("");
    for (change, named) in [
        (
            "echo >> code/a; chmod +x code/deep/b; ln -sf deep/b code/inner",
            "`code/a` (changed), `code/deep/b` (changed), `code/inner` (changed)",
        ),
        (
            "mkdir code/empty; touch code/new settings/x.log",
            "`code/empty` (not committed), `code/new` (not committed), `settings/x.log` (not committed)",
        ),
        (
            "git rm -qr code/deep data/x settings/b",
            "`code/deep` (missing), `data/x/.c.txt` (missing), `data/x/b.txt` (missing), `settings/b` (missing)",
        ),
        (
            "echo deep >> .greyignore; echo | tee -a code/library/f job.toml names",
            "`.greyignore` (changed), `code/library/f` (changed), `job.toml` (changed), `names` (changed)",
        ),
        (
            "for n in $(seq 10 99); do touch code/$n; done",
            "`code/10` (not committed), `code/11` (not committed), `code/12` (not committed), `code/13` (not committed) and ",
        ),
    ] {
        home.runs(&format!("rm -rf copy; cp -a own copy; cd copy; {change}"));
        assert_has(&export(&home, "copy"), &["a clean clone will not verify", named]);
        let verify = format!("cd copy; {VERIFY}");
        let verdict = home.runs(&verify);
        assert_has(&verdict, &[named.trim_end_matches(" and "), "--commit", "not those of a commit"]);
        edit_bundle(&home, "s/ differ\"/ same\"/");
        assert_eq!(home.runs(&verify), verdict);
        home.fails(&format!("{verify} --commit HEAD"));
        let allowed = home.tries(&format!("{verify} --commit HEAD --allow uncommitted"));
        assert_eq!(allowed.status, i32::from(!change.starts_with("for")), "{change}: {}", allowed.text);
    }
}

#[test]
fn reader_checks_the_commit_in_any_clone_that_has_it_and_runs_none_of_its_programs() {
    if !require("git") {
        return;
    }
    let home = committed("--object-format=sha256");
    let commit = home.runs("cd own; echo >> notes; touch code/x.log; git rev-parse HEAD").trim().to_owned();
    assert_has(&export(&home, "own"), &[&format!("are those of commit {commit}")]);
    home.runs(
        "git -C own commit -qam 2; git clone -q --recursive own clone; cp -a clone plain; rm -rf plain/.git",
    );
    let holds = ["holds    commit", &commit];
    let inside = format!("cd clone; cp ../job.bundle code; {}", VERIFY.replace("../job.b", "code/job.b"));
    assert_has(&home.runs(&inside), &["holds    commit", "your HEAD"]);
    assert_has(&home.runs(&format!("{inside} --commit HEAD~")), &holds);
    assert_has(&home.runs(&format!("cd plain; rm code/big; {VERIFY}")), &["commit  none"]);
    let later = format!("cd clone; rm code/job.bundle; echo >> code/a; git commit -qam 3; {VERIFY}");
    assert_has(&home.fails(&later), &[&format!("ran at commit {commit}; --commit")]);
    let named = format!("cd clone; {VERIFY} --commit {}", &commit[..9]);
    assert_has(&home.runs(&format!("git -C clone rm -rq data job.toml; {named}")), &holds);
    assert_has(&home.tries(&format!("{named}0123")).errors, &["git fetch"]);

    home.runs(&format!(
        "cd clone; git checkout -qf {commit}; echo '* filter=x' > .git/info/attributes; touch code/a
         git config remote.origin.promisor true
         for key in core.fsmonitor filter.x.clean remote.origin.uploadpack; do git config $key \"touch $PWD/../ran; false\"; done"
    ));
    assert_has(&home.runs(&format!("cd clone; {VERIFY}")), &holds);
    edit_bundle(&home, &format!("s/{commit}/{}/", "1".repeat(64)));
    assert_has(&home.runs(&named), &holds);
    edit_bundle(&home, "s/1* same\"/HEAD same\"/");
    assert_has(&home.fails(&format!("cd clone; {VERIFY}")), &["malformed"]);
    assert!(!home.path("ran").exists());
}

#[test]
fn untracked_data_that_the_task_file_names_comes_from_the_reader() {
    if !require("git") {
        return;
    }
    let home = committed("");
    home.runs("mkdir own/settings/new; touch own/settings/new/.meta own/data/c.txt");
    export(&home, "own");
    let verdict = home.runs(&format!("cd own; {VERIFY} --commit HEAD"));
    assert_has(
        &verdict,
        &["`data/c.txt`", "`settings/new/.meta`", "verified, with files that its commit lacks"],
    );
}

#[test]
fn commit_labels_fail_no_submission() {
    if !require("git") {
        return;
    }
    let home = committed("");
    let submit = "cd own; grey submit job.toml --key once";
    assert_eq!(home.runs(submit), "j1\n");
    assert_eq!(home.runs(&format!("git -C own commit -qm 2 --allow-empty; {submit}")), "j1\n");
    assert_has(&home.runs("grey job status j1"), &[&home.runs("git -C own rev-parse HEAD~")]);
    home.runs("grey run --project own/code -- true");
    assert_eq!(home.reads("grey job status j2 --json")["labels"]["grey.files"], "same-inputs");
    assert_has(&home.fails(&format!("echo >> own/code/a; {submit}")), &["another body"]);
    let without_git = "grey=$(command -v grey); PATH=/none $grey submit own/job.toml 2>&1";
    assert_has(&home.runs(without_git), &["does not record its commit: Git is not installed"]);
    home.runs("(echo '[labels]'; seq -f 'l%g = \"v\"' 31) >> own/job.toml");
    let schedule = "grey schedule create yearly own/job.toml --cron '0 0 1 6 *' 2>&1";
    assert_has(&home.runs(schedule), &["more than 28 labels"]);
}
