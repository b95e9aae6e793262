//! Secrets of tasks, as variables and as files in memory.

use grey_agent::{Execution, Executor, SecretValues};
use grey_core::Outcome;

use crate::Test;
use crate::full;
use crate::outlive::LONG_MS;
use crate::rig::{LEVELS, Rig, execution, fresh_attempt, script, text};

pub(crate) const TESTS: &[Test] = &[
    ("secrets_reach_a_task_in_memory_at_every_level", reach_a_task_in_memory_at_every_level),
    ("secrets_of_a_stopped_task_are_gone", of_a_stopped_task_are_gone),
];

/// Distinctive, so that a search for it finds nothing else.
const VALUE: &str = "b1946ac9-secret";

fn with_secrets(mut execution: Execution) -> Execution {
    execution.secrets = SecretValues {
        variables: vec![("PASSWORD".to_owned(), VALUE.into())],
        files: vec![("tls.key".to_owned(), VALUE.into()), ("long".to_owned(), vec![b'x'; 64 * 1024])],
    };
    execution
}

/// Prints the variable, the file, modes that only the owner has, and the size of the other file.
const USE: &str = "echo $PASSWORD; cat $GREY_SECRETS/tls.key; echo; stat -L -c %a $GREY_SECRETS/tls.key; \
     wc -c <$GREY_SECRETS/long; grep -rl b1946ac9 . $TMPDIR $GREY_OUT; ls $GREY_SECRETS | wc -l";

fn uses_them(rig: &Rig, execution: Execution) {
    let executed = rig.run_execution(with_secrets(execution));
    assert_eq!(executed.outcome, Outcome::Exited(0), "{executed:?}");
    assert_eq!(text(&executed.stdout), format!("{VALUE}\n{VALUE}\n400\n65536\n2\n"), "{executed:?}");
    rig.executor.release(executed.attempt);
    assert!(!rig.directory(executed.attempt).exists());
}

fn reach_a_task_in_memory_at_every_level() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        uses_them(&rig, execution(fresh_attempt(), script(USE)));
        // A task without secrets has no such directory.
        let plain = rig.run(script("echo ${GREY_SECRETS-none}; ls $GREY_OUT/.. | grep -c secrets"));
        assert_eq!(text(&plain.stdout), "none\n0\n");
    }
    if let Some(rig) = full::rig() {
        uses_them(&rig, execution(fresh_attempt(), full::full(script(USE))));
    }
}

fn of_a_stopped_task_are_gone() {
    for level in LEVELS {
        let rig = Rig::with(level, 4);
        let mut spec = script("exec sleep 600");
        spec.timeout_ms = LONG_MS;
        let attempt = fresh_attempt();
        rig.executor.start(with_secrets(execution(attempt, spec)));
        rig.expect_started(attempt);
        // Other processes see no content in the directory, not even while the task runs.
        let directory = rig.directory(attempt).join("secrets");
        let on_disk = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap());
        assert!(on_disk.into_iter().all(|entry| entry.file_type().unwrap().is_symlink()));
        rig.executor.stop(attempt, grey_agent::StopReason::Cancelled);
        assert_eq!(rig.expect_finished().outcome, Outcome::Cancelled);
        let left = std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
        assert!(left.into_iter().all(|path| std::fs::read(path).is_err()));
        rig.executor.release(attempt);
        assert!(!directory.exists());
    }
}
