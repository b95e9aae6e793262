//! `salloc` and `srun --pty`, at a pseudo-terminal.

use std::path::Path;
use std::process::Command;

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::shell::with_slurm_commands;
use grey_testkit::terminal::Terminal;

use super::steps::two_workers;

/// Has `setsid` run a command line with a controlling terminal, so that Ctrl-C and a hang-up are signals.
fn at_terminal(mut setsid: Command, line: &str) -> Terminal {
    setsid
        .args(["--ctty", "sh", "-c", &format!("exec bin/{line}")])
        .env("SHELL", "/bin/sh")
        .env("PS1", "ready> ");
    Terminal::with(setsid)
}

#[test]
fn salloc_gives_a_shell_whose_steps_have_terminals_on_any_node() {
    let cluster = two_workers();
    let shell = |script| with_slurm_commands(&mut cluster.command_of(Path::new("bash"), &[]), script);
    let script = "echo in | salloc -N2 sh -c 'srun -l cat | sort; exit 4' || echo $?";
    assert_eq!(shell(script), "0: in\n1: in\n4\n");

    let mut terminal = at_terminal(cluster.command_of(Path::new("setsid"), &[]), "salloc -N2");
    assert!(terminal.read_until("ready> ").contains("runs on the first node"));
    terminal.type_keys(b"srun true & wait $!; echo background $?\n");
    terminal.read_until("background 0");
    terminal.resize(101, 31);
    terminal.type_keys(
        b"srun -n1 -w w2 --pty sh -c 'echo $SLURMD_NODENAME $(stty size); exec cat'; echo status $?\n",
    );
    terminal.read_until("w2 31 101");
    terminal.type_keys(b"\x03");
    terminal.read_until("status 130");
    terminal.type_keys(b"exit 7\n");
    terminal.read_until("Relinquishing job allocation");
    assert!(terminal.echoes_after_end(7));
    assert_eq!(shell("squeue -h"), "");
}

#[test]
fn interrupt_while_waiting_and_hang_up_free_the_allocation() {
    let home = Home::new();
    let shell = |script| with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), script);
    let open = |line| at_terminal(home.command_of(Path::new("setsid"), &[]), line);
    assert_eq!(shell("squeue -h"), "");
    let mut first = open("srun --exclusive --pty sh");
    first.read_until("ready> ");
    let mut second = open("salloc");
    second.read_until("job 2 queued and waiting");
    second.type_keys(b"\x03");
    second.read_until("Job allocation 2 has been revoked");
    assert_eq!(second.finish().status, 1);
    assert_eq!(first.close().status, 1);
    // A shell that ignored its stop would hold the worker for 30 s.
    assert_eq!(
        shell("sacct -nXP -o state; salloc --exclusive -I25 echo free"),
        "CANCELLED by owner\nCANCELLED by owner\nfree\n"
    );
    let mut third = open("srun tr a-z A-Z");
    third.type_keys(b"typed\n\x04");
    third.read_until("TYPED");
    assert_eq!(third.finish().status, 0);
}

#[test]
fn srun_passes_on_input_that_begins_after_its_job_and_needs_no_end_of_it() {
    let script = r#"
        after() { until [ -e $1 ]; do sleep 0.1; done; }
        { after begun; seq 100000; } | srun sh -c 'touch begun; wc -l; ! env | grep ^RUNNER_'
        after finished | { srun echo silent; touch finished; }"#;
    let home = Home::new();
    assert_eq!(with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), script), "100000\nsilent\n");
}
