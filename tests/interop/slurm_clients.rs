//! Clients of Slurm, on Grey's commands. Their programs are in the folder `slurm`.

use std::path::Path;

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::python::installed;
use grey_testkit::shell::with_slurm_commands;

fn check(packages: &[&str], script: &str, expected: &str) {
    let Some(packages) = installed(packages) else { return };
    let home = Home::new();
    let mut shell = home.command_of(Path::new("bash"), &[]);
    shell
        .env("PYTHONPATH", packages)
        .env("PROGRAMS", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/slurm"));
    let script = format!("PATH=$PYTHONPATH/bin:$PATH\n{script}\nawait eval '! squeue -h | grep -q .'");
    assert_eq!(with_slurm_commands(&mut shell, &script), expected);
}

#[test]
fn submitit_maps_fails_and_requeues_at_the_time_limit() {
    check(
        &["submitit==1.5.4"],
        "timeout 600 python3 $PROGRAMS/with_submitit.py requeue",
        "[0, 1, 4]\nFAILED\n(2, '1')\n",
    );
}

#[test]
fn dask_computes_on_workers_in_jobs_and_ends_them() {
    check(
        &["dask-jobqueue==0.9.0"],
        "timeout 600 python3 $PROGRAMS/with_dask.py",
        "4950\nZeroDivisionError\n",
    );
}

#[test]
fn parsl_runs_apps_and_sees_a_failed_job() {
    check(&["parsl==2026.11.30"], "timeout 600 python3 $PROGRAMS/with_parsl.py", "[0, 1, 4]\nFAILED\n");
}

#[test]
fn snakemake_builds_a_workflow_and_reports_a_failed_rule() {
    let script = r#"
        build() { timeout 600 snakemake "$1" -s $PROGRAMS/Snakefile --executor slurm --jobs 2 --slurm-init-seconds-before-status-checks 2; }
        build total >&2; cat total
        build broken >log 2>&1 || grep -om1 "SLURM status is: 'FAILED'" log || cat log"#;
    check(
        &["snakemake-executor-plugin-slurm==2.8.0", "snakemake==9.27.2"],
        script,
        "1 in step 0\n2 in step 0\nSLURM status is: 'FAILED'\n",
    );
}

#[test]
fn snakemake_runs_as_a_job() {
    let script = r#"
        sbatch -QW -t 10 -o log --wrap 'snakemake total -s $PROGRAMS/Snakefile --executor slurm --jobs 2 --slurm-init-seconds-before-status-checks 2' || cat log
        cat total"#;
    check(
        &["snakemake-executor-plugin-slurm==2.8.0", "snakemake==9.27.2"],
        script,
        "1 in step 0\n2 in step 0\n",
    );
}
