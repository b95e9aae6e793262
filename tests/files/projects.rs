//! The files of a project. `clients/python/tests/test_git_oracle.py` compares generated ones with Git.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};

use super::{said, with_repository};

const LIST: &str = "sh -c 'find . -mindepth 1 | sort | xargs'";

#[test]
fn project_has_what_git_tracks_and_nothing_that_private_rules_ignore() {
    let Some(home) = with_repository(
        "echo 'log*' > .gitignore; touch logger.py log.txt token key b.csv; mkdir empty; git add -f logger.py
         echo token > .git/info/exclude; echo '*.{csv,json}' >> .gitignore
         mkdir -p ../config/git; echo key > ../config/git/ignore",
    ) else {
        return;
    };
    let expected = "./.gitignore ./b.csv ./empty ./logger.py\n";
    assert_eq!(home.runs(&format!("grey run -q --ignored leave --project p -- {LIST}")), expected);
    assert_eq!(
        home.runs(&format!(
            "grey=$(command -v grey); PATH= $grey run -q -e PATH=/usr/bin:/bin --ignored leave --project p -- {LIST}"
        )),
        expected
    );
    home.writes("p/.greyignore", "logger.py\n!token\n.g*");
    assert_eq!(
        home.runs(&format!("grey run -q --ignored leave --project p -- {LIST}")),
        "./b.csv ./empty ./token\n"
    );
}

#[test]
fn dry_run_lists_sizes_and_rules_without_a_cluster() {
    let home = Home::new();
    home.runs("mkdir -p p/build; echo build/ > p/.gitignore; echo 123 > p/a; ln -s a p/link; echo 1 > extra");
    let listed = home.runs("grey run --cache --project p --in extra --dry-run");
    let rows =
        ["7 B .gitignore", "4 B a", "2 B extra", "link -> a", "left out build/ (`build/` in .gitignore:1)"];
    assert_eq!(
        Vec::from_iter(listed.lines().map(|row| Vec::from_iter(row.split_whitespace()).join(" "))),
        rows
    );
    home.writes_job("[[task]]\nproject = 'p'\ninputs = ['extra']\ncommand = ['true']");
    let stages = "STAGE  CACHED  RUN  UNKNOWN  BECAUSE\n-      0       1    0        the cache is empty\n";
    assert_eq!(home.runs("grey submit job.toml --dry-run --cache"), format!("{listed}\n{stages}"));
    assert!(!home.data().exists());
}

#[test]
fn project_without_files_names_the_rule() {
    let Some(home) = with_repository("echo '*' > .gitignore; mkdir below; touch below/a") else { return };
    assert_has(
        &said(&home, "grey run --ignored leave --project p/below -- true"),
        &["no file of p/below is sent", "`*` in "],
    );
}

#[test]
fn symlink_to_a_data_directory_brings_a_copy_unless_it_is_kept_and_then_is_not_cached() {
    let home = Home::new();
    home.runs("mkdir p store; ln -s $PWD/store p/data; ln -s ../store p/near");
    let both = |command: &str| home.runs(&format!("for v in old new; do echo $v > store/d; {command}; done"));
    assert_eq!(both("grey run -q --cache --project p -- cat data/d near/d"), "old\nold\nnew\nnew\n");
    assert_eq!(both("grey run -q --cache --in p -- cat p/data/d"), "old\nnew\n");
    let damage = "--project p -- sh -c 'echo damaged > data/d'";
    assert_has(&said(&home, &format!("grey run {damage}")), &["p/data is a symlink to", "copy of 1 file(s)"]);
    assert_eq!(home.runs("cat store/d"), "new\n");

    assert_eq!(both("grey run -q --keep-links --cache --project p -- cat data/d"), "old\nnew\n");
    assert_has(&said(&home, &format!("GREY_KEEP_LINKS=1 grey run {damage}")), &["p/data stays a symlink"]);
    assert_eq!(home.runs("cat store/d"), "damaged\n");
}

#[test]
fn directory_of_results_is_not_sent_back() {
    let home = Home::new();
    let run =
        "cd p; grey run -q --cache --project . --results out -- sh -c 'ls; date +%N > stamp'; cat out/stamp";
    home.writes("p/a", "");
    assert_eq!(home.runs(run), home.runs(run));
}
