//! The files and variables that stay behind, and the files that come back unasked.

use grey_testkit::author::Author;
use grey_testkit::terminal::Terminal;
use grey_testkit::user::{User, assert_has};

const PROJECT: &str = r"mkdir data runs .venv; touch .venv/pyvenv.cfg runs/old; echo row > data/a
    echo 'KEY=hush # comment' > .env; printf '%s\n' .env data runs .venv > .gitignore";

#[test]
fn run_names_what_stays_behind_until_init_has_asked_about_each() {
    let mut user = Author::new();
    user.variables =
        [("TZ", "Asia/Tokyo"), ("CFLAGS", "-O3")].map(|(name, value)| (name.into(), value.into())).into();
    let ran = user.exits(0, &format!("{PROJECT}; git init -q; grey init"));
    assert_has(&ran.errors, &["data/ (4 B)", "`!/data/` sends it", "--env-file .env"]);
    assert!(!ran.errors.contains(".venv"), "{ran:?}");
    user.says(0, "grey run -q true", "not sent: .env, data/, runs/, $CFLAGS, $TZ;");
    user.says(1, "grey run false", "not sent: .env, .git, data/, runs/");
    // When: a project of an earlier release is set up again, on a terminal.
    user.exits(0, "sed -i '/like_shell/d; s/^download_cache.*/env = { A = 1 }/' grey-project.toml");
    let mut terminal = Terminal::with(user.command("PYTHONPATH=$PWD:$PWD/sub grey init"));
    for (question, answer) in [
        ("like_shell = true", "y"),
        ("download_cache = true", "n"),
        ("data/", "YES"),
        ("runs/", "n"),
        ("TZ = \"Asia/Tokyo\"", "y"),
        ("PYTHONPATH = \".:./sub\"", "y"),
        ("CFLAGS", "n"),
    ] {
        assert_has(&terminal.read_until("decides later]"), &[question]);
        terminal.type_keys(format!("{answer}\n").as_bytes());
    }
    assert_eq!(terminal.finish().status, 0);
    user.prints(
        "cat .greyignore; grep -c -e 'shell = true' -e 'cache = false' grey-project.toml",
        "!/data/\n/runs/\n$CFLAGS\n2\n",
    );
    // Then: the secret travels only if the user asks for it, and no record has it.
    user.says(0, "grey run -q sh -c 'test -z $KEY'", "not sent: .env;");
    let check = "sh -c 'test ${#KEY} = 4 && cat data/a && echo $TZ'";
    for start in ["grey run -q --env-file .env", "cd sub; GREY_ENV_FILE=.env grey run -q"] {
        let ran =
            user.exits(0, &format!("{start} {}", check.replace("data/", "$(ls -d data ../data 2>&-)/")));
        assert_eq!((ran.text.as_str(), ran.errors.as_str()), ("row\nAsia/Tokyo\n", ""));
    }
    assert!(!user.exits(0, "grey task list --json; grey task status t4 --json").text.contains("hush"));
    user.says(0, "KEY=mine grey run -q --env-file .env true", "not the value of this shell");
    user.says(2, "echo 'A: 1' > bad.env; grey run --env-file bad.env true", "bad.env: line 1");
}

#[test]
fn task_keeps_its_changes_unasked_and_succeeds_if_they_do_not_fit() {
    let user = Author::new();
    let job = |task: &str| user.write("job.toml", &format!("version = 2\n[[task]]\nproject = '.'\n{task}"));
    job("command = ['sh', '-c', 'echo fit > model']");
    user.prints(
        "grey submit job.toml --wait >&2; grey task result t1 --results ../a >&2; cat ../a/model",
        "fit\n",
    );
    // Naming an output does not lower the limit, unless a quota would have to reserve more.
    let limit = "grey run --project . --out big --results ../b truncate -s 70M big";
    user.exits(0, limit);
    user.exits(0, "grey tenant quota default --max-storage 1GiB");
    let ran = user.home.tries(&format!("cd app; {limit}"));
    assert!(ran.status != 0 && ran.errors.contains("64 MiB"), "{ran:?}");
    job("command = ['sh', '-c', 'truncate -s 70M big; echo 1 > small; mkdir ~/.hidden; echo 1 > ~/plot']");
    let ran = user.exits(0, "grey submit -q job.toml --wait");
    assert_has(&ran.errors, &["`big`", "~/plot"]);
    assert!(!ran.errors.contains("hidden"), "{ran:?}");
}
