//! Honest studies whose files Git stores elsewhere, or in another form. Git makes each clone, and carries out each
//! advice.

use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, conda_program, require};

use super::EXPORT;

const VERIFY: &str =
    "grey verify --root root.json job.bundle --task-file clone/job.toml --results clone/results";
const PROJECT: &str = "project = '.'\ncommand = ['sh', '-c', 'cat lib/f.txt > copy']\noutputs = ['copy']";

/// A user who has Git LFS.
struct WithLfs {
    home: Home,
    tools: PathBuf,
}

impl User for WithLfs {
    fn shell(&self, arguments: &[&str]) -> Command {
        let (script, options) = arguments.split_last().unwrap();
        let script = format!("PATH={}:$PATH; {script}", self.tools.display());
        self.home.shell(&[options, &[script.as_str()]].concat())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home.file(name)
    }
}

/// A home with the empty repository `own`, and the repository `library`.
fn author() -> Option<Home> {
    require("git").then_some(())?;
    let home = Home::new();
    let settings = "[user]\nname = A\nemail = a@example.com\n[protocol.file]\nallow = always\n\
        [uploadpack]\nallowFilter = true\n[maintenance]\nauto = false\n";
    home.writes("config/git/config", settings);
    home.runs(
        "git init -q own; git init -q library; cd library; echo 1 > f.txt; git add .; git commit -qm 1",
    );
    Some(home)
}

/// Commits a task as `v1`, runs it, and commits its results. Returns the messages for the author.
fn publish(home: &impl User, task: &str) -> String {
    home.writes("own/job.toml", format!("version = 2\n[[task]]\nname = 'a'\n{task}\n"));
    home.runs(&format!(
        "cd own; git rm -rqf --ignore-unmatch results; git add .; git commit -qm study; git tag -f v1
         grey submit job.toml --wait --results results 2>&1; git add .; git commit -qm results; cd ..; {EXPORT} 2>&1"
    ))
}

fn clone(home: &impl User, options: &str) {
    home.runs(&format!("rm -rf clone; git clone -q {options} \"file://$PWD/own\" clone"));
}

#[track_caller]
fn assert_verified(home: &impl User, options: &str) {
    let verdict = home.runs(&format!("{VERIFY} {options}"));
    // A project at `HEAD` also has the results, which the job did not get.
    let last_line = if options.is_empty() { "The study is verified" } else { "The study is verified.\n" };
    assert_has(&verdict, &[last_line]);
}

/// The check must end with an error instead of a verdict. Runs the command that the error names.
#[track_caller]
fn follow_advice(home: &impl User, options: &str, lack: &str) {
    let ran = home.tries(&format!("{VERIFY} {options}"));
    assert!(ran.status == 2 && ran.text.is_empty() && ran.errors.contains(lack), "{ran:?}");
    let command = ran.errors.split('`').find(|part| part.starts_with("git "));
    home.runs(command.unwrap_or_else(|| panic!("{ran:?}")));
}

#[test]
fn submodule_that_the_clone_lacks_is_an_error_until_git_has_fetched_it() {
    let Some(home) = author() else { return };
    home.runs("cd own; git submodule -q add \"$PWD/../library\" lib; echo 2 > top.txt");
    for task in [
        PROJECT,
        "inputs = ['lib/f.txt']\ncommand = ['touch', 'new']\noutputs = ['new']",
        "inputs = ['lib']\ncommand = ['touch', 'new']\noutputs = ['new']",
        "each = { files = '**/*.txt' }\ncommand = ['touch', '{/}.new']\noutputs = ['{/}.new']",
    ] {
        let said = publish(&home, task);
        assert!(!said.contains("not verify"), "{said}");
        for options in ["", "--commit v1"] {
            clone(&home, "");
            follow_advice(&home, options, "lacks the submodule `lib`");
            assert_verified(&home, options);
        }
    }
}

#[test]
fn submodule_that_the_job_did_not_need_hides_no_contradiction() {
    let Some(home) = author() else { return };
    home.runs("cd own; git submodule -q add \"$PWD/../library\" lib; echo 2 > top.txt");
    publish(&home, "each = { files = '*.txt' }\ncommand = ['touch', 'new']\noutputs = ['new']");
    clone(&home, "");
    assert_verified(&home, "--commit v1");
    assert_has(
        &home.fails(&format!("echo 3 > clone/top.txt; {VERIFY}")),
        &["`top.txt` differs", "contradicted"],
    );
}

#[test]
fn submodule_verifies_after_a_later_commit_has_moved_or_removed_it() {
    let Some(home) = author() else { return };
    home.runs("cd own; git submodule -q add \"$PWD/../library\" lib");
    publish(&home, "each = { files = '**/*.txt' }\ncommand = ['touch', 'new']\noutputs = ['new']");
    home.runs("cd own; mkdir vendor; git mv lib vendor/lib; git commit -qm moved");
    clone(&home, "--recursive");
    assert_verified(&home, "--commit v1");
    home.runs("cd own; git rm -q vendor/lib; git commit -qm removed");
    clone(&home, "--recursive");
    follow_advice(&home, "--commit v1", "lacks the submodule `lib`");
    assert_verified(&home, "--commit v1");
}

