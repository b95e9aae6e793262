//! A real Slurm that lends its machines to Grey.

use std::time::Instant;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::slurm::Slurm;
use grey_testkit::{grey_binary, wait_until};

#[test]
fn job_on_a_cluster_without_workers_runs_in_allocations_that_are_given_back() {
    let Some(slurm) = Slurm::start() else { return };
    let cluster = TestCluster::founded(1);
    let pool = "name = 'batch'\ncpus = 1\nmemory = '1GiB'\nmax = 2\nidle = '3s'\ntime = '10m'\nslurm = ['--partition=batch']";
    std::fs::write(
        cluster.path("pools.toml"),
        format!("[[pool]]\n{pool}\nworker = ['{}', 'worker']", grey_binary()),
    )
    .unwrap();
    let mut autoscaler = cluster.command(&["autoscale", "--config", "pools.toml"]);
    autoscaler.env("SLURM_CONF", slurm.configuration());
    std::fs::write(cluster.path("job.toml"), "version = 1\n[[task]]\ncommand = ['true']\ncpu = 1\ncount = 2")
        .unwrap();
    cluster.ok(&["submit", "job.toml"]);
    cluster.spawn("autoscaler", autoscaler);
    let states = || slurm.run(&["squeue", "--noheader", "--states=all", "--format=%T"]).text;
    wait_until("an allocation runs", || states().contains("RUNNING"));
    let started = Instant::now();
    cluster.ok(&["task", "wait", "t1"]);
    println!("the task has ended {:?} after the start of its allocation", started.elapsed());
    wait_until("both machines are stopped", || cluster.said("autoscaler").matches("is stopped").count() == 2);
    wait_until("Slurm has its allocations back", || slurm.run(&["squeue", "--noheader"]).text.is_empty());
    assert_eq!((states().lines().count(), cluster.rows(&["node", "list"]).len()), (2, 1));
}
