//! Tasks and gangs that choose their workers, and partitions.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Home, Ran, wait_until};

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[track_caller]
fn assert_refused(ran: &Ran, said: &str) {
    assert!(ran.status != 0 && ran.errors.contains(said), "{ran:?}");
}

#[test]
fn tasks_run_on_the_workers_and_within_the_limits_that_they_name() {
    let cluster = TestCluster::founded(1);
    for (name, flags) in [
        ("n1", "--cpus 1 --label rack=y --label partition=old"),
        ("n2", "--cpus 1 --label rack=x"),
        ("n10", "--cpus 2 --label rack=x"),
    ] {
        let mut command = cluster.worker_command(name, Some(&cluster.token("worker")));
        command.args(words(flags));
        cluster.spawn(name, command);
    }
    wait_until("the workers are there", || cluster.workers() == 3);
    let grey = |line: &str| {
        let ran = cluster.grey(&words(line));
        assert_eq!(ran.status, 0, "{line}: {ran:?}");
        ran.text.trim().to_owned()
    };
    grey("partition set GPU_a.1-x --workers n10 --max-timeout 2h --default-timeout 5m");
    for (flags, names) in [
        ("--partition GPU_a.1-x", "n10"),
        ("--partition old", "n1"),
        ("--workers n2,n10 --avoid-workers n2,gone", "n10"),
        ("--any-labels rack=z --any-labels rack=y,disk=ssd --any-labels rack=x --whole-worker --cpu 1", "n2"),
        ("--gang 2 --distinct-workers --same-label rack", "n2,n10"),
        ("--gang 2 --distinct-workers --include-workers n10 --avoid-workers n2", "n1,n10"),
    ] {
        let variable = if names.contains(',') { "GREY_GANG_NAMES" } else { "GREY_WORKER" };
        assert_eq!(grey(&format!("run {flags} -- printenv {variable}")), names, "{flags}");
    }
    let timeout_ms = |task| cluster.json(&["task", "status", task])["resources"]["timeout_ms"].clone();
    assert_eq!(timeout_ms("t1"), 300_000);

    grey("partition set short --labels rack=x --max-timeout 10m --default");
    grey("run --detach --gang 3 --distinct-workers -- true");
    assert_eq!(timeout_ms("t9"), 600_000);
    assert!(grey("task explain t9").contains("needs 3 distinct workers, and 2 can run a member"));
    let too_long = "too long for the partition `short`; the limit is 10";
    for (line, said) in [
        ("run --partition gpu -- true", "the partitions are GPU_a.1-x, old, short"),
        ("run --workers n3 -- true", "there is no worker `n3`"),
        ("run --timeout 11m -- true", too_long),
        ("run --constraint partition=short --timeout 11m -- true", too_long),
        ("job timeout j7 11m", too_long),
        ("job rerun j3 --all", too_long),
        ("partition delete short", "job j7 uses"),
        ("partition delete old", "no partition `old` is defined"),
    ] {
        assert_refused(&cluster.grey(&words(line)), said);
    }

    grey("partition delete GPU_a.1-x");
    let token = grey("token create ada --role submitter --tenant default");
    let as_member = |line| Ran::of(cluster.command(&words(line)).env("GREY_TOKEN", &token).output().unwrap());
    assert_refused(&as_member("partition set short --all"), "[forbidden]");
    for (listed, selection) in
        [(grey("partition list"), "rack=x"), (as_member("partition list").text, "n10,n2")]
    {
        assert!(listed.lines().count() == 3 && listed.trim_end().ends_with(selection), "{listed}");
    }
}

#[test]
fn local_cluster_has_the_name_of_its_host_and_refuses_distinct_workers() {
    let home = Home::new();
    let ran = home.grey(&["run", "--", "sh", "-c", r#"test "$GREY_WORKER" = "$(uname -n)""#]);
    assert_eq!(ran.status, 0, "{ran:?}");
    assert_refused(
        &home.grey(&words("run --gang 2 --cpu 100m --distinct-workers -- true")),
        "needs 2 distinct workers",
    );
}
