//! Slurm's commands, from a shell.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::python::installed;
use grey_testkit::shell::{bash, with_slurm_commands};
use grey_testkit::slurm::Slurm;
use grey_testkit::{Home, wait_until};

fn on(home: &Home, script: &str) -> String {
    with_slurm_commands(
        home.command_of(Path::new("bash"), &[]).env("GREY_WORKER_LABELS", "partition=batch"),
        script,
    )
}

fn on_cluster(cluster: &TestCluster, script: &str) -> String {
    with_slurm_commands(&mut cluster.command_of(Path::new("bash"), &[]), script)
}

#[test]
fn commands_answer_as_those_of_slurm() {
    let Some(slurm) = Slurm::start() else { return };
    let (script, theirs) = (include_str!("slurm/compared.sh"), Home::new());
    let expected =
        bash(theirs.command_of(Path::new("bash"), &[]).env("SLURM_CONF", slurm.configuration()), script);
    let ours = on(&Home::new(), script);
    for (our_line, their_line) in ours.lines().zip(expected.lines()) {
        assert_eq!(our_line, their_line, "Grey's line is left, and Slurm's right. Grey printed:\n{ours}");
    }
    assert_eq!(ours, expected);
    assert!(ours.contains("slurm-ID_7.out:7 of"), "{ours}");
}

#[test]
fn sacct_has_the_columns_of_its_manual_and_each_element_a_proof() {
    let script = r#"
        sbatch -Q --wait -J 'a long name' -a 0,2 --wrap 'exit $SLURM_ARRAY_TASK_ID' || echo "sbatch $?"
        sbatch -Q --wait -d afterok:1 --wrap true || echo "sbatch $?"
        sacct -S now-1day
        sacct -X --parsable2 --clusters all -n --format=JobIdRaw,State -S now-1hour -E now --name 'a long name'
        sacct -p -o jobid,state%20 --job 1_2 -j 3 -X
        grey task proof t2 >proof.json && grey verify proof.json | tail -1"#;
    let expected = [
        "sbatch 2",
        "sbatch 1",
        "JobID           JobName  Partition    Account  AllocCPUS      State ExitCode ",
        "------------ ---------- ---------- ---------- ---------- ---------- -------- ",
        "1_0          a long na+        all    default          1  COMPLETED      0:0 ",
        "1_0.batch         batch               default          1  COMPLETED      0:0 ",
        "1_2          a long na+        all    default          1     FAILED      2:0 ",
        "1_2.batch         batch               default          1     FAILED      2:0 ",
        "3                  wrap        all    default          1  CANCELLED      0:0 ",
        "1|COMPLETED",
        "2|FAILED",
        "JobID|State|",
        "1_2|FAILED|",
        "3|CANCELLED|",
        "The proof holds, under a local root. But the task did not succeed.",
    ];
    assert_eq!(on(&Home::new(), script).lines().collect::<Vec<_>>(), expected);
}

