//! The size of a task: the variables that tell it, and the samples that show its use.

use grey_api::{JobUsage, TaskResult, TaskUsage};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, missing, wait_until};

const MIB: u64 = 1 << 20;

#[test]
fn task_gets_its_size_and_thread_pools_follow_a_named_cpu_unless_the_task_sets_them() {
    let home = Home::new();
    let script = "echo $GREY_CPUS $GREY_MEMORY_BYTES ${OMP_NUM_THREADS:--} ${OPENBLAS_NUM_THREADS:--} ${GOMAXPROCS:--}";
    let printed = |more: &[&str]| {
        home.grey(&[&["run", "--memory", "1MiB"], more, &["--", "sh", "-c", script]].concat()).text
    };
    assert_eq!(printed(&[]), "1 1048576 - - -\n");
    assert_eq!(printed(&["--cpu", "500m"]), "1 1048576 1 1 1\n");
    assert_eq!(printed(&["--cpu", "1", "--env", "OMP_NUM_THREADS=7"]), "1 1048576 7 - 1\n");
}

#[test]
fn use_is_shown_live_kept_as_a_series_and_compared_with_the_request() {
    let home = Home::new();
    let script = format!(
        "x=$(head -c 20000000 /dev/zero | tr '\\\\0' x); head -c 8M /dev/zero >file; until test -e {}; do sleep 0.1; done",
        home.path("go").display()
    );
    let job =
        format!("version = 1\n[[task]]\ncommand = ['sh', '-c', \"{script}\"]\nmemory = '1GiB'\ncpu = 1\n");
    std::fs::write(home.path("job.toml"), job).unwrap();
    home.ok(&["submit", "job.toml"]);
    wait_until("samples show its memory and its file", || {
        let usage: TaskUsage = home.get("/v1/tasks/t1/usage").unwrap();
        let shows =
            |sample: &&grey_api::UsageSample| sample.memory_bytes > 19 * MIB && sample.disk_bytes >= 8 * MIB;
        usage.samples.iter().filter(shows).count() > 2
    });
    let (status, top) = (home.grey(&["task", "status", "t1"]).text, home.grey(&["top"]).text);
    assert!(status.contains("of 1 GiB memory, 8 MiB of disk"), "{status}");
    assert!(top.lines().any(|line| line.starts_with("t1 ") && line.contains("/1 GiB")), "{top}");

    std::fs::write(home.path("go"), "").unwrap();
    home.ok(&["job", "wait", "j1"]);
    home.grey(&["down"]);
    let advice = home.grey(&["job", "usage", "j1"]).text;
    assert!(advice.contains("next time, request: cpu = "), "{advice}");
    assert!(home.get::<TaskUsage>("/v1/tasks/t1/usage").unwrap().samples.len() > 2);
    let group = &home.get::<JobUsage>("/v1/jobs/j1/usage").unwrap().groups[0];
    let advised_bytes = group.advised_memory_bytes.unwrap();
    assert!(19 * MIB < group.memory_bytes.highest && group.memory_bytes.highest < advised_bytes, "{group:?}");
    assert!(advised_bytes < 256 * MIB && group.disk_bytes.unwrap().highest >= 8 * MIB, "{group:?}");
}

#[test]
fn peak_memory_leaves_out_cached_files() {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let level = home.json(&["cluster", "status"])["workers"][0]["sandbox"].clone();
    if level != "limits" && level != "full" {
        return missing("control-groups", &format!("the worker offers {level}"));
    }
    let script = "head -c 100M /dev/zero >big";
    home.ok(&["run", "--sandbox", "limits", "--", "sh", "-c", script]);
    let result: TaskResult = home.get("/v1/tasks/t2/result").unwrap();
    assert!(result.peak_memory_bytes < 20 * MIB, "{result:?}");
}
