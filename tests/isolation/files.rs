//! Outputs that lead elsewhere, and processes that try to stay.

use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::{processes_with, wait_until};

use super::machine::as_each_user;

#[test]
fn outputs_that_lead_elsewhere_are_left_out_with_their_reason() {
    as_each_user(|machine| {
        let secret = machine.file("secret", b"private").display().to_string();
        let script = format!(
            "cd $GREY_OUT; echo mine >kept; ln -s {secret} symlink; ln -s /etc/passwd other-symlink; mkfifo fifo; \
             echo odd >\"$(printf 'odd \\n name')\"; ln /usr/bin/env hardlink 2>/dev/null && echo linked; \
             (while :; do rm -f swapped; ln -s {secret} swapped; rm -f swapped; echo mine >swapped; done) & sleep 0.2"
        );
        let to = machine.path("results").display().to_string();
        let ran = machine.run(&["--out", "*", "--timeout", "3s", "--results", &to], &script);
        assert_eq!((ran.status, ran.text.as_str()), (125, ""), "{}", ran.errors);
        let mut taken: Vec<String> = std::fs::read_dir(&to)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name != "swapped")
            .collect();
        taken.sort();
        assert_eq!(taken, ["kept", "odd \n name"]);
        for name in ["kept", "swapped"] {
            let content = std::fs::read_to_string(format!("{to}/{name}")).unwrap_or("mine\n".to_owned());
            assert!(["mine\n", ""].contains(&content.as_str()), "{name}: {content}");
        }
        for part in ["symbolic link", "named pipe"] {
            assert!(ran.errors.contains(part), "{part}: {}", ran.errors);
        }
    });
}

#[test]
fn no_process_outlives_its_attempt() {
    as_each_user(|machine| {
        let mark = format!("{}.{}", 200_000 + std::process::id(), machine.who() as u8);
        // A daemon in a session of its own, and a child that holds standard output.
        let begun = Instant::now();
        let ran = machine.run(&[], &format!("(setsid sh -c 'sleep {mark} &' &) ; sleep {mark} & echo over"));
        assert_eq!((ran.status, ran.text.as_str()), (0, "over\n"), "{}", ran.errors);
        assert!(begun.elapsed() < Duration::from_secs(60), "it waited for a child");
        assert!(processes_with(&mark).is_empty());
        // A task that ignores SIGTERM ends after its grace period.
        let script = format!("trap '' TERM; while :; do sleep {mark}; done");
        let ran = machine.run(&["--timeout", "1s", "--stop-grace", "200ms"], &script);
        assert_eq!(ran.status, 124, "{}", ran.errors);
        assert!(processes_with(&mark).is_empty());
    });
}

#[test]
fn nothing_survives_a_killed_cluster() {
    as_each_user(|machine| {
        let mark = format!("{}.{}", 300_000 + std::process::id(), machine.who() as u8);
        machine.submit("", &[format!("command = ['sleep', '{mark}']")]);
        wait_until("it runs", || !processes_with(&format!("sleep\0{mark}")).is_empty());
        machine.kill_9();
        wait_until("it is gone", || processes_with(&format!("sleep\0{mark}")).is_empty());
        // The next process removes what is left, and runs tasks again.
        assert_eq!(machine.run(&[], "true").status, 0);
    });
}