#[test]
fn file_in_lfs_is_an_error_until_git_has_fetched_it_also_if_it_changed_later() {
    let Some(lfs) = conda_program("git-lfs", "3", "git-lfs") else { return };
    let Some(home) = author() else { return };
    let home = WithLfs { home, tools: Path::new(&lfs).parent().unwrap().to_owned() };
    home.runs("git lfs install; cd own; git lfs track '*.txt' copy; mkdir lib; echo 1 > lib/f.txt");
    publish(&home, PROJECT);
    let without_objects = "rm -rf clone; GIT_LFS_SKIP_SMUDGE=1 git clone -q \"file://$PWD/own\" clone";
    home.runs(without_objects);
    follow_advice(&home, "", "lacks `lib/f.txt`, which is in Git LFS");
    assert_verified(&home, "");

    home.runs(&format!("(cd own; echo 2 > lib/f.txt; git commit -qam later); {without_objects}"));
    follow_advice(&home, "--commit v1", "lacks `lib/f.txt`, which is in Git LFS");
    follow_advice(&home, "--commit v1", "lacks `results/a/copy`, which is in Git LFS");
    assert_verified(&home, "--commit v1");
    assert_has(&home.fails(&format!("{VERIFY} --commit HEAD")), &["`lib/f.txt` differs", "contradicted"]);
    // An object counts only with the digest of its name.
    home.runs("find clone/.git/lfs/objects -type f -exec sh -c 'rm $0; echo 9 > $0' {} ';'");
    assert_eq!(home.tries(&format!("{VERIFY} --commit v1")).status, 2);
}

#[test]
fn line_endings_that_git_converts_verify_in_both_directions() {
    let Some(home) = author() else { return };
    home.runs(
        r"cd own; mkdir lib; printf '* text=auto\n*.bat text eol=crlf\n' > .gitattributes
          printf 'Z\374rich\r\n2\r\n' > lib/f.txt; printf 'Z\374rich\n2\n' > lib/g.txt; printf 'echo\r\n' > run.bat",
    );
    for task in [
        PROJECT,
        "inputs = ['lib', 'run.bat']\nstdin = 'run.bat'\ncommand = ['cp', 'lib/f.txt', 'copy']\noutputs = ['copy']",
        "each = { files = 'lib/*' }\ncommand = ['cp', '{}', '{/}.new']\noutputs = ['{/}.new']",
    ] {
        let said = publish(&home, task);
        assert!(!said.contains("not verify"), "{said}");
        for settings in ["", "-c core.autocrlf=true"] {
            clone(&home, settings);
            assert_verified(&home, "");
            assert_verified(&home, "--commit v1");
        }
    }
    assert_has(&home.runs(VERIFY), &["holds    newlines"]);
}

#[test]
fn line_endings_that_git_cannot_have_converted_are_named_to_the_author_and_refused() {
    let Some(home) = author() else { return };
    home.runs("cd own; mkdir lib; echo 1 > lib/f.txt; echo '*.txt -text' > .gitattributes");
    publish(&home, PROJECT);
    let submit = format!(
        "grey submit job.toml --wait --results results 2>&1; cd ..; {EXPORT} 2>&1; rm -rf clone; cp -a own clone"
    );
    let said = home.runs(&format!(r"cd own; printf '1\r\n' > lib/f.txt; {submit}"));
    assert_has(&said, &["will not verify", "`lib/f.txt` (changed)"]);
    assert_has(&home.fails(&format!("{VERIFY} --commit v1")), &["`lib/f.txt` differs", "line endings"]);

    for (attribute, content, warning) in [
        ("text=auto", r"1\r\n2\n", "mixed line endings; mark it `-text` in .gitattributes"),
        ("filter=strip", r"1\noutput\n", "its filter in .gitattributes"),
    ] {
        home.runs(&format!(
            "cd own; git config filter.strip.clean 'grep -v output'
             echo '*.txt {attribute}' > .gitattributes; printf '{content}' > lib/f.txt"
        ));
        assert_has(&publish(&home, PROJECT), &["will not verify", warning]);
        clone(&home, "");
        assert_has(&home.fails(&format!("{VERIFY} --commit v1")), &["`lib/f.txt` differs"]);
    }
}

#[test]
fn date_names_a_tag_unless_it_could_be_an_id() {
    let Some(home) = author() else { return };
    home.runs("cd own; mkdir lib; echo 1 > lib/f.txt");
    publish(&home, PROJECT);
    home.runs("cd own; git tag 20270105 v1; git tag abcdef12 v1");
    clone(&home, "");
    assert_verified(&home, "--commit 20270105");
    let refused = home.tries(&format!("{VERIFY} --commit abcdef12"));
    assert!(refused.status == 2 && refused.errors.contains("refs/tags/abcdef12"), "{refused:?}");
    assert_verified(&home, "--commit refs/tags/abcdef12");

    let digits = home.runs(
        "cd clone; mkdir ../blobs; seq 999 | split -l 1 -a 3 - ../blobs/
         digits=$(git hash-object -w ../blobs/* | grep -oE '^[0-9]{8}' | head -1); git tag $digits v1; printf $digits",
    );
    let refused = home.tries(&format!("{VERIFY} --commit {digits}"));
    assert!(refused.status == 2 && refused.errors.contains(&format!("refs/tags/{digits}")), "{refused:?}");
}

#[test]
fn partial_or_sparse_clone_is_an_error_until_git_has_completed_it() {
    let Some(home) = author() else { return };
    home.runs("cd own; mkdir lib; echo 1 > lib/f.txt");
    publish(&home, PROJECT);
    clone(&home, "--sparse");
    follow_advice(&home, "", "its checkout is sparse");
    assert_verified(&home, "");
    home.runs("cd own; echo >> job.toml; git commit -qam later");
    for filter in ["--filter=blob:none", "--filter=tree:0"] {
        clone(&home, filter);
        follow_advice(&home, "--commit v1", "your clone is partial");
        assert_verified(&home, "--commit v1");
    }
}
