//! The directory `~/.cache`, which workers keep.

use super::machine::as_each_user;
use grey_testkit::RunsGrey;

/// Counts its runs in the cache, which it reaches by both of its names.
const COUNT: &str = "mkdir -p ~/.cache; echo >> ~/.cache/runs; wc -l < ${XDG_CACHE_HOME:-$HOME/.cache}/runs";

#[test]
fn downloads_stay_at_each_level_until_a_purge_and_never_reach_a_repeatable_task() {
    as_each_user(|machine| {
        let runs = |options: &[&str]| {
            machine.ok(&[&["run", "--download-cache"], options, &["sh", "-c", COUNT]].concat())
        };
        for (level, expected) in
            [("pid-namespace", "1\n"), ("limits", "2\n"), ("full", "1\n"), ("full", "2\n")]
        {
            assert_eq!(runs(&["--sandbox", level]), expected, "{level}");
        }
        machine.ok(&["job", "proof", "j5", "--bundle", "job.bundle"]);
        let verdict = machine.grey(&["verify", "job.bundle"]);
        assert!(verdict.status == 0 && verdict.text.contains("mount"), "{verdict:?}");
        for option in ["--cache=always", "--reproducible"] {
            assert_eq!(runs(&["--sandbox", "full", option]), "1\n", "{option}");
        }
        machine.ok(&["download-cache", "purge"]);
        assert_eq!([runs(&[]), runs(&["--sandbox", "full"])], ["1\n", "1\n"]);
        assert!(machine.run(&[], "false").errors.contains("--network internet"));
        assert!(!machine.run(&["--network", "none"], "false").errors.contains("--network internet"));
    });
}

#[test]
fn logins_do_not_outlive_their_task_and_downloads_do() {
    let log_in = "cd ~/.cache; mkdir -p huggingface/hub $(dirname $HF_TOKEN_PATH); echo model > huggingface/hub/model; \
                  echo private | tee huggingface/token huggingface/stored_tokens $HF_TOKEN_PATH";
    let read = "cat $(find ~/.cache/ -type f) $HF_TOKEN_PATH; echo ${HF_TOKEN_PATH#$HOME/}";
    as_each_user(|machine| {
        for level in ["limits", "full"] {
            let run =
                |script| machine.ok(&["run", "--download-cache", "--sandbox", level, "sh", "-c", script]);
            assert_eq!(run(log_in), "private\n", "{level}");
            assert_eq!(run(read), "model\n.huggingface/token\n", "{level}");
        }
        // The task has chosen where its login is.
        let chosen = ["run", "--download-cache", "-e", "HF_HOME=/data", "sh", "-c", "echo $HF_TOKEN_PATH"];
        assert_eq!(machine.ok(&chosen), "\n");
    });
}