#[test]
fn sbatch_names_all_refused_options_and_reads_scripts_from_windows() {
    let script = r#"
        printf '#!/bin/sh\n#SBATCH --begin=noon\n#SBATCH --mem=1.5G\n' | sbatch --hold 2>&1 || echo refused
        printf '\xef\xbb\xbf#!/bin/sh\r\n#SBATCH --mail-user=a -o logs/out\r\necho fine\r\n' | sbatch --wait 2>&1
        cat logs/out
        sbatch -d afterok:99 --wrap true 2>&1 || true
        sbatch --wait -D /missing --wrap true 2>&1 || scancel -u '' 2>&1 || grey slurm install bin
        mkdir other && touch other/srun && grey slurm install other 2>&1 || ls other"#;
    let said = on(&Home::new(), script);
    for part in [
        "line 2: `--begin=noon` is not",
        "line 3: `--mem=1.5G` is invalid",
        "`--hold` is not",
        "ignores --mail-user",
        "job 1\nfine\n",
        "/missing cannot be entered",
        "not empty",
        "there is no job 99",
        "is another program",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[test]
fn job_is_warned_and_requeued_from_inside_and_outside_until_it_times_out() {
    let script = r#"
        cat >job.sh <<'END'
#!/bin/bash
#SBATCH -o log --open-mode=append
trap 'scontrol requeue $SLURM_JOB_ID' USR2
echo "start ${SLURM_RESTART_COUNT:-0}"
sleep 600 & while :; do wait; done
END
        runs() { grep -q "start $1" log && [ "$(squeue -ho %t)" = R ]; }
        sbatch -Q job.sh
        await runs 0; scontrol requeue 1
        await runs 1; scancel -b -s USR2 1
        await runs 2; grey task timeout t1 1ms >/dev/null
        grey task wait t1 >/dev/null || sacct -nP -j 1 -o state
        grep -c 'DUE TO JOB REQUEUE' log
        sbatch -Q -o step --signal=USR2@3000 -t 60 --wrap 'srun sh -c "trap \"echo warned; exit 0\" USR2; echo set; sleep 600 & wait"'
        await grep -q set step; grey task timeout t2 50m >/dev/null; grey task wait t2 >/dev/null; cat step"#;
    assert_eq!(on(&Home::new(), script), "TIMEOUT\nCANCELLED\n1\nset\nwarned\n");
}

#[test]
fn steps_wait_for_the_processors_of_their_job() {
    let script = r#"
        sbatch -Q --wait -o log --wrap 'for n in 1 2 3 4 5 6; do
            srun -n1 --exclusive sh -c "mkdir lock && sleep 0.1 && rmdir lock && echo alone" &
        done; wait; srun head -c 5000000 /dev/zero | srun --overlap wc -c'
        uniq -c log | xargs"#;
    assert_eq!(on(&Home::new(), script), "6 alone 1 5000000\n");
}

#[test]
fn nodes_are_a_gang_whose_environment_has_no_token_and_reaches_no_disk() {
    let cluster = TestCluster::founded(1);
    ["w1", "w2"].iter().for_each(|name| cluster.start_worker(name));
    wait_until("the workers are there", || cluster.workers() == 2);
    cluster.ok(&["tenant", "create", "lab"]);
    let script = r#"
        GREY_TOKEN=$(grey -q token create ada --role submitter --tenant lab)
        export COPY="Bearer $GREY_TOKEN" PASSWORD=correct-horse-$$
        cat >job.sh <<'END'
#!/bin/bash
#SBATCH -N2 -n3 --exclusive -a 4-5 -o %a.log -A lab
[ -n "$SLURM_RESTART_COUNT" ] || { srun -r1 -N1 -n1 scontrol requeue $SLURM_JOB_ID; sleep 600; }
echo $SLURM_ARRAY_JOB_ID $SLURM_JOB_ID $SLURM_TASKS_PER_NODE $(scontrol show hostnames | wc -l)
srun -l sh -c 'echo $SLURM_NODEID $SLURM_LOCALID $GREY_TASK ${PASSWORD%%-*}$COPY$GREY_TOKEN' | sort
END
        sbatch -Q --wait job.sh
        cat 5.log
        sacct -nXP -j 1 -o jobid,account,nnodes,state; sinfo -ho '%P %D %N'; sacctmgr -n list user
        grep -rl "$PASSWORD" s1 w1 w2 || true"#;
    let expected = "1 3 2,1 2\n0: 0 0 t3 correct\n1: 0 1 t3 correct\n2: 1 0 t4 correct\n\
                    1_4|lab|2|COMPLETED\n1_5|lab|2|COMPLETED\nall* 2 w[1-2]\nlab\n";
    assert_eq!(on_cluster(&cluster, script), expected);
}

#[test]
fn job_at_the_level_full_runs_only_in_a_granted_mount() {
    // A task has its own /tmp, so a mount cannot keep a path there.
    let (cluster, shared) = (TestCluster::founded(1), tempfile::tempdir_in("/var/tmp").unwrap());
    std::fs::set_permissions(&shared, PermissionsExt::from_mode(0o777)).unwrap();
    let table = format!(
        "[worker.mounts]\nhome = {{ path = {:?}, writable = true, tenants = ['lab'] }}\n",
        shared.path()
    );
    std::fs::write(cluster.path("worker.toml"), table).unwrap();
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.args(["--config", "worker.toml"]);
    cluster.spawn("w1", worker);
    if !cluster.isolates_fully() {
        return;
    }
    let script = r#"
        { grey cluster isolation full; grey tenant create lab; grey tenant create other; } >/dev/null
        sbatch -Q --wait -A lab -o log --open-mode=append <<'END'
#!/bin/sh
[ -n "$SLURM_RESTART_COUNT" ] || { scontrol requeue $SLURM_JOB_ID; sleep 600; }
srun sh -c 'test -e /etc/shadow || echo confined'
END
        grep -x confined log || cat log
        sbatch --wait -A other --wrap true 2>&1 | grep -o 'must lie in a mount'"#;
    assert_eq!(
        on_cluster(&cluster, &format!("cd {:?}\n{script}", shared.path())),
        "confined\nmust lie in a mount\n"
    );
}

#[test]
fn submitit_maps_and_reports_a_failure() {
    let Some(packages) = installed(&["submitit==1.5.4"]) else { return };
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/slurm/with_submitit.py");
    assert_eq!(
        on(&Home::new(), &format!("PYTHONPATH={packages:?} python3 {program:?}")),
        "[0, 1, 4]\nFAILED\n"
    );
}
