//! `sbatch` and the commands of the queue, with the habits of a site.

use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::accounts::{ADA, BOB, LAB, Site};
use grey_testkit::shell::with_slurm_commands;
use grey_testkit::user::assert_has;
use grey_testkit::{Home, wait_until};

fn locally(script: &str) -> String {
    let home = Home::new();
    with_slurm_commands(home.command_of(Path::new("bash"), &[]).env("GREY_WORKER_CPUS", "2"), script)
}

#[test]
fn jobs_get_the_nodes_partitions_and_accounts_that_they_name() {
    let Some(site) = Site::with_workers(0) else { return };
    site.start_worker("w1", &["--cpus=2", "--label=intel=true"]);
    site.start_worker("w2", &["--cpus=2", "--label=amd=true"]);
    wait_until("the workers are there", || site.cluster.workers() == 2);
    site.operate(&["partition", "set", "short", "--workers=w2", "--max-timeout=30m"]);
    site.operate(&["tenant", "aliases", LAB, "Proj_A.1"]);
    let run = |person, script| with_slurm_commands(&mut site.command(person, &["bash"]), script);
    let script = r#"
        job() { sbatch -QW -o log "$@" --wrap 'echo $SLURM_NODELIST $SLURM_TASKS_PER_NODE $SLURM_JOB_CPUS_PER_NODE'; }
        job -N2 -n3; cat log
        job -w w2 -N2 --exclusive; cat log
        echo 'w2 # the second' >nodes
        job -F nodes; job -x w1 -p short,all -t 60; job -C 'arm|amd'; USER=laptop job -p short -A PROJ_a.1
        USER=laptop sacct -nXP -A Proj_A.1 -o user,account,partition,timelimit,nodelist,ncpus
        sinfo -ho '%P %l %p %N'; sacctmgr -n list account"#;
    let expected = "w[1-2] 2,1 2,1\nw[1-2] 2(x2) 2(x2)\n\
        ada|lab|all|UNLIMITED|w[1-2]|3\nada|lab|all|UNLIMITED|w[1-2]|4\nada|lab|all|UNLIMITED|w2|1\n\
        ada|lab|all|01:00:00|w2|1\nada|lab|all|UNLIMITED|w2|1\nada|proj_a.1|short|00:30:00|w2|1\n\
        all* 30-00:00:00 1 w[1-2]\nshort 30:00 1 w2\nproj_a.1\nlab\n";
    assert_eq!(run(ADA, script), expected);

    let script = r#"
        for options in '-p shrt' '-p short -t 31' '-x w9' '-w w1 -p short' '-A other' -N3; do
            sbatch $options --wrap true 2>&1 || true
        done"#;
    let parts = [
        "shrt; the partitions are all, short",
        "short allows 00:30:00",
        "Invalid node name specified: w9",
        "short has no worker with 1 CPU(s), --nodelist=w1",
        "Invalid account",
        "waits for a new worker: the partition all has fewer than 3 workers",
    ];
    assert_has(&run(ADA, script), &parts);
    let script = format!("scancel -n wrap; squeue -h --me; squeue -h --start -u {} -o '%i %u %t'", ADA.uid);
    assert_eq!(run(BOB, &script), "9 ada PD\n");
    assert_has(
        &run(ADA, "squeue --json; scancel -v -n wrap 2>&1"),
        &["\"node_count\": 3", "scancel: Terminating job 9\n"],
    );
}

#[test]
fn script_gets_the_limits_of_sbatch_and_a_login_beneath_exported_variables() {
    let script = r#"
        sinfo >/dev/null # starts the worker, which must not inherit the limits
        export HOME=$PWD SHELL=/bin/bash OTHER=1
        echo 'echo welcome; sleep 600 & module() { echo "$@"; }; export -f module; export A=login B=login' >.bash_profile
        printf '#!/bin/bash\nmodule $A $B $OTHER; ulimit -s; ulimit -Sn 300; srun /bin/sh -c "ulimit -n"' >job.sh
        ulimit -Ss 7000; ulimit -Sn 400
        sbatch -QW -o log --export=A=own job.sh; cat log
        sbatch -QW -o log --propagate=NOFILE --wrap 'ulimit -n; [ $(ulimit -s) != 7000 ]'; cat log
        echo exit >.bash_profile
        sbatch -QW -o log --get-user-env job.sh || grep -o 'cannot get the login environment' log"#;
    assert_eq!(locally(script), "own login\n7000\n300\n400\ncannot get the login environment\n");
}

#[test]
fn limit_above_the_hard_one_of_the_worker_is_capped_and_reported() {
    let script = r#"
        (ulimit -s 9000; sinfo >/dev/null) # starts the worker
        ulimit -Ss 10000
        sbatch -QW -o log --wrap 'ulimit -s'; cat log"#;
    let warning = "Can't propagate RLIMIT_STACK of 10240000: the hard limit here is 9216000";
    assert_eq!(locally(script), format!("slurmstepd: error: {warning}\n9000\n"));
}

#[test]
fn unwritable_log_and_shared_nodes_are_explained() {
    let script = r#"
        mkdir taken; sbatch -QW -o taken --wrap true 2>&1 || scontrol show job 1
        sbatch -W -N2 -o log --wrap 'echo "names: $(scontrol show hostnames | sort -u | wc -l) $OMPI_MCA_btl $TMPDIR"' 2>&1; cat log
        squeue --steps 2>&1 || sacct -lP -j 1"#;
    let parts = [
        "job 1 ended as FAILED: cannot open /",
        "Reason=JobLaunchFailure",
        "SystemComment=cannot open /",
        "taken: Is a directory",
        "the 2 nodes of the job may share a worker",
        "names: 2 self,tcp /tmp\n",
        "`--steps` is not supported",
        "JobID|JobIDRaw|JobName|Partition|MaxVMSize|MaxVMSizeNode|",
    ];
    assert_has(&locally(script), &parts);
}

#[test]
fn singletons_of_the_same_moment_run_one_after_another() {
    let script = r#"
        sinfo >/dev/null
        for n in 1 2 3 4; do
            sbatch -Q -d singleton --wrap 'echo start >>log; until [ -e go ]; do sleep 0.1; done; echo end >>log' &
        done; wait
        squeue -ho %r | grep -c Dependency
        touch go; sbatch -QW -d singleton --wrap true; xargs <log"#;
    assert_eq!(locally(script), "3\nstart end start end start end start end\n");
}

#[test]
fn srun_and_salloc_take_options_from_variables_unless_a_flag_is_given() {
    let script = r#"
        SLURM_LABELIO=1 SLURM_TIMELIMIT=5 SLURM_NTASKS=99999 srun -n1 squeue -ho %l </dev/null
        SALLOC_TIMELIMIT=7 salloc -Q squeue -ho %l </dev/null"#;
    assert_eq!(locally(script), "0: 5:00\n7:00\n");
}
