//! Working directories, warnings, requeues, secret variables, and jobs that wait for a failure.

use std::path::Path;

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::shell::bash;

fn output(script: &str) -> String {
    bash(&mut Home::new().command_of(Path::new("bash"), &[]), script)
}

#[test]
fn task_starts_in_its_workdir_and_finds_its_inputs() {
    let script = r#"
        mkdir -p shared set; echo given >set/file
        grey run --workdir "$PWD/shared" --in set -- sh -c 'cp $GREY_INPUTS/set/file copy'; cat shared/copy
        grey run --workdir set --in set -- cat file
        grey run --workdir absent -- true 2>&1 | grep -om1 'among the inputs'"#;
    assert_eq!(output(script), "given\ngiven\namong the inputs\n");
}

#[test]
fn warned_task_requeues_itself_without_a_retry() {
    let script = r#"
        grey run --buffered --workdir "$PWD" --requeue --timeout 2h --warn-before 1h --warn-signal USR2 -- sh -c '
            trap "touch $GREY_REQUEUE; exit" USR2; touch ready; sleep 600 & wait' &
        await test -e ready
        grey task timeout t1 3601s >/dev/null
        await grey task result t1 --attempt 1 --json | grep -om1 'it was requeued'
        grey task cancel t1 >/dev/null || true; wait
        grey run --buffered --requeue -- sh -c 'echo $GREY_RESTARTS; [ $GREY_RESTARTS = 2 ] || touch $GREY_REQUEUE'"#;
    assert_eq!(output(script), "it was requeued\n2\n");
}

#[test]
fn secret_variables_outlast_a_new_key_and_a_restart_and_end_with_their_job() {
    let script = r#"
        printf 'version = 1\n[[task]]\ncommand = ["sleep", "600"]' | grey -q submit - >/dev/null
        printf 'version = 1\n[[task]]\ncommand = ["sh", "-c", "echo ${#KEY}"]\nsecret_env = { KEY = "correct horse" }' >job.toml
        for job in 2 3; do grey -q submit --after-failure j1 job.toml; done >/dev/null
        { grey job cancel j2; grey secret rekey; grey down; grey job cancel j1; grey job wait j3; } >/dev/null
        grey task logs t3
        grey job rerun --all j3 2>&1 | grep -o 'was deleted when its job finished'
        grey run --after-failure j3 -- true 2>&1 | grep -om1 'j3, which succeeded'
        grep -rl 'correct horse' "$GREY_DATA" || true"#;
    assert_eq!(output(script), "13\nwas deleted when its job finished\nj3, which succeeded\n");
}
