//! A Git work tree as a project without any setup.

use grey_testkit::author::Author;

#[test]
fn work_tree_is_the_project_of_a_command_that_names_no_files() {
    let user = Author::new();
    user.write("sub/a", "one\n");
    user.prints("git init -q; cd sub; grey run sh -c 'cat a > b'; cat b", "one\n");
    for (start, listed) in [
        ("grey run --cache", "sub\n"),
        ("grey run --in sub/a", "a\n"),
        ("grey run --no-defaults", ""),
        ("HOME=$PWD grey run", ""),
    ] {
        user.prints(&format!("{start} ls"), listed);
    }
    user.prints("echo . | grey map ls", "sub\n");
    user.prints("echo . | grey map --cache ls", "");
    user.write("../job.toml", "version = 2\n[[task]]\ncommand = ['ls']\n");
    user.prints("cp ../job.toml .; grey job logs $(grey submit job.toml --wait -o name)", "");
}

#[test]
fn printed_task_file_runs_as_its_command_does() {
    let user = Author::new();
    user.write("sub/a.sh", "echo $SEED $(ls ../ignored) $(find . -newer a.sh -name 'old*') > b\n");
    user.exits(
        0,
        "git init -q; mkdir ignored; touch ignored/x; echo ignored > .gitignore; touch -d 2020-01-01 sub/old",
    );
    let command = "--out b sh a.sh";
    user.prints(&format!("cd sub; SEED=3 grey run {command}; cat b; rm b"), "3 x\n");
    let submit = "SEED=3 grey submit - --wait --results ../../r >&2";
    user.prints(
        &format!("cd sub; grey run --print-task-file {command} | {submit}; find ../../r -name b | xargs cat"),
        "3 x\n",
    );
}

#[test]
fn own_defaults_apply_to_commands_and_task_files_and_are_never_sent() {
    let user = Author::new();
    user.write("grey-project.local.toml", "[defaults]\nenv = { WHO = 'me' }\n");
    user.write("job.toml", "version = 2\n[[task]]\ncommand = ['printenv', 'WHO']\n");
    user.says(2, "grey init 2>&- || true; grey run true", "may have come with the project");
    user.prints("rm grey-project.toml; git init -q; grey run sh -c 'echo $WHO *.toml'", "me job.toml\n");
    user.prints("grey job logs $(grey submit job.toml --wait -o name)", "me\n");
}

#[test]
fn git_in_a_task_finds_no_repository_around_the_worker() {
    let user = Author::new();
    // The data of the local cluster lies in this repository.
    user.exits(0, "git init -q ..");
    user.says(128, "grey run --no-defaults git rev-parse --show-toplevel", "not a git repository");
}

#[test]
fn command_gets_its_commit_and_declared_work_does_not() {
    let user = Author::new();
    user.write("a", "");
    let commit = user.exits(
        0,
        "git init -q; git add a; git -c user.name=a -c user.email=a@b commit -qm a; git rev-parse HEAD",
    );
    user.prints("grey run printenv GREY_COMMIT", &commit.text);
    user.prints("grey run --cache sh -c 'echo ${GREY_COMMIT-none}'", "none\n");
}

#[test]
fn cached_task_without_the_project_fails_if_it_looks_for_one_of_its_files() {
    let user = Author::new();
    user.write("count.sh", "cat data/*.csv 2>&- | wc -l; [ -e result ] || echo > result\n");
    user.write("result", "");
    user.prints("git init -q; grey run --cache --in count.sh sh count.sh", "0\n");
    user.exits(0, "mkdir data; echo 1 > data/a.csv");
    user.says(
        125,
        "grey run --cache=refresh --in count.sh sh count.sh",
        "looked for `data`, which your project has",
    );
    user.prints("grey run --cache --in count.sh --in data sh count.sh", "1\n");
    user.prints("grey run --cache --no-defaults --in count.sh sh count.sh", "0\n");
}

#[test]
fn directories_above_declared_outputs_exist_unless_the_task_makes_them() {
    let user = Author::new();
    user.write(
        "job.toml",
        "version = 2\n[[task]]\neach = { grid = { k = [1] } }\ncommand = ['touch', 'fit/{k}/m']\noutputs = ['fit/{k}/*']\n",
    );
    user.exits(0, "grey submit job.toml --wait");
    user.exits(0, "grey run --out made/a sh -ec 'mkdir made; touch made/a'");
    // The project ignores `data`, so declared work does not get it.
    user.write("make.sh", "mkdir -p other; echo 1 > data/train.csv\n");
    user.prints(
        "git init -q; echo data > .gitignore; mkdir data; grey run --cache --out data/train.csv sh make.sh; cat data/*",
        "1\n",
    );
}

#[test]
fn cached_task_misses_when_the_project_gets_a_file_that_it_has_looked_for() {
    let user = Author::new();
    user.write("s.sh", "cat option 2>&- || echo default\n");
    user.prints("git init -q; grey run --cache --in s.sh sh s.sh", "default\n");
    user.says(0, "touch other; grey run --cache --in s.sh sh s.sh", "cache hit");
    user.says(125, "echo real > option; grey run --cache --in s.sh sh s.sh", "has looked for `option`");
}

#[test]
fn directory_that_a_command_names_is_not_created_for_it() {
    let user = Author::new();
    user.prints("git init -q; touch sub/a; grey run --cache --out 'copy/**' cp -r sub copy; ls copy", "a\n");
}
