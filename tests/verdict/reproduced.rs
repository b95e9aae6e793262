//! Verdicts of re-executions in the proofs and bundles of a cluster. The shared cases change their lines.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::user::{User, assert_has};
use grey_testkit::wait_until;

const VERIFY: &str = "grey verify --root own-root.json";

fn cluster_of(owners: &[&str]) -> TestCluster {
    let cluster = TestCluster::founded(1);
    for owner in owners {
        let token = cluster.runs(&format!("grey cluster token --role worker --owner {owner}"));
        cluster.start_worker_with(&format!("w-{owner}"), token.trim());
    }
    wait_until("the workers have joined", || cluster.workers() == owners.len());
    cluster.runs("grey cluster root > own-root.json");
    cluster
}

/// Runs the task file, and returns its first task.
fn run(cluster: &TestCluster) -> String {
    cluster.submits("")["first_task"].as_str().unwrap().to_owned()
}

/// The commands that export the bundle of a task and verify it.
fn bundled(task: &str, options: &str) -> String {
    format!("grey task proof {task} --bundle job.bundle --commands; {VERIFY} job.bundle {options}")
}

#[test]
fn verdicts_count_owners_for_a_result_and_its_cache_hits_also_after_a_restart() {
    let cluster = cluster_of(&["ann", "bob", "cy"]);
    let job = "cache = true\n[[task]]\ncommand = ['echo', '1']\n";
    cluster.writes_job(job);
    let (origin, hit) = (run(&cluster), run(&cluster));
    assert_has(&cluster.fails(&bundled(&hit, "--reproduced 1")), &["1 from the cache", "0 other owner(s)"]);
    cluster.runs(&format!("grey task verify {origin} --wait"));
    assert_has(
        &cluster.runs(&bundled(&hit, "--reproduced 1")),
        &["1 reproduced", "at least 1 other owner(s)"],
    );
    assert_has(&cluster.fails(&bundled(&hit, "--reproduced 2")), &["1 other owner(s)"]);
    cluster.runs(&format!("grey task verify {hit} --workers 2 --wait"));
    cluster.kill_9("s1");
    cluster.start_server("s1");
    wait_until("the server answers", || cluster.try_json(&["task", "status", &hit]).is_some());
    let report = cluster.reads(&bundled(&origin, "--reproduced 2 --json"));
    let lists = ["owners", "reproduced_by"].map(|name| report["steps"][0][name].as_array().unwrap());
    let mut owners: Vec<_> = lists.into_iter().flatten().map(|owner| owner.as_str().unwrap()).collect();
    owners.sort_unstable();
    assert_eq!(owners, ["ann", "bob", "cy"]);

    // The verdicts meet `verify = "always"` without the proofs of the re-executions, which may have expired.
    cluster.writes_job(&format!("{job}verify = 'always'"));
    let cut = r#"zcat job.bundle | sed '/^{"task"/q'"#;
    cluster.runs(&format!("{cut} | {VERIFY} /dev/stdin --task-file job.toml --allow-partial"));
    let refused = cluster.fails(&format!(
        "{cut} | grep -v verdict | {VERIFY} /dev/stdin --task-file job.toml --allow-partial"
    ));
    assert_has(&refused, &["no other worker"]);

    // Released verifiers refuse unknown members.
    assert!(cluster.reads(&format!("grey task proof {hit} | tee proof.json"))["verdicts"].is_null());
    assert_has(&cluster.fails(&format!("{VERIFY} proof.json --reproduced 1")), &["needs a bundle"]);
}

#[test]
fn contradiction_of_a_cache_hit_is_in_every_export_of_its_result_and_of_its_reexecution() {
    let cluster = cluster_of(&["ann", "bob"]);
    cluster.writes_job("cache = true\n[[task]]\ncommand = ['sh', '-c', 'echo $GREY_TASK']");
    let [origin, hit, other_hit] = [(); 3].map(|()| run(&cluster));
    assert_has(
        &cluster.runs(&bundled(&other_hit, "--verbose")),
        &["1 from the cache", "its verdict can be left out"],
    );
    assert_has(&cluster.fails(&format!("grey task verify {hit} --wait")), &["not-reproducible"]);
    let status = cluster.reads(&format!("grey task status {hit} --json"));
    let check = status["verification"]["results"][1]["task"].as_str().unwrap().to_owned();
    assert_has(&cluster.runs(&format!("grey task status {origin} 2>&1")), &["warning", "contradicted"]);
    for task in [origin, hit, other_hit, check] {
        assert_has(&cluster.fails(&bundled(&task, "")), &["will not verify", "is contradicted"]);
        cluster.runs(&format!("grey task proof {task} --out proof.json"));
        assert_has(&cluster.fails(&format!("{VERIFY} proof.json")), &["is contradicted"]);
        assert_has(&cluster.fails(&format!("grey task proof {task} --slsa")), &["is contradicted"]);
    }
}

#[test]
fn task_with_verify_takes_only_a_reproduced_result_from_the_cache() {
    let cluster = cluster_of(&["ann", "bob"]);
    cluster.writes_job("cache = true\n[[task]]\ncommand = ['echo', '1']\nverify = 'always'");
    cluster.runs("grey node cordon w-bob");
    run(&cluster);
    let unchecked = cluster.submits("");
    assert_eq!(unchecked["cached"].as_u64().unwrap_or(0), 0, "{unchecked}");
    cluster.runs("grey node uncordon w-bob");
    let verdicts = |job: &serde_json::Value| cluster.runs(&format!("grey job verdicts {} --wait", job["id"]));
    assert_eq!(verdicts(&unchecked), "verified tasks: 1 reproduced\n");

    let hit = cluster.submits("");
    assert_eq!(hit["cached"], 1);
    assert_eq!(verdicts(&hit), "verified tasks: 1 reproduced\n");
    cluster.runs(&format!("grey task verify {} --wait", hit["first_task"]));
    // The job of the re-execution is not the user's latest one.
    assert_eq!(cluster.runs("grey job verdicts"), "verified tasks: 1 reproduced\n");
}

#[test]
fn contradiction_reaches_the_later_jobs_that_build_on_its_files() {
    let cluster = cluster_of(&["ann", "bob"]);
    let step = |more: &str| {
        let command = "command = ['sh', '-c', 'echo $GREY_TASK > r']\noutputs = ['r']";
        cluster.writes_job(&format!("[[task]]\n{command}\n{more}"));
        cluster.tries("grey submit job.toml --wait")
    };
    let reading = |task: &str| step(&format!("inputs = [{{ from = '{task}..{task}', to = 'in' }}]"));
    step("count = 2");
    reading("t1");
    cluster.fails("grey task verify t1 --wait");
    let later = reading("t3");
    assert_has(&later.errors, &["warning: t1: j4 builds on its files", "was contradicted"]);
    assert_eq!([later.status, reading("t2").status], [1, 0]);
    for (command, status) in
        [("wait j1", 1), ("result j1", 1), ("result j4 --results r", 1), ("status j1", 0)]
    {
        assert_eq!(cluster.tries(&format!("grey job {command}")).status, status, "{command}");
    }
    for job in ["j2", "j4"] {
        assert_eq!(cluster.fails(&format!("grey job verdicts {job} -q -o name")), "t1\n");
    }
}
