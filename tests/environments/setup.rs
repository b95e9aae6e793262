//! The step that installs the packages of other languages.

use grey_testkit::author::Author;

use super::commands::builds;

const SCRIPT: &str = r#"set -e
test ! -e notes.txt; test -z "$(ls "$HOME")"
mkdir -p packages/empty "$GREY_SETUP/bin"
cp versions.lock packages/version
ln -s "$PWD/packages/version" packages/link
printf '#!/bin/sh\ncat "%s/greeting"' "$GREY_SETUP" > "$GREY_SETUP/bin/greet"
chmod +x "$GREY_SETUP/bin/greet"
echo hello > "$GREY_SETUP/greeting"
"#;
const SETUP: &str = "setup = { command = ['sh', 'install.sh'], files = ['install.sh', '*.lock'] }";

fn user() -> Author {
    let user = Author::new();
    for (name, text) in [("install.sh", SCRIPT), ("versions.lock", "1\n"), ("notes.txt", "")] {
        user.write(name, text);
    }
    user
}

#[test]
fn setup_of_a_project_runs_once_after_its_command_was_accepted() {
    let user = user();
    user.write("grey-project.toml", &format!("version = 2\n[defaults]\nproject = '.'\n{SETUP}"));
    for (status, command) in [(125, "run true"), (125, "run --ignored send true"), (3, "environment build")] {
        user.says(status, &format!("grey {command}"), "the project asks to run `sh install.sh`");
    }
    assert!(!user.home.data().exists());

    let task = "grey run sh -c 'cat packages/link; greet; ls -d packages/empty'";
    user.prints(
        &format!("grey init --send=@setup; {task}; test ! -e packages"),
        "1\nhello\npackages/empty\n",
    );
    user.prints("echo more > notes.txt; cd sub; grey run cat ../packages/version", "1\n");
    assert_eq!(builds(&user).len(), 1);
    user.prints("echo 2 > versions.lock; grey run cat packages/version", "2\n");

    user.says(
        125,
        "sed -i \"s/\\['sh',/['sh', '-x',/\" grey-project.toml; grey run true",
        "`sh -x install.sh`",
    );
    user.exits(1, "grey init --leave=@setup; grey run test -e packages");
    user.says(2, "grey init --send=@setup; rm versions.lock; grey run true", "`*.lock` matches no file");
}

#[test]
fn verdict_names_the_setup_and_refuses_another_one() {
    let user = user();
    let task = "name = 'a'\nproject_files = ['notes.txt']\ncommand = ['cp', 'packages/version', 'v']\noutputs = ['v']";
    user.write("job.toml", &format!("version = 2\n[[task]]\n{task}\n{SETUP}"));
    user.exits(
        0,
        "grey submit job.toml --wait --results ../out; grey job proof j2 --bundle ../job.bundle --commands",
    );
    let verify = "grey verify ../job.bundle --task-file job.toml --results ../out";
    user.says(1, verify, "no hash covers the packages of its setup `sh install.sh`");
    let verify = format!("{verify} --allow packages");
    user.exits(0, &verify);
    user.says(1, &format!("echo 2 > versions.lock; {verify}"), "`versions.lock` differs");
    user.says(1, &format!("sed -i \"s/\\['sh',/['bash',/\" job.toml; {verify}"), "another command");
}

#[test]
fn init_proposes_a_setup_instead_of_the_installed_packages() {
    let user = Author::new();
    user.exits(
        0,
        "git init -q; touch package.json package-lock.json; mkdir node_modules; echo 1 > node_modules/a",
    );
    let ran = user.exits(0, "echo node_modules > .gitignore; grey init");
    assert!(ran.errors.contains("`npm ci` would install") && !ran.errors.contains("node_modules"), "{ran:?}");
    // A local cluster has what the shell has.
    user.prints("grey run cat node_modules/a", "1\n");
}
