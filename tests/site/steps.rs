//! The steps of a Slurm job: their layout, their streams, their end, and PMI.

use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::shell::with_slurm_commands;
use grey_testkit::{Home, wait_until};

pub(super) fn two_workers() -> TestCluster {
    let cluster = TestCluster::founded(1);
    ["w1", "w2"].iter().for_each(|name| cluster.start_worker(name));
    wait_until("the workers are there", || cluster.workers() == 2);
    cluster
}

/// A script that runs `body` as a job, and prints its log. `ask` speaks PMI, and `fails` prints the first error of a
/// step that has to fail.
fn job(options: &str, body: &str) -> String {
    let functions = r#"
        ask() { echo "cmd=$*" >&$PMI_FD; read -r said <&$PMI_FD; }; export -f ask
        fails() { srun "$@" 2>errors && echo succeeded; sed -E 's/srun: (error: )?([^ ]*: task)?//; s/[;,].*//; q' errors; }"#;
    format!(
        "sbatch -Q -W -t2 -o log {options} <<'END' || true\n#!/bin/bash\n{functions}\n{body}\nEND\ncat log"
    )
}

fn locally(body: &str) -> Vec<String> {
    let home = Home::new();
    let log = with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), &job("", body));
    log.lines().map(|line| line.trim().to_owned()).collect()
}

#[test]
fn ranks_lie_on_named_nodes_and_find_each_other_through_pmi() {
    let body = r#"
        for options in -n3 '-n3 -m cyclic' '-n5 -m plane=2' '-n1 -w w2' '-w w2' '-x w1'; do
            srun -O -l $options printenv SLURMD_NODENAME | sort | cut -c4- | xargs
        done
        # Nobody reads the input, which must not hold up the responses.
        srun -O -l -n3 bash -c 'ask init pmi_version=1; ask put key=k$PMI_RANK value=from $SLURMD_NODENAME; ask barrier_in
            for key in k$(((PMI_RANK + 1) % PMI_SIZE)) PMI_process_mapping; do ask get key=$key; all+=${said#*value=}; done
            ask finalize; echo $all' </dev/zero | sort"#;
    let cluster = two_workers();
    let log = with_slurm_commands(&mut cluster.command_of(Path::new("bash"), &[]), &job("-N2", body));
    let expected = [
        "w1 w1 w2",
        "w1 w2 w1",
        "w1 w1 w2 w2 w1",
        "w2",
        "w1 w2",
        "w2",
        "0: from w1(vector,(0,1,2),(1,1,1))",
        "1: from w2(vector,(0,1,2),(1,1,1))",
        "2: from w1(vector,(0,1,2),(1,1,1))",
    ];
    assert_eq!(log.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn step_fails_when_its_mpi_program_cannot_finish() {
    let body = r#"
        second() { fails -O -n2 bash -c "if [ \$PMI_RANK = 0 ]; then ask init; ask barrier_in; else $1; fi"; }
        second 'ask init; ask abort exitcode=0'
        second 'ask init'
        second true
        second 'printf "\xff\xff\xff\xff" | { exec 3<>/dev/tcp/127.0.0.1/${PMIX_SERVER_URI21##*:}; cat >&3; cat <&3; }'
        grep -o 'with mpirun' errors
        fails --mpi=pmi2 bash -c 'ask init'
        fails --mpi=pmix true
        srun -O -n2 --mpi=none sh -c 'printf "$PMI_FD"'"#;
    let expected = [
        "1: aborted the MPI program with code 0",
        "1: left the MPI program without MPI_Finalize",
        "0: waits for task 1",
        "1: needs PMIx",
        "with mpirun",
        "0: left the MPI program without MPI_Finalize",
        "`--mpi=pmix` is not supported: srun has none and pmi2",
        "srun: note: with --mpi=none, an MPI program runs as 2 separate programs of 1 rank",
    ];
    assert_eq!(locally(body), expected);
}

#[test]
fn srun_reads_its_options_as_slurm_does() {
    let body = r#"
        fails -O -n2 --wait=1 sh -c '[ $SLURM_PROCID = 0 ] || sleep 600'
        fails -n1 echo a : -n1 echo b
        echo typed | srun -O -n2 -l --input=1 -o - cat
        srun -O -n2 -E -o 1 sh -c 'echo $SLURM_PROCID $SLURM_TASKS_PER_NODE $SLURM_STEP_NUM_TASKS'
        srun --external-launcher --no-kill --quit-on-interrupt --accel-bind=g -o file -e - sh -c 'echo error >&2'
        srun bash -c 'echo late > >(sleep 0.3; cat)'
        (umask 057; srun sh -c umask); SLURM_HOSTFILE=hosts fails true; fails -D /missing true
        mkfifo held; srun cat held & fails -I0 true 3>held; wait"#;
    let expected = [
        "First task exited 1s ago",
        "`:` is not supported: Grey has no heterogeneous steps",
        "1: typed",
        "1 1 2",
        "error",
        "late",
        "0057",
        "SLURM_HOSTFILE is not supported: unset it",
        "0: cannot enter the directory /missing: No such file or directory (os error 2)",
        "Unable to create step: Requested nodes are busy",
    ];
    assert_eq!(locally(body), expected);
}

#[test]
fn step_waits_for_the_memory_of_another_one() {
    let body = r"
        mkfifo begun; srun -O --mem=200 sh -c 'echo >begun; exec sleep 100' & read <begun
        srun -O -I --mem=100 echo fits; fails -O -I --mem=101 true";
    let home = Home::new();
    let log = with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), &job("--mem=300", body));
    assert!(log.starts_with("fits\nUnable to create step: Requested nodes are busy\n"), "{log}");
}

#[test]
fn cancelled_job_is_completing_until_it_has_stopped() {
    let script = r#"
        mkfifo begun go
        for options in '' -a7; do
            id=$(sbatch --parsable $options --wrap 'trap "read _ <go; exit" TERM; echo >begun; while :; do sleep 0.05; done')
            read <begun; scancel $id
            squeue -h -o %T; sacct -nXP -o State -j $id
            echo >go; while squeue -h | grep -q .; do sleep 0.05; done
        done"#;
    let home = Home::new();
    let log = with_slurm_commands(&mut home.command_of(Path::new("bash"), &[]), script);
    assert_eq!(log, "COMPLETING\nCANCELLED by owner\n".repeat(2));
}

#[test]
fn each_process_gets_its_own_id_and_reports_a_program_that_cannot_start() {
    let body = r#"
        echo 'grep -z ^SLURM_TASK_PID= /proc/$$/environ | tr -d "\0" | grep -cx SLURM_TASK_PID=$$' >check
        . ./check
        srun ./check 2>said || echo $? $(grep -o 'execve.*denied' said)
        chmod +x check; srun -O -n2 ./check
        srun -e errors missing 2>/dev/null || echo $? $(grep -o 'execve.*directory' errors)
        # The name is longer than a pipe holds.
        srun $(printf %0100000d 0) 2>said || echo $? $(grep -o 'File name too long' said)"#;
    let expected = [
        "1",
        "2 execve(): ./check: Permission denied",
        "1",
        "1",
        "2 execve(): missing: No such file or directory",
        "2 File name too long",
    ];
    assert_eq!(locally(body), expected);
}
