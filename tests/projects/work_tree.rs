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
