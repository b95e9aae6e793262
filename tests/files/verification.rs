//! `grey verify --task-file` for a project, whose submitter and reader have their own ignore rules.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};

use super::with_repository;

const JOB: &str = "printf 'version = 1\\n[[task]]\\nproject = \".\"\\ncommand = [\"true\"]' > job.toml";
const EXPORT: &str = "grey cluster root > root.json; grey job proof j1 --bundle job.bundle";

fn verify(clone: &str) -> String {
    format!(
        "grey verify --root root.json job.bundle --task-file {clone}/job.toml --allow commands,results,files,unknown"
    )
}

fn assert_refused(home: &Home, change: &str, refusal: &str) {
    home.runs(&format!("rm -rf changed; cp -a clone changed; cd changed; {change}"));
    assert_has(&home.fails(&verify("changed")), &[refusal]);
}

#[test]
fn verdict_does_not_depend_on_private_rules() {
    let Some(home) = with_repository(&format!(
        "{JOB}; echo 1 > a.py; git add .; git commit -qm first; echo token > .git/info/exclude; touch token; mkdir empty"
    )) else {
        return;
    };
    home.runs(&format!("grey submit p/job.toml --wait --ignored leave; {EXPORT}; git clone -q p clone"));
    let own = home.runs(&verify("p"));
    assert_has(&own, &["holds    inputs", "were not among the tasks' files: `token`"]);
    assert_has(&home.runs(&verify("clone")), &["holds    inputs", "as in a fresh clone: `empty`"]);
    home.runs(
        "mkdir -p config/git; echo '*' | tee config/git/ignore clone/.git/info/exclude p/.git/info/exclude",
    );
    assert_eq!(home.runs(&verify("p")), own);
    assert_refused(&home, "echo 2 > a.py", "`a.py` differs");
    assert_refused(&home, "chmod +x a.py", "`a.py` differs");
    assert_refused(&home, "rm a.py", "`a.py` is missing");
    assert_refused(&home, "touch b.py; git add -f b.py", "`b.py` is not among");
    assert_refused(
        &home,
        "touch b.py; git add -f b.py; echo b.py > .greyignore",
        "`.greyignore` is not among",
    );
    home.runs("echo .greyignore >> changed/.greyignore");
    assert_has(&home.runs(&verify("changed")), &[".greyignore names were not compared"]);
    assert_refused(&home, "touch b.py; rm -rf .git; mkdir empty", "`b.py` is not among");
}

#[test]
fn bundle_of_release_0_3_0_verifies_against_the_same_clone() {
    // The release leaves out the 2 tracked files, sends the private one, and keeps the symlink.
    let Some(home) = with_repository(&format!(
        "{JOB}; printf 'log*\\n*.{{csv,json}}\\n' > .gitignore; touch logger.py b.csv; mkdir ../store; touch ../store/d
         ln -s ../store data; git add -f .; echo token > .git/info/exclude; echo 1 > token; mv ../p ../clone"
    )) else {
        return;
    };
    let recorded = grey_testkit::repository().join("tests/compat/d527b96a/clone");
    home.runs(&format!("cp {0}.bundle job.bundle; cp {0}.root.json root.json", recorded.display()));
    assert_has(&home.runs(&verify("clone")), &["holds    inputs", "files: `b.csv`, `logger.py`"]);
    assert_refused(&home, "echo 2 > token", "`token` differs");
}
