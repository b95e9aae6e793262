//! Enforced limits in a local cluster, with the cgroups of this machine. Where it has none, the tests say so.
//!
//! A task that uses too much first checks that its group has the expected limit.

use grey_api::{ClusterStatus, JobCreated, TaskExplanation, TaskResult};
use grey_testkit::RunsGrey;
use grey_testkit::{Home, missing, wait_until};

/// Doubles a text until it has 128 MiB, if the limit is 64 MiB.
const BOMB: &str = r#"
own() { sed -n "s/^[0-9]*:$1://p" /proc/self/cgroup; }
limit=$(cat "/sys/fs/cgroup/memory$(own memory)/memory.limit_in_bytes" "/sys/fs/cgroup$(own '')/memory.max" 2>/dev/null)
[ "$limit" = 67108864 ] || { echo "the limit is $limit"; exit 99; }
x=0123456789abcdef; i=0; while [ $i -lt 23 ]; do x=$x$x; i=$((i+1)); done; echo ${#x}
"#;

/// A local cluster, if its worker can enforce limits.
fn limiting() -> Option<Home> {
    let home = Home::new();
    home.ok(&["run", "--", "true"]);
    let status: ClusterStatus = home.get("/v1/cluster").unwrap();
    if ["limits", "full"].contains(&status.workers[0].sandbox.as_str()) {
        return Some(home);
    }
    missing("control-groups", &format!("the worker offers {}", status.workers[0].sandbox));
    None
}

#[test]
fn cluster_enforces_limits_once_an_operator_chooses_them() {
    let Some(home) = limiting() else { return };
    let before: TaskResult = home.get("/v1/tasks/t1/result").unwrap();
    assert_eq!(before.sandbox, "pid-namespace");
    let ran = home.grey(&["cluster", "isolation", "limits"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "tasks run at the isolation level limits or above\n"));
    // A task that is over its memory ends with the figures, and other tasks go on.
    let ran = home.grey(&["run", "--memory", "64MiB", "--", "sh", "-c", BOMB]);
    assert_eq!(ran.status, 125, "{ran:?}");
    for part in ["its cap is 64MiB", "--memory 128MiB"] {
        assert!(ran.errors.contains(part), "{}", ran.errors);
    }
    let result: TaskResult = home.get("/v1/tasks/t2/result").unwrap();
    assert_eq!((result.outcome.as_str(), result.sandbox.as_str()), ("out_of_memory", "limits"));
    assert!((32 << 20..=64 << 20).contains(&result.peak_memory_bytes), "{}", result.peak_memory_bytes);
    // The signed statement has the same figures.
    let ran = home.grey(&["task", "proof", "t2", "--out", "t2.json"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let proof = std::fs::read_to_string(home.path("t2.json")).unwrap();
    let peak = format!("\"peak_memory_bytes\":{}", result.peak_memory_bytes);
    let proof: String = proof.split_whitespace().collect();
    for part in ["\"sandbox_level\":\"limits\"", "\"usage_source\":\"cgroup\"", peak.as_str()] {
        assert!(proof.contains(part), "{part} is missing");
    }
    // Without an amount, the worker's default applies.
    let ran = home.grey(&["run", "--", "true"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    home.ok(&["cluster", "isolation", "none"]);
    home.ok(&["run", "--", "true"]);
    let after: TaskResult = home.get("/v1/tasks/t4/result").unwrap();
    assert_eq!(after.sandbox, "pid-namespace");
}

#[test]
fn quota_caps_a_task_that_names_no_memory() {
    let Some(home) = limiting() else { return };
    let below = home.grey(&["tenant", "quota", "default", "--max-memory", "256MiB", "--max-cpu", "500m"]);
    assert!(below.text.contains("until an operator runs `grey cluster isolation limits`"), "{}", below.text);
    assert!(home.grey(&["cluster", "status"]).text.contains("can use more than their quota"));
    home.ok(&["cluster", "isolation", "limits"]);
    let shown = home.grey(&["tenant", "show", "default"]).text;
    assert!(shown.contains("gets 500m of CPU and 64") && !shown.contains("warning"), "{shown}");
    let ran = home.grey(&["run", "--", "sh", "-c", &format!("echo $GREY_CPUS $OMP_NUM_THREADS; {BOMB}")]);
    assert!(ran.status == 125 && ran.errors.contains("its cap is 64MiB"), "{ran:?}");
    assert_eq!(ran.text, "1 1\n");

    home.ok(&["cluster", "caps", "off"]);
    assert!(home.grey(&["tenant", "show", "default"]).text.contains("runs `grey cluster caps on`"));
    assert_eq!(
        home.grey(&["run", "--cpu", "100m", "--", "sh", "-c", BOMB]).status,
        99,
        "it has another limit"
    );
}

#[test]
fn tenant_and_task_can_demand_limits() {
    let Some(home) = limiting() else { return };
    let sandbox_of = |arguments: &[&str], task: &str| {
        let ran = home.grey(arguments);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        home.get::<TaskResult>(&format!("/v1/tasks/{task}/result")).unwrap().sandbox
    };
    assert_eq!(sandbox_of(&["run", "--sandbox", "limits", "--", "true"], "t2"), "limits");
    home.ok(&["tenant", "create", "ada"]);
    let ran = home.grey(&["tenant", "isolation", "ada", "limits"]);
    assert!(ran.status == 0 && ran.text.contains("limits"), "{ran:?}");
    assert_eq!(sandbox_of(&["run", "-t", "ada", "--", "true"], "t3"), "limits");
    assert_eq!(sandbox_of(&["run", "--", "true"], "t4"), "pid-namespace");
    let ran = home.grey(&["tenant", "isolation", "nobody", "limits"]);
    assert!(ran.status != 0 && ran.errors.contains("nobody"), "{ran:?}");
}

#[test]
fn cap_that_no_program_fits_into_is_refused_with_its_limit() {
    let Some(home) = limiting() else { return };
    let ran = home.grey(&["run", "--sandbox", "limits", "--memory", "1MiB", "--", "true"]);
    assert!(ran.status == 125 && ran.errors.contains("memory"), "{ran:?}");
    let task = r#"{"command":["sleep","0.2"],"constraints":{"sandbox":"limits"}}"#;
    let created: JobCreated = home.post("/v1/tasks", "application/json", task, None).unwrap();
    wait_until("the task has ended", || {
        let explained = home.get::<TaskExplanation>(&format!("/v1/tasks/{}/explain", created.first_task));
        explained.is_ok_and(|explained| explained.state == "completed")
    });
}

#[test]
fn doctor_says_whether_limits_can_be_enforced() {
    let home = Home::new();
    let ran = home.grey(&["doctor"]);
    assert!(ran.text.contains("The level `limits`"), "{}", ran.text);
}
