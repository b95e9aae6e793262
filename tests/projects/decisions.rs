//! The files and credentials that tasks get only if their user says so.

use std::path::Path;

use grey_testkit::author::Author;
use grey_testkit::cluster::TestCluster;
use grey_testkit::terminal::Terminal;
use grey_testkit::user::assert_has;
use grey_testkit::{Ran, RunsGrey, grey_binary, wait_until};

const PROJECT: &str = r"git init -q; mkdir data empty .venv; touch .venv/pyvenv.cfg train.log; echo row > data/a
    echo 'KEY=hush # comment' > .env; printf '%s\n' data empty .venv '*.log' > .gitignore";
const JOB: &str = "version = 2\n[[task]]\nproject = '.'\ncommand = ['cat', 'data/a']\n";

#[test]
fn declared_work_is_refused_until_the_printed_command_has_settled_each_entry() {
    let user = Author::new();
    user.write("job.toml", JOB);
    let ran = user.exits(3, &format!("{PROJECT}; grey submit job.toml --wait"));
    let settling = "grey init --leave=.env --send=data/ --leave=train.log";
    assert_has(&ran.errors, &["data/ (4 B; Git ignores `data`)", "--env-file", settling]);
    assert!(!ran.errors.contains(".venv") && !ran.errors.contains("empty"), "{ran:?}");
    user.prints("grey job list -o name", "");
    // One command can decide without a file.
    user.exits(1, "GREY_IGNORED=leave grey submit job.toml --wait; test ! -e .greyignore");
    user.exits(0, "grey submit job.toml --wait --ignored send; test ! -e .greyignore");
    user.prints(
        &format!("{settling}; cat .greyignore; ls grey-project.toml 2>&- || true"),
        "!/data/\n/.env\n$leave *.log\n",
    );
    // Tomorrow's log raises no question, and a tracked one is still sent.
    user.exits(0, "touch new.log tracked.log; git add -f tracked.log; grey submit job.toml --wait");
    user.prints("grey run sh -c 'ls -A *.log empty; test ! -e .env'", "tracked.log\n\nempty:\n");
}

#[test]
fn terminal_shows_all_questions_on_one_screen_and_records_the_answers() {
    let mut user = Author::new();
    user.variables = vec![("API_TOKEN".to_owned(), "hush-hush".to_owned())];
    user.write("use.sh", "echo ${#API_TOKEN}; cat big/x; test -L big\n");
    user.exits(0, &format!("{PROJECT}; mkdir ../disk; echo far > ../disk/x; ln -s ../disk big"));
    let mut terminal = Terminal::with(user.command("grey run sh use.sh > ../printed"));
    let screen = terminal.read_until("press Enter");
    assert_has(&screen, &["1  leave     .env", "2  in-place  big", "3  leave     $API_TOKEN", "`use.sh`"]);
    terminal.type_keys(b"3 yes\n3 send\n");
    assert_eq!(terminal.finish().status, 0);
    user.prints("cat ../printed; grey run sh use.sh", "9\nfar\n9\nfar\n");
    assert!(!user.exits(0, "grey task status t1 --json; grey task status t2 --json").text.contains("hush"));
    // The answers that reach beyond the project count only in a file that cannot be somebody else's.
    user.prints("cat .greyignore; git status --short -- '*.toml'", "/.env\n");
    user.says(2, "git add -f grey-project.local.toml; grey run true", "but Git tracks it");
}

#[test]
fn untracked_private_key_needs_a_decision_and_a_tracked_one_does_not() {
    let user = Author::new();
    user.write("id", "-----BEGIN OPENSSH PRIVATE KEY-----\nx\n");
    user.write(".env.example", "KEY=\n");
    user.says(125, "git init -q; grey run true", "grey init --leave=id\n");
    user.prints("git add id; grey run ls -A", ".env.example\nid\nsub\n");
    // A decision about a directory does not cover the secrets in it.
    user.says(
        125,
        "echo sub > .gitignore; echo '!/sub/' > .greyignore; cp id sub; grey run true",
        "--leave=sub/id",
    );
}

#[test]
fn keys_and_tokens_of_grey_need_a_decision_and_its_data_directory_stays_behind() {
    let user = Author::new();
    user.write("me.token", "grey-token-1.abc\n");
    user.write("words.token", "a cat\n");
    user.exits(
        0,
        "git init -q; grey run --no-defaults true; mkdir node; cp $GREY_DATA/format $GREY_DATA/*.key node",
    );
    user.says(
        125,
        "cp node/root.key copy.key; grey run true",
        "grey init --leave=copy.key --leave=me.token\n",
    );
    user.prints("rm copy.key me.token; grey run --ignored send find . -type f", "./words.token\n");
}

#[test]
fn secret_within_an_input_directory_needs_a_decision_and_one_that_is_named_does_not() {
    let user = Author::new();
    user.write("sub/.env", "KEY=hush\n");
    user.write("sub/a", "");
    user.prints("grey run --in sub/.env ls -A", ".env\n");
    // An input with a symlink travels as a directory, and another one as a list of files.
    for further in ["true", "ln -s none sub/link"] {
        user.says(125, &format!("{further}; grey run --in sub true"), "sub --leave=.env");
        user.exits(0, "grey run --in sub --ignored send test -e sub/.env");
        user.exits(0, "grey init sub --leave=.env; grey run --in sub test ! -e sub/.env; rm sub/.greyignore");
    }
}

#[test]
fn command_on_another_machine_gets_only_the_ignored_files_that_came_from_there() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let shell = |script: &str| {
        let script = format!("grey() {{ \"$0\" \"$@\"; }}; mkdir -p app; cd app; {script}");
        Ran::of(cluster.command_of(Path::new("sh"), &["-ec", &script, grey_binary()]).output().unwrap())
    };
    let count = "grey run -q sh -c 'mkdir -p runs; echo x >> runs/n; wc -l < runs/n'";
    let ran = shell(&format!("git init -q; echo runs > .gitignore; {count}; {count}; {count}"));
    assert_eq!((ran.status, ran.text.as_str()), (0, "1\n2\n3\n"), "{ran:?}");
    assert_eq!(
        shell("grey run --results r sh -c 'mkdir x; echo 1 > x/runs'; grey run -q cat r/x/runs; rm -r r")
            .text,
        "1\n"
    );
    let ran =
        shell("grey run --name s --each n=1 sh -c 'echo {n} > o' >&2; grey run cat grey-results/s/n=1/o");
    assert_eq!(ran.text, "1\n", "{ran:?}");
    // The worker has a home of its own.
    assert_eq!(shell("grey run -q sh -c \"test \\$HOME != $HOME\"").status, 0);
    let ran = shell(&format!("echo mine >> runs/n; {count}"));
    assert!(ran.status == 125 && ran.errors.contains("grey init --send=runs/"), "{ran:?}");
    assert_eq!(shell(&format!("grey init --send=runs/; {count}")).text, "5\n");
}
